//! The state of one transactional id. One record of `__transaction_state` has all of it, so the last record counts.
//!
//! The key is Kafka's: version 0 (`i16`) and the id with its length (`i16`), big-endian. The value begins with the
//! bytes `4f 01`, a version that Kafka does not have. Its fields have the encodings of the native protocol:
//!
//! | Field | Type |
//! |---|---|
//! | producer | id (`u64`), epoch (`u16`) |
//! | previous | option of a producer and a byte: 0 initialized, 1 fenced, 2 aborted, 3 committed |
//! | timeout in ms, last outcome, number | `u32`, option of a byte, `u32` |
//! | time of the change | `i64`, ms since 1970 |
//! | open | option of a transaction: start (`i64`), whether a partition has joined, list of partition ids |
//! | ending | option of a transaction, the epoch of its batches, and its marker |
//!
//! The *loss record* (rule X13) has an empty id, and only the version as its value. A retired id has the timeout 0.

use std::sync::Arc;

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{
    Marker, Outcome, PartitionId, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber, TransactionPhase,
};
use rpds::RedBlackTreeSetSync;

const KEY_VERSION: [u8; 2] = [0, 0];
const VALUE_VERSION: u16 = u16::from_le_bytes([b'O', 1]);

/// The name that a producer keeps over its restarts.
pub type TransactionalId = Arc<str>;

/// A record of the log. It has no state if the id is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct TransactionRecord {
    pub id: TransactionalId,
    pub state: Option<TransactionState>,
}

/// The state of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionState {
    /// The producer that may use the id.
    pub producer: ProducerIdentity,
    /// The producer before, if it may repeat its last request or recover.
    pub previous: Option<(ProducerIdentity, EpochEndReason)>,
    /// Time after its start at which a transaction aborts, in milliseconds; 0 if the producer id is retired.
    pub timeout_ms: u32,
    /// The outcome of the last transaction since the producer was initialized.
    pub last_outcome: Option<Outcome>,
    /// The number of the open transaction, or else of the next one.
    pub number: TransactionNumber,
    /// Time of the last record.
    pub changed_at: WallMs,
    /// The transaction that is not decided yet.
    pub open: Option<Transaction>,
    /// The decided transaction whose markers are not all durable yet. There is only one (rule X5).
    pub ending: Option<Ending>,
}

/// The reason why an epoch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochEndReason {
    /// The producer has asked for a higher epoch.
    Initialized,
    /// The coordinator has aborted the producer's transaction. The producer may recover.
    Fenced,
    /// The producer has ended a transaction with EndTxn 5.
    Ended(Outcome),
}

/// A transaction with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Time at which the first partition was added.
    pub started_at: WallMs,
    /// Set if a partition has joined without a request of the producer.
    pub has_joined: bool,
    /// Each record has all participants, so the set shares its memory with them.
    pub participants: RedBlackTreeSetSync<PartitionId>,
}

/// A decided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the types explain the fields")]
pub struct Ending {
    pub transaction: Transaction,
    /// The epoch of its batches.
    pub epoch: ProducerEpoch,
    pub marker: Marker,
}

impl TransactionState {
    /// Returns the phase that operators see.
    pub fn phase(&self) -> TransactionPhase {
        match (&self.open, self.ending.as_ref().map(|ending| ending.marker.outcome), self.last_outcome) {
            (Some(_), ..) => TransactionPhase::Ongoing,
            (_, Some(Outcome::Commit), _) => TransactionPhase::PrepareCommit,
            (_, Some(Outcome::Abort), _) => TransactionPhase::PrepareAbort,
            (.., Some(Outcome::Commit)) => TransactionPhase::CompleteCommit,
            (.., Some(Outcome::Abort)) => TransactionPhase::CompleteAbort,
            (.., None) => TransactionPhase::Empty,
        }
    }

    /// Returns the transactions that may hold readers back: the open one first.
    pub fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.open.iter().chain(self.ending.as_ref().map(|ending| &ending.transaction))
    }

    /// Ends the use of the producer id, because partitions may have seen higher epochs and numbers (rule X13). A
    /// decision stands. The partitions of the open transaction abort their ranges when they ask (rule X6).
    pub(crate) fn retire(&mut self) {
        self.timeout_ms = 0;
        self.open = None;
        self.last_outcome = None;
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.timeout_ms == 0
    }

    /// Returns the producer ids that may have ongoing transactions.
    pub(crate) fn producer_ids(&self) -> impl Iterator<Item = ProducerId> {
        std::iter::once(self.producer.id).chain(self.ending.as_ref().map(|ending| ending.marker.producer.id))
    }
}

impl TransactionRecord {
    /// Returns the record that stands in the place of lost ones. It retires all producer ids before it (rule X13).
    pub fn loss() -> Self {
        Self { id: "".into(), state: None }
    }

    /// Appends the bytes of the record. Returns false for a tombstone, which has no value.
    pub fn encode(&self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        let length = i16::try_from(self.id.len()).expect("a longer id is refused");
        key.extend(KEY_VERSION.into_iter().chain(length.to_be_bytes()).chain(self.id.bytes()));
        if self.id.is_empty() {
            // Compaction would remove a tombstone.
            VALUE_VERSION.write(value);
            return true;
        }
        let Some(state) = &self.state else { return false };
        (VALUE_VERSION, state.producer).write(value);
        (state.previous, state.timeout_ms).write(value);
        (state.last_outcome, state.number).write(value);
        state.changed_at.0.write(value);
        state.open.write(value);
        state.ending.write(value);
        true
    }

    /// Reads a record. Returns `None` if no coordinator can have written it.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Option<Self> {
        let (length, id) = key.strip_prefix(&KEY_VERSION)?.split_first_chunk()?;
        let id = str::from_utf8(id).ok().filter(|id| usize::try_from(i16::from_be_bytes(*length)) == Ok(id.len()))?;
        if id.is_empty() {
            return (value? == VALUE_VERSION.to_le_bytes()).then(Self::loss);
        }
        let state = value.map(decode_state).transpose().ok()?;
        let is_valid = |state: &TransactionState| {
            state.producer.epoch <= ProducerEpoch::MAX
                && state.ending.as_ref().is_none_or(|ending| ending.marker.number.is_some())
        };
        state.as_ref().is_none_or(is_valid).then(|| Self { id: id.into(), state })
    }
}

fn decode_state(value: &[u8]) -> Result<TransactionState, DecodeError> {
    let mut reader = Reader::new("state of a transactional id", value);
    let start = reader;
    let version: u16 = reader.read("version")?;
    if version != VALUE_VERSION {
        return Err(start.unknown("version", "the bytes 4f 01", version));
    }
    let state = TransactionState {
        producer: reader.read("producer")?,
        previous: reader.read("previous")?,
        timeout_ms: reader.read("timeout")?,
        last_outcome: reader.read("last outcome")?,
        number: reader.read("number")?,
        changed_at: WallMs(reader.read("time of the change")?),
        open: reader.read("open")?,
        ending: reader.read("ending")?,
    };
    reader.finish().map(|()| state)
}

impl EpochEndReason {
    pub(crate) const ALL: [Self; 4] =
        [Self::Initialized, Self::Fenced, Self::Ended(Outcome::Abort), Self::Ended(Outcome::Commit)];
}

impl Field for EpochEndReason {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let start = *reader;
        let number: u8 = reader.read(what)?;
        Self::ALL.get(usize::from(number)).copied().ok_or_else(|| start.unknown(what, "0 to 3", number))
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend((0..).zip(Self::ALL).find(|(_, one)| one == self).map(|(number, _)| number as u8));
    }
}

impl Field for Transaction {
    const BYTES_MIN: usize = 13;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let (started_ms, has_joined) = reader.read(what)?;
        let participants: Vec<PartitionId> = reader.read("participants")?;
        Ok(Self { started_at: WallMs(started_ms), has_joined, participants: participants.into_iter().collect() })
    }

    fn write(&self, out: &mut Vec<u8>) {
        (self.started_at.0, self.has_joined).write(out);
        self.participants.iter().copied().collect::<Vec<_>>().write(out);
    }
}

impl Field for Ending {
    const BYTES_MIN: usize = Transaction::BYTES_MIN + ProducerEpoch::BYTES_MIN + Marker::BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(Self { transaction: reader.read(what)?, epoch: reader.read("epoch")?, marker: reader.read("marker")? })
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.transaction.write(out);
        (self.epoch, self.marker).write(out);
    }
}
