//! Keeps a command from working in another user's directory.
//!
//! Whoever owns a directory can replace any file in it with a symbolic link, at any moment. A command with more rights,
//! typically one that runs under sudo, would then read or overwrite a file of that user's choice.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use rustix::process::geteuid;

use crate::config::is_in_container;

/// Fails if another user controls a directory. A missing directory goes by its nearest parent.
///
/// For root, that includes the owner of any parent, who could swap the directory. Other users are not held to this,
/// because a service's directory is often below an operator's, and they would be left with no way to run the command.
pub(crate) fn check_directory(directory: &Path) -> Result<()> {
    // Collecting the components drops a trailing slash, which would hide a link.
    let directory: PathBuf = std::path::absolute(directory)?.components().collect();
    let Some(existing) = directory.ancestors().find(|path| path.symlink_metadata().is_ok()) else { return Ok(()) };
    check_owner(existing)?;

    if geteuid().is_root() {
        let resolved = existing.canonicalize().unwrap_or_default();
        existing.ancestors().chain(resolved.ancestors()).try_for_each(check_owner)?;
    }
    Ok(())
}

/// Fails if a file is in a directory that another user controls.
pub(crate) fn check_directory_of(file: &Path) -> Result<()> {
    std::path::absolute(file)?.parent().map_or(Ok(()), check_directory)
}

/// Fails if root would run a node in another user's data directory. A container's volume often belongs to someone else,
/// so there we only reject a node that has been running as another user, who could not open its new files.
pub(crate) fn check_node_user(data_dir: &Path) -> Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    if !is_in_container() {
        check_owner(&data_dir.components().collect::<PathBuf>())?;
    }
    check_owner(&data_dir.join("journals"))
}

/// Returns the owner of a path, unless that is root or this user. If it is a link, the owners of both the link and its
/// target decide where we end up.
pub(crate) fn foreign_owner(path: &Path) -> Option<u32> {
    // In a user namespace, the host's root appears under another id.
    let system = Path::new("/").metadata().map_or(0, |root| root.uid());
    let trusted = [0, system, geteuid().as_raw()];

    let mut owners = [path.symlink_metadata(), path.metadata()].into_iter().flatten().map(|found| found.uid());
    owners.find(|owner| !trusted.contains(owner))
}

fn check_owner(path: &Path) -> Result<()> {
    let Some(owner) = foreign_owner(path) else { return Ok(()) };
    bail!(
        "user {owner} controls {}, and could redirect this command to other files; run it as that user, for example \
         with `sudo -u '#{owner}'`, or change the owner",
        path.display()
    )
}
