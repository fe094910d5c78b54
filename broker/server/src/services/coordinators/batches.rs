//! Packs a coordinator's records into batches, both for its log and for its snapshots.

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::holders::{HOLDER_HEADER, Holder};
use ouzel_protocol::kafka::EncodeError;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{BatchError, Codec, LeaderEpoch, Marker, ProducerIdentity};

use super::machine::StateMachine;
use crate::limits;

/// How an event's records relate to the transactions in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// The records are not part of a transaction.
    Plain,
    /// The records are part of a producer's open transaction.
    Transaction(ProducerIdentity),
    /// The event has no records. It is a marker, from a coordinator with this leader epoch.
    Marker(Marker, LeaderEpoch),
}

/// The reason why records cannot be written.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    /// A record is larger than a batch may be.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A field is longer than its length prefix can express.
    #[error(transparent)]
    Field(#[from] EncodeError),
}

/// Encodes records as batches, in order. A batch is full once it reaches `bytes_max`. The batches are built lazily,
/// because every record repeats its ids, so together they can be far larger than the state. With a `producer`, they
/// become part of its transaction.
pub(super) fn encode<'a, M: StateMachine>(
    records: impl Iterator<Item = (&'a M::Record, Holder)>,
    now: WallMs,
    producer: Option<ProducerIdentity>,
    bytes_max: usize,
) -> impl Iterator<Item = Result<Vec<u8>, RecordError>> {
    let mut records = records.peekable();
    std::iter::from_fn(move || {
        records.peek().is_some().then(|| next_batch::<M>(&mut records, now, producer, bytes_max))
    })
}

fn next_batch<'a, M: StateMachine>(
    records: impl Iterator<Item = (&'a M::Record, Holder)>,
    now: WallMs,
    producer: Option<ProducerIdentity>,
    bytes_max: usize,
) -> Result<Vec<u8>, RecordError> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    if let Some((id, epoch)) = producer.map(ProducerIdentity::to_wire) {
        // The producer does not send this batch, so it has no sequence.
        builder.set_producer(id, epoch, -1);
        builder.set_transactional();
    }
    let mut key = Vec::new();
    let mut value = Vec::new();
    for (record, holder) in records.take(limits::COORDINATOR_BATCH_RECORD_COUNT_MAX) {
        key.clear();
        value.clear();
        let has_value = M::encode(record, &mut key, &mut value)?;
        let header =
            (has_value && holder != Holder::UNKNOWN).then_some((HOLDER_HEADER, Some(holder.as_str().as_bytes())));
        builder.push(now.0, Some(&key), has_value.then_some(&value), header.as_slice());
        if builder.bytes_estimate() >= bytes_max {
            break;
        }
    }
    Ok(builder.build()?)
}
