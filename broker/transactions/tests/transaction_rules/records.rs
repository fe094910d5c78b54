//! Tests of the record of a transactional id. Its golden bytes must stay readable for ever.

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::{Marker, Outcome, PartitionId, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber};
use ouzel_transactions::{Ending, EpochEndReason, Transaction, TransactionRecord, TransactionState};

use crate::{at, load};

const GOLDEN_KEY: &[u8] = b"\0\0\0\x02id";
const GOLDEN_VALUE: &str = "4f01 0200000000000000 0400 01 0200000000000000 0300 03 60ea0000 01 01 06000000 \
    0900000000000000 01 0800000000000000 01 01000000 0100000000000000 \
    01 0700000000000000 00 02000000 0100000000000000 0200000000000000 0300 0200000000000000 0400 01 01 05000000";

pub(crate) fn encoded(record: &TransactionRecord) -> (Vec<u8>, Option<Vec<u8>>) {
    let (mut key, mut value) = (Vec::new(), Vec::new());
    let has_value = record.encode(&mut key, &mut value);
    (key, has_value.then_some(value))
}

fn sample() -> TransactionRecord {
    let producer = |epoch| ProducerIdentity { id: ProducerId(2), epoch: ProducerEpoch(epoch) };
    let transaction = |started_ms, has_joined, count| Transaction {
        started_at: WallMs(started_ms),
        has_joined,
        participants: (1..=count).map(PartitionId).collect(),
    };
    let marker = Marker { producer: producer(4), outcome: Outcome::Commit, number: Some(TransactionNumber(5)) };
    let state = TransactionState {
        producer: producer(4),
        previous: Some((producer(3), EpochEndReason::Ended(Outcome::Commit))),
        timeout_ms: 60_000,
        last_outcome: Some(Outcome::Commit),
        number: TransactionNumber(6),
        changed_at: WallMs(9),
        open: Some(transaction(8, true, 1)),
        ending: Some(Ending { transaction: transaction(7, false, 2), epoch: ProducerEpoch(3), marker }),
    };
    TransactionRecord { id: "id".into(), state: Some(state) }
}

fn golden_value() -> Vec<u8> {
    let digits: Vec<u32> = GOLDEN_VALUE.chars().filter_map(|digit| digit.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
}

#[test]
fn a_record_and_a_tombstone_have_the_golden_bytes_and_read_back() {
    for (record, value) in [(sample(), Some(golden_value())), (TransactionRecord { state: None, ..sample() }, None)] {
        assert_eq!(encoded(&record), (GOLDEN_KEY.to_vec(), value.clone()));
        assert_eq!(TransactionRecord::decode(GOLDEN_KEY, value.as_deref()), Some(record));
    }
}

#[test]
fn a_damaged_record_never_reads_as_the_original_and_never_stops_a_coordinator() {
    let bytes = [GOLDEN_KEY, &golden_value()].concat();
    let decode = |bytes: &[u8]| {
        let (key, value) = bytes.split_at(GOLDEN_KEY.len().min(bytes.len()));
        TransactionRecord::decode(key, Some(value))
    };
    assert_eq!(decode(&[&bytes[..], &[0]].concat()), None);
    for (position, bit) in (0..bytes.len()).flat_map(|position| (0..8).map(move |bit| (position, bit))) {
        assert_eq!(decode(&bytes[..position]), None, "cut at {position}");
        let mut flipped = bytes.clone();
        flipped[position] ^= 1 << bit;
        let Some(record) = decode(&flipped) else { continue };
        assert_ne!(record, sample(), "bit {bit} of byte {position}");
        let (mut coordinator, _) = load(std::slice::from_ref(&record), at(0));
        let ending = record.state.and_then(|state| state.ending).expect("one bit cannot remove it");
        drop(coordinator.markers_written(at(0), &record.id, ending.marker));
        drop(coordinator.tick(at(1 << 40)));
    }
}
