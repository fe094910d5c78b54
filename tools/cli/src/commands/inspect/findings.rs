//! Shared parts of all inspections: damage, notes, tables, and a window on a file. Knows no format. Runs on the CLI's
//! main thread.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::output::table;

/// Invalid bytes in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Damage {
    pub(super) file: String,
    /// Position of the first affected byte.
    pub(super) offset: u64,
    pub(super) what: String,
}

/// Damage and notes from an inspection.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub(super) damage: Vec<Damage>,
    /// Facts that are no damage, but worth knowing.
    pub(super) notes: Vec<String>,
}

impl Findings {
    /// Adds damage at a byte of a file.
    pub(super) fn damage(&mut self, file: &Path, offset: u64, what: impl Into<String>) {
        self.damage.push(Damage { file: file.display().to_string(), offset, what: what.into() });
    }

    pub(super) fn extend(&mut self, other: Findings) {
        self.damage.extend(other.damage);
        self.notes.extend(other.notes);
    }
}

/// A titled table.
#[derive(Clone, Debug)]
pub(super) struct Section {
    title: String,
    header: &'static [&'static str],
    numbers: Vec<usize>,
    rows: Vec<Vec<String>>,
}

impl Section {
    /// Returns a section. `numbers` are the indexes of the columns that hold numbers.
    pub(super) fn new(
        title: impl Into<String>,
        header: &'static [&'static str],
        numbers: impl IntoIterator<Item = usize>,
        rows: impl IntoIterator<Item = Vec<String>>,
    ) -> Section {
        let numbers = numbers.into_iter().collect();
        let rows = rows.into_iter().collect();
        Section { title: title.into(), header, numbers, rows }
    }

    /// Returns a section without a table.
    pub(super) fn line(title: String) -> Section {
        Section::new(title, &[], [], [])
    }

    /// Formats the title and the table. Without rows, returns only the title.
    pub(super) fn text(&self) -> String {
        if self.rows.is_empty() {
            return self.title.clone();
        }
        format!("{}\n{}", self.title, table(self.header, &self.numbers, self.rows.iter().cloned()))
    }
}

/// Returns the last part of a path.
pub(super) fn name_of(path: &Path) -> Option<String> {
    path.file_name().map(|name| name.to_string_lossy().into_owned())
}

/// Returns the names in a directory, sorted.
pub(super) fn list(path: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path).with_context(|| format!("cannot list {}", path.display()))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// Reads a file, but at most `bytes_max` bytes of it.
pub(super) fn read_file(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(bytes)
}

/// Parses a file name without its suffix as a hexadecimal number.
pub(super) fn hex_name(name: &str, suffix: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(suffix)?, 16).ok()
}

/// A buffered part of a file that is read forwards. The buffer grows to the size that its reader needs at once.
pub(super) struct Window {
    file: File,
    bytes: Vec<u8>,
    at: u64,
    end: u64,
}

/// Smallest read of a window, in bytes.
const WINDOW_BYTES: usize = 1024 * 1024;

impl Window {
    /// Opens a file for reading up to `end`, or up to the end of the file if that comes first.
    pub(super) fn open(path: &Path, end: u64) -> Result<Window> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let end = end.min(file.metadata()?.len());
        Ok(Window { file, bytes: Vec::new(), at: 0, end })
    }

    /// Returns the position after the last byte that can be read.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Returns the bytes from `position` on: at least `wanted`, unless the end comes first.
    pub(super) fn get(&mut self, position: u64, wanted: usize) -> io::Result<&[u8]> {
        let available = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
        let wanted = wanted.min(available);
        let covered = self.at + self.bytes.len() as u64;
        if position < self.at || position + wanted as u64 > covered {
            let bytes = wanted.max(WINDOW_BYTES).min(available);
            self.file.seek(SeekFrom::Start(position))?;
            self.bytes.clear();
            self.file.by_ref().take(bytes as u64).read_to_end(&mut self.bytes)?;
            self.at = position;
        }
        let skip = usize::try_from(position - self.at).unwrap_or(usize::MAX);
        Ok(self.bytes.get(skip..).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_returns_the_wanted_bytes_from_any_position() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("file");
        let bytes: Vec<u8> = (0..3 * WINDOW_BYTES).map(|index| (index / 7) as u8).collect();
        std::fs::write(&path, &bytes).expect("file");
        let mut window = Window::open(&path, u64::MAX).expect("open");
        for (position, wanted) in [(0, 10), (WINDOW_BYTES - 5, 10), (10, 2 * WINDOW_BYTES), (bytes.len() - 3, 100)] {
            let got = window.get(position as u64, wanted).expect("read");
            assert!(got.len() >= wanted.min(bytes.len() - position));
            assert_eq!(got, &bytes[position..position + got.len()]);
        }
        assert!(window.get(bytes.len() as u64 + 5, 10).expect("read").is_empty());
    }

    #[test]
    fn names_are_numbers_in_hexadecimal() {
        assert_eq!(hex_name("000000000000001f.segment", ".segment"), Some(31));
        assert_eq!(hex_name("x.segment", ".segment"), None);
        assert_eq!(hex_name("1f.check", ".segment"), None);
    }
}
