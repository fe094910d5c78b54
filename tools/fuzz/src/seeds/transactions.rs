//! Seeds of transactions: the calls between their owners, the records of an id, and producer snapshots.

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::*;
use ouzel_protocol::*;
use ouzel_storage::ProducerLimits;
use ouzel_storage::producers::ProducerState;
use ouzel_transactions::{Ending, EpochEndReason, Transaction, TransactionRecord, TransactionState};

use crate::targets::calls::{TransactionCalls, TransactionResponses};
use crate::targets::write_record;

const PRODUCER: ProducerIdentity = ProducerIdentity { id: ProducerId(2), epoch: ProducerEpoch(4) };
const NUMBER: TransactionNumber = TransactionNumber(5);
const MARKER: Marker = Marker { producer: PRODUCER, outcome: Outcome::Abort, number: Some(NUMBER) };

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "peer-transaction-calls" => written(&[calls()], Field::write),
        "peer-transaction-responses" => written(&[responses()], Field::write),
        "peer-share-calls" => written(&[super::shares::calls()], Field::write),
        "peer-share-responses" => written(&[super::shares::responses()], Field::write),
        "transaction-record" => written(&records(), write_record),
        "producer-snapshot" => snapshots(),
        _ => return None,
    })
}

fn written<T>(values: &[T], write: fn(&T, &mut Vec<u8>)) -> Vec<Vec<u8>> {
    let mut seeds = vec![Vec::new(); values.len()];
    values.iter().zip(&mut seeds).for_each(|(value, seed)| write(value, seed));
    seeds
}

fn calls() -> TransactionCalls {
    let producer = PRODUCER;
    let partition = PartitionId(1);
    let verify = VerifyRequest { producer, partition, joins: true, waits: false, is_stranger: true };
    let resolve = ResolveRequest { producer, partition, last_number: Some(NUMBER) };
    let partitions = vec![partition];
    let markers =
        MarkersRequest { marker: MARKER, epoch: producer.epoch, coordinator_epoch: LeaderEpoch(6), partitions };
    ((verify, resolve), (markers, producer))
}

fn responses() -> TransactionResponses {
    let verification = TransactionVerification { epoch: PRODUCER.epoch, number: NUMBER };
    ((Verified { verification, is_durable: true }, Some(verification)), (vec![PartitionId(1)], "billing".to_owned()))
}

fn records() -> [TransactionRecord; 2] {
    let participants = [1, 2].map(PartitionId).into_iter().collect();
    let transaction = Transaction { started_at: WallMs(7), has_joined: true, participants };
    let state = TransactionState {
        producer: PRODUCER,
        previous: Some((PRODUCER, EpochEndReason::Fenced)),
        timeout_ms: 60_000,
        last_outcome: Some(Outcome::Abort),
        number: NUMBER.next(),
        changed_at: WallMs(8),
        open: Some(transaction.clone()),
        ending: Some(Ending { transaction, epoch: PRODUCER.epoch, marker: MARKER }),
    };
    [Some(state), None].map(|state| TransactionRecord { id: "billing".into(), state })
}

/// Returns the snapshots after a plain batch, a transactional one, its abort marker, and the next transactional batch.
fn snapshots() -> Vec<Vec<u8>> {
    let batch = |base_sequence, attributes| BatchHeader {
        producer_id: PRODUCER.to_wire().0,
        producer_epoch: PRODUCER.to_wire().1,
        base_sequence,
        attributes,
        ..parse_header(&super::store::stored(20)).expect("it was built")
    };
    let in_transaction = batch::attributes::TRANSACTIONAL;
    let headers =
        [batch(0, 0), batch(1, in_transaction), MARKER.to_batch(LeaderEpoch(6), 7).0, batch(2, in_transaction)];
    let (mut state, mut end) = (ProducerState::default(), Offset::ZERO);
    let after = |header| {
        let header = BatchHeader { base_offset: end, ..header };
        end = header.end_offset();
        state.replay(&header, 8, ProducerLimits::default());
        state.snapshot(end, 8, ProducerLimits::default()).encode()
    };
    headers.map(after).into()
}
