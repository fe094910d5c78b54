//! Backups to the bucket (`docs/rules/backups.md`). The leader of the metadata makes one in each *round*. Other nodes
//! only handle its calls, and keep nothing between two rounds. Lives on shard 0.
//!
//! | File | Runs on | Job |
//! |---|---|---|
//! | `schedule` | every node | Begins the rounds that are due. |
//! | `round` | the leader | Has the missing offsets packed, and writes the backup object. |
//! | `cut` | the leader | Holds commits, and asks for the ends of all partitions. |
//! | `upkeep` | the leader | Takes over the chunks of earlier clusters, and deletes unused objects. |
//! | `pinning` | every node | Reports the ends, and keeps the records until they are packed. |
//! | `packing` | every node | Reads records into a pack, and uploads it. |

mod cut;
mod error;
mod packing;
mod pinning;
mod round;
pub(crate) mod schedule;
pub(crate) mod status;
pub(crate) mod upkeep;
pub(crate) mod warnings;

use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_protocol::MetadataVersion;
use ouzel_protocol::peer::{Caller, PackOutcome, PartitionCut};
use ouzel_remote::Bucket;

use self::error::RoundError;
use self::round::Trigger;
use crate::peers::call::CallResult;
use crate::peers::calls::{CreateBackup, CutPartitions, EndBackup, MadeBackup, WritePack};
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

pub(crate) fn add_routes(state: &Rc<ShardState>) {
    state.routes.add(state, make_backup);
    state.routes.add(state, cut_partitions);
    state.routes.add(state, write_pack);
    state.routes.add(state, end_backup);
}

/// Makes a backup with everything that was acknowledged before the call. A backup that `is_full` uses no earlier pack.
/// Cancel-safe.
pub(crate) async fn create(state: &ShardState, is_full: bool) -> CallResult<MadeBackup> {
    state.bucket.as_ref().ok_or(RoundError::NoBucket)?.until_checked().await;
    Ok(state.rpc().call(Target::MetadataLeader, CreateBackup { is_full }).await?)
}

async fn make_backup(state: Rc<ShardState>, call: CreateBackup, _: Caller) -> CallResult<MadeBackup> {
    Ok(round::run(&state, Trigger::Operator { is_full: call.is_full }).await?)
}

async fn cut_partitions(state: Rc<ShardState>, call: CutPartitions, _: Caller) -> CallResult<Vec<PartitionCut>> {
    Ok(pinning::cut(&state, call.request).await?)
}

async fn write_pack(state: Rc<ShardState>, call: WritePack, _: Caller) -> CallResult<Vec<PackOutcome>> {
    Ok(packing::write(&state, call.request).await?)
}

async fn end_backup(state: Rc<ShardState>, call: EndBackup, _: Caller) -> CallResult<()> {
    Ok(pinning::end(&state, (call.status, call.overtaken_count)).await?)
}

fn writable_bucket(state: &ShardState) -> Result<&dyn Bucket, RoundError> {
    match &state.bucket {
        None => Err(RoundError::NoBucket),
        Some(bucket) if bucket.may_write() => Ok(&**bucket),
        Some(_) => Err(RoundError::ReadOnly),
    }
}

/// Runs short work on all shards of this node.
async fn on_all_shards(
    state: &ShardState,
    work: impl FnOnce(&ShardState) + Copy + Send + 'static,
) -> Result<(), RoundError> {
    let work = move |there: Rc<ShardState>| async move { work(&there) };
    let results = join_all(state.links.iter().map(|link| link.requests.call(MetadataVersion(0), work))).await;
    Ok(results.into_iter().collect::<Result<(), _>>()?)
}
