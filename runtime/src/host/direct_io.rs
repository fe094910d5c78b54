//! Whether a directory's file system supports direct I/O, and with which block size. The check writes and reads one
//! block of a file that is already unlinked, so no file remains.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::buf::{ALIGN, AlignedBuf};
use crate::driver::OpenMode;
use crate::fs::open_direct;
use crate::sys;

/// A reason why a directory has no usable direct I/O.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages name the fields")]
pub enum DirectIoError {
    #[error("the file system of {} does not support direct I/O (O_DIRECT)", .dir.display())]
    NotThere { dir: PathBuf },
    #[error("cannot create a file in {} ({source})", .dir.display())]
    Create { dir: PathBuf, source: io::Error },
    #[error("a direct write of {ALIGN} bytes in {} failed ({source})", .dir.display())]
    Write { dir: PathBuf, source: io::Error },
    #[error("direct I/O in {} needs blocks of {align} bytes, but ouzel uses {ALIGN}", .dir.display())]
    Blocks { dir: PathBuf, align: usize },
}

impl DirectIoError {
    /// Returns whether the check has found no space, no inode or no quota left. Direct I/O may work all the same.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Create { source, .. } | Self::Write { source, .. }
            if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Returns the remedy, as an instruction without a full stop.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            _ if self.is_disk_full() => "free up space or inodes there, or raise the quota",
            Self::NotThere { .. } => "put the data directory on ext4 or XFS",
            Self::Create { source, .. } if source.raw_os_error() == Some(libc::EROFS) => {
                "mount the file system read-write (`mount -o remount,rw`, and no `ro` in /etc/fstab), or choose \
                 another --data-dir"
            }
            Self::Create { .. } => "make the directory writable for this user, or choose another --data-dir",
            Self::Write { .. } => "put the data directory on ext4 or XFS, and check `dmesg`",
            Self::Blocks { .. } => "put the data directory on a device with a block size of at most 4096 bytes",
        }
    }
}

/// Writes and reads one block directly. Returns the alignment in bytes that direct I/O in `dir` needs.
///
/// # Errors
/// [`DirectIoError`] (operator).
pub fn direct_io(dir: &Path) -> Result<usize, DirectIoError> {
    let owned = || dir.to_owned();
    let file = nameless_file(dir).map_err(|source| match source.raw_os_error() {
        Some(libc::EINVAL) => DirectIoError::NotThere { dir: owned() },
        _ => DirectIoError::Create { dir: owned(), source },
    })?;
    write_and_read(&file).map_err(|source| DirectIoError::Write { dir: owned(), source })?;
    // The file is unlinked, so only `/proc` still has a path to it.
    let by_descriptor = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let align = match sys::direct_io_align(&by_descriptor) {
        // The kernel or file system does not report it. The write above has shown that `ALIGN` works.
        Ok(None) | Err(_) => ALIGN,
        Ok(Some((memory, offset))) => memory.max(offset) as usize,
    };
    if align > ALIGN { Err(DirectIoError::Blocks { dir: owned(), align }) } else { Ok(align.max(1)) }
}

/// Creates a file for direct I/O and unlinks it at once, so that it disappears with the process, even after a crash.
pub(super) fn nameless_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(".probe-{}", std::process::id()));
    drop(std::fs::remove_file(&path));
    // A file system that refuses O_DIRECT may have created the file first.
    let file = open_direct(&path, OpenMode::Create);
    drop(std::fs::remove_file(&path));
    file
}

fn write_and_read(file: &File) -> io::Result<()> {
    let mut block = AlignedBuf::zeroed(ALIGN);
    block.fill(0xA5);
    file.write_all_at(&block, 0)?;
    block.fill(0);
    file.read_exact_at(&mut block, 0)?;
    if block.iter().any(|byte| *byte != 0xA5) {
        return Err(io::Error::other("the bytes read differ from the bytes written"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_a_missing_directory() {
        let lack = direct_io(Path::new("/nowhere/at/all")).expect_err("there is no such directory");
        assert!(matches!(lack, DirectIoError::Create { .. }));
        assert!(lack.to_string().contains("/nowhere/at/all"), "{lack}");
    }

    #[test]
    fn the_check_leaves_no_file_behind() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a temporary directory");
        direct_io(dir.path()).expect("a file system with direct I/O");
        assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 0);
    }
}
