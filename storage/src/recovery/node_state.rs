//! Reads and writes the node state file, which says which start's journals are current. Writing it switches atomically
//! from the old journals to the new ones, without involving the metadata log. `format/node_state.rs` has the layout.
//! Used by one shard at startup.

use std::io;
use std::path::{Path, PathBuf};

use ouzel_runtime::{AlignedBuf, File, OpenMode, Shard};

use crate::config::BLOCK;
use crate::error::{IoContext, StorageError};
use crate::format::node_state::{FILE_BYTES, FILE_NAME, NodeState, Slot, decode};
use crate::space::reserve::with_previous_reserves;
use crate::state::recovered::CommittedStart;

/// The open node state file, with the content of its two slots.
#[derive(Debug)]
pub struct NodeStateFile {
    file: File,
    path: PathBuf,
    slots: [Slot; 2],
}

impl NodeStateFile {
    /// Opens, syncs and reads a data directory's node state file, creating it with blank slots if it is missing.
    /// Damaged slots are only logged, even if both are, and stay until the next write. On a full disk, releases the
    /// previous start's reserves to make room.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if a newer version of ouzel wrote the file. [`StorageError::Io`] if the disk fails.
    pub async fn open(shard: &Shard, data_dir: &Path) -> Result<Self, StorageError> {
        let path = data_dir.join(FILE_NAME);
        let open = async || open_or_create(shard, &path, FILE_BYTES).await.during("open node state", &path);
        let file = with_previous_reserves(shard, data_dir, open).await?;

        // The previous process may have died before its fsync, and we must not act on a state that can still be lost.
        file.fdatasync().await.during("sync node state", &path)?;
        shard.fs().sync_dir(data_dir).await.during("sync directory", data_dir)?;

        let (bytes, buf) = file.read_new(FILE_BYTES, 0).await.during("read node state", &path)?;
        let slots = decode(&buf[..bytes]);
        for (slot, position) in slots.iter().zip([0, BLOCK as u64]) {
            match slot {
                Slot::Newer(version) => {
                    let detail = format!("version {version} needs a newer ouzel");
                    return Err(StorageError::corrupt("node state", &path, position, detail));
                }
                Slot::Damaged(error) => {
                    tracing::warn!(
                        path = %path.display(), position, %error,
                        "damaged slot in the node state file: the next write will replace it"
                    );
                }
                Slot::Blank | Slot::Valid(_) => {}
            }
        }
        Ok(Self { file, path, slots })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the newest state; `None` if no slot is valid.
    pub fn state(&self) -> Option<NodeState> {
        NodeState::newest(&self.slots)
    }

    /// Returns the start whose journals are current: the later of the one in this file and `announced`, or `None` if
    /// there is neither. `announced` is the last start in the metadata, which is only newer if this file was lost, or
    /// if that start ran a version of ouzel without it.
    pub fn committed(&self, announced: Option<CommittedStart>) -> Option<CommittedStart> {
        let own = self.state().map(|NodeState { incarnation, shards, .. }| CommittedStart { incarnation, shards });
        own.into_iter().chain(announced).max_by_key(|start| start.incarnation)
    }

    /// Writes a newer state durably into both slots, so that damage to one slot never brings back a start whose
    /// journals are gone. After an error, a cancellation or a power cut, the file has either the old state or the new
    /// one. We can't tell which, so only success hands the file back.
    ///
    /// # Errors
    /// [`StorageError::Io`] if the disk fails.
    ///
    /// # Panics
    /// Unless `state` has a later incarnation than the stored one, or the same with a later metadata version.
    pub async fn write(self, state: &NodeState) -> Result<Self, StorageError> {
        let old = self.state();
        assert!(old.is_none_or(|old| old.progress() < state.progress()), "{state:?} after {old:?}");

        // A slot with the old state is written last, because it may be the only one.
        let is_old_in_first_slot = old.is_some_and(|old| self.slots[0] == Slot::Valid(old));
        let positions = if is_old_in_first_slot { [BLOCK, 0] } else { [0, BLOCK] };
        for position in positions {
            let mut block = AlignedBuf::zeroed(BLOCK);
            block.copy_from_slice(&state.encode());
            self.file.write_at(block, position as u64).await.0.during("write node state", &self.path)?;
            self.file.fdatasync().await.during("sync node state", &self.path)?;
        }
        Ok(Self { slots: [Slot::Valid(*state); 2], ..self })
    }
}

/// Opens or creates a file, and preallocates it to `bytes` if it is shorter, so that later writes succeed on a full
/// disk. Syncs neither the file nor its directory.
pub(super) async fn open_or_create(shard: &Shard, path: &Path, bytes: usize) -> io::Result<File> {
    let file = match shard.fs().open(path, OpenMode::ReadWrite).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => shard.fs().open(path, OpenMode::Create).await,
        opened => opened,
    }?;

    if file.len().await? < bytes as u64 {
        file.allocate(0, bytes as u64).await?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ouzel_protocol::Incarnation;
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::format::node_state::tests::STATE;

    #[test]
    fn a_written_state_survives_kills_power_cuts_and_a_flipped_bit() {
        for seed in 0..200 {
            let disk = SimDisk::new(seed);
            let mut rng = SmallRng::seed_from_u64(seed);
            let written = Cell::new(0);
            for start in 1..30 {
                let events = rng.random_range(1..30);
                if rng.random() {
                    disk.kill_after(events)
                } else {
                    disk.cut_power_after(events)
                }
                let outcome = run_sim(seed + start, disk.clone(), async |shard| {
                    let file = NodeStateFile::open(&shard, Path::new("/")).await.expect("the file opens");
                    let found = file.state().map_or(0, |state| state.incarnation.0);
                    assert!(found >= written.get(), "seed {seed}: start {found} after {written:?} was written");
                    file.write(&NodeState { incarnation: Incarnation(start), ..STATE }).await.expect("a healthy disk");
                    written.set(start);
                });
                disk.spare();
                if matches!(outcome, SimOutcome::Done(())) {
                    let position = rng.random_range(0..FILE_BYTES as u64);
                    disk.corrupt(&Path::new("/").join(FILE_NAME), position, 1).expect("the file exists");
                }
            }
            assert!(written.get() > 0, "seed {seed}: no start finished");
        }
    }
}
