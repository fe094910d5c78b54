//! Keeps a command from working in another user's directory.
//!
//! Whoever owns a directory can replace any file in it with a symbolic link, at any moment. A command with more rights,
//! typically one that runs under sudo, would then read or overwrite a file of that user's choice.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Result, bail};
use rustix::process::geteuid;

/// Returns the owner of a directory, unless that is root or this user. A missing directory goes by its nearest parent.
pub(crate) fn foreign_owner(directory: &Path) -> Option<u32> {
    let directory = std::path::absolute(directory).ok()?;
    let existing = directory.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    // If the directory is a link, the owners of both the link and its target decide where we end up.
    let owners = [existing.symlink_metadata(), existing.metadata()].into_iter().flatten().map(|found| found.uid());
    owners.into_iter().find(|owner| ![0, geteuid().as_raw()].contains(owner))
}

/// Fails if a directory belongs to another user.
pub(crate) fn check_directory(directory: &Path) -> Result<()> {
    let Some(owner) = foreign_owner(directory) else { return Ok(()) };
    bail!(
        "user {owner} controls {}, and could redirect this command to other files; run it as that user, for example \
         with `sudo -u '#{owner}'`",
        directory.display()
    )
}

/// Fails if root would start a node that has been running as another user, who could not open its new files either. The
/// owner of the data directory itself says little, because a container's volume often belongs to someone else.
pub(crate) fn check_node_user(data_dir: &Path) -> Result<()> {
    let journals = data_dir.join("journals");
    if geteuid().is_root() && journals.symlink_metadata().is_ok() {
        return check_directory(&journals);
    }
    Ok(())
}

/// Fails if a file is in a directory that belongs to another user.
pub(crate) fn check_directory_of(file: &Path) -> Result<()> {
    std::path::absolute(file)?.parent().map_or(Ok(()), check_directory)
}
