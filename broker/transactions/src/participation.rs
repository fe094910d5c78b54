//! The part of a partition's leader in the transactions of one producer: its verification, and the next step for a
//! batch or a marker (rules X1, X2, X4 and X6). It lives in memory, for one leader epoch.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{TransactionVerification, Verified};
use ouzel_protocol::{ProducerEpoch, TransactionNumber};

/// A producer as the end of a partition's log has it. The default is a producer that the partition does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerView {
    /// The highest epoch of its batches and markers. An ongoing transaction has this epoch.
    pub epoch: ProducerEpoch,
    /// Whether it has an ongoing transaction.
    pub is_open: bool,
    /// The number of its last marker.
    pub last_number: Option<TransactionNumber>,
}

impl ProducerView {
    fn has_marked(self, number: TransactionNumber) -> bool {
        self.last_number.is_some_and(|last| number.is_at_most(last))
    }
}

/// The next step for a transactional batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchStep {
    /// Append it. Acknowledge it when this verification is durable too.
    Append(TransactionVerification),
    /// Refuse it, because the producer has a higher epoch.
    Fenced,
    /// Ask the coordinator for a verification.
    Verify,
    /// Ask the coordinator for the ongoing transaction.
    Resolve,
    /// Wait for the marker of the ongoing transaction, which has a lower epoch (rule X5).
    AwaitMarker,
}

/// The next step for a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerStep {
    /// Append it.
    Append,
    /// Acknowledge it once the end of the log is durable. It is there already, or has nothing to close.
    Skip,
    /// Ask the coordinator for the ongoing transaction.
    Resolve,
}

/// The verification of one producer in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Participation {
    verification: Option<TransactionVerification>,
    is_durable: bool,
    /// Set if the coordinator has written a record for the verification. A deposed coordinator cannot do that.
    is_recorded: bool,
}

impl Participation {
    /// Returns the next step for a batch of this epoch.
    pub fn batch_step(&self, view: ProducerView, epoch: ProducerEpoch) -> BatchStep {
        if epoch < view.epoch {
            return BatchStep::Fenced;
        }
        if view.is_open {
            return match self.verification.filter(|verification| verification.epoch == view.epoch) {
                Some(verification) if verification.epoch == epoch => BatchStep::Append(verification),
                Some(_) => BatchStep::AwaitMarker,
                None => BatchStep::Resolve,
            };
        }
        let is_usable = |verification: &TransactionVerification| {
            verification.epoch == epoch && (self.is_recorded || !Self::is_stranger(view))
        };
        self.verification.filter(is_usable).map_or(BatchStep::Verify, BatchStep::Append)
    }

    /// Returns whether the partition cannot tell an old verification from a present one.
    pub fn is_stranger(view: ProducerView) -> bool {
        view.last_number.is_none() && !Mutation::StrangerOnFastPath.is_active()
    }

    /// Takes a verification, unless it is void. It `is_recorded` if it was requested for a stranger.
    pub fn verify(&mut self, view: ProducerView, Verified { verification, is_durable }: Verified, is_recorded: bool) {
        if self.verification == Some(verification) {
            self.is_durable |= is_durable;
            self.is_recorded |= is_recorded;
            return;
        }
        let is_newer = |held: TransactionVerification| {
            held.epoch < verification.epoch
                || (held.epoch == verification.epoch && held.number.is_at_most(verification.number))
        };
        if !view.is_open && !view.has_marked(verification.number) && self.verification.is_none_or(is_newer) {
            *self = Self { verification: Some(verification), is_durable, is_recorded };
        }
    }

    /// Returns whether the partition has any verification.
    pub fn is_verified(&self) -> bool {
        self.verification.is_some()
    }

    /// Returns whether a verification is known to be durable.
    pub fn is_durable(&self, verification: TransactionVerification) -> bool {
        self.is_durable && self.verification == Some(verification)
    }

    /// Takes the coordinator's word on the ongoing transaction. Without a verification, the caller aborts the range.
    pub fn resolve(&mut self, verification: Option<TransactionVerification>) {
        *self = Self { verification, is_durable: true, is_recorded: true };
    }

    /// Returns the next step for the marker of a transaction.
    pub fn marker_step(&self, view: ProducerView, own: TransactionVerification) -> MarkerStep {
        if Mutation::MarkerIgnoresNumber.is_active() && (!view.is_open || view.epoch == own.epoch) {
            return MarkerStep::Append;
        }
        match self.verification {
            _ if view.has_marked(own.number) => MarkerStep::Skip,
            _ if !view.is_open => MarkerStep::Append,
            Some(held) if held == own => MarkerStep::Append,
            Some(held) if !held.number.is_at_most(own.number) => MarkerStep::Skip,
            _ => MarkerStep::Resolve,
        }
    }

    /// Notes that the marker of a transaction was appended. Only the verification of a later one stays.
    pub fn mark(&mut self, number: TransactionNumber) {
        if self.verification.is_some_and(|held| held.number.is_at_most(number)) {
            *self = Self::default();
        }
    }
}
