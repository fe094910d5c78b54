//! The vote on the protocol of a group: every member must have the protocol, and most members must prefer it. Owns the
//! number of members that have each protocol. Lives on the shard that owns the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::Member;
use crate::request::ClassicProtocol;

/// The number of members that have each protocol.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes {
    counts: BTreeMap<Arc<str>, usize>,
}

impl Votes {
    pub(super) fn add(&mut self, protocols: &[ClassicProtocol]) {
        for protocol in protocols {
            *self.counts.entry(Arc::clone(&protocol.name)).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, protocols: &[ClassicProtocol]) {
        for protocol in protocols {
            let count = self.counts.get_mut(&protocol.name).expect("what is removed was added");
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&protocol.name);
            }
        }
    }

    /// Returns whether all of `member_count` members have the protocol `name`.
    pub(super) fn is_common(&self, name: &str, member_count: usize) -> bool {
        self.counts.get(name).copied().unwrap_or(0) == member_count
    }

    /// Returns the common protocol with the most votes. Each member votes for the common protocol that it prefers. The
    /// first name wins a tie, so that the same members always choose the same protocol.
    pub(super) fn winner<'a>(&self, members: impl ExactSizeIterator<Item = &'a Member>) -> Option<Arc<str>> {
        let member_count = members.len();
        let mut votes: BTreeMap<&'a Arc<str>, usize> = BTreeMap::new();
        for member in members {
            let vote = member.protocols.iter().find(|protocol| self.is_common(&protocol.name, member_count));
            if let Some(vote) = vote {
                *votes.entry(&vote.name).or_default() += 1;
            }
        }
        let winner = votes.into_iter().rev().max_by_key(|(_, count)| *count);
        winner.map(|(name, _)| Arc::clone(name))
    }
}
