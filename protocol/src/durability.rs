//! The durability levels that a topic can ask for and that an acknowledgement can report.
//!
//! This file only has their names and numbers. The store and the replicas decide when a level is reached.

/// How durable a batch is when it is acknowledged. The numbers are used on the wire, and the names in the
/// `ouzel.durability` topic setting.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, strum::Display, strum::EnumString, strum::FromRepr)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum Durability {
    /// The batch has been fsynced, so it survives a power loss.
    #[default]
    Disk = 0,
    /// The batch has been handed to the kernel, so it survives a process crash, but not a power loss.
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
