//! Opens the metadata log for a start, also on a full disk. Used by one shard, while the node starts.

use std::path::Path;

use ouzel_runtime::Shard;

use crate::config::BLOCK;
use crate::error::StorageError;
use crate::metadata_log::{LoadedLog, MetadataLog};
use crate::space::reserve::with_reserves_of_before;

/// Room for the entries of a start.
const START_BYTES: u64 = 4 * BLOCK as u64;

/// Opens the log in `dir`, and makes room for the entries of a start. On a full disk, uses the reserves in `data_dir`.
///
/// # Errors
/// Those of [`MetadataLog::open`]. [`StorageError::DiskFull`] if the reserves are not enough.
pub async fn open_metadata_log(
    shard: &Shard,
    data_dir: &Path,
    dir: &Path,
) -> Result<(MetadataLog, LoadedLog), StorageError> {
    let open = async || {
        let (mut log, loaded) = MetadataLog::open(&shard.fs(), dir).await?;
        log.make_room(START_BYTES).await?;
        Ok((log, loaded))
    };
    with_reserves_of_before(shard, data_dir, open).await
}
