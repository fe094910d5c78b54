//! The holders of the producers in a shard's pool (`docs/design/memory.md`). Only the leader that has admitted a
//! producer knows its holder, and only in memory. All other producers have the unknown holder.
//!
//! A producer leaves its partition in many ways. So the count of a holder is the number of references to its name.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ouzel_protocol::ProducerId;
use ouzel_protocol::holders::{Capacity, Holder, Holdings};

use super::{ProducerState, is_live};
use crate::config::ProducerLimits;

/// The holders of one shard.
#[derive(Debug, Default)]
pub(crate) struct ProducerHolders(BTreeSet<Arc<Holder>>);

/// The known holders of the producers of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Charges(pub(super) HashMap<ProducerId, Arc<Holder>>);

impl ProducerHolders {
    /// Charges a producer that a partition has just admitted.
    pub(crate) fn charge(&mut self, holder: &Holder, producers: &mut ProducerState, id: ProducerId) {
        if !self.0.contains(holder) {
            self.0.retain(|known| count(known) > 0);
            self.0.insert(Arc::new(holder.clone()));
        }
        let known = self.0.get(holder).expect("it was added");
        producers.charges.get_or_insert_default().0.insert(id, Arc::clone(known));
    }

    /// Returns the number of producers that are charged to a holder.
    pub(crate) fn count_of(&self, holder: &Holder) -> u64 {
        self.0.get(holder).map_or(0, count)
    }

    /// Returns whether a holder may add a producer to a table that has `used` of the shard's `pooled` ones.
    pub(crate) fn admits(&self, holder: &Holder, capacity: Capacity, used: usize, pooled: usize) -> bool {
        let unknown = (pooled as u64).saturating_sub(self.0.iter().map(count).sum());
        let largest = self.0.iter().map(count).fold(unknown, u64::max);
        capacity.room(used as u64, self.count_of(holder), largest) > 0
    }
}

impl ProducerState {
    /// Adds the live producers of each known holder. Estimates their number from every `step`th one.
    pub(crate) fn add_live_holdings(&self, holdings: &mut Holdings, step: usize, now_ms: i64, limits: ProducerLimits) {
        let Some(Charges(charges)) = self.charges.as_deref() else { return };
        for (index, (id, holder)) in charges.iter().enumerate().step_by(step) {
            if self.producer(*id).is_some_and(|producer| is_live(producer, now_ms, limits)) {
                holdings.add(holder, step.min(charges.len() - index) as u64);
            }
        }
    }
}

fn count(holder: &Arc<Holder>) -> u64 {
    Arc::strong_count(holder) as u64 - 1
}
