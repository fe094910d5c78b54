//! Searches the files of a data directory for some text, so that a test can check whether a record is still on disk.

use std::path::{Path, PathBuf};

/// Returns the files below `directory` that contain `text`. Files that are removed meanwhile do not count.
pub fn containing(directory: &Path, text: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let has_text =
        |path: &PathBuf| std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text));
    let search = |path: PathBuf| {
        if path.is_dir() { containing(&path, text) } else { Some(path).into_iter().filter(has_text).collect() }
    };
    entries.map(|entry| entry.path()).flat_map(search).collect()
}
