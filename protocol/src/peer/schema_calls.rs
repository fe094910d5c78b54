//! The bodies of the calls with which each node's schema registry reads and appends to `__ouzel_schemas`.

use super::BatchBytes;
use crate::ids::{LeaderEpoch, Offset, PartitionId};
use crate::native::table::structures;

/// The key and the value of the record that tells the registry where the broker has given up records (rule R3).
pub const SCHEMA_LOSS_RECORD: (&str, &str) = ("loss", r#"{"loss":{}}"#);

structures! {
    /// A place in the registry's log.
    #[derive(Copy)]
    SchemaLogPosition: extensible {
        partition: PartitionId;
        /// The epoch of the leader that reported the position.
        leader_epoch: LeaderEpoch;
        offset: Offset;
    }

    /// The next batches of the registry's log, from a leader that a majority has just confirmed.
    SchemaLogPart: extensible {
        /// Set if the caller's position is not in this log, so it must forget what it has read.
        starts_over: bool;
        batches: BatchBytes;
        /// The position after these batches.
        next: SchemaLogPosition;
        /// Set if there are no more batches.
        is_end: bool;
        /// Set if the epochs show that records after the end of the log may have been lost (rule R3).
        follows_loss: bool;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::check_golden_field;

    #[test]
    fn a_part_has_its_golden_bytes() {
        let next = SchemaLogPosition { partition: PartitionId(3), leader_epoch: LeaderEpoch(4), offset: Offset(9) };
        let batches = BatchBytes(vec![1, 2]);
        let part = SchemaLogPart { starts_over: true, batches, next, is_end: false, follows_loss: true };
        check_golden_field(
            &part,
            "21000000 01 02000000 0102 14000000 0300000000000000 04000000 0900000000000000 00 01",
        );
    }
}
