//! The ways in which a backup can fall short of a consistent snapshot of the whole cluster.

use ouzel_protocol::structures;
use ouzel_protocol::units::counted;

use super::partition::{Coverage, PartitionBackup};

/// What a backup is missing. Topics that the operator has excluded do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Omissions {
    /// The partitions that are missing records because these were deleted during the backup (rule K6).
    pub overtaken_count: u32,
    /// The partitions that were unavailable, and only have what was in the bucket already (rule K15).
    pub stale_count: u32,
    /// The transaction coordinators that did not confirm that all of their commits were complete (rule K15).
    pub unpaused_count: u32,
}

structures! {
    impl Omissions { overtaken_count, stale_count, unpaused_count }
}

impl Omissions {
    pub(super) fn count<'a>(partitions: impl Iterator<Item = &'a PartitionBackup>, unpaused_count: u32) -> Self {
        let mut omissions = Self { unpaused_count, ..Self::default() };
        for partition in partitions {
            match partition.coverage {
                Coverage::Overtaken => omissions.overtaken_count += 1,
                Coverage::Stale { .. } => omissions.stale_count += 1,
                Coverage::Complete | Coverage::Excluded => {}
            }
        }
        omissions
    }

    /// Returns whether nothing is missing.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns a sentence for each kind of omission. `backup` is their subject, such as "the last backup".
    pub fn warnings(self, backup: &str) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.overtaken_count > 0 {
            let partitions = counted(self.overtaken_count, "partition");
            warnings.push(format!(
                "{backup} is missing records from {partitions} because they were deleted while it was running"
            ));
        }
        if self.stale_count > 0 {
            let partitions = counted(self.stale_count, "unavailable partition");
            warnings.push(format!("{backup} is missing the newest records of {partitions}"));
        }
        warnings.extend(self.transaction_warning(backup));
        warnings
    }

    /// Returns the warning about transactions, which is the only one that concerns no particular partition.
    pub fn transaction_warning(self, backup: &str) -> Option<String> {
        (self.unpaused_count > 0).then(|| {
            let coordinators = counted(self.unpaused_count, "transaction coordinator");
            format!("{backup} may have incomplete transactions, because {coordinators} could not finish committing")
        })
    }
}
