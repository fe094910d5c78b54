//! `ouzel mirror promote`: makes mirrors writable once they are proved to have everything that their source has.
//!
//! The long part, comparing the history, comes first, while the source may still be in use. Only the tail is copied and
//! compared after it has become idle. Nothing changes until the last request, so an interrupted run can just be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use ouzel_client::Admin;
use ouzel_migration::topics::Place;
use ouzel_protocol::native::{
    MIRROR_TOPIC_COUNT_MAX, MirrorChange, MirrorDescription, MirrorPhase, MirrorProblem, MirrorProblemKind,
};
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{Offset, TopicId};
use tokio::time::sleep;

use crate::catalog::Bound;
use crate::copier::{Copier, SchemaCopy};
use crate::endpoint::CONCURRENCY;
use crate::error::MirrorError;
use crate::groups::{GroupSnapshot, Omission};
use crate::history::{Comparison, Mismatch};
use crate::partition::Stage;
use crate::proof::has_source_records;
use crate::topics::Look;
use crate::{adoption, records, reports, topics};

/// How long the source must not change to count as idle.
const IDLE_TIME: Duration = Duration::from_secs(3);
const CHECK_PAUSE: Duration = Duration::from_millis(50);
const ACTIVITY_CHECK_PAUSE: Duration = Duration::from_millis(500);
const NOTE_PAUSE: Duration = Duration::from_secs(10);
const LOOK: Look = Look { creates_mirrors: false, copies_all_settings: true };

/// What a promotion would do, as far as that is known before it starts.
#[derive(Debug, Default)]
pub struct Plan {
    /// The mirrors to promote.
    pub mirrors: Vec<MirrorDescription>,
    /// The names of the selected topics that are already promoted.
    pub promoted: Vec<String>,
    /// What prevents the promotion.
    pub blockers: Vec<String>,
    /// What the promotion will wait for.
    pub activity: Vec<String>,
}

/// How a promotion checks the source.
pub struct PromoteOptions<'a> {
    /// How long to wait for the source to become idle.
    pub wait: Duration,
    /// Whether to rely on the copier's proofs instead of comparing all records, except in compacted topics.
    pub is_tail_only: bool,
    /// Copies the schemas, if that is wanted.
    pub schemas: Option<SchemaCopy<'a>>,
}

/// The state of the source that must not change during a promotion.
struct SourceState {
    groups: GroupSnapshot,
    /// The reasons why the source is not idle, as far as one look shows them.
    activity: Vec<String>,
    read_at: Instant,
}

/// One run of a promotion.
struct Promotion<'a, 'b> {
    copier: &'a Copier,
    plan: &'a Plan,
    options: PromoteOptions<'b>,
    topic_ids: Vec<TopicId>,
    /// How far each partition has been compared.
    compared: BTreeMap<Place, (Offset, Comparison)>,
}

impl Plan {
    /// Sorts the selected topics into mirrors and promoted ones.
    #[must_use]
    pub fn of(topics: Vec<MirrorDescription>) -> Plan {
        let (promoted, mirrors): (Vec<_>, _) =
            topics.into_iter().partition(|one| one.state.phase == MirrorPhase::Promoted);
        Plan { mirrors, promoted: promoted.into_iter().map(|topic| topic.name).collect(), ..Plan::default() }
    }

    /// Makes the plan for a promotion that checks the source. It changes nothing.
    ///
    /// # Errors
    /// A cluster cannot be read.
    pub async fn with_source(copier: &Copier, copies_schemas: bool) -> Result<Plan, MirrorError> {
        copier.refresh_catalogs().await?;
        let mut plan = Plan::of(topics::mirrors(copier).await?);
        for name in plan.missing_topics(copier) {
            plan.blockers.push(if copier.target_catalog.borrow().topics.contains_key(&name) {
                format!(
                    "topic {name} is not a mirror of this source; check that the source is the right cluster and not \
                     swapped with this one, or add --skip-topic {name}"
                )
            } else {
                format!("topic {name} has no mirror here; copy it first, or add --skip-topic {name}")
            });
        }
        plan.blockers.extend(stale_topics(copier, &plan.promoted).await);

        // The promotion finds the other kinds of problem by itself, if they still exist.
        let is_final =
            |kind| kind == MirrorProblemKind::Diverged || kind == MirrorProblemKind::Schema && !copies_schemas;
        for mirror in &plan.mirrors {
            let problems = mirror.report.problems.iter().filter(|problem| is_final(problem.kind));
            plan.blockers.extend(problems.map(|problem| reports::describe(&mirror.name, problem)));
        }
        if !plan.mirrors.is_empty() {
            plan.activity = SourceState::read(copier).await?.activity;
        }
        Ok(plan)
    }

    /// Returns the selected topics of the source that the plan doesn't cover.
    fn missing_topics(&self, copier: &Copier) -> Vec<String> {
        let planned = BTreeSet::from_iter(self.mirrors.iter().map(|mirror| &mirror.name).chain(&self.promoted));
        copier.source_catalog().topics.keys().filter(|name| !planned.contains(name)).cloned().collect()
    }
}

/// Checks the source, copies what is left, and promotes the mirrors of a plan.
///
/// # Errors
/// A cluster cannot be reached, or something blocks the promotion. The topics are then still mirrors.
pub async fn promote(copier: &Copier, plan: &Plan, options: PromoteOptions<'_>) -> Result<(), MirrorError> {
    let topic_ids = plan.mirrors.iter().map(|mirror| mirror.topic_id).collect();
    let promotion = Promotion { copier, plan, options, topic_ids, compared: BTreeMap::new() };
    tokio::select! {
        never = records::copy(copier, None) => match never {},
        prepared = promotion.prepare() => prepared?,
    }
    promote_unchecked(&copier.admin, plan).await
}

/// Promotes the mirrors of a plan as they are.
///
/// # Errors
/// The cluster cannot be reached, or a mirror has been deleted.
pub async fn promote_unchecked(admin: &Admin, plan: &Plan) -> Result<(), MirrorError> {
    for mirrors in plan.mirrors.chunks(MIRROR_TOPIC_COUNT_MAX) {
        let topic_ids = mirrors.iter().map(|mirror| mirror.topic_id).collect();
        admin.alter_mirrors(&MirrorChange::Promote { topic_ids }).await?;
    }
    Ok(())
}

impl Promotion<'_, '_> {
    /// Returns once the mirrors and their groups are equal to an idle source.
    async fn prepare(mut self) -> Result<(), MirrorError> {
        let copier = self.copier;
        topics::look(copier, LOOK).await?;
        adoption::finish(copier).await?;
        let mut state = SourceState::read(copier).await?;
        copier.note("comparing the mirrors with the source".to_owned());
        let stable_ends = copier.source_catalog().offsets(&copier.source, Bound::StableEnd).await;
        self.catch_up(&stable_ends).await?;
        self.compare().await?;

        let deadline = Instant::now() + self.options.wait.max(IDLE_TIME);
        loop {
            state = self.wait_until_idle(state, deadline).await?;
            topics::look(copier, LOOK).await?;
            self.catch_up(&state.groups.watermarks).await?;
            self.compare().await?;
            if let Some(copy_schemas) = self.options.schemas {
                copier.shared_problems.replace(copy_schemas().await);
            }

            // From here on, a running copier can no longer overwrite the groups with offsets that it read earlier.
            for topic_ids in self.topic_ids.chunks(MIRROR_TOPIC_COUNT_MAX) {
                copier.admin.alter_mirrors(&MirrorChange::FenceGroups { topic_ids: topic_ids.to_vec() }).await?;
            }
            let last = SourceState::read(copier).await?;
            if last.changes_since(&state).is_empty() {
                self.check_new_topics()?;
                self.check_keys()?;
                self.check_losses()?;
                return self.copy_groups(&last.groups).await;
            }
            state = last;
        }
    }

    /// Waits until the source has not changed for a while. Returns its state since then.
    async fn wait_until_idle(&self, mut since: SourceState, deadline: Instant) -> Result<SourceState, MirrorError> {
        let mut noted_at: Option<Instant> = None;
        loop {
            let now = SourceState::read(self.copier).await?;
            let reasons = now.changes_since(&since);
            if reasons.is_empty() && since.read_at.elapsed() >= IDLE_TIME {
                return Ok(since);
            }

            if let Some(first) = reasons.first() {
                if Instant::now() >= deadline {
                    let advice = "stop the applications on the source, or allow more time with --wait".to_owned();
                    return Err(MirrorError::Blocked(reasons.into_iter().chain([advice]).collect()));
                }
                if noted_at.is_none_or(|at| at.elapsed() >= NOTE_PAUSE) {
                    self.copier.note(format!("waiting for the source to become idle, because {first}"));
                    noted_at = Some(Instant::now());
                }
                since = now;
            }
            sleep(ACTIVITY_CHECK_PAUSE.min(IDLE_TIME.saturating_sub(since.read_at.elapsed()))).await;
        }
    }

    /// Waits until every partition has been proved and has reached its offset in `ends`, or something blocks that.
    async fn catch_up(&self, ends: &BTreeMap<Place, Offset>) -> Result<(), MirrorError> {
        let copier = self.copier;
        let mut noted_at = Instant::now();
        // A running copier keeps sending our partitions back to their proof, so they may never all be done at once.
        let mut behind = copier.partitions();
        loop {
            self.check_problems()?;
            behind.retain(|one| {
                one.stage.get() == Stage::Unproven
                    || !one.has_reached(ends.get(&one.place).copied().unwrap_or_default())
            });
            if behind.is_empty() {
                return Ok(());
            }

            if noted_at.elapsed() >= NOTE_PAUSE {
                let copied = human_bytes(copier.copied_bytes.get());
                copier.note(format!("copied {copied}, and {} still behind", counted(behind.len(), "partition")));
                noted_at = Instant::now();
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Compares the records that each partition has got since the last call.
    async fn compare(&mut self) -> Result<(), MirrorError> {
        let copier = self.copier;
        copier.refresh_catalogs().await?;
        let mut partitions = copier.partitions();
        // Only a full comparison finds a key whose tombstone expired before it was copied.
        partitions.retain(|partition| !self.options.is_tail_only || copier.is_compacted(&partition.place.0));
        let jobs =
            partitions.iter().map(|partition| (partition, self.compared.remove(&partition.place).unwrap_or_default()));
        let mut comparisons = stream::iter(Vec::from_iter(jobs))
            .map(async |(partition, (from, mut comparison))| {
                let end = partition.copied_to.get().unwrap_or_default();
                let compared = async {
                    let logs = copier.log_pair(&partition.place, copier.is_compacted(&partition.place.0))?;
                    logs.compare(from..end, &mut comparison).await
                };
                let result = compared.await;
                (&partition.place, result, (end, comparison))
            })
            .buffer_unordered(CONCURRENCY);

        let mut blockers = Vec::new();
        let mut notes = tokio::time::interval_at((Instant::now() + NOTE_PAUSE).into(), NOTE_PAUSE);
        loop {
            tokio::select! {
                next = comparisons.next() => {
                    let Some((place, result, compared)) = next else { break };
                    blockers.extend(result.err().map(|mismatch| describe(place, &mismatch)));
                    self.compared.insert(place.clone(), compared);
                }
                _ = notes.tick() => {
                    let (done, bytes) = (self.compared.len(), human_bytes(copier.compared_bytes.load(Ordering::Relaxed)));
                    copier.note(format!("compared {done} of {}, read {bytes}", counted(partitions.len(), "partition")));
                }
            }
        }
        unless_blocked(blockers)
    }

    /// Fails if the source has a topic that it didn't have for the plan, because applications would miss it here.
    fn check_new_topics(&self) -> Result<(), MirrorError> {
        let describe = |name| format!("topic {name} is new on the source; run the command again once it has a mirror");
        unless_blocked(self.plan.missing_topics(self.copier).into_iter().map(describe).collect())
    }

    fn check_keys(&self) -> Result<(), MirrorError> {
        let mismatches = self.compared.iter().filter_map(|(place, (_, all))| Some((place, all.check_keys().err()?)));
        unless_blocked(mismatches.map(|(place, mismatch)| describe(place, &mismatch)).collect())
    }

    /// The user has agreed to the losses in the plan, but not to those that were found since.
    fn check_losses(&self) -> Result<(), MirrorError> {
        let topics = self.copier.topics.borrow();
        let mut blockers = Vec::new();
        for planned in &self.plan.mirrors {
            let Some(topic) = topics.get(&planned.name) else { continue };
            let is_new = |problem: &&MirrorProblem| {
                problem.kind == MirrorProblemKind::Lost && !planned.report.problems.contains(problem)
            };
            let found = reports::problems(self.copier, topic);
            let problems = topic.description.report.problems.iter().chain(&found);
            blockers.extend(problems.filter(is_new).map(|problem| reports::describe(&planned.name, problem)));
        }
        blockers.dedup();
        if !blockers.is_empty() {
            blockers.push("to promote the mirrors without these records, run the command again".to_owned());
        }
        unless_blocked(blockers)
    }

    fn check_problems(&self) -> Result<(), MirrorError> {
        let copier = self.copier;
        let topics = copier.topics.borrow();
        let mut blockers = Vec::new();
        for (name, topic) in topics.iter() {
            let stored = topic.description.report.problems.iter().filter(|problem| problem.kind.is_lasting()).cloned();
            let problems =
                stored.chain(reports::problems(copier, topic)).filter(|problem| problem.kind.blocks_promotion());
            blockers.extend(problems.map(|problem| reports::describe(name, &problem)));
        }
        blockers.dedup();
        unless_blocked(blockers)
    }

    async fn copy_groups(&self, groups: &GroupSnapshot) -> Result<(), MirrorError> {
        self.check_problems()?;
        let mut blockers = groups.unreadable.clone();
        for (name, omission) in groups.commit(self.copier).await? {
            match omission {
                Omission::HasMembers | Omission::HasOwnOffsets => match groups.groups[name]
                    .first_behind(self.copier, name)
                    .await?
                {
                    None => self.copier.note(format!("group {name} is already in use here, and keeps its offsets")),
                    Some((topic, index)) => blockers.push(format!(
                        "group {name} is in use here, but has not reached its offset on the source in topic {topic} \
                         partition {index}; let it catch up, delete the group here, or add --skip-group {name}"
                    )),
                },
                _ => blockers.push(omission.describe(name)),
            }
        }

        for (name, (topic, index)) in groups.deleted_offsets(self.copier).await? {
            self.copier.warn(format!(
                "group {name} keeps its last copied offset in topic {topic} partition {index}, which the source no \
                 longer has; if it was meant to start over, delete the group here too"
            ));
        }
        unless_blocked(blockers)
    }
}

impl SourceState {
    async fn read(copier: &Copier) -> Result<SourceState, MirrorError> {
        let mut groups = GroupSnapshot::take(copier).await?;
        groups.watermarks.retain(|(topic, _), _| groups.mirrors.contains_key(topic));
        copier.refresh_catalogs().await?;
        let catalog = copier.source_catalog();
        // The watermarks were read first, so new records cannot look like an open transaction.
        let stable_ends = catalog.offsets(&copier.source, Bound::StableEnd).await;

        let mut activity = Vec::new();
        for place in catalog.places().filter(|(topic, _)| groups.mirrors.contains_key(topic)) {
            let problem = match (groups.watermarks.get(&place), stable_ends.get(&place)) {
                (Some(watermark), Some(stable_end)) if stable_end >= watermark => continue,
                (Some(_), Some(_)) => "has an open transaction",
                _ => "is unavailable",
            };
            activity.push(format!("topic {} partition {} {problem} on the source", place.0, place.1));
        }
        let running = groups.groups.iter().filter(|(_, group)| group.has_members);
        activity.extend(running.map(|(name, _)| format!("group {name} still has members on the source")));
        Ok(SourceState { groups, activity, read_at: Instant::now() })
    }

    /// Returns the reasons why the source has not been idle since an earlier state.
    fn changes_since(&self, earlier: &SourceState) -> Vec<String> {
        let (now, before) = (&self.groups, &earlier.groups);
        let grown = now.watermarks.iter().filter(|(place, end)| before.watermarks.get(*place) != Some(end));
        let mut reasons =
            Vec::from_iter(grown.map(|((topic, _), _)| format!("topic {topic} is still getting records")));
        reasons.dedup();

        let moved = now.groups.iter().filter(|(name, group)| before.groups.get(*name) != Some(group));
        reasons.extend(moved.map(|(name, _)| format!("group {name} is still committing offsets")));
        reasons.extend(self.activity.iter().cloned());
        reasons
    }
}

/// Describes the promoted topics that are missing records of the source, for example because they are left over from an
/// earlier switch. Calling those promoted would send the applications to an outdated copy.
async fn stale_topics(copier: &Copier, promoted: &[String]) -> Vec<String> {
    let places = Vec::from_iter(copier.source_catalog().places().filter(|(topic, _)| promoted.contains(topic)));
    let mut proofs =
        stream::iter(&places).map(async |place| (place, has_source_records(copier, place).await)).buffered(CONCURRENCY);

    let mut stale = BTreeMap::new();
    while let Some((place @ (topic, index), proof)) = proofs.next().await {
        let text = match proof {
            Ok(()) => continue,
            Err(Mismatch::Differs(text)) => format!(
                "topic {topic} was promoted earlier, but the source has records that it doesn't (in partition {index}, \
                 {text}); make it a mirror again with `ouzel mirror run --adopt`, or add --skip-topic {topic}"
            ),
            Err(unreadable) => describe(place, &unreadable),
        };
        stale.entry(topic).or_insert(text);
    }
    stale.into_values().collect()
}

fn describe((topic, index): &Place, mismatch: &Mismatch) -> String {
    let (Mismatch::Differs(text) | Mismatch::Unreadable(text)) = mismatch;
    format!("topic {topic} partition {index}: {text}")
}

fn unless_blocked(blockers: Vec<String>) -> Result<(), MirrorError> {
    if blockers.is_empty() { Ok(()) } else { Err(MirrorError::Blocked(blockers)) }
}
