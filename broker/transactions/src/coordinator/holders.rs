//! The holders of transactional ids (`docs/design/memory.md`). Owns the rule by which an id passes to another holder,
//! and the purge of a holder's ids.

use ouzel_broker_core::allowance::Ledger;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};

use super::id_table::PACKED_BYTES;
use super::producer::Producer;
use super::{TransactionCoordinator, bytes_of};
use crate::request::Effects;
use crate::state::TransactionRecord;

impl TransactionCoordinator {
    /// Names the client of the next request, or the holder that is stored with the next record of the log.
    pub fn used_by(&mut self, caller: &Holder) -> &mut Self {
        self.caller = caller.clone();
        self
    }

    /// Returns the holder of an id.
    pub fn holder(&self, id: &str) -> Holder {
        let of_busy = self.busy.get(id).map(|busy| busy.holder.clone());
        of_busy.or_else(|| Some(self.table.get(id)?.holder)).unwrap_or_default()
    }

    /// Returns the memory by holder: of the ids, and of their transactions.
    pub fn ledgers(&mut self) -> [&mut Ledger; 2] {
        [&mut self.table.ledger, &mut self.busy_bytes]
    }

    /// Adds the holder's ids in the page at `position` to `found`, and deletes the idle ones if the request says so.
    /// The first position is 0. Returns whether pages are left.
    pub fn purge_slice(
        &mut self,
        request: &PurgeRequest,
        position: &mut u32,
        found: &mut HeldEntries,
    ) -> (bool, Effects) {
        let (page, next) = self.table.page(*position);
        let held: Vec<_> = page.filter(|one| one.holder.as_str() == request.holder).map(|one| one.id).collect();
        *position = next.unwrap_or(0);

        let mut effects = Effects::new();
        for id in held {
            let is_idle = !self.busy.contains_key(&id);
            found.add(&id, is_idle);
            if is_idle && request.deletes {
                self.table.remove(&id);
                effects.record(TransactionRecord { id, state: None });
            }
        }
        (next.is_some(), effects)
    }

    /// Charges the growth in this event to the holder of an id that was taken out for a change. If another caller has
    /// room for the id, charges that caller instead, and returns true.
    pub(super) fn charge_id(&mut self, producer: &Producer) -> bool {
        let caller = &self.caller;
        if *caller != Holder::UNKNOWN && *caller != producer.holder {
            let busy_bytes = if producer.is_idle() { 0 } else { bytes_of(producer) };
            self.room.charge_to(caller, caller);
            if self.room.ids.admits_transfer(PACKED_BYTES + producer.id.len() + busy_bytes) {
                return true;
            }
        }
        self.room.charge_to(&producer.holder, caller);
        false
    }
}
