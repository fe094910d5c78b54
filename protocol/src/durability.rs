//! The durability levels that a topic can ask for and that an acknowledgement can report.
//!
//! This file only has their names and numbers. The store and the replicas decide when a level is reached.

/// The durability of a batch when it is acknowledged. The numbers are those on the wire, and the names those of the
/// topic setting.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, strum::Display, strum::EnumString, strum::FromRepr)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum Durability {
    /// The batch is on the device: it survives a loss of power.
    #[default]
    Disk = 0,
    /// The kernel has the batch: it survives the end of the process, but not a loss of power.
    Written = 1,
    /// Every replica has the batch in memory and is writing it. It survives the crash or power loss of any minority of
    /// the replicas, but not a majority of them crashing before their writes finish.
    Replicated = 2,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_its_number_and_its_name() {
        let levels = [
            (0, Durability::Disk, "disk"),
            (1, Durability::Written, "written"),
            (2, Durability::Replicated, "replicated"),
        ];
        for (number, level, name) in levels {
            assert_eq!((Durability::from_repr(number), level.to_string().as_str()), (Some(level), name));
        }
        assert_eq!(Durability::from_repr(3), None);
    }
}
