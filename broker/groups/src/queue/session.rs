//! A share session: the partitions that one member fetches from one node. Owns the epoch of its requests, and the order
//! in which the partitions are served. Lives with its connection.

use std::collections::BTreeSet;
use std::ops::Bound;

use ouzel_protocol::crc::crc32c;

use crate::ids::{GroupId, MemberId};
use crate::partition_set::TopicPartition;

/// The session of one member on one connection.
#[derive(Debug)]
pub struct ShareSession {
    group: GroupId,
    member: MemberId,
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    /// The point at which the next turn begins. It is `None` before the first turn.
    next: Option<Bound<TopicPartition>>,
}

/// The reason why a request does not continue a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SessionError {
    #[error("the member has no share session on this connection; open one with a fetch of epoch 0")]
    NotFound,
    #[error("the share session expects epoch {expected}, not {got}; open a new one with a fetch of epoch 0")]
    WrongEpoch { expected: i32, got: i32 },
}

impl ShareSession {
    /// The epoch of the fetch that opens a session.
    pub const OPENING_EPOCH: i32 = 0;
    /// The epoch of the request that closes a session.
    pub const CLOSING_EPOCH: i32 = -1;

    /// Opens a session without partitions.
    pub fn open(group: &str, member: &str) -> Self {
        Self { group: group.into(), member: member.into(), epoch: 1, partitions: BTreeSet::new(), next: None }
    }

    /// Returns the group.
    pub fn group(&self) -> &GroupId {
        &self.group
    }

    /// Returns whether the session belongs to this member.
    pub fn is_of(&self, group: &str, member: &str) -> bool {
        self.group.as_str() == group && self.member.as_str() == member
    }

    /// Counts a request that continues or closes the session. A refused request changes nothing.
    pub fn advance(&mut self, group: &str, member: &str, epoch: i32) -> Result<(), SessionError> {
        if !self.is_of(group, member) {
            return Err(SessionError::NotFound);
        }
        if epoch != self.epoch && epoch != Self::CLOSING_EPOCH {
            return Err(SessionError::WrongEpoch { expected: self.epoch, got: epoch });
        }
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(())
    }

    /// Adds a partition. Returns whether it is new.
    pub fn add(&mut self, partition: TopicPartition) -> bool {
        self.partitions.insert(partition)
    }

    /// Removes a partition. The member keeps its locks there.
    pub fn forget(&mut self, partition: TopicPartition) {
        self.partitions.remove(&partition);
    }

    /// Returns whether the member fetches this partition.
    pub fn contains(&self, partition: TopicPartition) -> bool {
        self.partitions.contains(&partition)
    }

    /// Returns the number of partitions.
    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Returns whether the session has no partition.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Returns the partitions for a fetch. Each turn begins one partition later, so a backlog starves no other one.
    pub fn next_turn(&mut self) -> impl Iterator<Item = TopicPartition> {
        let partitions = &self.partitions;
        // Workers that close after each job must not all begin with the same partition.
        let first = self.next.or_else(|| {
            let position = (crc32c(self.member.as_str().as_bytes()) as usize).checked_rem(partitions.len())?;
            partitions.iter().nth(position).copied().map(Bound::Included)
        });
        let later = (first.unwrap_or(Bound::Unbounded), Bound::Unbounded);
        let turn = partitions.range(later).chain(partitions).take(partitions.len()).copied();
        self.next = turn.clone().next().map(Bound::Excluded);
        turn
    }

    /// Makes the next turn begin with a partition that this one could not serve yet.
    pub fn resume_at(&mut self, partition: TopicPartition) {
        self.next = Some(Bound::Included(partition));
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn only_the_next_epoch_of_the_same_member_continues_a_session() {
        let mut session = ShareSession::open("g", "m");
        assert_eq!(session.advance("g", "other", 1), Err(SessionError::NotFound));
        assert_eq!(session.advance("other", "m", 1), Err(SessionError::NotFound));
        assert_eq!(session.advance("g", "m", 1), Ok(()));
        assert_eq!(session.advance("g", "m", 1), Err(SessionError::WrongEpoch { expected: 2, got: 1 }));

        session.epoch = i32::MAX;
        for epoch in [i32::MAX, 1, ShareSession::CLOSING_EPOCH] {
            assert_eq!(session.advance("g", "m", epoch), Ok(()));
        }
    }

    #[test]
    fn each_partition_is_first_in_its_turn() {
        let mut session = ShareSession::open("g", "m");
        for index in 0..3 {
            session.add(TopicPartition { topic_id: TopicId(1), partition: PartitionIndex(index) });
        }
        session.resume_at(TopicPartition { topic_id: TopicId(1), partition: PartitionIndex(0) });
        for expected in [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]] {
            assert!(session.next_turn().map(|at| at.partition.0).eq(expected));
        }
    }
}
