//! Makes one backup, on shard 0 of the metadata leader. A round takes a cut, has the nodes pack the offsets that
//! neither a tier nor an earlier pack contains, and then writes the backup object (rules K5 to K7).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use ouzel_broker_core::{ClusterKey, MetadataImage};
use ouzel_protocol::native::limits::TEXT_BYTES_MAX;
use ouzel_protocol::peer::{PackId, PackOutcome, PackRequest, PartitionCut};
use ouzel_protocol::{ErrorCode, NodeId, PartitionId};
use ouzel_remote::{
    BACKUP_BYTES_MAX, Backup, BackupLabel, BackupRetention, CatalogError, Coverage, ListedBackup, ObjectName,
    PartitionBackup, PartitionPlan, ReusedPacks, find_gaps, list_backups,
};
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{Instant, timeout_at};
use ouzel_transactions::limits::HOLD_MS_MAX;

use super::backlog;
use super::cut::{self, Cut, Mode};
use super::error::{RoundError, name_of, writable_bucket};
use super::status::KnownStatus;
use crate::peers::calls::{BACKUP_TIME_MAX, BackupStatus, EndBackup, MadeBackup, WritePack};
use crate::requests::paced::{Paced, pace_at};
use crate::services::tiers::Tiers;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The age of the oldest pack at which a round packs everything again, which limits how long a damaged pack can affect
/// new backups.
const PACK_REUSE_MS: u64 = 24 * 60 * 60 * 1_000;
/// The pauses between the attempts of a round, in milliseconds. Together they outlast an election.
const RETRY_PAUSES_MS: [u64; 6] = [20, 50, 150, 400, 1_000, 2_000];
/// The total time in cuts after which a scheduled round stops retrying, because each cut delays transaction commits.
const CUT_TIME_MAX: Duration = Duration::from_secs(3);
/// How often a round starts over because records in its cut were deleted before they were packed (rule K6).
const OVERTAKEN_COUNT_MAX: usize = 2;
/// The number of partitions in one request for a pack.
const RANGE_COUNT_MAX: usize = 8_192;

/// The cause of a round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Schedule,
    Operator { is_full: bool },
}

/// What the metadata leader carries over from one round to the next.
pub(super) struct Rounds {
    state: Rc<ShardState>,
    status: Rc<KnownStatus>,
    tiers: Rc<Tiers>,
    /// Allows one round at a time. A round holds the permit from before its cut until it has announced its result.
    turn: Semaphore,
    plans: RefCell<Plans>,
    /// The earliest time for the next cut, which lets transaction commits catch up after the last one (rule K1).
    next_cut_at: Cell<Option<Instant>>,
}

/// The plans of this node's last round, whose packs the next round can reuse.
#[derive(Default)]
struct Plans {
    /// The metadata term in which they were made. Another leader may delete their packs (rule K14).
    term: Option<u64>,
    /// A time before the oldest of their packs, in milliseconds since 1970.
    since_ms: i64,
    partitions: BTreeMap<PartitionId, PartitionPlan>,
}

/// A running round.
struct Round<'a> {
    rounds: &'a Rounds,
    state: &'a ShardState,
    /// The term in which this node is the metadata leader.
    term: Option<u64>,
    plans: RefCell<BTreeMap<PartitionId, PartitionPlan>>,
    cut_time: Duration,
    overtaken_count: usize,
    /// The cluster's backups in the bucket when the round began, ordered by number.
    earlier: Vec<ListedBackup>,
}

impl Rounds {
    pub(super) fn new(state: &Rc<ShardState>, status: &Rc<KnownStatus>, tiers: &Rc<Tiers>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            status: Rc::clone(status),
            tiers: Rc::clone(tiers),
            turn: Semaphore::new(1),
            plans: RefCell::default(),
            next_cut_at: Cell::new(None),
        })
    }

    /// Waits for any running round, makes a backup, and tells all nodes the result. Cancel-safe.
    pub(super) async fn run(&self, trigger: Trigger) -> Result<MadeBackup, RoundError> {
        let state = &*self.state;
        let _turn = self.turn.acquire(1).await;
        let term = cut::term(state);
        let Plans { since_ms, partitions, .. } = self.take_reusable_plans(trigger, term);
        let plans = RefCell::new(partitions);
        let mut round = Round {
            rounds: self,
            state,
            term,
            plans,
            cut_time: Duration::ZERO,
            overtaken_count: 0,
            earlier: Vec::new(),
        };

        let attempts = timeout_at(&state.shard, state.shard.now() + BACKUP_TIME_MAX, round.attempts(trigger));
        let made = match select(Box::pin(attempts), pin!(state.stopping.wait())).await {
            Either::Left((made, _)) => made.unwrap_or(Err(RoundError::TooSlow)),
            Either::Right(_) => return Err(RoundError::Stopping),
        };

        // A deposed leader must stay silent, because its announcement would release the pins of its successor.
        if cut::term(state) == term && !matches!(made, Err(RoundError::Deposed)) {
            self.plans.replace(Plans { term, since_ms, partitions: round.plans.take() });
            self.announce(&made).await;
        }
        made
    }

    /// Returns whether a round could start without waiting.
    pub(super) fn is_idle(&self) -> bool {
        self.turn.available() > 0
    }

    /// Drops the plans of the last round, so that the next one packs everything again.
    pub(super) fn forget_plans(&self) {
        self.plans.take();
    }

    /// Returns what decides whether a backup has expired. A running round may continue the newest one (rule K15).
    pub(super) fn retention(&self) -> BackupRetention {
        let topics = &self.state.topics;
        BackupRetention {
            now_ms: self.state.shard.wall_ms(),
            retention_ms: topics.setting(ClusterKey::BackupRetentionMs),
            keeps_newest: topics.setting(ClusterKey::BackupIntervalMs) > 0 || !self.is_idle(),
        }
    }

    /// Forgets a backup if it is still the newest one, because it is no longer in the bucket. Its plans would otherwise
    /// keep its packs forever.
    pub(super) async fn forget_backup(&self, gone: MadeBackup) {
        let _turn = self.turn.acquire(1).await;
        if self.status.get().newest == Some(gone) {
            self.forget_plans();
            self.state.rpc().call_all_nodes(EndBackup { status: BackupStatus::default() }).await;
        }
    }

    /// Returns the newest backup that this node knows of.
    pub(super) fn newest(&self) -> Option<MadeBackup> {
        self.status.get().newest
    }

    /// Waits until no round is running. Then calls `keep` with each pack that the next round may reuse, and returns the
    /// metadata as of that moment (rule K12).
    pub(super) async fn between_rounds(&self, mut keep: impl FnMut(PackId)) -> Result<Arc<MetadataImage>, RoundError> {
        let _turn = self.turn.acquire(1).await;
        let image = cut::current_image(&self.state, cut::term(&self.state)).await?;

        let plans = self.plans.take();
        let pieces = plans.partitions.values().flat_map(|plan| &plan.backup().pieces);
        pieces.for_each_paced(|piece| keep(piece.pack)).await;
        self.plans.replace(plans);
        Ok(image)
    }

    /// Takes the plans of the last round, or returns empty ones if this round must not reuse their packs.
    fn take_reusable_plans(&self, trigger: Trigger, term: Option<u64>) -> Plans {
        let plans = self.plans.take();
        let now_ms = self.state.shard.wall_ms();
        let is_full = trigger == Trigger::Operator { is_full: true };
        if is_full || plans.term != term || now_ms.abs_diff(plans.since_ms) >= PACK_REUSE_MS {
            return Plans { term, since_ms: now_ms, partitions: BTreeMap::new() };
        }
        plans
    }

    /// Logs the result if it differs from the last one, and tells all nodes that the round has ended.
    async fn announce(&self, made: &Result<MadeBackup, RoundError>) {
        let before = self.status.get();
        let mut status = BackupStatus { failure: None, ..before };
        match made {
            Ok(made) => {
                if before.failure.is_some() || before.newest.is_none() {
                    tracing::info!(number = made.label.number, "backup completed");
                }
                if before.newest.is_none_or(|newest| newest.omissions != made.omissions) {
                    made.omissions.warnings("the backup").iter().for_each(|warning| tracing::warn!("{warning}"));
                }
                status.newest = Some(*made);
            }
            Err(error) => {
                if before.failure.is_none() {
                    tracing::warn!(%error, "backup failed");
                }
                if let RoundError::MissingChunk { made, .. } = error {
                    status.newest = Some(*made);
                    // An audit can have the missing chunk uploaded again (rule B16).
                    self.tiers.request_audit();
                }
                let text = status.failure.insert(error.to_string());
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            }
        }

        // If a node misses this call, its pins expire, and the next round brings its status up to date.
        self.state.rpc().call_all_nodes(EndBackup { status }).await;
    }
}

impl Round<'_> {
    /// Retries for as long as the errors are temporary, and then goes on without the partitions that are still
    /// unavailable. Each attempt reuses the packs of the earlier ones.
    async fn attempts(&mut self, trigger: Trigger) -> Result<MadeBackup, RoundError> {
        let state = self.state;
        let bucket = state.bucket.as_deref().ok_or(RoundError::NoBucket)?;
        self.earlier = list_backups(bucket, Some(state.cluster_id())).await?;
        Box::pin(self.check_packs()).await?;

        // Otherwise there is only as much to pack as the cluster has received since the last round.
        let mut may_have_backlog = self.plans.get_mut().is_empty() || self.rounds.status.get().failure.is_some();
        let cut_time_max = if trigger == Trigger::Schedule { CUT_TIME_MAX } else { Duration::MAX };
        let mut pauses_ms = RETRY_PAUSES_MS.into_iter();
        let mut mode = Mode::Strict;
        loop {
            if may_have_backlog && backlog::wait(state, &self.rounds.status).await {
                may_have_backlog = false;
            }

            let error = match Box::pin(self.attempt(trigger, mode)).await {
                Ok(made) => return Ok(made),
                Err(error) => error,
            };
            tracing::debug!(%error, "an attempt at a backup failed");
            if error.is_retriable()
                && self.cut_time < cut_time_max
                && let Some(pause_ms) = pauses_ms.next()
            {
                state.shard.sleep(Duration::from_millis(pause_ms)).await;
            } else if mode == Mode::Strict && error.is_partial() {
                mode = Mode::Partial;
                pauses_ms = RETRY_PAUSES_MS.into_iter();
            } else {
                return Err(error);
            }
        }
    }

    /// Drops all plans if one of their packs is unusable, because the same cause may have damaged others.
    async fn check_packs(&mut self) -> Result<(), RoundError> {
        let state = self.state;
        let bucket = state.bucket.as_deref().ok_or(RoundError::NoBucket)?;
        let plans = self.plans.get_mut();
        let mut packs = ReusedPacks::default();
        plans.values().flat_map(|plan| &plan.backup().pieces).for_each_paced(|piece| packs.add(*piece)).await;

        if let Some(pack) = packs.find_unusable(bucket, state.cluster_id(), state.shard.random()).await? {
            tracing::warn!(
                %pack,
                "an object from an earlier backup is missing or damaged; the next backup will be a full one"
            );
            plans.clear();
        }
        Ok(())
    }

    async fn attempt(&mut self, trigger: Trigger, mode: Mode) -> Result<MadeBackup, RoundError> {
        writable_bucket(self.state)?;
        let mut cut = self.cut(mode).await?;
        self.plan(&cut).await?;
        self.pack_all(&mut cut).await?;
        self.plan_deleted(&mut cut).await;

        let plans = self.plans.get_mut();
        let overtaken = plans.iter().filter_paced(|(_, plan)| plan.backup().coverage == Coverage::Overtaken).await;
        if let Some(first) = overtaken.first().map(|(id, _)| name_of(&cut.image, **id)) {
            self.overtaken_count += 1;
            if self.overtaken_count <= OVERTAKEN_COUNT_MAX {
                return Err(RoundError::Changed(first));
            }
            tracing::warn!(
                %first, count = overtaken.len(),
                "the backup is missing records that were deleted while it was running"
            );
        }

        let gap = match trigger {
            Trigger::Operator { .. } => find_gaps(writable_bucket(self.state)?, &cut.image).await?.pop_first(),
            Trigger::Schedule => None,
        };
        // A lost chunk must not keep all other records out of the backups.
        let incomplete = gap.map(|(id, _)| name_of(&cut.image, id));
        let made = self.publish(cut).await?;
        match incomplete {
            Some(partition) => Err(RoundError::MissingChunk { partition, made }),
            None => Ok(made),
        }
    }

    /// Takes a cut, but first lets transaction commits run for as long as the last cut paused them.
    async fn cut(&mut self, mode: Mode) -> Result<Cut, RoundError> {
        let shard = &self.state.shard;
        if let Some(at) = self.rounds.next_cut_at.get() {
            shard.sleep_until(at).await;
        }

        let begun = shard.now();
        let cut = Box::pin(cut::take(self.state, self.term, mode)).await;
        let time = shard.now() - begun;
        self.cut_time += time;
        self.rounds.next_cut_at.set(Some(shard.now() + time.min(Duration::from_millis(HOLD_MS_MAX.into()))));
        cut
    }

    /// Advances the plans to a cut, and drops those of deleted partitions.
    async fn plan(&mut self, cut: &Cut) -> Result<(), RoundError> {
        let plans = self.plans.get_mut();
        let mut earlier = std::mem::take(plans);
        for (index, led) in cut.partitions.values().flatten().enumerate() {
            let tier_end = cut.image.tier_or_default(led.partition).end;
            // A rescued log has not been filled up to its tier yet (rule B7).
            if led.start.max(tier_end) > led.end {
                plans.append(&mut earlier);
                return Err(RoundError::Changed(name_of(&cut.image, led.partition)));
            }
            let mut plan = earlier.remove(&led.partition).unwrap_or_default();
            plan.advance(*led, tier_end);
            if cut.is_excluded(led.partition) {
                plan.exclude();
            }
            plans.insert(led.partition, plan);
            pace_at(index).await;
        }
        Ok(())
    }

    /// Gives empty plans to the partitions that were deleted after the cut's image was taken, but before they
    /// could report their ends.
    async fn plan_deleted(&mut self, cut: &mut Cut) {
        let plans = self.plans.get_mut();
        let image = self.state.topics.image();
        cut.skipped.retain(|id| image.locate(*id).is_some());
        let ids = cut.image.partitions().map(|(.., partition)| partition.partition_id);
        let deleted = ids.filter_paced(|id| !plans.contains_key(id) && image.locate(*id).is_none()).await;
        deleted
            .iter()
            .for_each_paced(|id| _ = plans.insert(*id, PartitionPlan::empty(cut.image.tier_or_default(*id))))
            .await;
    }

    /// Has all nodes write their packs, and drops the plans of the partitions that they cannot complete.
    async fn pack_all(&mut self, cut: &mut Cut) -> Result<(), RoundError> {
        let packed = join_all(cut.partitions.iter().map(|(node, led)| self.pack(cut, *node, led))).await;

        let plans = self.plans.get_mut();
        let mut unreadable = Vec::new();
        for (led, result) in cut.partitions.values().zip(packed) {
            match result {
                Ok(failures) => unreadable.extend(failures),
                Err(error) if cut.mode == Mode::Partial && error.is_partial() => {
                    let ids = led.iter().map(|partition_cut| partition_cut.partition);
                    cut.skipped.extend(ids.filter(|id| plans[id].missing(*id).is_some()));
                }
                Err(error) => return Err(error),
            }
        }
        unreadable.into_iter().try_for_each(|(id, code)| cut.skip(id, code))?;
        cut.skipped.iter().for_each_paced(|id| _ = plans.remove(id)).await;
        Ok(())
    }

    /// Has a node write packs until all of its partitions are complete. Returns those that it cannot read.
    async fn pack(
        &self,
        cut: &Cut,
        node: NodeId,
        led: &[PartitionCut],
    ) -> Result<Vec<(PartitionId, ErrorCode)>, RoundError> {
        let state = self.state;
        let mut unreadable = Vec::new();
        let mut waiting = VecDeque::new();
        let ids = led.iter().map(|partition_cut| partition_cut.partition);
        ids.for_each_paced(|id| waiting.extend(self.plans.borrow()[&id].missing(id))).await;

        while let Some(first) = waiting.front().map(|range| range.partition) {
            let ranges = waiting.iter().take(RANGE_COUNT_MAX).copied().collect();
            let call = WritePack { request: PackRequest { cut: cut.id, ranges } };
            let outcomes = state.rpc().call(Target::Node(node), call).await;
            let outcomes = outcomes.map_err(|error| RoundError::from_call(state.node, node, error))?;
            if !(1..=waiting.len()).contains(&outcomes.len()) {
                return Err(RoundError::Changed(name_of(&cut.image, first)));
            }

            // An unfinished partition goes to the end, so a large one does not keep the others waiting.
            for (index, outcome) in outcomes.into_iter().enumerate() {
                pace_at(index).await;
                let id = waiting.pop_front().expect("the outcomes were counted").partition;
                if let PackOutcome::Failed(code) = outcome {
                    unreadable.push((id, code));
                    continue;
                }

                let mut plans = self.plans.borrow_mut();
                let plan = plans.get_mut(&id).expect("each partition of the cut has a plan");
                if !plan.note(outcome) {
                    return Err(RoundError::Changed(name_of(&cut.image, id)));
                }
                waiting.extend(plan.missing(id));
            }
        }
        Ok(unreadable)
    }

    /// Returns the newest backup that is intact, and that no sweep can be deleting (rule K15). It must be authentic
    /// too, because the new backup vouches for the pieces that it takes over.
    async fn read_previous(&self) -> Result<Option<Backup>, RoundError> {
        let state = self.state;
        let bucket = writable_bucket(state)?;
        let is_scheduled = state.topics.setting(ClusterKey::BackupIntervalMs) > 0;
        for &listed in self.earlier.iter().rev() {
            if !is_scheduled && self.rounds.retention().is_past(&listed) {
                continue;
            }
            match listed.download(bucket).await {
                Ok(bytes) => {
                    let tokens = state.security.keys().map(|keys| keys.keyring.tokens().to_vec()).unwrap_or_default();
                    let decode =
                        async move { listed.decode(&bytes).ok().filter(|one| one.authenticate(&tokens).is_ok()) };
                    if let Some(backup) = state.shard.offload(decode).await {
                        return Ok(Some(backup));
                    }
                }
                Err(CatalogError::Bucket(error)) if !error.fault.is_of_object() => return Err(error.into()),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns the number and the times of a new backup.
    fn label(&self, cut: &Cut) -> BackupLabel {
        // The operator may have deleted the newest backup, whose number must not be used again.
        let listed = self.earlier.last().map(|backup| backup.label.number);
        let known = self.rounds.newest().map(|backup| backup.label.number);
        let retention_ms = self.state.topics.setting(ClusterKey::BackupRetentionMs);
        BackupLabel {
            number: listed.max(known).unwrap_or(0).saturating_add(1),
            time_ms: cut.time_ms,
            expires_ms: cut.time_ms.saturating_add_unsigned(retention_ms),
        }
    }

    /// Writes the backup object.
    async fn publish(&mut self, cut: Cut) -> Result<MadeBackup, RoundError> {
        let state = self.state;
        let label = self.label(&cut);
        let previous =
            if cut.skipped.iter().all(|id| cut.is_excluded(*id)) { None } else { self.read_previous().await? };
        let planned: Vec<_> =
            self.plans.get_mut().iter().map(|(id, plan)| (*id, plan.backup().clone())).collect_paced().await;

        let token = state.security.keys().map(|keys| keys.keyring.newest().clone());
        let encode = async move {
            let mut partitions = BTreeMap::from_iter(planned);
            for &id in &cut.skipped {
                partitions.insert(id, PartitionBackup::carried_over(id, &cut.image, previous.as_ref()));
            }
            let backup = Backup::new(label, &cut.image, partitions, cut.unpaused.len() as u32, token.as_ref());
            backup.check().map(|()| (backup.encode(), backup.header.omissions))
        };
        let (object, omissions) = state.shard.offload(encode).await?;
        if object.len() > BACKUP_BYTES_MAX {
            return Err(RoundError::TooLarge(object.len()));
        }

        // Check that we still lead, because a successor does not wait for this round before it deletes chunks.
        cut::current_image(state, self.term).await?;
        let name = ObjectName::backup(state.cluster_id(), label, state.shard.random());
        writable_bucket(state)?.put(name, vec![object.into()]).await?;
        Ok(MadeBackup { label, omissions })
    }
}
