//! The parts of a producer snapshot that only transactions need. The parent module has their layouts.

use ouzel_protocol::{Offset, Outcome, ProducerId, TransactionNumber};
use zerocopy::byteorder::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Unaligned};

use crate::format::FormatError;

/// Size of an [`AbortedTransaction`], in memory and in a snapshot.
pub const ABORTED_BYTES: usize = size_of::<AbortedTransaction>();
const _: () = assert!(ABORTED_BYTES == 32);

/// The beginning of a producer's ongoing transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Offset of the first batch.
    pub first_offset: Offset,
    /// Time of that batch's append, in milliseconds since 1970.
    pub opened_ms: i64,
}

/// The last marker of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct LastMarker {
    pub offset: Offset,
    pub outcome: Outcome,
    /// The highest number that any marker of the producer has had.
    pub number: Option<TransactionNumber>,
}

/// An entry of the aborted index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct AbortedTransaction {
    pub producer: ProducerId,
    pub first_offset: Offset,
    pub marker_offset: Offset,
    /// No later entry has a lower first offset. That ends a search.
    pub stable_after: Offset,
}

/// The transactions of a partition, apart from those that its producers have open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionSnapshot {
    /// The list has the entry of every abort marker from this offset on.
    pub listed_from: Offset,
    /// The aborted index, in the order of the markers.
    pub aborted: Vec<AbortedTransaction>,
}

impl OpenTransaction {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.first_offset.0.to_le_bytes());
        out.extend_from_slice(&self.opened_ms.to_le_bytes());
    }

    pub(super) fn decode(rest: &mut &[u8], end: Offset) -> Result<Self, FormatError> {
        let first_offset = offset_below("first offset of an ongoing transaction", rest, end)?;
        Ok(Self { first_offset, opened_ms: take::<I64>("time of an ongoing transaction", rest)?.get() })
    }
}

impl LastMarker {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.offset.0.to_le_bytes());
        out.extend_from_slice(&self.number.map_or(u32::MAX, |number| number.0).to_le_bytes());
        out.extend_from_slice(&u32::from(self.outcome == Outcome::Commit).to_le_bytes());
    }

    pub(super) fn decode(rest: &mut &[u8], end: Offset) -> Result<Self, FormatError> {
        let offset = offset_below("offset of a marker", rest, end)?;
        let number = take::<I32>("number of a marker", rest)?.get();
        if number < -1 {
            return Err(FormatError::new("number of a marker (at most)", i32::MAX as u32, number.cast_unsigned()));
        }
        let is_commit = take::<U32>("outcome of a marker", rest)?.get();
        FormatError::at_most("outcome of a marker (at most)", 1u8, is_commit)?;
        let outcome = if is_commit == 1 { Outcome::Commit } else { Outcome::Abort };
        Ok(Self { offset, outcome, number: number.try_into().ok().map(TransactionNumber) })
    }
}

impl TransactionSnapshot {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let head = [self.listed_from.0, self.aborted.len() as u64];
        let numbers =
            |one: &AbortedTransaction| [one.producer.0, one.first_offset.0, one.marker_offset.0, one.stable_after.0];
        out.extend(head.into_iter().chain(self.aborted.iter().flat_map(numbers)).flat_map(u64::to_le_bytes));
    }

    pub(super) fn decode(rest: &mut &[u8], end: Offset) -> Result<Self, FormatError> {
        let beyond = Offset(end.0.saturating_add(1));
        let listed_from = offset_below("start of the aborted index", rest, beyond)?;
        let count = take::<U64>("number of aborted transactions", rest)?.get();
        FormatError::at_most("aborted transactions (at most)", (rest.len() / ABORTED_BYTES) as u64, count)?;
        let mut aborted: Vec<AbortedTransaction> = Vec::with_capacity(count as usize);
        for _ in 0..count {
            let producer = ProducerId(take::<U64>("producer of an aborted transaction", rest)?.get());
            let first_offset = offset_below("first offset of an aborted transaction", rest, end)?;
            let marker_offset = offset_below("offset of an abort marker", rest, end)?;
            let stable_after = offset_below("last stable offset after an abort", rest, beyond)?;
            let before = aborted.last().map_or(first_offset, |last| last.marker_offset.max(first_offset));
            FormatError::at_least("offset of an abort marker (at least)", before.0 + 1, marker_offset.0)?;
            aborted.push(AbortedTransaction { producer, first_offset, marker_offset, stable_after });
        }
        Ok(Self { listed_from, aborted })
    }
}

fn offset_below(what: &'static str, rest: &mut &[u8], end: Offset) -> Result<Offset, FormatError> {
    let offset = take::<U64>(what, rest)?.get();
    if offset < end.0 { Ok(Offset(offset)) } else { Err(FormatError::new(what, end.0, offset)) }
}

/// Reads a value from the front of `rest`.
pub(super) fn take<T: FromBytes + Unaligned>(what: &'static str, rest: &mut &[u8]) -> Result<T, FormatError> {
    let short = |_| FormatError::new(what, size_of::<T>() as u64, rest.len() as u64);
    let (value, after) = T::read_from_prefix(rest).map_err(short)?;
    *rest = after;
    Ok(value)
}
