//! The stack on the disk: a loop device on its file, and a mounted file system on the device. This module sets
//! up all three and removes them. Never touches a loop device or a mount that it did not create: a device is ours only
//! while its backing file is ours. Blocks; runs on the control thread, or in the guard.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};

use crate::file_system::FILE_NAME;

/// Longest time that a mount may stay busy. The kernel closes the files of a killed process, including those of
/// io_uring, a moment after the process was reaped.
const BUSY_WAIT_MAX: Duration = Duration::from_secs(20);
const BUSY_POLL: Duration = Duration::from_millis(5);

/// The file system on the disk.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum FileSystemKind {
    Ext4,
    /// Needs a disk of 300 MiB or more
    Xfs,
    Btrfs,
}

/// The paths of one disk.
#[derive(Clone, Debug)]
pub(crate) struct DiskPaths {
    root: PathBuf,
}

impl DiskPaths {
    /// Returns the paths below `root`. Makes `root` absolute, because the kernel names it so in `/sys` and
    /// `/proc/mounts`.
    pub(crate) fn new(root: &Path) -> Result<DiskPaths> {
        let root = root.canonicalize().with_context(|| format!("no directory {}", root.display()))?;
        Ok(DiskPaths { root })
    }

    /// Returns the mount point of the FUSE file system.
    pub(crate) fn fuse(&self) -> PathBuf {
        self.root.join("fuse")
    }

    /// Returns the path of the disk as a file.
    pub(crate) fn disk(&self) -> PathBuf {
        self.fuse().join(FILE_NAME)
    }

    /// Returns the mount point of the disk. A process under test writes there.
    pub(crate) fn mount(&self) -> PathBuf {
        self.root.join("mnt")
    }

    /// Returns the path of the image behind the disk. A disk in memory has none.
    pub(crate) fn image(&self) -> PathBuf {
        self.root.join("image")
    }

    pub(crate) fn control(&self) -> PathBuf {
        self.root.join("control")
    }
}

/// Runs a program to its end, and returns its output.
fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output().with_context(|| {
        format!("cannot run {program}; is it installed (Debian: e2fsprogs, xfsprogs, btrfs-progs, util-linux)?")
    })?;
    if !output.status.success() {
        bail!("{program} {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
}

/// Returns the loop devices (`/dev/loopN`) whose backing file is the disk of `paths`.
fn loop_devices(paths: &DiskPaths) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir("/sys/block") else { return Vec::new() };
    let ours = entries.flatten().filter(|entry| {
        let backing = fs::read_to_string(entry.path().join("loop/backing_file")).unwrap_or_default();
        Path::new(backing.trim_end_matches('\n')) == paths.disk()
    });
    ours.map(|entry| Path::new("/dev").join(entry.file_name())).collect()
}

/// Sets up a loop device on the disk, and returns its path.
pub(crate) fn attach(paths: &DiskPaths) -> Result<PathBuf> {
    let disk = paths.disk();
    let disk = disk.to_str().context("the directory has a name that is not UTF-8")?;
    let device = PathBuf::from(run("losetup", &["--find", "--show", "--direct-io=on", disk])?);
    let name = device.file_name().context("losetup printed no device")?;
    let direct = fs::read_to_string(Path::new("/sys/block").join(name).join("loop/dio")).unwrap_or_default();
    // With a page cache, the kernel would write out the disk's data after a cut, and nothing would ever be lost.
    ensure!(direct.trim() == "1", "{} does not use direct I/O on {disk}", device.display());
    Ok(device)
}

pub(crate) fn make_file_system(device: &Path, kind: FileSystemKind) -> Result<()> {
    let device = device.to_str().context("a device has a plain name")?;
    match kind {
        FileSystemKind::Ext4 => {
            // Writes all tables now, so that no kernel thread writes them during a test.
            let options = "lazy_itable_init=0,lazy_journal_init=0,nodiscard";
            run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-m", "0", "-E", options, device]).map(drop)
        }
        FileSystemKind::Xfs => run("mkfs.xfs", &["-q", "-f", "-K", device]).map(drop),
        FileSystemKind::Btrfs => run("mkfs.btrfs", &["-q", "-f", "-K", device]).map(drop),
    }
}

/// Mounts the file system of `device`. The kernel replays its journal if the power was cut.
pub(crate) fn mount(paths: &DiskPaths, device: &Path) -> Result<()> {
    // The magic of XFS is at the start, and that of btrfs at this offset.
    const BTRFS_MAGIC_AT: usize = 0x1_0040;
    const BTRFS_MAGIC: &[u8] = b"_BHRfS_M";

    let mut start = vec![0; BTRFS_MAGIC_AT + BTRFS_MAGIC.len()];
    fs::File::open(device)
        .and_then(|mut file| file.read_exact(&mut start))
        .with_context(|| format!("cannot read {}", device.display()))?;
    let kind = if start.starts_with(b"XFSB") {
        "xfs"
    } else if start.ends_with(BTRFS_MAGIC) {
        "btrfs"
    } else {
        "ext4"
    };
    rustix::mount::mount(device, paths.mount(), kind, MountFlags::NOATIME | MountFlags::NODEV, None)
        .with_context(|| format!("cannot mount {} on {}", device.display(), paths.mount().display()))
}

/// Removes the mount and the loop device, if they exist.
pub(crate) fn detach(paths: &DiskPaths) -> Result<()> {
    let deadline = Instant::now() + BUSY_WAIT_MAX;
    let mount = paths.mount();
    loop {
        match rustix::mount::unmount(&mount, UnmountFlags::empty()) {
            // The path is no mount point, or does not exist.
            Ok(()) | Err(Errno::INVAL | Errno::NOENT) => break,
            Err(Errno::BUSY) if Instant::now() < deadline => std::thread::sleep(BUSY_POLL),
            Err(error) => {
                return Err(io::Error::from(error)).with_context(|| format!("cannot unmount {}", mount.display()));
            }
        }
    }
    for device in loop_devices(paths) {
        run("losetup", &["--detach", device.to_str().context("a device has a plain name")?])?;
    }
    // The kernel releases the device when its last user has closed it.
    while !loop_devices(paths).is_empty() {
        ensure!(Instant::now() < deadline, "the loop device on {} cannot be detached", paths.disk().display());
        std::thread::sleep(BUSY_POLL);
    }
    Ok(())
}

/// Removes everything, whichever state it is in. A mount that is still in use is detached from the tree, and disappears
/// with its last user.
pub(crate) fn tear_down(paths: &DiskPaths) {
    if let Err(error) = detach(paths) {
        eprintln!("ouzel-vdisk: {error:#}");
        // Each of these fails if there is nothing left to remove.
        let _ = rustix::mount::unmount(paths.mount(), UnmountFlags::DETACH);
        for device in loop_devices(paths) {
            let _ = run("losetup", &["--detach", &device.to_string_lossy()]);
        }
    }
    let _ = rustix::mount::unmount(paths.fuse(), UnmountFlags::DETACH);
    let _ = fs::remove_file(paths.control());
    let _ = fs::remove_dir(paths.mount());
    let _ = fs::remove_dir(paths.fuse());
}
