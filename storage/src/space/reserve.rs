//! The reserve of a shard: disk space that the shard holds without using it, so that it can finish its work when the
//! disk is full (rule J13). Owns one file without contents, `reserve/<shard>`, and releases or adopts the reserves of
//! the previous start. The size of the reserve is decided in `space.rs`. Lives on the owner shard.
//!
//! A task that meets a full disk releases one step of the reserve and tries again. The file is never read.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};

use ouzel_runtime::sync::{Permit, Semaphore};
use ouzel_runtime::{File, OpenMode, Shard};

use crate::config::BLOCK;
use crate::error::{IoContext, StorageError};

/// Bytes that a start frees in one step: the largest segment write.
const START_STEP_BYTES: u64 = 1024 * 1024;

/// Returns the directory of all shards' reserves.
fn reserve_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("reserve")
}

/// Runs startup work that may need disk space. While it fails because the disk is full, releases another step of the
/// reserves that the previous start's shards left behind, and tries again.
pub(crate) async fn with_previous_reserves<T>(
    shard: &Shard,
    data_dir: &Path,
    work: impl AsyncFn() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    loop {
        match work().await {
            Err(error) if error.needs_space() => {
                if !give_way_at_start(shard, data_dir).await? {
                    return Err(error);
                }
            }
            settled => return settled,
        }
    }
}

/// Releases one step of the largest reserve, because each shard needs a part of its own for its first journal file.
async fn give_way_at_start(shard: &Shard, data_dir: &Path) -> Result<bool, StorageError> {
    let largest = list(shard, data_dir).await?.into_iter().max_by_key(|(_, bytes)| *bytes);
    let Some((path, bytes)) = largest.filter(|(_, bytes)| *bytes > 0) else { return Ok(false) };
    let file = shard.fs().open(&path, OpenMode::ReadWrite).await.during("shrink reserve", &path)?;
    file.truncate(bytes.saturating_sub(START_STEP_BYTES)).await.during("shrink reserve", &path)?;
    Ok(true)
}

/// Removes the reserves of shards that this start does not have. Nothing depends on the removal.
pub(crate) async fn remove_reserves_except(shard: &Shard, data_dir: &Path, shards: &[u16]) -> Result<(), StorageError> {
    let kept: Vec<String> = shards.iter().map(|index| name(*index)).collect();
    for (path, _) in list(shard, data_dir).await? {
        if !kept.iter().any(|name| path.ends_with(name)) {
            shard.fs().remove_file(&path).await.during("remove reserve", &path)?;
        }
    }
    Ok(())
}

/// Returns the path of every reserve and its size in bytes.
async fn list(shard: &Shard, data_dir: &Path) -> Result<Vec<(PathBuf, u64)>, StorageError> {
    let directory = reserve_dir(data_dir);
    match shard.fs().read_dir(&directory).await {
        Ok(entries) => Ok(entries.into_iter().map(|entry| (directory.join(entry.name), entry.bytes)).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(StorageError::io("list reserve", &directory, error)),
    }
}

fn name(shard_index: u16) -> String {
    format!("{shard_index:04x}")
}

pub(crate) struct Reserve {
    shard: Shard,
    path: PathBuf,
    /// Bytes that are released in one step.
    step_bytes: u64,
    file: RefCell<Option<File>>,
    size_bytes: Cell<u64>,
    /// The size when it was adopted.
    adopted_bytes: Cell<u64>,
    /// One permit: one caller at a time changes the size.
    changing: Semaphore,
}

impl Reserve {
    pub(crate) fn new(shard: &Shard, data_dir: &Path, shard_index: u16, step_bytes: u64) -> Self {
        Self {
            shard: shard.clone(),
            path: reserve_dir(data_dir).join(name(shard_index)),
            step_bytes,
            file: RefCell::new(None),
            size_bytes: Cell::new(0),
            adopted_bytes: Cell::new(0),
            changing: Semaphore::new(1),
        }
    }

    /// Adopts the reserve that the previous start held for the shard of this number.
    pub(crate) async fn adopt(&self) -> Result<(), StorageError> {
        let file = match self.shard.fs().open(&self.path, OpenMode::ReadWrite).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            other => other.during("open reserve", &self.path)?,
        };
        self.size_bytes.set(file.len().await.during("size reserve", &self.path)?);
        self.adopted_bytes.set(self.size_bytes.get());
        *self.file.borrow_mut() = Some(file);
        Ok(())
    }

    /// Takes back the space that the start has released, as far as it is free. Call it when the old journals are
    /// removed. Otherwise each start on a full disk would leave a smaller reserve to the next one.
    pub(crate) async fn take_back(&self) -> Result<(), StorageError> {
        drop(self.measure().await?);
        let mut step_bytes = self.adopted_bytes.get().saturating_sub(self.size_bytes());
        while step_bytes >= BLOCK as u64 && self.size_bytes() < self.adopted_bytes.get() {
            match self.grow_to((self.size_bytes() + step_bytes).min(self.adopted_bytes.get())).await {
                Err(error) if error.is_disk_full() => step_bytes /= 2,
                other => other?,
            }
        }
        Ok(())
    }

    /// Reads the size of the file, which the start of another shard may have reduced. Returns the turn to change it.
    async fn measure(&self) -> Result<Permit, StorageError> {
        let one_at_a_time = self.changing.acquire(1).await;
        let file = self.file.borrow().clone();
        if let Some(file) = file {
            self.size_bytes.set(self.size_bytes().min(file.len().await.during("size reserve", &self.path)?));
        }
        Ok(one_at_a_time)
    }

    /// Returns the size of the reserve in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.get()
    }

    /// Grows the reserve to `bytes`. Never shrinks it. After an error, the size is unchanged.
    pub(crate) async fn grow_to(&self, bytes: u64) -> Result<(), StorageError> {
        let _one_at_a_time = self.changing.acquire(1).await;
        let size_bytes = self.size_bytes.get();
        if size_bytes >= bytes {
            return Ok(());
        }
        let file = self.open().await?;
        if let Err(error) = file.allocate(size_bytes, bytes - size_bytes).await {
            // Some file systems keep the space that they found before there was no more.
            file.truncate(size_bytes).await.during("shrink reserve", &self.path)?;
            return Err(StorageError::io("grow reserve", &self.path, error));
        }
        // After a power cut, the space belongs to the reserve or is free.
        file.sync_all().await.during("sync reserve", &self.path)?;
        self.size_bytes.set(bytes);
        Ok(())
    }

    /// Releases one step of the reserve, so that the caller can use the space. Returns false if the reserve is empty.
    pub(crate) async fn give_way(&self) -> Result<bool, StorageError> {
        let _one_at_a_time = self.measure().await?;
        let size_bytes = self.size_bytes.get();
        let file = self.file.borrow().clone();
        let Some(file) = file.filter(|_| size_bytes > 0) else { return Ok(false) };
        let left = size_bytes.saturating_sub(self.step_bytes);
        file.truncate(left).await.during("shrink reserve", &self.path)?;
        self.size_bytes.set(left);
        Ok(true)
    }

    async fn open(&self) -> Result<File, StorageError> {
        if let Some(file) = self.file.borrow().clone() {
            return Ok(file);
        }
        let fs = self.shard.fs();
        if let Some(directory) = self.path.parent() {
            fs.create_dir_all(directory).await.during("create reserve", &self.path)?;
        }
        let file = fs.open(&self.path, OpenMode::Create).await.during("create reserve", &self.path)?;
        for directory in self.path.ancestors().skip(1).take(2) {
            fs.sync_dir(directory).await.during("sync directory of reserve", &self.path)?;
        }
        *self.file.borrow_mut() = Some(file.clone());
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

    use super::*;

    #[test]
    fn a_reserve_is_released_in_steps_and_grows_again_when_there_is_space() {
        let disk = SimDisk::new(1);
        disk.set_capacity(100_000);
        let run_disk = disk.clone();
        let outcome = run_sim(1, disk, |shard| async move {
            let reserve = Reserve::new(&shard, Path::new("/data"), 3, 30_000);
            assert!(!reserve.give_way().await.expect("nothing to do"));
            reserve.grow_to(80_000).await.expect("space");
            assert!(reserve.grow_to(120_000).await.expect_err("no space").is_disk_full());
            assert_eq!(reserve.size_bytes(), 80_000, "what was held is held");
            for left in [50_000, 20_000, 0] {
                assert!(reserve.give_way().await.expect("truncated"));
                assert_eq!(reserve.size_bytes(), left);
            }
            assert!(!reserve.give_way().await.expect("nothing to do"));
            run_disk.set_capacity(200_000);
            reserve.grow_to(120_000).await.expect("space");
            let next = Reserve::new(&shard, Path::new("/data"), 3, 30_000);
            next.adopt().await.expect("there");
            assert_eq!(next.size_bytes(), 120_000, "the next start finds it");
            remove_reserves_except(&shard, Path::new("/data"), &[0, 3]).await.expect("nothing to do");
            let left = shard.fs().free_bytes(Path::new("/data")).await.expect("known");
            remove_reserves_except(&shard, Path::new("/data"), &[0, 1, 2]).await.expect("removed");
            (left, shard.fs().free_bytes(Path::new("/data")).await.expect("known"))
        });
        assert_eq!(outcome, SimOutcome::Done((80_000, 200_000)));
    }

    #[test]
    fn a_start_can_use_the_reserves_of_the_previous_start() {
        let disk = SimDisk::new(1);
        disk.set_capacity(4 * START_STEP_BYTES);
        let outcome = run_sim(1, disk, |shard| async move {
            let data_dir = Path::new("/data");
            for index in 0..2 {
                let reserve = Reserve::new(&shard, data_dir, index, START_STEP_BYTES);
                reserve.grow_to(2 * START_STEP_BYTES).await.expect("space");
            }
            let path = data_dir.join("needed");
            let file = shard.fs().open(&path, OpenMode::Create).await.expect("created");
            let need = async |bytes| {
                let allocate = async || file.allocate(0, bytes).await.during("allocate", &path);
                with_previous_reserves(&shard, data_dir, allocate).await
            };
            need(3 * START_STEP_BYTES).await.expect("three steps give way");
            assert!(need(5 * START_STEP_BYTES).await.expect_err("there are only four").is_disk_full());
        });
        assert_eq!(outcome, SimOutcome::Done(()));
    }
}
