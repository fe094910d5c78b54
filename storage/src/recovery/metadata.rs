//! Opens the metadata log at startup, even if the disk is full. Runs on one shard.

use std::path::Path;

use ouzel_runtime::Shard;

use crate::config::BLOCK;
use crate::error::StorageError;
use crate::metadata_log::{LoadedLog, MetadataLog};
use crate::space::reserve::with_previous_reserves;

/// Space for the metadata entries that a start appends.
const START_BYTES: u64 = 4 * BLOCK as u64;

/// Opens the metadata log in `dir`, and allocates space for the entries that this start will append. While the disk is
/// full, releases the previous start's reserves in `data_dir` step by step and tries again.
///
/// # Errors
/// Those of [`MetadataLog::open`], or a failure to grow the log. [`StorageError::DiskFull`] if the reserves are not
/// enough.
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
    with_previous_reserves(shard, data_dir, open).await
}
