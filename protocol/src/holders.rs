//! The holders of a table that clients share, and the rule by which a full table chooses among them
//! (`docs/design/memory.md`). Plain values, any core.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use crate::access::USER_PREFIX;
use crate::native::{DecodeError, Field, Reader, write_text};
use crate::records::Record;

/// Holders that a table names in reports and metrics.
pub const SHOWN_HOLDER_COUNT_MAX: usize = 10;
/// In a client id of the token's user, the text before the holder for whom the console sends a request.
pub const ON_BEHALF_MARK: &str = " as ";
/// The key of the header that names the holder of a coordinator's record. Kafka's tools ignore it.
pub const HOLDER_HEADER: &str = "holder";

/// The client to which an entry of a table is charged: its principal, or its address if it is not authenticated. A
/// clone allocates nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder(Option<Arc<str>>);

/// The size of a table, in entries or in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The part that any holder may fill.
    pub limit: u64,
    /// The further part that only smaller holders may use.
    pub reserve: u64,
}

/// The part of a table that each holder has, in entries or in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    by_holder: BTreeMap<Holder, u64>,
    total: u64,
}

impl Holder {
    /// The holder of the entries whose client was not recorded.
    pub const UNKNOWN: Self = Self(None);

    /// Returns the holder for an authenticated user, such as `User:shop`.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self::named(&format!("{USER_PREFIX}{name}"))
    }

    /// Returns the holder for a client without authentication, such as `Address:10.0.0.7`. A host with IPv6 usually has
    /// 64 bits to choose from, so those do not count.
    #[must_use]
    pub fn address(address: IpAddr) -> Self {
        Self::named(&match address.to_canonical() {
            IpAddr::V4(address) => format!("Address:{address}"),
            IpAddr::V6(address) => format!("Address:{}/64", Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        })
    }

    /// Returns the holder whose [`as_str`](Self::as_str) is `name`.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self((!name.is_empty()).then(|| name.into()))
    }

    /// Returns the name for records and messages. That of [`UNKNOWN`](Self::UNKNOWN) is empty.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }
}

/// Returns the name of the holder that is stored with a coordinator's record, or an empty string if there is none.
#[must_use]
pub fn stored_holder<'a>(record: &Record<'a>) -> &'a str {
    let header = record.headers.clone().find(|header| header.key == HOLDER_HEADER.as_bytes());
    header.and_then(|header| str::from_utf8(header.value?).ok()).unwrap_or_default()
}

impl fmt::Display for Holder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.as_deref().unwrap_or("unknown"))
    }
}

/// The name as a text.
impl Field for Holder {
    const BYTES_MIN: usize = String::BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.text(what, crate::native::limits::STRING_BYTES_MAX).map(Self::named)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.as_str(), out);
    }
}

impl Capacity {
    /// Returns the amount that a holder of `held` may add, if all have `used` and the largest holder has `largest`.
    ///
    /// Up to the limit, that is all the rest. Beyond it, a holder may grow to `largest * (free / reserve)^2`, where
    /// `free` is the reserve that is left afterwards. So the largest holder gets nothing of the reserve, and every
    /// other holder leaves a part of it to smaller ones.
    #[must_use]
    pub fn room(self, used: u64, held: u64, largest: u64) -> u64 {
        let below_limit = self.limit.saturating_sub(used);
        let free = self.limit.saturating_add(self.reserve).saturating_sub(used);
        if self.reserve == 0 || held.saturating_add(below_limit) >= largest {
            return below_limit;
        }

        // Solves `held + free - left = largest * (left / reserve)^2` for `left`.
        let factor = largest as f64 / (self.reserve as f64 * self.reserve as f64);
        let sum = held as f64 + free as f64;
        let left = 2.0 * sum / (1.0 + (1.0 + 4.0 * factor * sum).sqrt());
        free.saturating_sub(left.ceil() as u64).max(below_limit)
    }
}

impl Holdings {
    /// Charges an amount to a holder. Allocates only for a holder that had nothing.
    pub fn add(&mut self, holder: &Holder, amount: u64) {
        self.replace(holder, 0, amount);
    }

    /// Takes back an amount that was charged to the holder.
    pub fn remove(&mut self, holder: &Holder, amount: u64) {
        self.replace(holder, amount, 0);
    }

    /// Changes the charge for an entry from `before` to `after`.
    pub fn replace(&mut self, holder: &Holder, before: u64, after: u64) {
        if before == after {
            return;
        }
        let known = self.by_holder.get_mut(holder);
        let held = known.as_deref().copied().unwrap_or(0);
        assert!(before <= held, "{holder} returns {before} and holds {held}");

        match (known, held - before + after) {
            (_, 0) => drop(self.by_holder.remove(holder)),
            (Some(known), held) => *known = held,
            (None, held) => drop(self.by_holder.insert(holder.clone(), held)),
        }
        self.total = self.total - before + after;
    }

    /// Returns the part of one holder.
    #[must_use]
    pub fn of(&self, holder: &Holder) -> u64 {
        self.by_holder.get(holder).copied().unwrap_or(0)
    }

    /// Returns an equal holder that shares its memory with the other entries of that holder.
    #[must_use]
    pub fn shared(&self, holder: &Holder) -> Holder {
        self.by_holder.get_key_value(holder).map_or(holder, |(known, _)| known).clone()
    }

    /// Returns the sum of all parts.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns each holder with its part, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Holder, u64)> {
        self.by_holder.iter().map(|(holder, held)| (holder, *held))
    }

    /// Returns the holder of the largest part. Visits all holders.
    #[must_use]
    pub fn largest(&self) -> Option<(&Holder, u64)> {
        self.iter().min_by_key(|(_, held)| Reverse(*held))
    }

    /// Returns the amount that a holder may add to a table that refuses: see [`Capacity::room`]. Visits all holders.
    #[must_use]
    pub fn room(&self, holder: &Holder, capacity: Capacity) -> u64 {
        capacity.room(self.total, self.of(holder), self.largest().map_or(0, |(_, held)| held))
    }

    /// Returns whether an amount fits the holder's [`room`](Self::room). Below the limit, that takes one comparison.
    #[must_use]
    pub fn admits(&self, holder: &Holder, amount: u64, capacity: Capacity) -> bool {
        self.total.saturating_add(amount) <= capacity.limit || amount <= self.room(holder, capacity)
    }

    /// Returns the holder that loses an entry when `holder` adds an amount to a full table that evicts. That is the
    /// largest one, if it has more than `holder` would have. `None` means that `holder` itself is refused.
    #[must_use]
    pub fn evicted_for(&self, holder: &Holder, amount: u64) -> Option<&Holder> {
        let wanted = self.of(holder).saturating_add(amount);
        self.largest().filter(|(_, held)| *held > wanted).map(|(largest, _)| largest)
    }

    /// Returns these parts, with the largest ones cut to an equal size until their sum is at most `total_max`.
    #[must_use]
    pub fn cut_to(&self, total_max: u64) -> Self {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_by_key(|(_, held)| *held);

        let mut cut = Self::default();
        for ((holder, held), count_left) in all.iter().zip((1..=all.len() as u64).rev()) {
            cut.add(holder, (total_max - cut.total).div_ceil(count_left).min(*held));
        }
        cut
    }

    /// Removes up to `amount` from the part of a holder. Returns the amount that was removed.
    pub fn take(&mut self, holder: &Holder, amount: u64) -> u64 {
        let taken = self.of(holder).min(amount);
        self.remove(holder, taken);
        taken
    }

    /// Returns the [`SHOWN_HOLDER_COUNT_MAX`] largest holders, the largest first.
    #[must_use]
    pub fn shown(&self) -> Vec<(Holder, u64)> {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_by_key(|(_, held)| Reverse(*held));
        all.into_iter().take(SHOWN_HOLDER_COUNT_MAX).map(|(holder, held)| (holder.clone(), held)).collect()
    }
}

impl<'a> FromIterator<(&'a Holder, u64)> for Holdings {
    fn from_iter<Parts: IntoIterator<Item = (&'a Holder, u64)>>(parts: Parts) -> Self {
        let mut holdings = Self::default();
        for (holder, amount) in parts {
            holdings.add(holder, amount);
        }
        holdings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: Capacity = Capacity { limit: 6_000, reserve: 1_000 };

    /// Adds single entries until the user is refused. Returns their number.
    fn fill(holdings: &mut Holdings, user: &str) -> u64 {
        let holder = Holder::user(user);
        let before = holdings.of(&holder);
        while holdings.admits(&holder, 1, CAPACITY) {
            holdings.add(&holder, 1);
        }
        holdings.of(&holder) - before
    }

    #[test]
    fn the_first_user_gets_the_whole_limit_and_each_further_one_leaves_room() {
        let mut holdings = Holdings::default();
        assert_eq!(["a", "b", "c", "d", "a", "b"].map(|user| fill(&mut holdings, user)), [6_000, 666, 167, 63, 0, 0]);
    }

    #[test]
    fn one_large_entry_gets_no_more_than_many_small_ones() {
        let mut holdings = Holdings::default();
        fill(&mut holdings, "a");
        assert_eq!(holdings.room(&Holder::user("b"), CAPACITY), 666);
    }

    #[test]
    fn a_large_holder_may_grow_beside_a_larger_one() {
        let mut holdings = Holdings::default();
        holdings.add(&Holder::user("shop"), 2_000);
        assert_eq!(["tenant", "shop"].map(|user| fill(&mut holdings, user)), [4_000, 250]);
    }

    #[test]
    fn equal_holders_do_not_evict_each_other() {
        let [large, small] = ["large", "small"].map(Holder::user);
        let mut holdings: Holdings = [(&large, 3), (&small, 1)].into_iter().collect();
        assert_eq!([&large, &small].map(|holder| holdings.evicted_for(holder, 1)), [None, Some(&large)]);
        holdings.remove(&large, 1);
        assert_eq!(holdings.evicted_for(&small, 1), None);
        holdings.remove(&large, 2);
        assert_eq!(holdings.shown(), [(small, 1)]);
    }

    #[test]
    fn only_the_largest_parts_are_cut() {
        let holders = ["a", "b", "c"].map(Holder::user);
        let holdings: Holdings = holders.iter().zip([900, 2, 500]).collect();
        assert_eq!(holders.each_ref().map(|holder| holdings.cut_to(100).of(holder)), [49, 2, 49]);
        assert_eq!(holdings.cut_to(1_402), holdings);
    }

    #[test]
    fn a_host_is_one_holder() {
        let name = |address: &str| Holder::address(address.parse().unwrap()).to_string();
        assert_eq!(name("::ffff:10.0.0.7"), "Address:10.0.0.7");
        assert_eq!(name("2001:db8::7"), "Address:2001:db8::/64");
    }
}
