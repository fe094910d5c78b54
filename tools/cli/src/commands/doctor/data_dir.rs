//! Checks the data directory: whether it can be created and written, whether direct I/O works there, and whether it is
//! private. If it does not exist yet, its nearest existing ancestor is checked. Creates nothing but an unnamed file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ouzel_broker::privacy;
use ouzel_runtime::host::{DirectIoError, direct_io};
use rustix::fs::{Access, AtFlags, CWD, accessat};

use super::finding::Finding;
use crate::shell::shell_word;

/// The data directory, and the directory that can be checked now.
#[derive(Debug)]
pub(super) struct DataDir {
    /// The data directory, as an absolute path.
    pub(super) data_dir: PathBuf,
    /// The data directory, or its nearest existing ancestor. Both are on the same file system, unless another one is
    /// mounted in between.
    pub(super) measured: PathBuf,
    /// The problem that prevents the use of the data directory.
    path_error: Option<PathError>,
}

#[derive(Debug, PartialEq, Eq)]
enum PathError {
    /// A file has this name, so there can be no directory.
    NotADirectory(PathBuf),
    /// The kernel denies access to this path, with this error.
    Unreachable(PathBuf, String),
}

impl DataDir {
    /// Finds the nearest existing directory.
    pub(super) fn find(data_dir: &Path) -> Self {
        let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let mut path_error = None;
        for dir in absolute.ancestors() {
            match std::fs::metadata(dir) {
                Ok(metadata) if metadata.is_dir() => {
                    return Self { data_dir: absolute.clone(), measured: dir.to_owned(), path_error };
                }
                Ok(_) => path_error = Some(PathError::NotADirectory(dir.to_owned())),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                Err(error) => path_error = Some(PathError::Unreachable(dir.to_owned(), error.to_string())),
            }
        }
        Self { data_dir: absolute, measured: PathBuf::from("/"), path_error }
    }

    /// Returns the path of the data directory without symbolic links.
    pub(super) fn resolved(&self) -> PathBuf {
        match (self.measured.canonicalize(), self.data_dir.strip_prefix(&self.measured)) {
            (Ok(existing), Ok(rest)) => existing.iter().chain(rest).collect(),
            _ => self.data_dir.clone(),
        }
    }

    fn exists(&self) -> bool {
        self.data_dir == self.measured
    }

    /// Reports whether the data directory can be used.
    pub(super) fn look(&self) -> Option<Finding> {
        let check = "data directory";
        let shown = self.data_dir.display();
        let measured = self.measured.display();
        match &self.path_error {
            Some(PathError::NotADirectory(path)) => {
                let seen = format!("{} is not a directory", path.display());
                return Some(Finding::blocking(
                    check,
                    seen,
                    "use a different --data-dir, or move that file out of the way",
                ));
            }
            Some(PathError::Unreachable(path, error)) => {
                let seen = format!("cannot access {}: {error}", path.display());
                let above = path.parent().unwrap_or(path).display().to_string();
                let remedy = format!("sudo chmod a+x {}", shell_word(&above));
                return Some(Finding::blocking(check, seen, remedy));
            }
            None => {}
        }
        // The check of direct I/O finds and names all other errors, such as a read-only file system.
        let denied = accessat(CWD, &self.measured, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS).err();
        match denied {
            Some(rustix::io::Errno::ACCESS) => Some(Finding::blocking(
                check,
                format!("{measured} is not writable by this user"),
                format!("sudo install -d -m 0700 -o \"$(id -un)\" -g \"$(id -gn)\" {}", shell_word(&shown.to_string())),
            )),
            _ if self.exists() => Some(Finding::good(check, format!("{shown} exists"))),
            _ => Some(Finding::good(check, format!("{shown} will be created at startup; checked {measured} instead"))),
        }
    }

    /// Reports whether other users have access to the files in the data directory.
    pub(super) fn look_at_privacy(&self) -> Finding {
        let check = "privacy";
        let word = shell_word(&self.data_dir.display().to_string());
        if let Some(shared) = privacy::shared_entries(&self.data_dir).first() {
            let seen = format!(
                "other users can access {}; the broker will make it private when it next starts",
                shared.display()
            );
            Finding::warning(check, seen, format!("chmod -R go= {word}"))
        } else if privacy::is_writable_by_all(&self.data_dir) {
            Finding::warning(check, "the data directory is world-writable", format!("chmod o-w {word}"))
        } else {
            Finding::good(check, "only the broker's user can access its files")
        }
    }

    /// Reports whether direct I/O works there.
    pub(super) fn look_at_direct_io(&self) -> Finding {
        match direct_io(&self.measured) {
            Ok(align) => {
                Finding::good("direct I/O", format!("supported with {align}-byte alignment (ouzel uses 4096)"))
            }
            // Only a first start needs free space, and `space.rs` checks that.
            Err(lack) if lack.is_disk_full() => Finding::warning("direct I/O", lack.to_string(), lack.remedy()),
            Err(lack) => {
                let check = match lack {
                    DirectIoError::Blocks { .. } => "alignment",
                    _ => "direct I/O",
                };
                Finding::blocking(check, lack.to_string(), lack.remedy())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn the_nearest_directory_is_found_and_a_file_in_the_path_is_blocking() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let dir = DataDir::find(&root.path().join("a/b"));
        assert_eq!(dir.measured, root.path());
        assert_eq!(dir.look().expect("a finding").state, State::Good);
        std::fs::write(root.path().join("file"), "").expect("file");
        let below = DataDir::find(&root.path().join("file/data"));
        let finding = below.look().expect("a finding");
        assert_eq!(finding.state, State::Blocking);
        assert!(finding.seen.contains("file is not a directory"), "{finding:?}");
        assert!(DataDir::find(root.path()).exists());
    }
}
