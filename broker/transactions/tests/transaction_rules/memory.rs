//! Tests of many idle ids: their memory by the allocator's count, and the work on them in slices.

use std::collections::BTreeMap;

use ouzel_broker_core::coordination::Waiter;
use ouzel_protocol::{Outcome, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, ProducerIdentity};
use ouzel_transactions::{
    Action, ConnectionTime, IdCursor, Request, Response, TransactionConfig, TransactionCoordinator, TransactionRecord,
};

use crate::{at, load};

/// The ids in one of the 50 partitions of a node that has a million.
const ID_COUNT: u64 = 20_000;
/// The memory for new ids in one partition of a node with 512 MiB.
const ROOM_BYTES: usize = (512 << 20) / 4 / 4 * 3 / 50;
/// The node has run for a month, because larger numbers take more bytes.
const NOW_MS: u64 = 30 * 24 * 3_600_000;

/// Returns a name with the length of a UUID.
fn name(number: u64) -> String {
    format!("flink-sink-{number:025}")
}

fn producer(number: u64) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId::transactional(ProducerId(number), PartitionIndex(0)), epoch: ProducerEpoch(0) }
}

/// Sends a request of the id with this number, and writes the markers that are due.
fn ask(ids: &mut TransactionCoordinator, number: u64, action: Action) {
    let request = Request { action, connection: ConnectionTime(NOW_MS * 1_000), fresh_id: Some(producer(number).id) };
    for (_, response) in ids.handle(at(NOW_MS), Waiter(0), &name(number), request).responses {
        match response {
            Response::MarkersDue(id, ending) => drop(ids.markers_written(at(NOW_MS), &id, ending.marker)),
            response => assert!(matches!(response, Response::Done(_)), "{response:?}"),
        }
    }
}

fn begin(ids: &mut TransactionCoordinator, number: u64) {
    ask(ids, number, Action::Init { timeout_ms: 900_000, known: None });
    ask(ids, number, Action::Add { producer: producer(number), partitions: vec![PartitionId(1)] });
}

/// Adds an id that has committed one transaction. Returns its last record.
fn use_once(ids: &mut TransactionCoordinator, number: u64) -> TransactionRecord {
    begin(ids, number);
    ask(ids, number, Action::End { producer: producer(number), outcome: Outcome::Commit, raises: true });
    ids.tick(at(NOW_MS + 1_000)).records.pop().expect("the end is recorded")
}

/// Returns a coordinator after `step` for each id, and checks its count of memory against the allocator's.
fn measured(count: u64, step: fn(&mut TransactionCoordinator, u64)) -> TransactionCoordinator {
    let mut ids = load(&[], at(NOW_MS)).0;
    let measured = allocation_counter::measure(|| (0..count).for_each(|number| step(&mut ids, number)));
    let kept = measured.bytes_current as usize;
    println!("{count} ids: {kept} bytes kept, {} counted", ids.bytes());
    assert!((kept..2 * kept).contains(&ids.bytes()));
    ids
}

#[test]
fn a_million_idle_ids_fit_into_the_default_memory_and_expire_in_slices() {
    let mut ids = measured(ID_COUNT, |ids, number| drop(use_once(ids, number)));
    assert!(ids.bytes() <= ROOM_BYTES);
    assert_eq!((ids.sizes(), ids.transaction_bytes()), ([ID_COUNT as usize, 0, 0], 0));
    assert!((0..ID_COUNT).all(|number| ids.id_of(producer(number).id) == Some(name(number).into())));

    let expired_ms = NOW_MS + 1_000 + u64::from(TransactionConfig::default().id_expiration_ms);
    let mut tombstone_count = 0;
    while ids.next_deadline().0 < expired_ms + 60_000 {
        let count = ids.tick(at(ids.next_deadline().0.max(expired_ms))).records.len();
        assert!(count < 100, "{count} tombstones at once");
        tombstone_count += count as u64;
    }
    assert_eq!((tombstone_count, ids.sizes(), ids.bytes()), (ID_COUNT, [0; 3], 0));
}

#[test]
fn open_transactions_are_counted() {
    let ids = measured(2_000, begin);
    assert!(ids.transaction_bytes() > ids.bytes() / 2);
}

#[test]
fn a_walk_finds_each_id_once_with_its_whole_state_while_others_are_added() {
    let mut ids = load(&[], at(NOW_MS)).0;
    let records: Vec<_> = (1..2_000).map(|number| use_once(&mut ids, number)).collect();
    begin(&mut ids, 0);

    let mut found = BTreeMap::new();
    let mut cursor = IdCursor::default();
    let mut numbers = 2_000..;
    while let Some(slice) = ids.slice(&mut cursor) {
        assert!(slice.len() < 200, "{} ids at once", slice.len());
        slice.into_iter().for_each(|(id, state)| assert_eq!(found.insert(id, state), None));
        numbers.by_ref().take(50).for_each(|number| drop(use_once(&mut ids, number)));
    }
    records.iter().for_each(|record| assert_eq!(found.get(&record.id), record.state.as_ref()));

    let open = found.remove_entry(&*name(0)).filter(|(_, state)| state.open.is_some()).expect("it is open");
    assert_eq!(ids.slice(&mut IdCursor::of_transactions()), Some(vec![open]));
}
