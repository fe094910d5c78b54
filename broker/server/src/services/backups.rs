//! Backups to the bucket (`docs/rules/backups.md`). The metadata leader makes each backup in one *round*: it fixes the
//! end of every partition (a *cut*), has the nodes upload the records that are not in the bucket yet (in *packs*), and
//! then writes the backup object. Apart from reading and pinning partitions, all of this happens on shard 0.
//!
//! | File | Runs on | Job |
//! |---|---|---|
//! | `schedule` | every node | Starts a round when one is due and this node is the leader. |
//! | `backlog` | the leader | Lets the uploads of chunks catch up before a round would pack the same records. |
//! | `round` | the leader | Has the missing offsets packed, and writes the backup object. |
//! | `cut` | the leader | Pauses transaction commits, and asks for the ends of all partitions. |
//! | `upkeep` | the leader | Takes over the chunks of earlier clusters, and deletes unused objects. |
//! | `pinning` | every node | Reports the ends, and keeps the records until they are packed. |
//! | `packing` | every node | Reads records into a pack, and uploads it. |
//! | `status` | every node | Remembers the newest backup and the last failure. |
//! | `warnings` | every node | Warns about the bucket, and about late or failed backups. |

mod backlog;
mod cut;
mod error;
mod packing;
mod pinning;
mod round;
mod schedule;
mod status;
mod upkeep;
mod warnings;

use std::rc::Rc;

use ouzel_protocol::ShardIndex;
use ouzel_protocol::peer::{Caller, CutResponse, PackOutcome};
use ouzel_remote::{DescribedBackup, describe_backups, list_backups};

use self::error::RoundError;
use self::round::{Rounds, Trigger};
use self::status::KnownStatus;
use self::upkeep::Upkeep;
use crate::peers::call::CallResult;
use crate::peers::calls::{CreateBackup, CutPartitions, EndBackup, MadeBackup, WritePack};
use crate::services::tiers::Tiers;
use crate::shard::report::ShardReport;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The backup service of one shard.
pub(crate) struct Backups {
    state: Rc<ShardState>,
    status: Rc<KnownStatus>,
    rounds: Rc<Rounds>,
    upkeep: Rc<Upkeep>,
}

impl Backups {
    /// Registers the handlers and starts the background tasks.
    pub(crate) fn start(state: &Rc<ShardState>, tiers: &Rc<Tiers>, tasks: &mut Tasks) -> Rc<Self> {
        let status = Rc::new(KnownStatus::default());
        let rounds = Rounds::new(state, &status, tiers);
        let upkeep = Upkeep::new(state, &rounds, tiers);

        if state.index == ShardIndex(0)
            && let Some(bucket) = &state.bucket
        {
            let schedule = schedule::run(Rc::clone(state), Rc::clone(bucket), Rc::clone(&rounds), Rc::clone(&status));
            tasks.spawn_vital("backups", schedule);
            tasks.spawn_vital("deletion in the bucket", Rc::clone(&upkeep).delete_objects());
            tasks.spawn(Rc::clone(&upkeep).take_over_chunks());
            tasks.spawn_vital("expiry of pins", pinning::expire_pins(Rc::clone(state)));
        }

        let backups = Rc::new(Self { state: Rc::clone(state), status, rounds, upkeep });
        state.routes.add(&backups, Self::make_backup);
        state.routes.add(&backups, Self::cut_partitions);
        state.routes.add(&backups, Self::write_pack);
        state.routes.add(&backups, Self::end_backup);

        // Pins and records belong to the partitions, so these handlers need nothing from the service.
        state.routes.add(state, pinning::pin_partitions);
        state.routes.add(state, pinning::update_pins);
        state.routes.add(state, packing::read_pinned);
        backups
    }

    /// Adds the warnings about the node's bucket and the cluster's backups. Only shard 0 has any.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        if self.state.index == ShardIndex(0) {
            report.warnings.extend(warnings::collect(&self.state, &self.status, &self.upkeep));
        }
    }

    /// Returns the newest backup. Only shard 0 knows it.
    pub(crate) fn newest(&self) -> Option<MadeBackup> {
        self.status.get().newest
    }

    async fn make_backup(self: Rc<Self>, call: CreateBackup, _: Caller) -> CallResult<MadeBackup> {
        Ok(self.rounds.run(Trigger::Operator { is_full: call.is_full }).await?)
    }

    async fn cut_partitions(self: Rc<Self>, call: CutPartitions, _: Caller) -> CallResult<CutResponse> {
        Ok(pinning::cut(&self.state, call.request).await?)
    }

    async fn write_pack(self: Rc<Self>, call: WritePack, _: Caller) -> CallResult<Vec<PackOutcome>> {
        // A call from another node inherits the priority of its link, but reading for a backup must not delay clients.
        self.state.shard.prefer(false);
        Ok(packing::write(&self.state, call.request).await?)
    }

    async fn end_backup(self: Rc<Self>, call: EndBackup, _: Caller) -> CallResult<()> {
        self.status.set(call.status);
        Ok(pinning::release(&self.state).await?)
    }
}

/// Asks the metadata leader for a backup of everything that was acknowledged before the call. A full backup does not
/// reuse any earlier pack. Cancel-safe.
pub(crate) async fn create(state: &ShardState, is_full: bool) -> CallResult<MadeBackup> {
    state.bucket.as_ref().ok_or(RoundError::NoBucket)?.until_checked().await;
    Ok(state.rpc().call(Target::MetadataLeader, CreateBackup { is_full }).await?)
}

/// Returns the cluster's newest backups, the newest first, and the number of older ones. Cancel-safe.
pub(crate) async fn list(state: &ShardState, count_max: usize) -> CallResult<(Vec<DescribedBackup>, usize)> {
    let bucket = state.bucket.as_deref().ok_or(RoundError::NoBucket)?;
    let mut listed = list_backups(bucket, Some(state.cluster_id())).await.map_err(RoundError::Bucket)?;
    let older_count = listed.len().saturating_sub(count_max);
    listed.reverse();
    listed.truncate(count_max);
    Ok((describe_backups(bucket, &listed).await.map_err(RoundError::Bucket)?, older_count))
}
