//! Probes of the local disk and of other nodes' peer ports. Without them, an idle node would not notice a hanging disk,
//! or a blocked port that no link uses yet. Probes only run when somebody asks for a report, so an idle cluster stays
//! quiet.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::DiskSpace;
use ouzel_protocol::peer::{Fault, Reason};
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{ALIGN, AlignedBuf, File, Fs, Instant, OpenMode, Shard, timeout_at};

use crate::peers::links::Peer;
use crate::peers::proof;
use crate::startup::data_dir;

/// How long a probe may take.
pub(super) const PROBE_WAIT: Duration = Duration::from_secs(1);
/// Free space below which a disk counts as full. A file system refuses large writes before its last blocks are used.
const FREE_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// The number of ports that one shard probes concurrently.
const CONNECT_COUNT_MAX: usize = 32;

/// The results of a shard's probes.
pub(super) struct Probes {
    shard: Shard,
    /// When the running disk probe started, if there is one.
    disk_probed_since: Cell<Option<Instant>>,
    disk_probed: Notify,
    /// When the last successful write started.
    written_at: Cell<Instant>,
    /// The file of that write. Overwriting its block is as cheap as a journal commit.
    file: Cell<Option<File>>,
    space: Cell<Option<DiskSpace>>,
    disk_fault: RefCell<Option<Fault>>,
    /// When each port last accepted a connection.
    open_at: RefCell<BTreeMap<Peer, Instant>>,
    connects: Semaphore,
}

impl Probes {
    /// Creates the results of a node that has just started, and so has just written to its disk.
    pub(super) fn new(shard: &Shard) -> Rc<Self> {
        Rc::new(Self {
            shard: shard.clone(),
            disk_probed_since: Cell::new(None),
            disk_probed: Notify::new(),
            written_at: Cell::new(shard.now()),
            file: Cell::new(None),
            space: Cell::new(None),
            disk_fault: RefCell::default(),
            open_at: RefCell::default(),
            connects: Semaphore::new(CONNECT_COUNT_MAX),
        })
    }

    /// Returns the disk's space, and its fault if it has one. Writes a test block if `age_max` is given and the last
    /// write is older than that. Only one probe runs at a time, because they would pile up on a hanging disk.
    /// Cancel-safe.
    pub(super) async fn disk(
        self: &Rc<Self>,
        data_dir: &Path,
        age_max: Option<Duration>,
    ) -> (Option<DiskSpace>, Option<Fault>) {
        let now = self.shard.now();
        let since = self.disk_probed_since.get().unwrap_or_else(|| {
            let has_fault = self.disk_fault.borrow().is_some();
            let writes = age_max.is_some_and(|age_max| has_fault || now >= self.written_at.get() + age_max);
            self.disk_probed_since.set(Some(now));
            self.shard.spawn(Rc::clone(self).probe_disk(data_dir.to_owned(), writes));
            now
        });
        let has_ended = timeout_at(&self.shard, since + PROBE_WAIT, self.disk_probed.notified()).await.is_ok();
        (self.space.get(), if has_ended { self.disk_fault.borrow().clone() } else { Some(Fault::DiskHangs) })
    }

    async fn probe_disk(self: Rc<Self>, data_dir: PathBuf, writes: bool) {
        let fault = self.try_disk(&data_dir, writes).await.err().map(|error| match error.kind() {
            io::ErrorKind::StorageFull => Fault::DiskFull,
            _ => Fault::DiskFails(Reason::from(&error)),
        });
        self.disk_fault.replace(fault);
        self.disk_probed_since.set(None);
        self.disk_probed.notify_all();
    }

    async fn try_disk(&self, data_dir: &Path, writes: bool) -> io::Result<()> {
        let fs = self.shard.fs();
        let begun = self.shard.now();
        let free_bytes = fs.free_bytes(data_dir).await?;
        self.space.set(Some(DiskSpace { free_bytes, total_bytes: fs.total_bytes(data_dir).await? }));
        if free_bytes < FREE_BYTES_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if writes {
            let file = match self.file.take() {
                Some(file) => file,
                None => nameless_file(&fs, &data_dir::probe_file(data_dir)).await?,
            };
            file.write_synced_at(AlignedBuf::zeroed(ALIGN), 0).await.0?;
            self.file.set(Some(file));
            self.written_at.set(begun);
        }
        Ok(())
    }

    /// Returns whether the port of a peer accepts a connection now, or has done so within `age_max`. Cancel-safe.
    pub(super) async fn is_open(&self, peer: Peer, host: &str, port: u16, age_max: Duration) -> bool {
        let now = self.shard.now();
        if self.open_at.borrow().get(&peer).is_some_and(|at| now < *at + age_max) {
            return true;
        }
        let connect = async {
            let _one_of_few = self.connects.acquire(1).await;
            proof::connect(&self.shard, host, port).await.is_ok()
        };
        let is_open = timeout_at(&self.shard, now + PROBE_WAIT, connect).await.unwrap_or(false);

        if is_open {
            self.open_at.borrow_mut().insert(peer, now);
        } else {
            self.open_at.borrow_mut().remove(&peer);
        }
        is_open
    }
}

/// Creates a file, and removes its name.
async fn nameless_file(fs: &Fs, path: &Path) -> io::Result<File> {
    let file = match fs.open(path, OpenMode::Create).await {
        // A crash has left the file behind.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs.open(path, OpenMode::ReadWrite).await?,
        opened => opened?,
    };
    fs.remove_file(path).await?;
    Ok(file)
}
