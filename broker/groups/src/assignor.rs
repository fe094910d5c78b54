//! The assignors of the broker, which assign the partitions of a KIP-848 group to its members.
//!
//! Owns the question and the form of its result. Topics, partitions and members are small dense numbers here, so that
//! ten thousand partitions of a thousand members are a few arrays. The caller maps them to names and ids. Pure
//! functions. Never decides when a partition moves to its new owner: that is the business of the group. Any thread.

mod general;
mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::sync::Arc;

/// Index of a member in [`AssignmentInput::members`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MemberIndex(pub u32);

impl MemberIndex {
    /// No member.
    pub const NONE: MemberIndex = MemberIndex(u32::MAX);

    fn index(self) -> usize {
        self.0 as usize
    }
}

/// Index of a topic in [`AssignmentInput::topics`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicIndex(pub u32);

impl TopicIndex {
    fn index(self) -> usize {
        self.0 as usize
    }
}

/// An assignor: the rule by which partitions are assigned.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Assignor {
    /// Gives every member the same number of partitions, as far as their subscriptions allow it. Members keep the
    /// partitions that they have.
    #[default]
    Uniform,
    /// Gives every member a range of each topic. Topics of equal size that all members read are cut at the same places,
    /// so that records with the same key reach the same member.
    Range,
}

impl Assignor {
    /// All assignors. The first one is the default.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// Returns the name of the assignor in requests.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns the assignor with this name.
    #[must_use]
    pub fn find(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the owner of each partition, topic after topic, as in [`AssignmentInput::previous`]. A partition has no
    /// owner only if no member reads its topic.
    #[must_use]
    pub fn assign(self, input: &AssignmentInput) -> Vec<MemberIndex> {
        input.assert_invariants();
        let owners = match self {
            Assignor::Uniform if input.is_homogeneous() => uniform::assign(input),
            Assignor::Uniform => general::assign(input),
            Assignor::Range => range::assign(input),
        };
        assert_eq!(owners.len(), input.partition_count());
        owners
    }
}

/// The topics and members of an assignment, with the previous owners.
#[derive(Clone, Debug, Default)]
pub struct AssignmentInput {
    /// Number of partitions of each topic.
    pub topics: Vec<u32>,
    /// Topics that each member reads, ascending and without repetitions. Members that read the same topics may share
    /// the list. Their order matters to [`Assignor::Range`]: static members come first, ordered by instance id, then
    /// the others, ordered by member id. A static member that restarts thus keeps its place.
    pub members: Vec<Arc<[TopicIndex]>>,
    /// Previous target owner of each partition, topic after topic; [`MemberIndex::NONE`] if it had none.
    pub previous: Vec<MemberIndex>,
}

impl AssignmentInput {
    /// Returns the number of partitions in all topics.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topics.iter().map(|&count| count as usize).sum()
    }

    /// Returns the position of each topic's first partition in a list of owners, and the length of the list as the last
    /// value.
    #[must_use]
    pub fn starts(&self) -> Vec<usize> {
        let mut end = 0;
        let mut starts = vec![0];
        starts.extend(self.topics.iter().map(|&count| {
            end += count as usize;
            end
        }));
        starts
    }

    /// Returns whether all members read the same topics.
    fn is_homogeneous(&self) -> bool {
        self.members.windows(2).all(|pair| Arc::ptr_eq(&pair[0], &pair[1]) || pair[0] == pair[1])
    }

    /// Returns the members that read each topic, in the order of the members.
    fn readers(&self) -> Vec<Vec<MemberIndex>> {
        let mut readers = vec![Vec::new(); self.topics.len()];
        for (member, topics) in (0..).map(MemberIndex).zip(&self.members) {
            for topic in topics.iter() {
                readers[topic.index()].push(member);
            }
        }
        readers
    }

    /// Panics if the question contradicts itself. The caller builds it from its own state, so this is always our own
    /// bug.
    fn assert_invariants(&self) {
        assert_eq!(self.previous.len(), self.partition_count(), "each partition has a previous owner or nobody");
        assert!(self.members.len() < MemberIndex::NONE.index(), "there is a number for nobody");
        for topics in &self.members {
            assert!(topics.is_sorted_by(|a, b| a < b), "topics are ascending, none twice");
            assert!(topics.last().is_none_or(|last| last.index() < self.topics.len()), "topics are known");
        }
        let known = |owner: &MemberIndex| *owner == MemberIndex::NONE || owner.index() < self.members.len();
        assert!(self.previous.iter().all(known), "previous owners are members");
    }
}
