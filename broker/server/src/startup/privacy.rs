//! Finds files in the data directory that other users can access, and makes them private. ouzel creates its files
//! private, but a directory that was copied can have any permissions. The data directory
//! itself, and entries that ouzel did not create, belong to the operator and are left alone. These functions block.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::startup::data_dir::ENTRIES;

/// The bits of a mode that give access to the group and to others.
const SHARED_BITS: u32 = 0o077;

/// Returns ouzel's own entries of a data directory that other users have access to. Nobody else can reach a file below
/// a private directory, so those files are not examined.
pub fn shared_entries(data_dir: &Path) -> Vec<PathBuf> {
    let entries = ENTRIES.iter().map(|name| data_dir.join(name));
    entries.filter(|path| fs::symlink_metadata(path).is_ok_and(|metadata| is_shared(&metadata))).collect()
}

/// Returns whether every user can create entries in the data directory, and so may replace ouzel's.
pub fn is_writable_by_all(data_dir: &Path) -> bool {
    fs::metadata(data_dir).is_ok_and(|metadata| metadata.permissions().mode() & 0o002 != 0)
}

/// Makes the shared entries private with all that is below them, and logs that. A failure does not prevent a start.
pub(crate) fn enforce(data_dir: &Path) {
    let shared = shared_entries(data_dir);
    let path = data_dir.display();
    match shared.iter().map(|entry| make_private(entry)).fold(Ok(()), Result::and) {
        Ok(()) if shared.is_empty() => {}
        Ok(()) => tracing::warn!(
            %path,
            "other users had access to the files in the data directory: the files are private now, but the directory's \
             own permissions were not changed"
        ),
        Err(error) => tracing::warn!(
            %path, %error,
            "other users have access to the files in the data directory: run `chmod -R go=` on it as their owner"
        ),
    }
    if is_writable_by_all(data_dir) {
        tracing::warn!(%path, "the data directory is world-writable: run `chmod o-w` on it");
    }
}

/// Changes a directory after its content, so that the next start continues after an interruption.
fn make_private(path: &Path) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| make_private(&entry?.path()))?;
    }
    if is_shared(&metadata) {
        fs::set_permissions(path, Permissions::from_mode(metadata.permissions().mode() & !SHARED_BITS))?;
    }
    Ok(())
}

/// Returns whether other users have access. The mode of a symbolic link means nothing, and links are not followed.
fn is_shared(metadata: &Metadata) -> bool {
    !metadata.is_symlink() && metadata.permissions().mode() & SHARED_BITS != 0
}
