//! The feature level in stored metadata. Every metadata log begins with its level: in the snapshot, or else in the
//! first record. Metadata of an unsupported level is refused, and is no damage.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::native::Reader;

use super::record::{LEVEL_RAISED, VERSION};
use crate::error::{MetadataError, malformed};

/// The version with which a snapshot begins. The level follows.
pub(super) const SNAPSHOT_VERSION: u16 = 9;
/// The level of metadata that names none.
const UNNAMED: FeatureLevel = FeatureLevel(1);

// A bootstrap node writes its level only because that changes an empty image.
const _: () = assert!(FeatureLevel::OLDEST.0 < FeatureLevel::NEWEST.0);

/// Returns the level of a snapshot.
///
/// # Errors
/// This binary does not support the level, or the bytes are malformed.
pub fn of_snapshot(bytes: &[u8]) -> Result<FeatureLevel, MetadataError> {
    read_from_snapshot(&mut Reader::new("metadata snapshot", bytes))
}

/// Returns the level in the first entry of a log that has no snapshot.
///
/// # Errors
/// This binary does not support the level, or the bytes are malformed.
pub fn of_first_entry(bytes: &[u8]) -> Result<FeatureLevel, MetadataError> {
    let mut reader = Reader::new("first metadata entry", bytes);
    match reader.read::<(u16, u8)>("version and kind")? {
        (VERSION, LEVEL_RAISED) => read(&mut reader),
        (1..=VERSION, _) => Err(MetadataError::LevelTooOld { level: UNNAMED }),
        (version, _) => Err(malformed(&reader, format!("expected version {VERSION}, got {version}"))),
    }
}

pub(super) fn read_from_snapshot(reader: &mut Reader<'_>) -> Result<FeatureLevel, MetadataError> {
    match reader.read::<u16>("version")? {
        SNAPSHOT_VERSION => read(reader),
        1..SNAPSHOT_VERSION => Err(MetadataError::LevelTooOld { level: UNNAMED }),
        version => Err(malformed(reader, format!("expected version {SNAPSHOT_VERSION}, got {version}"))),
    }
}

/// Reads a level. A binary that does not support the level can read nothing behind it.
fn read(reader: &mut Reader<'_>) -> Result<FeatureLevel, MetadataError> {
    check(reader.read("feature level")?)
}

/// Returns the level if this binary supports it.
pub(super) fn check(level: FeatureLevel) -> Result<FeatureLevel, MetadataError> {
    match level {
        level if level > FeatureLevel::NEWEST => Err(MetadataError::LevelTooHigh { level }),
        level if level < FeatureLevel::OLDEST => Err(MetadataError::LevelTooOld { level }),
        level => Ok(level),
    }
}
