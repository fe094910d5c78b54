//! The acknowledgements of one request for one partition. Owns the checks that need no state. Plain values, any core.

use std::ops::Range;

use ouzel_protocol::Offset;
use ouzel_protocol::share::{AcknowledgeType, LOCK_COUNT_MAX};

/// Largest number of types in the acknowledgements for one partition. A member may repeat acknowledgements that were
/// stored already, so this is more than it can have locks.
const TYPE_COUNT_MAX: usize = 4 * LOCK_COUNT_MAX as usize;

/// Acknowledged offsets in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acknowledgements {
    pub(super) ranges: Vec<(Range<Offset>, AcknowledgeType)>,
    type_count: usize,
}

/// The reason why none of a request's acknowledgements for a partition counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum AcknowledgeError {
    #[error("the offsets {first} to {last} are out of order; send ascending ranges that do not overlap")]
    OutOfOrder { first: i64, last: i64 },
    #[error("the offsets {first} to {last} have {count} acknowledge types; send one, or one for each offset")]
    WrongTypeCount { first: i64, last: i64, count: usize },
    #[error("the acknowledge type {0} is unknown")]
    UnknownType(u8),
    #[error("a partition has more than {TYPE_COUNT_MAX} acknowledgements; acknowledge only acquired records")]
    TooMany,
    #[error("offset {0} was never delivered; acknowledge only acquired records")]
    NeverDelivered(Offset),
    #[error("the member has no lock on offset {0}; if the lock has expired, raise share.record.lock.duration.ms")]
    NotLocked(Offset),
    #[error("the group does not renew locks; set share.renew.acknowledge.enable=true")]
    RenewalDisabled,
}

impl Acknowledgements {
    /// Adds the offsets from `first` to `last`, with one type for all or one for each. After an error, drop the value.
    pub fn push(&mut self, first: i64, last: i64, types: &[u8]) -> Result<(), AcknowledgeError> {
        let mut next = Offset(first.cast_unsigned());
        if first < 0 || last < first || self.ranges.last().is_some_and(|(before, _)| next < before.end) {
            return Err(AcknowledgeError::OutOfOrder { first, last });
        }
        let offset_count = last.abs_diff(first) + 1;
        let offsets_per_type = match types.len() {
            1 => offset_count,
            count if count as u64 == offset_count => 1,
            count => return Err(AcknowledgeError::WrongTypeCount { first, last, count }),
        };
        self.type_count += types.len();
        if self.type_count > TYPE_COUNT_MAX {
            return Err(AcknowledgeError::TooMany);
        }

        for &code in types {
            let kind = AcknowledgeType::from_repr(code).ok_or(AcknowledgeError::UnknownType(code))?;
            let end = next + offsets_per_type;
            match self.ranges.last_mut() {
                Some((before, kind_before)) if before.end == next && *kind_before == kind => before.end = end,
                _ => self.ranges.push((next..end, kind)),
            }
            next = end;
        }
        Ok(())
    }

    /// Returns whether no offset is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns whether an acknowledgement renews a lock.
    pub fn renews(&self) -> bool {
        self.ranges.iter().any(|(_, kind)| *kind == AcknowledgeType::Renew)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_offsets_of_one_type_become_one_range() {
        let mut all = Acknowledgements::default();
        all.push(3, 5, &[2, 1, 1]).unwrap();
        all.push(6, i64::MAX, &[1]).unwrap();
        let accepted = (Offset(4)..Offset::MAX.next(), AcknowledgeType::Accept);
        assert_eq!(all.ranges, [(Offset(3)..Offset(4), AcknowledgeType::Release), accepted]);
    }

    #[test]
    fn malformed_acknowledgements_are_refused() {
        let cases: [(i64, i64, &[u8], AcknowledgeError); 7] = [
            (-1, 9, &[1], AcknowledgeError::OutOfOrder { first: -1, last: 9 }),
            (9, 8, &[1], AcknowledgeError::OutOfOrder { first: 9, last: 8 }),
            (5, 9, &[1], AcknowledgeError::OutOfOrder { first: 5, last: 9 }),
            (6, 9, &[], AcknowledgeError::WrongTypeCount { first: 6, last: 9, count: 0 }),
            (6, 9, &[1, 1], AcknowledgeError::WrongTypeCount { first: 6, last: 9, count: 2 }),
            (6, 7, &[1, 5], AcknowledgeError::UnknownType(5)),
            (6, 5 + TYPE_COUNT_MAX as i64, &[1; TYPE_COUNT_MAX], AcknowledgeError::TooMany),
        ];
        for (first, last, types, error) in cases {
            let mut all = Acknowledgements::default();
            all.push(0, 5, &[1]).unwrap();
            assert_eq!(all.push(first, last, types), Err(error));
        }
    }
}
