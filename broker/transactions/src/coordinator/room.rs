//! The memory that the node has left for transactional ids (rule X12).

use ouzel_broker_core::allowance::{Allowance, MemoryRequester};
use ouzel_protocol::holders::Holder;

/// The memory that the next event may add. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct MemoryHeadroom {
    /// Memory for ids and their transactions.
    pub ids: Allowance,
    /// Memory for the transactions of ids that exist, however much the ids take.
    pub transactions: Allowance,
}

impl MemoryHeadroom {
    pub(super) fn charge_to(&mut self, holder: &Holder, caller: &Holder) {
        self.ids.charge_to(holder, caller);
        self.transactions.charge_to(holder, caller);
    }

    pub(super) fn admits_transaction(&self, bytes: usize) -> bool {
        self.transactions.admits(MemoryRequester::Resident, bytes) || self.ids.admits(MemoryRequester::Resident, bytes)
    }
}
