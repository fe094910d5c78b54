//! The sizes of groups, summed by holder. Values only.

use ouzel_broker_core::allowance::Ledger;
use ouzel_protocol::holders::{Holder, Holdings};

use crate::room::Footprint;

/// The amounts with which one group is counted. All are 0 before its first count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupSize {
    pub(super) footprint: Footprint,
    pub(super) offset_count: usize,
    pub(super) share_partition_count: usize,
}

/// The sizes of a coordinator's groups, by holder.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledgers {
    pub(super) group_bytes: Ledger,
    pub(super) member_bytes: Ledger,
    pub(super) group_counts: Holdings,
    pub(super) offset_counts: Holdings,
    pub(super) share_partition_counts: Holdings,
}

impl Ledgers {
    pub(super) fn replace(&mut self, holder: &Holder, before: GroupSize, after: GroupSize) {
        let group_count = |size: GroupSize| u64::from(size != GroupSize::default());
        self.group_bytes.replace(holder, before.footprint.group_bytes, after.footprint.group_bytes);
        self.member_bytes.replace(holder, before.footprint.member_bytes, after.footprint.member_bytes);
        self.group_counts.replace(holder, group_count(before), group_count(after));
        self.offset_counts.replace(holder, before.offset_count as u64, after.offset_count as u64);
        self.share_partition_counts.replace(
            holder,
            before.share_partition_count as u64,
            after.share_partition_count as u64,
        );
    }

    pub(super) fn holdings(&self) -> [&Holdings; 5] {
        [
            self.group_bytes.holdings(),
            self.member_bytes.holdings(),
            &self.group_counts,
            &self.offset_counts,
            &self.share_partition_counts,
        ]
    }
}
