//! The producer snapshot: the producers and the transactions that a partition remembers, at one offset (rule J11).
//!
//! Owns the bytes. `producers.rs` decides which producers are remembered. Any thread may call these functions. A
//! snapshot is part of a checkpoint, whose checksum covers it. All fields are little-endian, and
//! every size is a multiple of 8.
//!
//! | Bytes | Header field | Why here |
//! |---|---|---|
//! | 0..2 | version = 1, or 2 if the partition has had a transaction | of its own, because checkpoints and entries do not know the content |
//! | 2..4 | 1 if the awaited snapshot follows the last producer, else 0 | rule G30 |
//! | 4..8 | producer count | |
//! | 8..16 | end offset | the snapshot covers every batch below it, and replay continues from there |
//!
//! Version 2 continues with the fields of [`TransactionSnapshot`]: listed from (u64), and the number of aborted
//! transactions (u64). Each of these takes 32 bytes, in the order of the markers: producer id, first offset, offset of
//! the marker, last stable offset after the marker.
//!
//! Per producer, by ascending id, 24 bytes, then its ongoing transaction, its last marker and its batches:
//!
//! | Bytes | Field |
//! |---|---|
//! | 0..8 | producer id |
//! | 8..10 | epoch |
//! | 10 | flags: bit 0, every sequence of the epoch from 0 on is in the log; bit 1, ongoing transaction; bit 2, last marker |
//! | 11 | batch count, up to 5; 0 only with an ongoing transaction or a marker |
//! | 12..16 | zero |
//! | 16..24 | last used, milliseconds since 1970 |
//!
//! An ongoing transaction takes 16 bytes: first offset (u64), time of its first append (i64, ms). A marker takes 16
//! bytes: offset (u64), number (i32, -1 for none), and 1 for a commit or 0 for an abort (u32).
//!
//! Per batch, oldest first, 24 bytes: base offset (u64), max timestamp (i64, ms), base sequence (u32), last offset
//! delta (u32). Offsets rise, and each base sequence follows the last sequence of the batch before.

mod transactions;

use ouzel_protocol::{Offset, ProducerEpoch, ProducerId, Sequence};
use zerocopy::byteorder::little_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::FormatError;

use transactions::take;
pub use transactions::{ABORTED_BYTES, AbortedTransaction, LastMarker, OpenTransaction, TransactionSnapshot};

/// The version of a partition without transactions.
pub const PRODUCERS_VERSION: u16 = 1;
const VERSION_WITH_TRANSACTIONS: u16 = 2;
/// Batches remembered for each producer: as many as Kafka's clients have in flight.
pub const REMEMBERED_BATCHES: usize = 5;
/// Size of one producer with an ongoing transaction, a marker and all its batches.
pub const PRODUCER_BYTES_MAX: usize = size_of::<ProducerBytes>() + 32 + REMEMBERED_BATCHES * size_of::<BatchBytes>();

const FLAG_COMPLETE: u8 = 1;
const FLAG_OPEN: u8 = 2;
const FLAG_MARKER: u8 = 4;

const _: () = assert!(size_of::<HeaderBytes>() == 16);
const _: () = assert!(size_of::<ProducerBytes>() == 24 && size_of::<BatchBytes>() == 24);

/// One remembered batch of a producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct RememberedBatch {
    pub base_offset: Offset,
    pub max_timestamp: i64,
    pub base_sequence: Sequence,
    /// Last offset minus base offset, and last sequence minus base sequence.
    pub last_offset_delta: u32,
    /// Index of the batch's entry in the journal of this start. It is 0 for a batch of an earlier start, and not part
    /// of the encoded bytes.
    pub journal_index: u64,
}

impl RememberedBatch {
    /// Returns the offset of the batch's last record.
    pub fn last_offset(&self) -> Offset {
        self.base_offset + u64::from(self.last_offset_delta)
    }

    /// Returns the sequence of the batch's last record.
    pub fn last_sequence(&self) -> Sequence {
        self.base_sequence.after(self.last_offset_delta)
    }
}

/// The remembered state of one producer. Allocates no memory of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
    /// Set if every sequence of the epoch from 0 to the last one is in the log.
    pub complete: bool,
    /// Time of the producer's last append, in milliseconds since 1970.
    pub last_used_ms: i64,
    /// The producer's transactional batches since its last marker.
    pub open: Option<OpenTransaction>,
    /// The producer's last marker.
    pub marker: Option<LastMarker>,
    batches: [RememberedBatch; REMEMBERED_BATCHES],
    count: u8,
}

impl Producer {
    /// Returns a producer with its first known batch.
    pub fn new(epoch: ProducerEpoch, batch: RememberedBatch, now_ms: i64) -> Self {
        let mut producer = Self::without_batches(epoch, now_ms);
        producer.restart(epoch, batch.base_sequence == Sequence::ZERO);
        producer.push(batch);
        producer
    }

    /// Returns a producer whose sequences are unknown.
    pub(crate) fn without_batches(epoch: ProducerEpoch, now_ms: i64) -> Self {
        let batches = Default::default();
        Self { epoch, complete: false, last_used_ms: now_ms, open: None, marker: None, batches, count: 0 }
    }

    /// Forgets the batches, and keeps the state of transactions.
    pub(crate) fn restart(&mut self, epoch: ProducerEpoch, complete: bool) {
        *self = Self { epoch, complete, batches: Default::default(), count: 0, ..*self };
    }

    /// Returns the remembered batches of the epoch, oldest first.
    pub fn batches(&self) -> &[RememberedBatch] {
        &self.batches[..usize::from(self.count)]
    }

    /// Returns the newest batch of the epoch.
    pub fn last(&self) -> Option<&RememberedBatch> {
        self.batches().last()
    }

    /// Returns the sequence that is due; `None` if any sequence is.
    pub fn next_sequence(&self) -> Option<Sequence> {
        self.last().map(|last| last.last_sequence().after(1)).or(self.complete.then_some(Sequence::ZERO))
    }

    /// Returns whether there is a batch, an ongoing transaction or a marker to remember.
    pub(crate) fn has_state(&self) -> bool {
        self.count > 0 || self.open.is_some() || self.marker.is_some()
    }

    /// Returns the last offset that is known to be the producer's.
    pub fn last_offset(&self) -> Offset {
        let of_transactions = self.open.map(|open| open.first_offset).max(self.marker.map(|marker| marker.offset));
        self.last().map(RememberedBatch::last_offset).max(of_transactions).unwrap_or_default()
    }

    /// Remembers one more batch. Returns the oldest one if it is forgotten for that.
    pub(crate) fn push(&mut self, batch: RememberedBatch) -> Option<RememberedBatch> {
        let full = usize::from(self.count) == REMEMBERED_BATCHES;
        let forgotten = full.then_some(self.batches[0]);
        if full {
            self.batches.copy_within(1.., 0);
        } else {
            self.count += 1;
        }
        self.batches[usize::from(self.count) - 1] = batch;
        forgotten
    }

    /// Takes back the last [`push`](Self::push).
    pub(crate) fn unpush(&mut self, forgotten: Option<RememberedBatch>) {
        match forgotten {
            Some(batch) => {
                self.batches.copy_within(..REMEMBERED_BATCHES - 1, 1);
                self.batches[0] = batch;
            }
            None => {
                self.count -= 1;
                // The derived comparison also compares unused places, so they must be equal.
                self.batches[usize::from(self.count)] = RememberedBatch::default();
            }
        }
    }
}

/// The producers of a partition at one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerSnapshot {
    /// The snapshot covers every batch below this offset.
    pub end_offset: Offset,
    /// The producers by strictly rising id.
    pub producers: Vec<(ProducerId, Producer)>,
    /// `None` if the partition has never had a transaction.
    pub transactions: Option<TransactionSnapshot>,
    /// The producers of a copy's source at a later offset (rule G30).
    pub awaited: Option<Box<ProducerSnapshot>>,
}

impl ProducerSnapshot {
    /// Returns the encoded snapshot.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.producers.is_sorted_by(|a, b| a.0 < b.0), "producers by strictly rising id");
        let mut out = Vec::with_capacity(size_of::<HeaderBytes>() + self.producers.len() * PRODUCER_BYTES_MAX);
        let header = HeaderBytes {
            version: U16::new(if self.transactions.is_some() { VERSION_WITH_TRANSACTIONS } else { PRODUCERS_VERSION }),
            awaited_count: U16::new(self.awaited.is_some().into()),
            count: U32::new(self.producers.len() as u32),
            end_offset: U64::new(self.end_offset.0),
        };
        out.extend_from_slice(header.as_bytes());
        self.transactions.iter().for_each(|transactions| transactions.encode(&mut out));
        for (id, producer) in &self.producers {
            let flag = |is_set, flag| if is_set { flag } else { 0 };
            let header = ProducerBytes {
                id: U64::new(id.0),
                epoch: U16::new(producer.epoch.0),
                flags: flag(producer.complete, FLAG_COMPLETE)
                    | flag(producer.open.is_some(), FLAG_OPEN)
                    | flag(producer.marker.is_some(), FLAG_MARKER),
                count: producer.count,
                reserved: U32::ZERO,
                last_used_ms: I64::new(producer.last_used_ms),
            };
            out.extend_from_slice(header.as_bytes());
            producer.open.iter().for_each(|open| open.encode(&mut out));
            producer.marker.iter().for_each(|marker| marker.encode(&mut out));
            for batch in producer.batches() {
                let batch = BatchBytes {
                    base_offset: U64::new(batch.base_offset.0),
                    max_timestamp: I64::new(batch.max_timestamp),
                    base_sequence: U32::new(batch.base_sequence.0),
                    last_offset_delta: U32::new(batch.last_offset_delta),
                };
                out.extend_from_slice(batch.as_bytes());
            }
        }
        self.awaited.iter().for_each(|awaited| out.extend(awaited.encode()));
        out
    }

    /// Reads a snapshot that takes up all of `bytes`.
    ///
    /// # Errors
    /// If the bytes break a rule of the format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        Self::decode_with(bytes, 1)
    }

    fn decode_with(mut rest: &[u8], awaited_count_max: u8) -> Result<Self, FormatError> {
        let header: HeaderBytes = take("header of producer snapshot", &mut rest)?;
        let has_transactions = header.version.get() == VERSION_WITH_TRANSACTIONS;
        if !has_transactions {
            FormatError::equal("version of producer snapshot", PRODUCERS_VERSION, header.version.get())?;
        }
        FormatError::at_most("awaited snapshots (at most)", awaited_count_max, header.awaited_count.get())?;
        let end_offset = Offset(header.end_offset.get());
        let transactions = has_transactions.then(|| TransactionSnapshot::decode(&mut rest, end_offset)).transpose()?;
        let least = size_of::<ProducerBytes>();
        FormatError::at_most("producers of snapshot (at most)", (rest.len() / least) as u64, header.count.get())?;
        let mut producers: Vec<(ProducerId, Producer)> = Vec::with_capacity(header.count.get() as usize);
        for _ in 0..header.count.get() {
            let (id, producer) = decode_producer(&mut rest, end_offset, has_transactions)?;
            if let Some((last, _)) = producers.last()
                && *last >= id
            {
                return Err(FormatError::new("order of producers", last.0, id.0));
            }
            producers.push((id, producer));
        }
        let awaited = (header.awaited_count.get() > 0).then(|| Self::decode_with(rest, 0).map(Box::new)).transpose()?;
        if awaited.is_none() {
            FormatError::equal("bytes after the last producer", 0u8, rest.len() as u64)?;
        }
        let mut firsts: Vec<_> = producers.iter().filter_map(|(_, one)| Some(one.open?.first_offset)).collect();
        firsts.sort_unstable();
        if let Some(pair) = firsts.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(FormatError::new(
                "first offset of an ongoing transaction (at least)",
                pair[0].0 + 1,
                pair[1].0,
            ));
        }
        Ok(Self { end_offset, producers, transactions, awaited })
    }
}

fn decode_producer(
    rest: &mut &[u8],
    end_offset: Offset,
    has_transactions: bool,
) -> Result<(ProducerId, Producer), FormatError> {
    let header: ProducerBytes = take("producer of snapshot", rest)?;
    let flags_max = if has_transactions { FLAG_COMPLETE | FLAG_OPEN | FLAG_MARKER } else { FLAG_COMPLETE };
    FormatError::at_most("producer id (at most)", i64::MAX as u64, header.id.get())?;
    FormatError::at_most("producer epoch (at most)", ProducerEpoch::MAX.0, header.epoch.get())?;
    FormatError::at_most("flags of producer (at most)", flags_max, header.flags)?;
    FormatError::equal("reserved bytes of producer", 0u8, header.reserved.get())?;
    FormatError::at_least("batches of producer (at least)", u8::from(header.flags <= FLAG_COMPLETE), header.count)?;
    FormatError::at_most("batches of producer (at most)", REMEMBERED_BATCHES as u64, header.count)?;
    let has = |flag| header.flags & flag != 0;
    let mut producer = Producer {
        complete: has(FLAG_COMPLETE),
        open: has(FLAG_OPEN).then(|| OpenTransaction::decode(rest, end_offset)).transpose()?,
        marker: has(FLAG_MARKER).then(|| LastMarker::decode(rest, end_offset)).transpose()?,
        ..Producer::without_batches(ProducerEpoch(header.epoch.get()), header.last_used_ms.get())
    };
    for _ in 0..header.count {
        let batch = decode_batch(&take("batch of producer", rest)?, end_offset)?;
        if let Some(last) = producer.last() {
            FormatError::at_least("base offset (at least)", last.last_offset().0 + 1, batch.base_offset.0)?;
            FormatError::equal("base sequence of producer", last.last_sequence().after(1).0, batch.base_sequence.0)?;
        }
        producer.push(batch);
    }
    Ok((ProducerId(header.id.get()), producer))
}

fn decode_batch(raw: &BatchBytes, end_offset: Offset) -> Result<RememberedBatch, FormatError> {
    let base_offset = raw.base_offset.get();
    let delta = raw.last_offset_delta.get();
    FormatError::at_most("base sequence (at most)", Sequence::MAX.0, raw.base_sequence.get())?;
    FormatError::at_most("last offset delta (at most)", i32::MAX as u32, delta)?;
    let last = base_offset.checked_add(u64::from(delta)).filter(|last| *last < end_offset.0);
    if last.is_none() {
        return Err(FormatError::new("end of a remembered batch (at most)", end_offset.0, base_offset));
    }
    Ok(RememberedBatch {
        base_offset: Offset(base_offset),
        max_timestamp: raw.max_timestamp.get(),
        base_sequence: Sequence(raw.base_sequence.get()),
        last_offset_delta: delta,
        journal_index: 0,
    })
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct HeaderBytes {
    version: U16,
    awaited_count: U16,
    count: U32,
    end_offset: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct ProducerBytes {
    id: U64,
    epoch: U16,
    flags: u8,
    count: u8,
    reserved: U32,
    last_used_ms: I64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct BatchBytes {
    base_offset: U64,
    max_timestamp: I64,
    base_sequence: U32,
    last_offset_delta: U32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(base_offset: u64, base_sequence: u32, last_offset_delta: u32) -> RememberedBatch {
        RememberedBatch {
            base_offset: Offset(base_offset),
            max_timestamp: 7,
            base_sequence: Sequence(base_sequence),
            last_offset_delta,
            journal_index: 0,
        }
    }

    fn sample() -> ProducerSnapshot {
        let first = Producer::new(ProducerEpoch(1), batch(4, 0, 1), 99);
        let mut second = Producer::new(ProducerEpoch(0), batch(6, i32::MAX as u32 - 1, 1), -1);
        second.push(batch(9, 0, 0));
        let producers = vec![(ProducerId(2), first), (ProducerId(3), second)];
        ProducerSnapshot { end_offset: Offset(10), producers, transactions: None, awaited: None }
    }

    fn sample_with_transactions() -> ProducerSnapshot {
        let number = Some(ouzel_protocol::TransactionNumber(6));
        let producer = Producer {
            open: Some(OpenTransaction { first_offset: Offset(8), opened_ms: 98 }),
            marker: Some(LastMarker { offset: Offset(7), outcome: ouzel_protocol::Outcome::Abort, number }),
            ..Producer::without_batches(ProducerEpoch(1), 99)
        };
        let aborted = AbortedTransaction {
            producer: ProducerId(2),
            first_offset: Offset(5),
            marker_offset: Offset(7),
            stable_after: Offset(8),
        };
        let transactions = TransactionSnapshot { listed_from: Offset(3), aborted: vec![aborted] };
        let producers = vec![(ProducerId(2), producer)];
        ProducerSnapshot { end_offset: Offset(10), producers, transactions: Some(transactions), awaited: None }
    }

    fn sample_with_awaited() -> ProducerSnapshot {
        ProducerSnapshot {
            awaited: Some(Box::new(ProducerSnapshot { end_offset: Offset(20), ..sample() })),
            ..sample()
        }
    }

    const GOLDEN_WITH_TRANSACTIONS: &str = "0200 0000 01000000 0a00000000000000 \
        0300000000000000 0100000000000000 \
        0200000000000000 0500000000000000 0700000000000000 0800000000000000 \
        0200000000000000 0100 06 00 00000000 6300000000000000 \
        0800000000000000 6200000000000000 0700000000000000 06000000 00000000";

    const GOLDEN: &str = "0100 0000 02000000 0a00000000000000 \
        0200000000000000 0100 01 01 00000000 6300000000000000 \
        0400000000000000 0700000000000000 00000000 01000000 \
        0300000000000000 0000 00 02 00000000 ffffffffffffffff \
        0600000000000000 0700000000000000 feffff7f 01000000 \
        0900000000000000 0700000000000000 00000000 00000000";

    #[test]
    fn a_snapshot_has_the_golden_bytes_and_reads_back() {
        for (sample, golden) in [(sample(), GOLDEN), (sample_with_transactions(), GOLDEN_WITH_TRANSACTIONS)] {
            let digits: Vec<u32> = golden.chars().filter_map(|digit| digit.to_digit(16)).collect();
            let golden: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect();
            assert_eq!(sample.encode(), golden);
            assert_eq!(ProducerSnapshot::decode(&golden), Ok(sample));
        }
    }

    #[test]
    fn a_damaged_snapshot_never_panics_and_never_decodes_as_the_original() {
        [sample, sample_with_transactions, sample_with_awaited].into_iter().for_each(check_damage);
    }

    fn check_damage(sample: fn() -> ProducerSnapshot) {
        let bytes = sample().encode();
        assert_eq!(ProducerSnapshot::decode(&bytes), Ok(sample()));
        for at in 0..bytes.len() {
            assert!(ProducerSnapshot::decode(&bytes[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << bit;
                assert_ne!(ProducerSnapshot::decode(&damaged), Ok(sample()), "bit {bit} of byte {at}");
            }
        }
        let mut padded = bytes.clone();
        padded.push(0);
        assert!(ProducerSnapshot::decode(&padded).is_err());
        let mut lying = bytes;
        lying[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(ProducerSnapshot::decode(&lying).is_err(), "a count that the bytes cannot hold");
    }

    #[test]
    fn a_pushed_batch_can_be_taken_back() {
        let mut producer = Producer::new(ProducerEpoch(0), batch(0, 0, 0), 0);
        let mut before = Vec::new();
        for at in 1..9 {
            let earlier = producer;
            before.push((earlier, producer.push(batch(u64::from(at), at, 0))));
            assert_eq!(producer.next_sequence(), Some(Sequence(at + 1)));
        }
        assert_eq!(producer.batches().len(), REMEMBERED_BATCHES);
        while let Some((earlier, forgotten)) = before.pop() {
            producer.unpush(forgotten);
            assert_eq!(producer, earlier);
        }
    }
}
