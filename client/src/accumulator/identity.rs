//! The producer id and epoch, and the next sequence of each partition. This module decides when an epoch ends, and
//! never sends a request. Pure.
//!
//! A batch keeps its stamp through every retry, so the broker recognises it. If a stamped batch is given up, nobody
//! knows whether it is in the log. The partition then continues in a higher epoch: its sequence starts again, and the
//! broker refuses late batches of the old epoch. Nobody else uses the id, so the producer can raise the epoch itself.
//! A transactional producer never does: its transaction aborts instead, and the coordinator names the next epoch.

use ouzel_protocol::{ProducerIdentity, ProducerStamp, Sequence};

/// The producer's identity, if a broker has assigned one.
#[derive(Debug)]
pub(super) struct Identities {
    pub(super) enabled: bool,
    pub(super) is_transactional: bool,
    pub(super) current: Option<ProducerIdentity>,
    /// Set while a request for a producer id is in progress.
    pub(super) is_requested: bool,
}

impl Identities {
    pub(super) fn new(enabled: bool) -> Identities {
        Identities { enabled, is_transactional: false, current: None, is_requested: false }
    }

    /// Returns whether batches need a stamp, but there is no identity.
    pub(super) fn is_missing(&self) -> bool {
        self.enabled && self.current.is_none()
    }

    /// Raises the epoch, because the sequence of a partition is unknown. Has no effect if the epoch has risen since the
    /// partition's last batch, or for a transactional producer.
    pub(super) fn leave(&mut self, numbering: &SequenceCounter) {
        if !self.is_transactional && self.current.is_some() && self.current == numbering.identity {
            self.current = self.current.and_then(|last| Some(ProducerIdentity { epoch: last.epoch.next()?, ..last }));
        }
    }
}

/// The next sequence of one partition.
#[derive(Debug, Default)]
pub(super) struct SequenceCounter {
    identity: Option<ProducerIdentity>,
    next: Sequence,
}

impl SequenceCounter {
    /// Returns the stamp of the partition's next batch. The batch before it must be settled.
    pub(super) fn stamp(&mut self, identity: ProducerIdentity, records: u32) -> ProducerStamp {
        if self.identity != Some(identity) {
            *self = SequenceCounter { identity: Some(identity), next: Sequence::ZERO };
        }
        let base_sequence = self.next;
        self.next = self.next.after(records);
        ProducerStamp { id: identity.id, epoch: identity.epoch, base_sequence }
    }
}
