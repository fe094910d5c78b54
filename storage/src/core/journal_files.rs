//! Creates the files of the journal, one ahead of the used ones. Lives on the owner shard.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ouzel_runtime::{File, OpenMode};

use crate::background::pause_after;
use crate::core::{Core, RETRY_AFTER};
use crate::error::{IoContext, StorageError, if_there};
use crate::format::size_mark::SizeMark;
use crate::journal::JournalFile;
use crate::space::spare_journal_bytes;
use crate::zeros::{ZEROS_BYTES_MAX, write_zeros};

/// Size of the writes that fill a new file with zeros while somebody appends. Commits wait until the disk has stored
/// the zeros that were written before them.
const ZEROS_BESIDE_APPENDS_BYTES_MAX: usize = 128 * 1024;

impl Core {
    /// Starts creating another journal file in the background, if less than a file's worth of capacity is left or an
    /// entry is waiting for capacity. Does nothing at the limit on files, or while one is being prepared. On a full
    /// disk it creates at most one small file, and only if an entry is waiting and recycling has nothing to release.
    pub(crate) fn prepare_file_if_needed(self: &Rc<Self>) {
        let is_spare = self.space.is_full();
        let is_wanted = self.lacks_journal_capacity();
        let is_enough = match is_spare {
            true => !is_wanted || self.space.has_spare_file() || self.journal.has_full_file(),
            // One file ahead, so that nobody waits while the journal grows.
            false => {
                let ahead = self.carry_reserve_bytes() + self.config.journal_file_bytes;
                !is_wanted && self.journal.capacity_bytes(&self.config) >= ahead
            }
        };
        if is_enough {
            return;
        }
        let Some(slot) = self.journal.begin_preparing_file(&self.config) else { return };
        let core = self.clone();
        self.shard.spawn(async move {
            let bytes = match is_spare {
                true => spare_journal_bytes(&core.config, core.partitions.sizes().cached as u64),
                false => core.config.journal_file_bytes,
            };
            let create = async || create_file(&core, slot, bytes).await;
            match if is_spare { core.with_space(create).await } else { create().await } {
                Ok(file) => {
                    if is_spare {
                        core.space.note_spare_file();
                    }
                    core.journal.finish_preparing_file(Some(file));
                    core.admit();
                    // Tasks that still wait may need another file. If this was the last one, they need recycling.
                    core.prepare_file_if_needed();
                    core.journal.recycle_work.notify_all();
                }
                Err(error) if error.is_disk_full() => {
                    // The journal continues with its present files, which recycling releases.
                    tracing::warn!(shard = core.shard_index, %error, "cannot grow the journal: disk full");
                    core.set_disk_full(true);
                    if is_spare {
                        core.shard.sleep(RETRY_AFTER).await;
                    }
                    core.journal.finish_preparing_file(None);
                    core.journal.recycle_work.notify_all();
                    if is_spare {
                        core.prepare_file_if_needed();
                    }
                }
                Err(error) => core.poison(error),
            }
        });
    }

    /// Returns how long to pause after a write into a new journal file. The less capacity the journal has for
    /// producers, the shorter the pause.
    fn pause_of_growth(&self, worked: Duration) -> Duration {
        if !self.background.has_recent_appends() || self.lacks_journal_capacity() {
            return Duration::ZERO;
        }
        let capacity = self.journal.capacity_bytes(&self.config).saturating_sub(self.carry_reserve_bytes());
        let file_bytes = self.config.journal_file_bytes;
        // Somebody may wait for this file soon, so the pause is shorter than after other work.
        pause_after(worked * 3 / 4, file_bytes.saturating_sub(capacity), file_bytes)
    }
}

/// Creates a journal file. It is filled with zeros and synced, because later commits then overwrite written blocks,
/// which are 2.8x cheaper to sync than unwritten extents. The name of the file and the mark of its size are durable,
/// too. If the disk is full, no file is left behind.
pub(crate) async fn create_file(core: &Core, slot: usize, bytes: u64) -> Result<JournalFile, StorageError> {
    let shard = &core.shard;
    let directory = &core.journal.directory;
    let mark = SizeMark { slot, bytes };
    let path = directory.join(mark.journal_name());
    let file = match marked_file(core, &path, mark).await {
        Err(error) if error.is_disk_full() => {
            if_there(shard.fs().remove_file(&path).await).during("remove journal file", &path)?;
            return Err(error);
        }
        other => other?,
    };
    shard.fs().sync_dir(directory).await.during("sync journal directory", directory)?;
    Ok(JournalFile::blank(path.into(), file, bytes))
}

async fn marked_file(core: &Core, path: &Path, mark: SizeMark) -> Result<File, StorageError> {
    let fs = core.shard.fs();
    let directory = &core.journal.directory;
    let file = fs.open(path, OpenMode::Create).await.during("create journal file", path)?;
    file.allocate(0, mark.bytes).await.during("allocate journal file", path)?;
    fill_with_zeros(core, &file, path, mark.bytes).await?;
    // A mark without its file would be damage.
    fs.sync_dir(directory).await.during("sync journal directory", directory)?;
    fs.open(&directory.join(mark.name()), OpenMode::Create).await.during("mark journal file", path)?;
    Ok(file)
}

/// Overwrites the first `bytes` of a journal file with zeros, and syncs it. Pauses while somebody appends.
pub(crate) async fn fill_with_zeros(core: &Core, file: &File, path: &Path, bytes: u64) -> Result<(), StorageError> {
    let mut begun = None;
    let pace = async || {
        if let Some(begun) = begun {
            core.shard.sleep(core.pause_of_growth(core.shard.now() - begun)).await;
        }
        begun = Some(core.shard.now());
        if core.background.has_recent_appends() { ZEROS_BESIDE_APPENDS_BYTES_MAX } else { ZEROS_BYTES_MAX }
    };
    write_zeros(file, 0, bytes, pace).await.during("fill journal file", path)?;
    file.sync_all().await.during("sync new journal file", path)
}
