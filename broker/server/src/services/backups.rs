//! Backups to the bucket (`docs/rules/backups.md`). The metadata leader makes each backup in one *round*: it fixes the
//! end of every partition (a *cut*), has the nodes upload the records that are not in the bucket yet (in *packs*), and
//! then writes the backup object. Apart from reading and pinning partitions, all of this happens on shard 0.
//!
//! | File | Runs on | Job |
//! |---|---|---|
//! | `schedule` | every node | Starts a round when one is due and this node is the leader. |
//! | `round` | the leader | Has the missing offsets packed, and writes the backup object. |
//! | `cut` | the leader | Pauses transaction commits, and asks for the ends of all partitions. |
//! | `upkeep` | the leader | Takes over the chunks of earlier clusters, and deletes unused objects. |
//! | `pinning` | every node | Reports the ends, and keeps the records until they are packed. |
//! | `packing` | every node | Reads records into a pack, and uploads it. |
//! | `status` | every node | Remembers the newest backup and the last failure. |
//! | `warnings` | every node | Warns about the bucket, and about late or failed backups. |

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
use ouzel_protocol::peer::{Caller, PackOutcome, PartitionCut};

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
        let status = KnownStatus::new(tiers);
        let rounds = Rounds::new(state, &status);
        let upkeep = Upkeep::new(state, &rounds);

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

    /// Returns the time of the newest backup, in milliseconds since 1970. Only shard 0 knows it.
    pub(crate) fn newest_ms(&self) -> Option<i64> {
        self.status.get().newest_ms
    }

    async fn make_backup(self: Rc<Self>, call: CreateBackup, _: Caller) -> CallResult<MadeBackup> {
        Ok(self.rounds.run(Trigger::Operator { is_full: call.is_full }).await?)
    }

    async fn cut_partitions(self: Rc<Self>, call: CutPartitions, _: Caller) -> CallResult<Vec<PartitionCut>> {
        Ok(pinning::cut(&self.state, call.request).await?)
    }

    async fn write_pack(self: Rc<Self>, call: WritePack, _: Caller) -> CallResult<Vec<PackOutcome>> {
        // A call from another node inherits the priority of its link, but reading for a backup must not delay clients.
        self.state.shard.prefer(false);
        Ok(packing::write(&self.state, call.request).await?)
    }

    async fn end_backup(self: Rc<Self>, call: EndBackup, _: Caller) -> CallResult<()> {
        self.status.update(call.status, call.overtaken_count);
        Ok(pinning::release(&self.state).await?)
    }
}

/// Asks the metadata leader for a backup of everything that was acknowledged before the call. A full backup does not
/// reuse any earlier pack. Cancel-safe.
pub(crate) async fn create(state: &ShardState, is_full: bool) -> CallResult<MadeBackup> {
    state.bucket.as_ref().ok_or(RoundError::NoBucket)?.until_checked().await;
    Ok(state.rpc().call(Target::MetadataLeader, CreateBackup { is_full }).await?)
}
