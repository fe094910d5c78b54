//! Fills files with zeros. Later writes then overwrite written blocks, which is cheaper to sync. Owns no state.

use std::io;

use ouzel_runtime::{AlignedBuf, File};

use crate::config::BLOCK;

/// Largest single write.
pub(crate) const ZEROS_BYTES_MAX: usize = 1024 * 1024;

/// Overwrites `from..to` with zeros, without a sync. Both are multiples of [`BLOCK`]. Calls `pace` before the first
/// write and after each one. It returns the most bytes of the next write, and may wait so that others can use the disk.
pub(crate) async fn write_zeros(
    file: &File,
    from: u64,
    to: u64,
    mut pace: impl AsyncFnMut() -> usize,
) -> io::Result<()> {
    let mut zeros = AlignedBuf::zeroed((to.saturating_sub(from) as usize).clamp(BLOCK, ZEROS_BYTES_MAX));
    let mut at = from;
    let mut bytes_max = pace().await;
    while at < to {
        let bytes = (to - at).min(bytes_max as u64);
        zeros.set_len(bytes as usize);
        let (written, buf) = file.write_at(zeros, at).await;
        written?;
        zeros = buf;
        at += bytes;
        bytes_max = pace().await;
    }
    Ok(())
}
