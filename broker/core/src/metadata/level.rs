//! The feature level in stored metadata. Every metadata log begins with its level, either in the snapshot or in the
//! first record. Metadata of an unsupported level is refused with an error of its own, so it never counts as damage.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::native::Reader;

use crate::error::{MetadataError, malformed};

/// The version with which a snapshot begins. The level follows.
///
/// Never raise it, because released binaries treat any other version as damage. Let the level decide the layout of the
/// rest instead.
pub(super) const SNAPSHOT_VERSION: u16 = 9;

pub(super) fn read_from_snapshot(reader: &mut Reader<'_>) -> Result<FeatureLevel, MetadataError> {
    match reader.read::<u16>("version")? {
        SNAPSHOT_VERSION => read(reader),
        version => Err(malformed(reader, format!("expected version {SNAPSHOT_VERSION}, got {version}"))),
    }
}

/// Reads a level. A binary that does not support the level can read nothing after it.
fn read(reader: &mut Reader<'_>) -> Result<FeatureLevel, MetadataError> {
    check(reader.read("feature level")?)
}

/// Returns the level if this binary supports it.
pub(super) fn check(level: FeatureLevel) -> Result<FeatureLevel, MetadataError> {
    match level {
        level if level > FeatureLevel::newest() => Err(MetadataError::LevelTooHigh { level }),
        level if level < FeatureLevel::OLDEST => Err(MetadataError::LevelTooOld { level }),
        level => Ok(level),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, MetadataImage, Record};

    #[test]
    fn a_log_begins_with_its_level_and_the_level_only_rises() {
        let oldest = Record::LevelRaised { level: FeatureLevel::OLDEST };
        let mut image = MetadataImage::new();
        assert!(image.is_changed_by(&oldest));
        image.apply(&oldest).unwrap();
        assert!(!image.is_changed_by(&oldest));

        let level = FeatureLevel(FeatureLevel::OLDEST.0 + 1);
        image.apply(&Record::LevelRaised { level }).unwrap();
        assert_eq!(image.level(), level);
        assert!(image.apply(&oldest).is_err());
    }

    #[test]
    fn a_level_above_that_of_the_binary_is_neither_proposed_nor_read() {
        let level = FeatureLevel(FeatureLevel::newest().0 + 1);
        let too_high = Some(MetadataError::LevelTooHigh { level });
        assert_eq!(MetadataImage::new().propose(Command::RaiseLevel { level }).err(), too_high);
        assert_eq!(Record::decode(&Record::LevelRaised { level }.encode()).err(), too_high);

        let raised = MetadataImage { raised_level: Some(level), ..MetadataImage::new() };
        assert_eq!(MetadataImage::decode_snapshot(&raised.encode_snapshot()).err(), too_high);
    }
}
