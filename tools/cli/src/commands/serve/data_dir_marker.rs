//! The data directory marker: a file outside of the data directory that names the data of the last start. Without it, a
//! data directory whose file system is not mounted looks like a new one. The file has one line: directory id, space,
//! path.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ouzel_storage::format::node_state::{FILE_NAME, NodeState, decode};

/// A marker file, and a data directory that has passed its check.
#[derive(Debug)]
pub(super) struct DataDirMarker {
    file: PathBuf,
    data_dir: PathBuf,
}

impl DataDirMarker {
    /// Fails if the last start had other data at this path. Another path is the operator's choice, and passes.
    pub(super) fn check(file: &Path, data_dir: &Path) -> Result<Self> {
        let marker = Self { file: std::path::absolute(file)?, data_dir: std::path::absolute(data_dir)? };
        let line = String::from_utf8_lossy(&read_if_there(file)?).into_owned();
        if let Some((id, path)) = line.trim_end_matches('\n').split_once(' ')
            && Path::new(path) == marker.data_dir
            && marker.directory_id()?.as_deref() != Some(id)
        {
            bail!(
                "{path} is missing the data from the last run; if its file system is not mounted, mount it; to \
                 start with the directory as it is, delete {}",
                file.display()
            );
        }
        Ok(marker)
    }

    /// Writes the file. Call it when the broker has started, because a start can change the directory id.
    pub(super) fn record(&self) -> Result<()> {
        let id = self.directory_id()?.context("the data directory has no node state")?;
        let parent = self.file.parent().context("the path names no file")?;
        let mut new = tempfile::NamedTempFile::new_in(parent)?;
        writeln!(new, "{id} {}", self.data_dir.display())?;
        new.as_file().sync_all()?;
        new.persist(&self.file)?;
        Ok(std::fs::File::open(parent)?.sync_all()?)
    }

    fn directory_id(&self) -> Result<Option<String>> {
        Ok(node_state(&self.data_dir)?.map(|state| state.directory_id.to_string()))
    }
}

/// Returns the identity that is stored in a data directory, or `None` if no node has used it yet.
pub(crate) fn node_state(data_dir: &Path) -> Result<Option<NodeState>> {
    Ok(NodeState::newest(&decode(&read_if_there(&data_dir.join(FILE_NAME))?)))
}

fn read_if_there(path: &Path) -> Result<Vec<u8>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read.with_context(|| format!("cannot read {}", path.display())),
    }
}
