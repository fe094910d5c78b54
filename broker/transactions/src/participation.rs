//! The part of a partition's leader in the transactions of one producer: its enrolment, and the next step for a batch
//! or a marker (rules X1, X2, X4 and X6). It lives in memory, for one leader epoch.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Enrolled, Enrolment};
use ouzel_protocol::{ProducerEpoch, TransactionNumber};

/// A producer as the end of a partition's log has it. The default is a producer that the partition does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerView {
    /// The highest epoch of its batches and markers. An open range has this epoch.
    pub epoch: ProducerEpoch,
    /// Whether it has an open range.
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
    /// Append it. Acknowledge it when this enrolment is durable too.
    Append(Enrolment),
    /// Refuse it, because the producer has a higher epoch.
    Fenced,
    /// Ask the coordinator for an enrolment.
    Enrol,
    /// Ask the coordinator for the transaction of the open range.
    Resolve,
    /// Wait for the marker of the open range, which has a lower epoch (rule X5).
    AwaitMarker,
}

/// The next step for a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerStep {
    /// Append it.
    Append,
    /// Acknowledge it once the end of the log is durable. It is there already, or has nothing to close.
    Skip,
    /// Ask the coordinator for the transaction of the open range.
    Resolve,
}

/// The enrolment of one producer in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Participation {
    enrolment: Option<Enrolment>,
    is_durable: bool,
    /// Set if the coordinator has written a record for the enrolment. A deposed coordinator cannot do that.
    is_recorded: bool,
}

impl Participation {
    /// Returns the next step for a batch of this epoch.
    pub fn batch_step(&self, view: ProducerView, epoch: ProducerEpoch) -> BatchStep {
        if epoch < view.epoch {
            return BatchStep::Fenced;
        }
        if view.is_open {
            return match self.enrolment.filter(|enrolment| enrolment.epoch == view.epoch) {
                Some(enrolment) if enrolment.epoch == epoch => BatchStep::Append(enrolment),
                Some(_) => BatchStep::AwaitMarker,
                None => BatchStep::Resolve,
            };
        }
        let is_usable =
            |enrolment: &Enrolment| enrolment.epoch == epoch && (self.is_recorded || !Self::is_stranger(view));
        self.enrolment.filter(is_usable).map_or(BatchStep::Enrol, BatchStep::Append)
    }

    /// Returns whether the partition cannot tell an old enrolment from a present one.
    pub fn is_stranger(view: ProducerView) -> bool {
        view.last_number.is_none() && !Mutation::StrangerOnFastPath.is_active()
    }

    /// Takes an enrolment, unless it is void. It `is_recorded` if it was requested for a stranger.
    pub fn enrol(&mut self, view: ProducerView, Enrolled { enrolment, is_durable }: Enrolled, is_recorded: bool) {
        if self.enrolment == Some(enrolment) {
            self.is_durable |= is_durable;
            self.is_recorded |= is_recorded;
            return;
        }
        let is_newer = |held: Enrolment| {
            held.epoch < enrolment.epoch || (held.epoch == enrolment.epoch && held.number.is_at_most(enrolment.number))
        };
        if !view.is_open && !view.has_marked(enrolment.number) && self.enrolment.is_none_or(is_newer) {
            *self = Self { enrolment: Some(enrolment), is_durable, is_recorded };
        }
    }

    /// Returns whether the partition has any enrolment.
    pub fn is_enrolled(&self) -> bool {
        self.enrolment.is_some()
    }

    /// Returns whether an enrolment is known to be durable.
    pub fn is_durable(&self, enrolment: Enrolment) -> bool {
        self.is_durable && self.enrolment == Some(enrolment)
    }

    /// Takes the coordinator's word on the open range. Without an enrolment, the caller aborts the range.
    pub fn resolve(&mut self, enrolment: Option<Enrolment>) {
        *self = Self { enrolment, is_durable: true, is_recorded: true };
    }

    /// Returns the next step for the marker of a transaction.
    pub fn marker_step(&self, view: ProducerView, own: Enrolment) -> MarkerStep {
        if Mutation::MarkerIgnoresNumber.is_active() && (!view.is_open || view.epoch == own.epoch) {
            return MarkerStep::Append;
        }
        match self.enrolment {
            _ if view.has_marked(own.number) => MarkerStep::Skip,
            _ if !view.is_open => MarkerStep::Append,
            Some(held) if held == own => MarkerStep::Append,
            Some(held) if !held.number.is_at_most(own.number) => MarkerStep::Skip,
            _ => MarkerStep::Resolve,
        }
    }

    /// Notes that the marker of a transaction was appended. Only the enrolment of a later one stays.
    pub fn mark(&mut self, number: TransactionNumber) {
        if self.enrolment.is_some_and(|held| held.number.is_at_most(number)) {
            *self = Self::default();
        }
    }
}
