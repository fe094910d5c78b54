//! Refuses a data directory from before the oldest supported feature level. Only reads, and runs before the metadata
//! log is opened, because opening cuts and repairs the log. Blocks the calling thread.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use ouzel_broker_core::MetadataError;
use ouzel_broker_core::metadata::level;
use ouzel_protocol::FeatureLevel;
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::metadata::{MetadataEntryError, MetadataHeader, MetadataKind, parse_metadata_entry};

use crate::startup::data_dir::metadata_dir;
use crate::startup::error::StartError;

/// Checks the level at which the newest readable metadata log begins. A missing or damaged log passes, because opening
/// the log handles these cases.
///
/// # Errors
/// [`StartError::OlderData`] if the level is below [`FeatureLevel::OLDEST`].
pub fn refuse_older_data(data_dir: &Path) -> Result<(), StartError> {
    let entries = fs::read_dir(metadata_dir(data_dir)).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log" || extension == "copy"));
    // An interrupted compaction leaves a copy that is newer than the log. Opening ignores that copy.
    paths.sort_by_key(|path| (path.extension().is_some_and(|extension| extension == "log"), path.clone()));

    match paths.into_iter().rev().find_map(|path| Some((first_level(&path)?, path))) {
        Some((Err(source @ MetadataError::LevelTooOld { .. }), path)) => Err(StartError::OlderData { path, source }),
        _ => Ok(()),
    }
}

/// Returns the level at which a log file begins; `None` if the log is empty, or its beginning is damaged.
fn first_level(path: &Path) -> Option<Result<FeatureLevel, MetadataError>> {
    let mut file = File::open(path).ok()?;
    let (_, snapshot) = next_entry(&mut file).filter(|(header, _)| header.kind == MetadataKind::Snapshot)?;
    if !snapshot.is_empty() {
        return Some(level::of_snapshot(&snapshot));
    }

    let (header, entry) = next_entry(&mut file)?;
    (header.kind == MetadataKind::Entry && header.index == 1).then(|| level::of_first_entry(&entry))
}

fn next_entry(file: &mut File) -> Option<(MetadataHeader, Vec<u8>)> {
    let mut padded = vec![0; BLOCK];
    file.read_exact(&mut padded).ok()?;
    if let Err(MetadataEntryError::NeedMore { bytes }) = parse_metadata_entry(&padded) {
        file.take(bytes.saturating_sub(BLOCK) as u64).read_to_end(&mut padded).ok()?;
    }
    parse_metadata_entry(&padded).ok().map(|entry| (entry.header, entry.payload.to_vec()))
}
