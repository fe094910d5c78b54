//! Reads and writes the file in which a cluster node records its recent starts. The file has two slots with the same
//! content, so that one survives a torn write. `format/history.rs` has the layout. Used by one shard.

use std::path::{Path, PathBuf};

use ouzel_runtime::{AlignedBuf, File, Shard};

use crate::error::{IoContext, StorageError};
use crate::format::history::{FILE_NAME, SLOT_BYTES, VERSION_RULE, decode, encode};
use crate::format::padded_to_block;
use crate::recovery::node_state::open_or_create;
use crate::space::reserve::with_previous_reserves;

/// The open history file. It is preallocated, so writes succeed on a full disk.
#[derive(Debug)]
pub struct HistoryFile {
    file: File,
    path: PathBuf,
    /// The index of a slot that is intact, or 1 if neither is. It is overwritten last, because it may be the only one.
    intact_slot: usize,
}

impl HistoryFile {
    /// Opens or creates a data directory's history file, and syncs it. Also returns the content of the first intact
    /// slot, or `None` if both are blank or damaged. A damaged slot is only logged, and stays until the next write. On
    /// a full disk, releases the previous start's reserves to make room.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if a newer version of ouzel wrote the file. [`StorageError::Io`] if the disk fails.
    pub async fn open(shard: &Shard, data_dir: &Path) -> Result<(Self, Option<Vec<u8>>), StorageError> {
        let path = data_dir.join(FILE_NAME);
        let open = async || open_or_create(shard, &path, 2 * SLOT_BYTES).await.during("open history", &path);
        let file = with_previous_reserves(shard, data_dir, open).await?;

        // The previous process may have died before its fsync, and we must not act on bytes that can still be lost.
        file.fdatasync().await.during("sync history", &path)?;
        shard.fs().sync_dir(data_dir).await.during("sync directory", data_dir)?;

        let (bytes, buf) = file.read_new(2 * SLOT_BYTES, 0).await.during("read history", &path)?;
        let slots = decode(&buf[..bytes]);
        for (slot, position) in slots.iter().zip([0, SLOT_BYTES as u64]) {
            let Err(error) = slot else { continue };
            if error.what == VERSION_RULE {
                let detail = format!("version {} needs a newer ouzel", error.got);
                return Err(StorageError::corrupt("history", &path, position, detail));
            }
            tracing::warn!(
                path = %path.display(), %error,
                "incomplete slot in the history file: the next write will replace it"
            );
        }

        let contents = slots.map(Result::unwrap_or_default);
        let intact_slot = if contents[0].is_some() { 0 } else { 1 };
        Ok((Self { file, path, intact_slot }, contents[intact_slot].map(<[u8]>::to_vec)))
    }

    /// Writes both slots durably, one after the other, so that damage to one slot never brings back older content.
    /// After an error or a power cut, the file has either the old content or the new one. It is safe to call this again
    /// after an error, because it rewrites all bytes.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the disk fails.
    ///
    /// # Panics
    /// If `content` doesn't fit into a slot.
    pub async fn write(&mut self, content: &[u8]) -> Result<(), StorageError> {
        let slot = encode(content);
        for index in [1 - self.intact_slot, self.intact_slot] {
            let mut blocks = AlignedBuf::zeroed(padded_to_block(slot.len()));
            blocks[..slot.len()].copy_from_slice(&slot);
            self.file.write_at(blocks, (index * SLOT_BYTES) as u64).await.0.during("write history", &self.path)?;
            self.file.fdatasync().await.during("sync history", &self.path)?;
            self.intact_slot = index;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::format::checksum_with_hole;

    #[test]
    fn a_history_from_a_newer_version_is_refused_instead_of_being_replaced() {
        let mut slot = encode(b"abc");
        slot[8] = 2;
        let crc = checksum_with_hole(&slot, 12).expect("a whole header");
        slot[12..16].copy_from_slice(&crc.to_le_bytes());

        let outcome = run_sim(1, SimDisk::new(1), async |shard| {
            let (history, _) = HistoryFile::open(&shard, Path::new("/")).await.expect("the file opens");
            let mut block = AlignedBuf::zeroed(padded_to_block(slot.len()));
            block[..slot.len()].copy_from_slice(&slot);
            history.file.write_at(block, SLOT_BYTES as u64).await.0.expect("a healthy disk");
            HistoryFile::open(&shard, Path::new("/")).await.expect_err("a newer format").to_string()
        });
        assert!(matches!(outcome, SimOutcome::Done(error) if error.ends_with("version 2 needs a newer ouzel")));
    }

    #[test]
    fn a_written_history_survives_kills_and_power_cuts() {
        for seed in 0..50 {
            let disk = SimDisk::new(seed);
            let mut rng = SmallRng::seed_from_u64(seed);
            let written = Cell::new(0);
            for start in 1..40u8 {
                let events = rng.random_range(1..30);
                if rng.random() {
                    disk.kill_after(events)
                } else {
                    disk.cut_power_after(events)
                }
                let _ = run_sim(seed + u64::from(start), disk.clone(), async |shard| {
                    let (mut file, content) = HistoryFile::open(&shard, Path::new("/")).await.expect("the file opens");
                    assert!(content.map_or(0, |content| content[0]) >= written.get(), "seed {seed}");
                    file.write(&[start; 6000]).await.expect("a healthy disk");
                    written.set(start);
                });
                disk.spare();
            }
            assert!(written.get() > 0, "seed {seed}: no write finished");
        }
    }
}
