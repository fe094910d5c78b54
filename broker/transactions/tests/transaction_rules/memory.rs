//! Tests of many idle ids: their memory by the allocator's count, and the work on them in slices.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_broker_core::allowance::{Allowance, Ledger};
use ouzel_broker_core::coordination::Waiter;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};
use ouzel_protocol::{Outcome, PartitionId, PartitionIndex, ProducerEpoch, ProducerId, ProducerIdentity};
use ouzel_transactions::{
    Action, ConnectionTime, IdCursor, MemoryHeadroom, Request, Response, TransactionConfig, TransactionCoordinator,
    TransactionRecord,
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

fn transaction_bytes(ids: &mut TransactionCoordinator) -> usize {
    let [_, transactions] = ids.ledgers();
    transactions.total()
}

#[test]
fn a_million_idle_ids_fit_into_the_default_memory_and_expire_in_slices() {
    let mut ids = measured(ID_COUNT, |ids, number| drop(use_once(ids, number)));
    assert!(ids.bytes() <= ROOM_BYTES);
    assert_eq!((ids.sizes(), transaction_bytes(&mut ids)), ([ID_COUNT as usize, 0, 0], 0));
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
    let mut ids = measured(2_000, begin);
    assert!(transaction_bytes(&mut ids) > ids.bytes() / 2);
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

#[test]
fn the_ids_and_transactions_of_one_user_leave_room_for_those_of_another() {
    let mut ids = load(&[], at(NOW_MS)).0;
    (0..200).for_each(|number| begin(ids.used_by(&Holder::user("tenant")), number));
    let full = |of: &mut Ledger| Allowance::new(of.total(), of.total(), Some(Arc::new(of.holdings().clone().into())));
    let [of_ids, transactions] = ids.ledgers().map(full);
    let room = MemoryHeadroom { ids: of_ids, transactions };

    let add = Action::Add { producer: producer(0), partitions: vec![PartitionId(2)] };
    for (number, action) in [(200, Action::Init { timeout_ms: 1, known: None }), (0, add)] {
        ids.set_room(room.clone());
        let request = Request { action, connection: ConnectionTime(0), fresh_id: None };
        let effects = ids.used_by(&Holder::user("tenant")).handle(at(NOW_MS), Waiter(0), &name(number), request);
        assert!(ids.is_short() && effects.records.is_empty());
    }
    begin(ids.used_by(&Holder::user("shop")), 200);
}

#[test]
fn ids_keep_their_holders_through_a_load_and_a_loss() {
    let holder = |number: u64| Holder::user(&(number % 100).to_string());
    let mut ids = load(&[], at(NOW_MS)).0;
    let mut loaded = ids.clone();
    (0..300).for_each(|number| loaded.used_by(&holder(number)).apply(use_once(&mut ids, number)));
    loaded.apply(TransactionRecord::loss());
    assert!((0..300).all(|number| loaded.holder(&name(number)) == holder(number)));
}

#[test]
fn a_purge_deletes_only_the_idle_ids_that_the_user_still_holds() {
    let mut ids = load(&[], at(NOW_MS)).0;
    (1..300).for_each(|number| drop(use_once(ids.used_by(&Holder::user("old")), number)));
    begin(&mut ids, 0);
    ask(ids.used_by(&Holder::user("new")), 1, Action::Init { timeout_ms: 1, known: None });
    let action = Action::Add { producer: producer(2), partitions: vec![PartitionId(1)] };
    let refused = Request { action, connection: ConnectionTime(NOW_MS * 1_000), fresh_id: None };
    drop(ids.used_by(&Holder::user("old")).handle(at(NOW_MS), Waiter(0), &name(1), refused));

    for (deletes, left_count) in [(false, 300), (true, 2)] {
        let request = PurgeRequest { holder: "User:old".into(), deletes };
        let mut found = HeldEntries::none();
        let mut position = 0;
        while ids.purge_slice(&request, &mut position, &mut found).0 {}
        assert_eq!((found.idle_count, found.busy_count, ids.sizes()[0]), (298, 1, left_count));
    }
}
