//! The records from which a KIP-848 group would be loaded as it is. Owns their order, in parts that can be taken one
//! after the other while members join and leave. Lives on the shard that owns the group.

use std::ops::Bound;
use std::sync::Arc;

use super::{ConsumerGroup, ConsumerRecord};
use crate::ids::MemberId;

impl ConsumerGroup {
    /// Returns the records that belong to no single member. A pattern has the newest metadata version that it was
    /// matched against. The log gets that version only when the topics of the pattern change.
    pub(crate) fn own_records(&self) -> impl Iterator<Item = ConsumerRecord> {
        let target_epoch = ConsumerRecord::TargetEpoch(Some(self.assignment_epoch));
        let patterns = self.patterns.iter();
        let patterns =
            patterns.map(|(pattern, resolved)| ConsumerRecord::Pattern(Arc::clone(pattern), Some(resolved.clone())));
        [self.own_record(), target_epoch].into_iter().chain(patterns)
    }

    /// Returns the records of each member behind `after`, which may have left.
    pub(crate) fn member_records(
        &self,
        after: Option<&MemberId>,
    ) -> impl Iterator<Item = (&MemberId, impl Iterator<Item = ConsumerRecord>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.members.range::<MemberId, _>((from, Bound::Unbounded)).map(|(member_id, member)| {
            let subscription = Some(Arc::clone(&member.subscription));
            let target = self.targets.get(member_id.as_str());
            let target = target.map(|target| ConsumerRecord::Target(member_id.clone(), Some(target.clone())));
            let current = ConsumerRecord::Current(member_id.clone(), Some(member.current.clone()));
            let records = [ConsumerRecord::Member(member_id.clone(), subscription)].into_iter();
            (member_id, records.chain(target).chain([current]))
        })
    }
}
