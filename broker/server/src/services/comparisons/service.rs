//! The state of the comparisons service on one shard, and what it tells the operator.

use std::cell::Cell;
use std::rc::Rc;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::peer::Fault;
use ouzel_runtime::sync::Semaphore;

use super::verification_report::VerificationReport;
use super::verifications::{VerificationOptions, Verifications};
use crate::shard::report::ShardReport;
use crate::shard::state::ShardState;

/// The service that compares replicas.
pub(crate) struct Comparisons {
    pub(super) state: Rc<ShardState>,
    /// The stored bytes that this shard has read for comparisons.
    pub(super) read_bytes: Cell<u64>,
    /// A single permit that throttles background reads: each one keeps it for a pause after it has finished.
    pub(super) background_reads: Semaphore,
    verifications: Rc<Verifications>,
}

impl Comparisons {
    pub(super) fn new(state: &Rc<ShardState>) -> Self {
        Self {
            state: Rc::clone(state),
            read_bytes: Cell::new(0),
            background_reads: Semaphore::new(1),
            verifications: Rc::default(),
        }
    }

    /// Adds a fault for each replica on this shard that differs from the others.
    pub(crate) fn report(&self, report: &mut ShardReport) {
        let differing = self.state.partitions.differing.all(&self.state.store);
        report.faults.extend(differing.into_keys().map(Fault::Differs));
    }

    /// Returns the number of replicas on this shard that differ from the others.
    pub(crate) fn differing_count(&self) -> usize {
        self.state.partitions.differing.all(&self.state.store).len()
    }

    /// Returns the stored bytes that this shard has read for comparisons.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes.get()
    }

    /// Starts to compare the partitions of one topic, or of all topics.
    pub(crate) fn begin_verification(
        &self,
        topic: Option<&str>,
        options: VerificationOptions,
    ) -> Result<VerificationReport, ErrorCode> {
        self.verifications.begin(&self.state, topic, options)
    }

    /// Returns the report of a verification. Asking for it also keeps the verification running.
    pub(crate) fn verification(&self, id: u64) -> Option<VerificationReport> {
        self.verifications.report(id)
    }
}
