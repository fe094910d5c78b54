//! `ouzel mirror run`: follows the source until it is stopped. Records, topics, groups and the rest each have their own
//! loop, so a failure in one of them doesn't hold up the others.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write;
use std::time::{Duration, Instant};

use ouzel_migration::topics::Place;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{MirrorProblemKind, MirrorReport};
use tokio::net::TcpListener;
use tokio::time::{sleep, sleep_until};

use crate::adoption::{Adoption, Outcome};
use crate::catalog::{Bound, Catalog};
use crate::copier::{Copier, Event, MirrorTopic, SchemaCopy, now_ms};
use crate::error::MirrorError;
use crate::groups::{GroupSnapshot, Omission, report_pause};
use crate::history::Mismatch;
use crate::proof::has_source_records;
use crate::reports::{Reporter, Watermarks};
use crate::topics::Look;
use crate::{access, adoption, metrics, records, topics};

/// How often topics and groups are copied, and how often settings, ACLs and schemas are.
const ROUND: Duration = Duration::from_secs(5);
const SLOW_ROUND: Duration = Duration::from_secs(30);
/// The pause after a round that has failed, which is often just a failover.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const COVERAGE_CHECK_PAUSE: Duration = Duration::from_millis(100);

/// What `ouzel mirror run` does besides copying topics and groups.
#[derive(Default)]
pub struct FollowOptions<'a> {
    /// Whether existing topics are adopted.
    pub adopts: bool,
    /// Whether ACLs and quotas are copied.
    pub copies_access: bool,
    /// Copies the schemas, if that is wanted.
    pub schemas: Option<SchemaCopy<'a>>,
    /// The limit for the rate of records.
    pub bytes_per_second: Option<u64>,
    /// The socket on which metrics are served.
    pub metrics: Option<TcpListener>,
}

/// The loop for topics, with what it remembers between rounds.
struct TopicRounds<'a> {
    copier: &'a Copier,
    adoption: Option<Adoption>,
    reporter: Reporter,
    settings_copied_at: Option<Instant>,
    /// The end of each promoted partition at the source, when it was last found to have nothing that we don't.
    checked_ends: BTreeMap<Place, Offset>,
}

/// Follows the source, and retries after every failure. It only returns if one of the clusters has been replaced,
/// because nothing that the copier knows is valid then. Dropping it is safe at any time.
pub async fn follow(copier: &Copier, options: FollowOptions<'_>) -> MirrorError {
    let latest = RefCell::new(BTreeMap::new());
    let serve_metrics = async {
        let Some(listener) = options.metrics else { return std::future::pending().await };
        metrics::serve(listener, || render_metrics(copier, &latest.borrow())).await;
        std::future::pending().await
    };

    tokio::select! {
        never = records::copy(copier, options.bytes_per_second) => match never {},
        error = follow_topics(copier, options.adopts, &latest) => error,
        never = follow_groups(copier) => match never {},
        never = follow_the_rest(copier, options.copies_access, options.schemas) => match never {},
        never = serve_metrics => never,
    }
}

async fn follow_topics(copier: &Copier, adopts: bool, latest: &RefCell<BTreeMap<String, MirrorReport>>) -> MirrorError {
    let mut rounds = TopicRounds {
        copier,
        adoption: adopts.then(Adoption::default),
        reporter: Reporter::default(),
        settings_copied_at: None,
        checked_ends: [].into(),
    };
    loop {
        let next = Instant::now() + ROUND;
        match rounds.run().await {
            Ok(()) => {
                latest.replace(rounds.reporter.reports.clone());
                sleep_until(next.into()).await;
            }
            Err(error @ MirrorError::OtherCluster { .. }) => return error,
            Err(error) => {
                copier.warn(format!("{error}; trying again"));
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

impl TopicRounds<'_> {
    async fn run(&mut self) -> Result<(), MirrorError> {
        let copier = self.copier;
        let copies_all_settings = self.settings_copied_at.is_none_or(|at| at.elapsed() >= SLOW_ROUND);
        let look = Look { creates_mirrors: true, copies_all_settings };
        topics::look(copier, look).await?;
        if copies_all_settings {
            self.settings_copied_at = Some(Instant::now());
        }

        self.adopt(look).await?;
        adoption::finish(copier).await?;

        for (name, reason) in copier.unmirrored.borrow().iter() {
            copier.warn(format!("topic {name} is not mirrored, because {reason}"));
        }
        for pattern in copier.selection.unmatched_topics(copier.source_catalog().topics.keys()) {
            copier.warn(format!("--topic {pattern} matches no topic that the source shows to our user"));
        }

        copier.check_mirror_ends().await?;
        let read_ms = now_ms();
        let offsets = copier.source_catalog().offsets(&copier.source, Bound::HighWatermark).await;
        self.watch_promoted(&offsets).await;
        let progress = self.reporter.report(copier, Watermarks { offsets, read_ms }).await?;
        copier.tell(Event::Progress(progress));
        Ok(())
    }

    /// Adopts the topics that exist on both sides if the user has asked for that, and notes those that are left.
    async fn adopt(&mut self, look: Look) -> Result<(), MirrorError> {
        let copier = self.copier;
        let Some(adoption) = &mut self.adoption else {
            for name in adoption::candidates(copier, false) {
                let reason = format!(
                    "it already exists here; check that the clusters are not swapped, then add --adopt if the source \
                     was promoted from it, or else --skip-topic {name}"
                );
                copier.unmirrored.borrow_mut().insert(name, reason);
            }
            return Ok(());
        };

        let Outcome { has_adopted, refusals } = adoption.run(copier).await;
        if has_adopted {
            topics::look(copier, look).await?;
        }
        copier.unmirrored.borrow_mut().extend(refusals);
        Ok(())
    }

    /// Reports the promoted topics whose source has records that they don't, because nothing fences its producers.
    async fn watch_promoted(&mut self, ends: &BTreeMap<Place, Offset>) {
        let copier = self.copier;
        self.checked_ends.retain(|place, _| copier.is_promoted(&place.0));
        for (place, end) in ends {
            let is_known = |topic: &MirrorTopic| topic.problems.contains_key(&MirrorProblemKind::SourceGrew);
            if !copier.is_promoted(&place.0)
                || self.checked_ends.get(place) == Some(end)
                || copier.topics.borrow().get(&place.0).is_some_and(is_known)
            {
                continue;
            }

            match has_source_records(copier, place).await {
                Ok(()) => drop(self.checked_ends.insert(place.clone(), *end)),
                Err(Mismatch::Unreadable(_)) => {}
                Err(Mismatch::Differs(text)) => {
                    let text = format!(
                        "the source has been written to since the promotion (in partition {}, {text}); stop that \
                         producer, or run the copier with --adopt if you have switched back",
                        place.1
                    );
                    copier.set_problem(&place.0, MirrorProblemKind::SourceGrew, Some(text));
                }
            }
        }
    }
}

async fn follow_groups(copier: &Copier) -> Infallible {
    let mut previous: Option<GroupSnapshot> = None;
    let mut first_catalog = None;
    loop {
        let next = Instant::now() + ROUND;
        if !copier.has_partitions() {
            sleep(COVERAGE_CHECK_PAUSE).await;
            continue;
        }

        let first_catalog = first_catalog.get_or_insert_with(|| copier.source_catalog());
        match copy_groups(copier, first_catalog, previous.take()).await {
            Ok(snapshot) => {
                previous = Mutation::MirrorRewindIgnored.is_active().then_some(snapshot);
                sleep_until(next.into()).await;
            }
            Err(error) => {
                copier.warn(format!("cannot copy the groups: {error}; trying again"));
                report_pause(copier, &format!("because of an error: {error}"));
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Copies all groups once. Only a mutation passes `previous`, to keep offsets from moving backwards.
async fn copy_groups(
    copier: &Copier,
    first_catalog: &Catalog,
    previous: Option<GroupSnapshot>,
) -> Result<GroupSnapshot, MirrorError> {
    let mut snapshot = GroupSnapshot::take(copier).await?;
    for (name, earlier) in previous.into_iter().flat_map(|previous| previous.groups) {
        snapshot.groups.entry(name).and_modify(|group| group.keep_higher_offsets(earlier));
    }

    let mut checked_at = Instant::now();
    while !snapshot.is_covered(copier) {
        if checked_at.elapsed() >= ROUND {
            checked_at = Instant::now();
            if snapshot.is_outdated(copier).await {
                return Ok(snapshot);
            }
            snapshot.exempt_first_copies(copier, first_catalog);
            if snapshot.is_covered(copier) {
                break;
            }

            snapshot.report_wait(copier);
            // Groups may have appeared since the snapshot. A failure must not discard it, or the wait would start over.
            let floors = async { GroupSnapshot::take(copier).await?.commit_floors(copier, |_| true).await };
            if let Err(error) = floors.await {
                copier.warn(format!("cannot copy the groups: {error}; trying again"));
            }
        }
        sleep(COVERAGE_CHECK_PAUSE).await;
    }
    if !snapshot.groups.is_empty() {
        copier.check_mirror_ends().await?;
    }
    let omissions = snapshot.commit(copier).await?;
    snapshot.report(copier, &omissions);
    snapshot.commit_floors(copier, |name| omissions.get(name) == Some(&Omission::HeldBack)).await?;
    drop(omissions);
    Ok(snapshot)
}

async fn follow_the_rest(copier: &Copier, copies_access: bool, schemas: Option<SchemaCopy<'_>>) -> Infallible {
    loop {
        // Once everything is promoted, the source has no say here any more.
        if !copier.has_partitions() {
            sleep(COVERAGE_CHECK_PAUSE).await;
            continue;
        }

        let mut problems = Vec::new();
        if copies_access {
            problems.extend(access::copy(copier).await);
        }
        if let Some(copy_schemas) = schemas {
            problems.extend(copy_schemas().await);
        }
        problems.iter().for_each(|problem| copier.warn(format!("{}: {}", problem.kind.name(), problem.text)));
        copier.shared_problems.replace(problems);
        sleep(SLOW_ROUND).await;
    }
}

/// Returns the metrics in Prometheus's text format. A topic's name has no character that needs escaping.
fn render_metrics(copier: &Copier, reports: &BTreeMap<String, MirrorReport>) -> String {
    let mut text = String::new();
    let mut family = |name: &str, kind: &str, help: &str, samples: Vec<(String, f64)>| {
        let _ = writeln!(text, "# HELP ouzel_copier_{name} {help}\n# TYPE ouzel_copier_{name} {kind}");
        for (labels, value) in samples {
            let _ = writeln!(text, "ouzel_copier_{name}{labels} {value}");
        }
    };
    let by_topic = |value: fn(&MirrorReport) -> f64| {
        let mirrors = reports.iter().filter(|(topic, _)| !copier.is_promoted(topic));
        mirrors.map(|(topic, report)| (format!("{{topic=\"{topic}\"}}"), value(report))).collect()
    };

    family(
        "bytes_total",
        "counter",
        "Bytes of records copied.",
        vec![(String::new(), copier.copied_bytes.get() as f64)],
    );
    family("lag", "gauge", "Offsets that are still to be copied.", by_topic(|report| report.lag as f64));
    let help = "The last time at which the mirror had everything that the source had.";
    family("synced_timestamp_seconds", "gauge", help, by_topic(|report| report.synced_ms as f64 / 1000.0));
    family("problems", "gauge", "Problems that the copier sees.", by_topic(|report| report.problems.len() as f64));
    text
}
