//! Stores the lag and the problems of each mirror in the broker. That way the status, the console and the alerts need no
//! access to the source, and a divergence outlasts the copier that found it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ouzel_migration::topics::Place;
use ouzel_protocol::native::{
    MIRROR_TOPIC_COUNT_MAX, MirrorChange, MirrorPhase, MirrorProblem, MirrorProblemKind, MirrorReport,
};
use ouzel_protocol::{Offset, TopicId};

use crate::copier::{Copier, MirrorTopic, Progress};
use crate::error::MirrorError;
use crate::partition::Stage;

/// How often the reports are stored if nothing but their figures changes. Each time writes to the metadata log.
const REPORT_PAUSE: Duration = Duration::from_secs(30);
/// The partitions that a report names for each problem that may pass.
const NAMED_PARTITION_COUNT_MAX: usize = 3;
/// The problems in one request, unless a single topic has more.
const REQUEST_PROBLEM_COUNT_MAX: usize = 2_000;

/// The source's high watermarks at one moment.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    pub(crate) offsets: BTreeMap<Place, Offset>,
    pub(crate) read_ms: i64,
}

/// What the reports of one round are compared with.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    /// The reports of the last round, by topic.
    pub(crate) reports: BTreeMap<String, MirrorReport>,
    watermarks: Watermarks,
    stored_at: Option<Instant>,
    /// The lag and the copied bytes in the last round.
    totals: (u64, u64),
    /// The moving average of how fast the lag shrinks, in offsets per second.
    gain: f64,
}

impl Reporter {
    /// Makes the reports for a round, shows their problems, and stores them if that is due.
    pub(crate) async fn report(&mut self, copier: &Copier, watermarks: Watermarks) -> Result<Progress, MirrorError> {
        let is_due = self.stored_at.is_none_or(|at| at.elapsed() >= REPORT_PAUSE);
        let mut reports = BTreeMap::new();
        let mut changed = Vec::new();
        let mut progress = Progress { is_caught_up: true, ..Progress::default() };
        for (name, topic) in copier.topics.borrow().iter() {
            let report = self.report_of(copier, topic, &watermarks);
            own_problems(topic).iter().for_each(|problem| copier.warn(describe(name, problem)));

            let is_mirror = topic.description.state.phase != MirrorPhase::Promoted;
            let is_news = self.reports.get(name).is_none_or(|last| {
                last.problems != report.problems
                    || (last.lag == 0, last.synced_ms == 0) != (report.lag == 0, report.synced_ms == 0)
            });
            let has_new_problems = !report.problems.is_empty() && report.problems != topic.description.report.problems;
            if is_mirror && (is_due || is_news) || !is_mirror && has_new_problems {
                changed.push((topic.description.topic_id, report.clone()));
            }
            if is_mirror {
                progress.topics += 1;
                progress.lag = progress.lag.saturating_add(report.lag);
                progress.is_caught_up &= report.synced_ms >= self.watermarks.read_ms.max(1);
            }
            reports.insert(name.clone(), report);
        }

        self.estimate(copier, &mut progress, watermarks.read_ms);
        self.watermarks = watermarks;
        store(copier, &changed).await?;
        self.reports = reports;
        if is_due {
            self.stored_at = Some(Instant::now());
        }
        Ok(progress)
    }

    fn report_of(&self, copier: &Copier, topic: &MirrorTopic, watermarks: &Watermarks) -> MirrorReport {
        let last = self.reports.get(&topic.description.name).unwrap_or(&topic.description.report);
        let is_reached = |watermarks: &Watermarks| {
            let mut partitions = topic.partitions.iter();
            !topic.partitions.is_empty()
                && partitions.all(|one| watermarks.offsets.get(&one.place).is_some_and(|end| one.has_reached(*end)))
        };
        // A busy source is always a little ahead, so the watermarks of the last round count too.
        let reached = [watermarks, &self.watermarks].into_iter().find(|watermarks| is_reached(watermarks));
        let synced_ms = reached.map_or(last.synced_ms, |watermarks| watermarks.read_ms);

        let lags = topic.partitions.iter().filter_map(|partition| {
            let position = match partition.stage.get() {
                Stage::Following(position) => position.next(),
                // A mirror that has never been in sync may still need all of the source's records.
                Stage::Unproven if last.synced_ms == 0 => partition.copied_to.get().unwrap_or_default(),
                Stage::Unproven | Stage::Diverged => partition.copied_to.get()?,
            };
            Some(watermarks.offsets.get(&partition.place)?.0.saturating_sub(position.0))
        });
        let lag = lags.reduce(u64::saturating_add).unwrap_or(last.lag);
        MirrorReport { reported_ms: 0, synced_ms, lag, problems: problems(copier, topic) }
    }

    fn estimate(&mut self, copier: &Copier, progress: &mut Progress, now_ms: i64) {
        let (lag, bytes) = std::mem::replace(&mut self.totals, (progress.lag, copier.copied_bytes.get()));
        let seconds = (now_ms - self.watermarks.read_ms).max(1) as f64 / 1000.0;
        progress.bytes_per_second = ((self.totals.1 - bytes) as f64 / seconds) as u64;
        if lag > 0 {
            let gain = (lag as f64 - progress.lag as f64) / seconds;
            self.gain = if self.gain > 0.0 { 0.7 * self.gain + 0.3 * gain } else { gain };
            progress.time_left = Duration::try_from_secs_f64(progress.lag as f64 / self.gain).ok();
        }
    }
}

/// Returns the problems that this copier sees in a topic, including those that all mirrors share.
pub(crate) fn problems(copier: &Copier, topic: &MirrorTopic) -> Vec<MirrorProblem> {
    let mut problems = own_problems(topic);
    if topic.description.state.phase != MirrorPhase::Promoted {
        problems.extend(copier.shared_problems.borrow().iter().cloned());
        problems.extend(unmirrored(copier));
    }
    problems
}

/// Returns the topics without a mirror as one problem. They have no report of their own, so the mirrors carry it.
fn unmirrored(copier: &Copier) -> Option<MirrorProblem> {
    let topics = copier.unmirrored.borrow();
    let (name, reason) = topics.first_key_value()?;
    let text = match topics.len() {
        1 => format!("topic {name} is not mirrored, because {reason}"),
        count => format!("{count} topics are not mirrored (see the copier's log), such as {name}, because {reason}"),
    };
    Some(MirrorProblem { kind: MirrorProblemKind::Unmirrored, partition: None, text })
}

fn own_problems(topic: &MirrorTopic) -> Vec<MirrorProblem> {
    let whole =
        topic.problems.iter().map(|(kind, text)| MirrorProblem { kind: *kind, partition: None, text: text.clone() });
    let mut problems = Vec::from_iter(whole);
    if topic.description.state.phase != MirrorPhase::Promoted {
        problems.extend(topic.partitions.iter().flat_map(|partition| partition.findings.borrow().clone()));
        problems
            .extend(topic.partitions.iter().filter_map(|partition| partition.stall()).take(NAMED_PARTITION_COUNT_MAX));
        problems.extend(topic.partitions.iter().filter_map(|one| one.missing_start()).take(NAMED_PARTITION_COUNT_MAX));
    }
    problems
}

/// Stores the problems of one topic immediately, with the figures of its last report.
pub(crate) async fn store_findings(copier: &Copier, name: &str) -> Result<(), MirrorError> {
    let report = copier.topics.borrow().get(name).map(|topic| {
        let report = MirrorReport { problems: problems(copier, topic), ..topic.description.report.clone() };
        (topic.description.topic_id, report)
    });
    store(copier, report.as_slice()).await
}

/// Returns a problem as a sentence that names its topic.
pub(crate) fn describe(topic: &str, problem: &MirrorProblem) -> String {
    let MirrorProblem { kind, partition, text } = problem;
    match partition {
        Some(partition) => format!("topic {topic} partition {partition} ({}): {text}", kind.name()),
        None => format!("topic {topic} ({}): {text}", kind.name()),
    }
}

async fn store(copier: &Copier, reports: &[(TopicId, MirrorReport)]) -> Result<(), MirrorError> {
    // Small requests keep the records of the metadata log small.
    let problem_count = reports.iter().map(|(_, report)| report.problems.len()).fold(1, usize::max);
    for reports in reports.chunks((REQUEST_PROBLEM_COUNT_MAX / problem_count).clamp(1, MIRROR_TOPIC_COUNT_MAX / 10)) {
        copier.admin.alter_mirrors(&MirrorChange::Report { reports: reports.to_vec() }).await?;
    }
    Ok(())
}
