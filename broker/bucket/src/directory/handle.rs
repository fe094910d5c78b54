//! Reaches the files below a bucket's root without following symbolic links.
//!
//! Other hosts and users may be able to write to a bucket, and a link of theirs could otherwise make a node read or
//! delete its own data. Checking a path first would leave time to swap in a link, so we open one directory at a time,
//! and do everything else relative to that descriptor.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, RenameFlags, Stat};
use rustix::io::Errno;

/// An open directory. Its methods take the name of one entry, never a path.
pub(super) struct DirectoryHandle(OwnedFd);

impl DirectoryHandle {
    /// Opens the root of a bucket. The operator has chosen that path, so it may contain links.
    pub(super) fn open_root(root: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
    }

    pub(super) fn child(&self, name: &str) -> io::Result<Self> {
        match self.open_at(name, OFlags::PATH | OFlags::DIRECTORY) {
            Err(Errno::NOTDIR) => Err(unexpected(name, "directory")),
            opened => Ok(Self(opened?)),
        }
    }

    /// Opens a child, after creating it for this user alone if it is missing.
    pub(super) fn create_child(&self, name: &str) -> io::Result<Self> {
        match rustix::fs::mkdirat(&self.0, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => self.child(name),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens a regular file for reading.
    pub(super) fn open_file(&self, name: &str) -> io::Result<File> {
        // Opening a named pipe would otherwise block until it has a writer.
        let file = match self.open_at(name, OFlags::RDONLY | OFlags::NONBLOCK) {
            Err(Errno::LOOP) => return Err(unexpected(name, "regular file")),
            opened => File::from(opened?),
        };
        if file.metadata()?.is_file() { Ok(file) } else { Err(unexpected(name, "regular file")) }
    }

    /// Creates a file that only this user can read. Fails if the name is taken.
    pub(super) fn create_file(&self, name: &str) -> io::Result<File> {
        Ok(self.open_at(name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?.into())
    }

    /// Returns the names and types of the entries, apart from `.`, `..` and names that are not UTF-8.
    pub(super) fn entries(&self) -> io::Result<impl Iterator<Item = io::Result<(String, FileType)>>> {
        let entries = Dir::new(self.open_at(".", OFlags::RDONLY)?)?;
        Ok(entries.filter_map(|entry| {
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) => return Some(Err(error.into())),
            };
            let name = entry.file_name().to_str().ok().filter(|name| ![".", ".."].contains(name))?;
            // Some file systems don't store the type in the directory.
            let kind = match entry.file_type() {
                FileType::Unknown => FileType::from_raw_mode(self.stat(name).ok()?.st_mode),
                kind => kind,
            };
            Some(Ok((name.to_owned(), kind)))
        }))
    }

    /// Describes an entry itself, even if it is a link.
    pub(super) fn stat(&self, name: &str) -> io::Result<Stat> {
        Ok(rustix::fs::statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Moves a file to another directory, replacing any file with its new name.
    pub(super) fn rename(&self, name: &str, to: &Self, new_name: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, name, &to.0, new_name)?)
    }

    /// Moves a file to another directory, or fails with `AlreadyExists`.
    pub(super) fn rename_unless_taken(&self, name: &str, to: &Self, new_name: &str) -> io::Result<()> {
        match rustix::fs::renameat_with(&self.0, name, &to.0, new_name, RenameFlags::NOREPLACE) {
            // NFS does not support that flag, but a hard link does not replace anything either.
            Err(Errno::INVAL | Errno::NOSYS) => {
                rustix::fs::linkat(&self.0, name, &to.0, new_name, AtFlags::empty())?;
                self.remove_file(name)
            }
            renamed => Ok(renamed?),
        }
    }

    pub(super) fn remove_file(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    /// Removes a child, which fails unless it is empty.
    pub(super) fn remove_child(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }

    /// Makes the entries durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::from(self.open_at(".", OFlags::RDONLY)?).sync_all()
    }

    fn open_at(&self, name: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
        rustix::fs::openat(&self.0, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)
    }
}

fn unexpected(name: &str, kind: &str) -> io::Error {
    io::Error::other(format!("{name} is not a {kind}; ouzel follows no symbolic links in a bucket"))
}
