//! Makes one backup, on shard 0 of the metadata leader. A round takes a cut, has the nodes pack the offsets that
//! neither a tier nor an earlier pack contains, and then writes the backup object (rules K5 to K7).

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::native::limits::TEXT_BYTES_MAX;
use ouzel_protocol::peer::{BackupStatus, PackId, PackRequest, PartitionCut};
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_remote::{BACKUP_BYTES_MAX, Backup, ObjectName, PartitionPlan, ReusedPacks, find_gaps};
use ouzel_runtime::sync::Semaphore;
use ouzel_runtime::{Instant, timeout_at};
use ouzel_transactions::limits::HOLD_MS_MAX;

use super::cut::{self, Cut};
use super::error::{RoundError, name_of, writable_bucket};
use super::status::KnownStatus;
use crate::peers::calls::{BACKUP_TIME_MAX, EndBackup, MadeBackup, WritePack};
use crate::requests::paced::{Paced, pace_at};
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
}

impl Rounds {
    pub(super) fn new(state: &Rc<ShardState>, status: &Rc<KnownStatus>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            status: Rc::clone(status),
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
        let mut round = Round { rounds: self, state, term, plans, cut_time: Duration::ZERO, overtaken_count: 0 };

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
            Ok(MadeBackup { time_ms, .. }) => {
                if before.failure.is_some() || before.newest_ms.is_none() {
                    tracing::info!(time_ms, "backup completed");
                }
                status.newest_ms = Some(*time_ms);
            }
            Err(error) => {
                if before.failure.is_none() {
                    tracing::warn!(%error, "backup failed");
                }
                if let RoundError::MissingChunk { time_ms, .. } = error {
                    status.newest_ms = Some(*time_ms);
                }
                let text = status.failure.insert(error.to_string());
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            }
        }

        // If a node misses this call, its pins expire, and the next round brings its status up to date.
        let overtaken_count = made.as_ref().map_or(self.status.overtaken_count(), |made| made.overtaken_count);
        self.state.rpc().call_all_nodes(EndBackup { status, overtaken_count }).await;
    }
}

impl Round<'_> {
    /// Retries for as long as the errors are temporary. Each attempt reuses the packs of the earlier ones.
    async fn attempts(&mut self, trigger: Trigger) -> Result<MadeBackup, RoundError> {
        Box::pin(self.check_packs()).await?;

        let cut_time_max = if trigger == Trigger::Schedule { CUT_TIME_MAX } else { Duration::MAX };
        let mut pauses_ms = RETRY_PAUSES_MS.into_iter();
        loop {
            match (Box::pin(self.attempt(trigger)).await, pauses_ms.next()) {
                (Err(error), Some(pause_ms)) if error.is_retriable() && self.cut_time < cut_time_max => {
                    tracing::debug!(%error, "a backup needs another cut");
                    self.state.shard.sleep(Duration::from_millis(pause_ms)).await;
                }
                (made, _) => return made,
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

    async fn attempt(&mut self, trigger: Trigger) -> Result<MadeBackup, RoundError> {
        writable_bucket(self.state)?;
        let cut = self.cut().await?;
        self.plan(&cut).await?;
        self.plan_deleted(&cut).await;
        let packed = join_all(cut.partitions.iter().map(|(node, led)| self.pack(&cut, *node, led))).await;
        packed.into_iter().collect::<Result<(), _>>()?;

        let overtaken = self.plans.get_mut().iter().filter_paced(|(_, plan)| plan.backup().is_overtaken).await;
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
            Some(partition) => Err(RoundError::MissingChunk { partition, time_ms: made.time_ms }),
            None => Ok(made),
        }
    }

    /// Takes a cut, but first lets transaction commits run for as long as the last cut paused them.
    async fn cut(&mut self) -> Result<Cut, RoundError> {
        let shard = &self.state.shard;
        if let Some(at) = self.rounds.next_cut_at.get() {
            shard.sleep_until(at).await;
        }

        let begun = shard.now();
        let cut = Box::pin(cut::take(self.state, self.term)).await;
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
            plans.insert(led.partition, plan);
            pace_at(index).await;
        }
        Ok(())
    }

    /// Gives empty plans to the partitions that were deleted after the cut's image was taken, but before they
    /// could report their ends.
    async fn plan_deleted(&mut self, cut: &Cut) {
        let plans = self.plans.get_mut();
        let image = self.state.topics.image();
        let ids = cut.image.partitions().map(|(.., partition)| partition.partition_id);
        let deleted = ids.filter_paced(|id| !plans.contains_key(id) && image.locate(*id).is_none()).await;
        deleted
            .iter()
            .for_each_paced(|id| _ = plans.insert(*id, PartitionPlan::empty(cut.image.tier_or_default(*id))))
            .await;
    }

    /// Has a node write packs until all of its partitions are complete.
    async fn pack(&self, cut: &Cut, node: NodeId, led: &[PartitionCut]) -> Result<(), RoundError> {
        let state = self.state;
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
                let mut plans = self.plans.borrow_mut();
                let plan = plans.get_mut(&id).expect("each partition of the cut has a plan");
                if !plan.note(outcome) {
                    return Err(RoundError::Changed(name_of(&cut.image, id)));
                }
                waiting.extend(plan.missing(id));
            }
        }
        Ok(())
    }

    /// Writes the backup object.
    async fn publish(&mut self, cut: Cut) -> Result<MadeBackup, RoundError> {
        let state = self.state;
        // Backups are sorted by the time in their names, so it has to rise even if the clock goes back.
        let newest_ms = self.rounds.status.get().newest_ms;
        let time_ms = cut.time_ms.max(newest_ms.map_or(0, |newest_ms| newest_ms.saturating_add(1)));
        let partitions =
            self.plans.get_mut().iter().map(|(id, plan)| (*id, plan.backup().clone())).collect_paced().await;

        let token = state.security.keys().map(|keys| keys.keyring.newest().clone());
        let encode = async move {
            let backup = Backup::new(time_ms, &cut.image, partitions.into_iter().collect(), token.as_ref());
            backup.check().map(|()| (backup.encode(), backup.header.overtaken_count))
        };
        let (object, overtaken_count) = state.shard.offload(encode).await?;
        if object.len() > BACKUP_BYTES_MAX {
            return Err(RoundError::TooLarge(object.len()));
        }

        // Check that we still lead, because a successor does not wait for this round before it deletes chunks.
        cut::current_image(state, self.term).await?;
        let name = ObjectName::backup(state.cluster_id(), time_ms, state.shard.random());
        writable_bucket(state)?.put(name, vec![object.into()]).await?;
        Ok(MadeBackup { time_ms, overtaken_count })
    }
}
