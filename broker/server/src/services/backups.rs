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

mod calls;
mod cut;
mod error;
mod packing;
mod pinning;
mod round;
pub(crate) mod schedule;
pub(crate) mod upkeep;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::Call;

use self::error::RoundError;
use self::round::Trigger;
use crate::peers::calls::{CreateBackup, MadeBackup, PeerResponse, encode, field};
use crate::shard::state::ShardState;

/// Makes a backup with everything that was acknowledged before the call. A backup that `is_full` uses no earlier pack.
/// Cancel-safe.
pub(crate) async fn create(state: &ShardState, is_full: bool) -> PeerResponse<MadeBackup> {
    state.bucket.as_ref().ok_or(RoundError::NoBucket)?.until_checked().await;
    match calls::metadata_leader(state) {
        None => Err((ErrorCode::NotController, "there is no metadata leader; see `ouzel cluster status`".to_owned())),
        Some(leader) if leader == state.node => Ok(Box::pin(round::run(state, Trigger::Operator { is_full })).await?),
        Some(leader) => calls::send(state, leader, &CreateBackup(is_full)).await,
    }
}

/// Handles the call of another node.
pub(crate) async fn handle(state: &ShardState, call: Call, body: &[u8]) -> Result<PeerResponse, DecodeError> {
    let response = match call {
        Call::CreateBackup => {
            let trigger = Trigger::Operator { is_full: field(body)? };
            Box::pin(round::run(state, trigger)).await.map(|made| encode(&made))
        }
        Call::CutPartitions => pinning::cut(state, field(body)?).await.map(|cuts| encode(&cuts)),
        Call::WritePack => packing::write(state, field(body)?).await.map(|outcomes| encode(&outcomes)),
        Call::EndBackup => pinning::end(state, field(body)?).await.map(|()| Vec::new()),
        other => unreachable!("{other:?} is no call of backups"),
    };
    Ok(response.map(Into::into).map_err(Into::into))
}
