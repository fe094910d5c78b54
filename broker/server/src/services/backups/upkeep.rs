//! Housekeeping in the bucket, on shard 0 of the metadata leader (rules K11 to K14). After a restore, it copies the
//! chunks of earlier clusters into this cluster's folder. It also deletes the objects that no tier or backup uses any
//! more. `ouzel_remote` decides which objects those are.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_broker_core::{ClusterKey, Command};
use ouzel_protocol::PartitionId;
use ouzel_protocol::native::Finding;
use ouzel_remote::{
    BackupNeeds, Bucket, GapFinder, ListedBackup, Mark, SweepCounts, SweepError, Sweeper, TierTable, take_over,
};
use ouzel_runtime::pace;

use super::error::{RoundError, name_of, writable_bucket};
use super::round::Rounds;
use crate::requests::paced::Paced;
use crate::services::tiers::Tiers;
use crate::shard::lost_chunk;
use crate::shard::metadata_changes::propose;
use crate::shard::state::ShardState;

/// The longest time between two checks of the leader and the settings.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The longest pause before a failed step is retried.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The number of partitions whose chunks are copied concurrently.
const TAKEOVER_COUNT_MAX: usize = 4;

/// The housekeeping in the bucket, and the reasons why it last failed while this node was the leader.
pub(super) struct Upkeep {
    state: Rc<ShardState>,
    rounds: Rc<Rounds>,
    tiers: Rc<Tiers>,
    takeover_failure: RefCell<Option<String>>,
    deletion_failure: RefCell<Option<String>>,
}

impl Upkeep {
    pub(super) fn new(state: &Rc<ShardState>, rounds: &Rc<Rounds>, tiers: &Rc<Tiers>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            rounds: Rc::clone(rounds),
            tiers: Rc::clone(tiers),
            takeover_failure: RefCell::default(),
            deletion_failure: RefCell::default(),
        })
    }

    /// Returns the warnings about work that is unfinished or has failed.
    pub(super) fn warnings(&self) -> Vec<Finding> {
        let mut warnings = Vec::new();
        for old in self.state.topics.image().predecessors() {
            warnings.push(Finding {
                what: format!("the cluster still reads chunks from cluster {old}"),
                advice: "keep the old cluster's folder in the bucket until the chunks have been copied".to_owned(),
            });
        }

        if let Some(reason) = &*self.takeover_failure.borrow() {
            warnings.push(Finding {
                what: format!("the cluster cannot copy chunks from the cluster it was restored from: {reason}"),
                advice: "the copy is retried every minute".to_owned(),
            });
        }
        if let Some(reason) = &*self.deletion_failure.borrow() {
            warnings.push(Finding {
                what: format!("unused objects could not be deleted from the bucket: {reason}"),
                advice: "the next cleanup will try again; if a backup is damaged, run `ouzel backup delete` or let it expire"
                    .to_owned(),
            });
        }
        warnings
    }

    /// Copies the chunks of the clusters that this one was restored from, until the metadata no longer names any.
    pub(super) async fn take_over_chunks(self: Rc<Self>) {
        let state = &*self.state;
        let mut done = BTreeSet::new();
        while !state.topics.image().predecessors().is_empty() {
            let failure = match bucket_if_leading(state) {
                Some(bucket) => Box::pin(copy_chunks(state, bucket, &mut done)).await.err(),
                None => None,
            };
            let pause_max = if failure.is_some() { RETRY_PAUSE_MAX } else { POLL_INTERVAL_MAX };
            let message = "could not copy some chunks from the cluster that this one was recovered from";
            record_failure(&self.takeover_failure, failure, message);

            if state.stops_within(interval(state).min(pause_max)).await {
                return;
            }
        }
        self.takeover_failure.take();
    }

    /// Deletes unused objects until the broker stops.
    pub(super) async fn delete_objects(self: Rc<Self>) {
        let state = &*self.state;
        while !state.stops_within(interval(state).min(POLL_INTERVAL_MAX)).await {
            if let Some(bucket) = bucket_if_leading(state) {
                Box::pin(self.sweep_while_leading(bucket)).await;
                self.deletion_failure.take();
            }
        }
    }

    async fn sweep_while_leading(&self, bucket: &dyn Bucket) {
        let state = &*self.state;
        let mut sweeper = Sweeper::new(bucket, state.cluster_id());
        loop {
            // Waiting for an interval lets the other nodes learn about the marked tiers, and finish reading older ones.
            let marked = self.mark(&sweeper).await;
            if !leads_for(state, if marked.is_ok() { Duration::MAX } else { RETRY_PAUSE_MAX }).await {
                return;
            }

            // A mark only fails because of an election or a bucket outage, and the status already shows both.
            if let Ok(mark) = marked {
                let failure = self.sweep(bucket, &mut sweeper, mark).await.err().map(|error| error.to_string());
                record_failure(&self.deletion_failure, failure, "could not delete unused objects from the bucket");
            }
        }
    }

    async fn sweep(&self, bucket: &dyn Bucket, sweeper: &mut Sweeper<'_>, mark: Mark) -> Result<(), SweepError> {
        let state = &*self.state;
        let read = async |listed: ListedBackup| {
            let bytes = listed.download(bucket).await?;
            state.shard.offload(async move { listed.decode(&bytes).map(|backup| BackupNeeds::of(&backup)) }).await
        };

        // The same listing that shows the unused chunks also shows the missing ones.
        let image = state.topics.image();
        let mut gaps = GapFinder::new(&image);
        let newest = self.rounds.newest();
        let swept = sweeper.sweep(mark, self.rounds.retention(), read, |name| gaps.add(name)).await;
        let SweepCounts { backups, packs, chunks } = swept?;
        if backups + packs + chunks.unwrap_or(0) > 0 {
            tracing::info!(backups, packs, chunks, "deleted unused objects from the bucket");
        }

        if chunks.is_some() && image.predecessors().is_empty() {
            self.tiers.report_gaps(gaps.finish());
        }
        if let Some(newest) = newest
            && !sweeper.has_backups()
        {
            self.rounds.forget_backup(newest).await;
        }
        Ok(())
    }

    /// Records the tiers, and the packs that no future backup can use (rule K12).
    async fn mark(&self, sweeper: &Sweeper<'_>) -> Result<Mark, RoundError> {
        let mut packs = sweeper.list_packs().await?;
        let image = self.rounds.between_rounds(|pack| _ = packs.remove(&pack)).await?;
        Ok(Mark { tiers: self.state.shard.offload(async move { TierTable::of(&image) }).await, packs })
    }
}

/// Copies the chunks of the partitions that are not `done`, and then lets the metadata forget the predecessors.
async fn copy_chunks(state: &ShardState, bucket: &dyn Bucket, done: &mut BTreeSet<PartitionId>) -> Result<(), String> {
    let image = state.topics.image();
    let mut waiting = Vec::new();
    image.tiers().for_each_paced(|(id, _)| waiting.extend((!done.contains(&id)).then_some(id))).await;

    let mut copies = stream::iter(waiting)
        .map(|id| async move { (id, take_over(bucket, &state.topics.image(), id).await) })
        .buffer_unordered(TAKEOVER_COUNT_MAX);
    let mut damage = None;
    while let Some((id, copied)) = copies.next().await {
        match copied {
            Ok(()) => _ = done.insert(id),
            Err(error) if error.is_damage() => damage = damage.or(Some((id, error))),
            Err(error) => return Err(error.to_string()),
        }
        if bucket_if_leading(state).is_none() {
            return Ok(());
        }
        pace().await;
    }

    if let Some((id, error)) = damage {
        let remedy = lost_chunk::remedy(state, id, &error);
        return Err(format!("{}: {error}; {remedy}", name_of(&image, id)));
    }
    propose(state, Command::ForgetPredecessors).await.map(drop).map_err(|(_, text)| text)
}

/// Waits for the deletion interval, but no longer than `time_max`. Returns whether this node is still the leader, and
/// is not stopping.
async fn leads_for(state: &ShardState, time_max: Duration) -> bool {
    let begun = state.shard.now();
    while state.shard.now() - begun < interval(state).min(time_max) {
        if state.stops_within(interval(state).min(POLL_INTERVAL_MAX)).await || bucket_if_leading(state).is_none() {
            return false;
        }
    }
    true
}

/// Returns the bucket if this node is the metadata leader and may write to it.
fn bucket_if_leading(state: &ShardState) -> Option<&dyn Bucket> {
    if state.rpc().metadata_leader() != Some(state.node) {
        return None;
    }
    writable_bucket(state).ok()
}

fn interval(state: &ShardState) -> Duration {
    Duration::from_millis(state.topics.setting(ClusterKey::DeleteIntervalMs))
}

/// Keeps the result of a step for the status. Only the first of several failures in a row is logged.
fn record_failure(kept: &RefCell<Option<String>>, failure: Option<String>, message: &str) {
    if let Some(error) = &failure
        && kept.borrow().is_none()
    {
        tracing::warn!(error, "{message}");
    }
    kept.replace(failure);
}
