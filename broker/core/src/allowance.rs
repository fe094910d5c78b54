//! The rule by which the state of coordinators may grow, and their counts by holder (`docs/design/memory.md`).
//!
//! Any holder may fill a limit. A reserve beyond the limit is for all holders but the largest one.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_protocol::holders::{Capacity, Holder, Holdings};

/// Quarters of a limit that new groups, members and transactional ids may fill. The rest is for those that exist.
pub const NEWCOMER_QUARTERS: usize = 3;
/// The limit divided by the reserve for smaller holders.
const RESERVE_DIVISOR: u64 = 4;
/// The limit divided by the amount of which each holder gets an equal part, however much the others have.
const GUARANTEE_DIVISOR: u64 = 16;

/// The holdings of all coordinators of a node.
pub type NodeHoldings = Arc<Mutex<Holdings>>;

/// The entry that asks for room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRequester {
    /// A new entry. It may fill [`NEWCOMER_QUARTERS`] of a limit.
    Newcomer,
    /// An entry that exists. It may fill all of a limit.
    Resident,
}

/// The memory that one event may add to a table of the node.
#[derive(Clone, Debug)]
pub struct Allowance {
    used_bytes: usize,
    bytes_max: usize,
    granted_bytes: Cell<usize>,
    holdings: Option<NodeHoldings>,
    /// The holders that must both have room.
    payers: [Holder; 2],
    /// Read from `holdings` at most once, and only at the limit.
    share: OnceCell<Share>,
}

/// One holder's part of a table, beside those of the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Share {
    held: u64,
    largest: u64,
    holder_count: u64,
}

/// The holdings of one coordinator, and the holders whose parts the node has not read yet.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    holdings: Holdings,
    changed: BTreeSet<Holder>,
}

impl MemoryRequester {
    fn part_of(self, limit: usize) -> usize {
        match self {
            Self::Newcomer => limit / 4 * NEWCOMER_QUARTERS,
            Self::Resident => limit,
        }
    }
}

impl Allowance {
    /// Describes a table. Without `holdings`, it has no reserve.
    pub fn new(used_bytes: usize, bytes_max: usize, holdings: Option<NodeHoldings>) -> Self {
        let payers = Default::default();
        Self { used_bytes, bytes_max, granted_bytes: Cell::new(0), holdings, payers, share: OnceCell::new() }
    }

    /// Names the holder of the entry that grows, and the client that asks. A known caller must have room too, so that
    /// it cannot use the reserve through the entry of another holder.
    pub fn charge_to(&mut self, holder: &Holder, caller: &Holder) {
        let caller = if *caller == Holder::UNKNOWN { holder } else { caller };
        self.payers = [holder.clone(), caller.clone()];
        self.share.take();
    }

    /// Returns whether the event may add this much more.
    pub fn admits(&self, claimant: MemoryRequester, bytes: usize) -> bool {
        let wanted = self.granted_bytes.get().saturating_add(bytes);
        bytes == 0
            || self.used_bytes.saturating_add(wanted) <= claimant.part_of(self.bytes_max)
            || wanted <= self.share().room(claimant, self.used_bytes, self.bytes_max)
    }

    /// Returns whether an entry may pass to the payer. Beyond the limit that counts as growth. Otherwise a small holder
    /// could pass entries to the largest one without end.
    pub fn admits_transfer(&self, bytes: usize) -> bool {
        self.used_bytes <= self.bytes_max || self.admits(MemoryRequester::Resident, bytes)
    }

    /// Notes memory that the event has added.
    pub fn grant(&self, bytes: usize) {
        self.granted_bytes.update(|granted| granted + bytes);
    }

    fn share(&self) -> Share {
        let Some(holdings) = &self.holdings else { return Share::default() };
        *self.share.get_or_init(|| {
            let holdings = holdings.lock().unwrap_or_else(PoisonError::into_inner);
            let [holder, caller] = &self.payers;
            Share::of(&holdings, std::cmp::max_by_key(holder, caller, |payer| holdings.of(payer)))
        })
    }
}

impl Default for Allowance {
    /// Returns an allowance without a limit.
    fn default() -> Self {
        Self::new(0, usize::MAX, None)
    }
}

impl Share {
    /// Visits all holders.
    pub fn of(holdings: &Holdings, holder: &Holder) -> Self {
        let held = holdings.of(holder);
        let largest = holdings.largest().map_or(0, |(_, largest)| largest);
        Self { held, largest, holder_count: holdings.iter().count() as u64 + u64::from(held == 0) }
    }

    /// Returns the amount that the holder may add to a table of which all have `used`.
    pub fn room(self, claimant: MemoryRequester, used: usize, limit: usize) -> usize {
        let common_limit = claimant.part_of(limit);
        let common_room = common_limit.saturating_sub(used);
        if self.held >= self.largest {
            return common_room;
        }

        // Loads and rebalances are never refused, so holders can exceed their room. The excess of the largest holder
        // does not count against the reserve, and no excess counts against the guarantee.
        let limit = limit as u64;
        let used = (used as u64).saturating_sub(self.largest.saturating_sub(limit));
        let capacity = Capacity { limit: used.clamp(common_limit as u64, limit), reserve: limit / RESERVE_DIVISOR };
        let reserved = capacity.room(used, self.held, self.largest.min(limit));
        let guaranteed = (limit / GUARANTEE_DIVISOR / self.holder_count).saturating_sub(self.held);
        common_room.max(reserved.max(guaranteed) as usize)
    }
}

impl Ledger {
    /// Returns the part of each holder.
    pub fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Returns the sum of all parts.
    pub fn total(&self) -> usize {
        self.holdings.total() as usize
    }

    /// Changes the charge for an entry from `before` to `after`.
    pub fn replace(&mut self, holder: &Holder, before: usize, after: usize) {
        if before != after {
            self.holdings.replace(holder, before as u64, after as u64);
            self.changed.insert(holder.clone());
        }
    }

    /// Takes one holder whose part may have changed, and returns it with that part.
    pub fn take_change(&mut self) -> Option<(Holder, u64)> {
        let holder = self.changed.pop_first()?;
        let held = self.holdings.of(&holder);
        Some((holder, held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1_000_000;

    /// Returns the room of the last holder.
    fn room(parts: &[usize], claimant: MemoryRequester) -> usize {
        let holders: Vec<_> = (0..parts.len()).map(|number| Holder::user(&number.to_string())).collect();
        let holdings = holders.iter().zip(parts).map(|(holder, part)| (holder, *part as u64)).collect();
        Share::of(&holdings, &holders[parts.len() - 1]).room(claimant, parts.iter().sum(), LIMIT)
    }

    #[test]
    fn the_largest_holder_gets_the_limit_and_no_more() {
        for parts in [&[700_000][..], &[100_000, 600_000]] {
            assert_eq!(
                [MemoryRequester::Newcomer, MemoryRequester::Resident].map(|who| room(parts, who)),
                [50_000, 300_000]
            );
        }
    }

    #[test]
    fn a_smaller_holder_has_room_however_far_others_exceed_theirs() {
        for parts in [&[LIMIT, 0][..], &[600_000, 400_000], &[3 * LIMIT, 50_000], &[2 * LIMIT, LIMIT, 0]] {
            assert!(room(parts, MemoryRequester::Newcomer) >= LIMIT / 50, "{parts:?}");
        }
    }

    #[test]
    fn a_hundred_holders_that_take_all_their_room_exceed_the_limit_by_less_than_a_half() {
        let mut parts = Vec::new();
        for at in 0..100 {
            parts.push(0);
            parts[at] = room(&parts, MemoryRequester::Resident);
            assert!(parts[at] > 0);
        }
        assert!(parts.iter().sum::<usize>() < LIMIT / 2 * 3, "{parts:?}");
    }
}
