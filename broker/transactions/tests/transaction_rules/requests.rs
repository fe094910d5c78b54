//! Tests of the coordinator's rules, one example each: error codes, waits, timeouts, expiry, and the last epoch.

mod losses;

use std::collections::BTreeMap;

use ouzel_broker_core::allowance::Allowance;
use ouzel_broker_core::coordination::Waiter;
use ouzel_protocol::ErrorCode::{
    self, ConcurrentTransactions, CoordinatorNotAvailable, InvalidProducerEpoch, InvalidProducerIdMapping,
    InvalidRequest, InvalidTransactionState, InvalidTransactionTimeout, PolicyViolation, ProducerFenced,
    TransactionAbortable,
};
use ouzel_protocol::Outcome::{self, Abort, Commit};
use ouzel_protocol::peer::{EnrolRequest, Enrolment, ResolveRequest};
use ouzel_protocol::{PartitionId, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber, TransactionPhase};
use ouzel_transactions::Response::{self, Done, OldConnection, Refused};
use ouzel_transactions::limits::{ID_BYTES_MAX, MARKER_WAIT_MS_MAX, PARTICIPANT_COUNT_MAX};
use ouzel_transactions::{
    Action, ConnectionTime, Effects, Ending, Request, Room, TransactionConfig, TransactionCoordinator,
    TransactionRecord,
};

use crate::{EPOCH_MAX, ID, at, load};

const TIMEOUT_MS: u64 = 60_000;
const PARTITION: PartitionId = PartitionId(1);

/// A coordinator with its log and a clock. Every record is durable at once.
struct Scene {
    coordinator: TransactionCoordinator,
    log: Vec<TransactionRecord>,
    now_ms: u64,
    id: String,
    connection: ConnectionTime,
    /// The number of the last waiter.
    waiter: u64,
    last_fresh_id: u64,
    responses: BTreeMap<Waiter, Response>,
    /// The transactions whose markers are due.
    due: Vec<Ending>,
}

/// Returns a producer. The first one of a scene has id 1.
fn producer(id: u64, epoch: u16) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

fn init(known: Option<ProducerIdentity>) -> Action {
    Action::Init { timeout_ms: TIMEOUT_MS as i32, known }
}

fn add(producer: ProducerIdentity) -> Action {
    Action::Add { producer, partitions: vec![PARTITION] }
}

fn end_4(producer: ProducerIdentity, outcome: Outcome) -> Action {
    Action::End { producer, outcome, raises: false }
}

fn end_5(producer: ProducerIdentity, outcome: Outcome) -> Action {
    Action::End { producer, outcome, raises: true }
}

impl Scene {
    /// Returns a scene whose producer has id 1 and this epoch.
    fn at_epoch(epoch: u16) -> Self {
        let mut scene = Self {
            coordinator: load(&[], at(0)).0,
            log: Vec::new(),
            now_ms: 0,
            id: ID.to_owned(),
            connection: ConnectionTime(1),
            waiter: 0,
            last_fresh_id: 0,
            responses: BTreeMap::new(),
            due: Vec::new(),
        };
        (0..=epoch).for_each(|epoch| scene.expect(init(None), Done(producer(1, epoch))));
        scene
    }

    /// Returns a scene in which that producer has an open transaction.
    fn open_at_epoch(epoch: u16) -> Self {
        let mut scene = Self::at_epoch(epoch);
        scene.expect(add(producer(1, epoch)), Done(producer(1, epoch)));
        scene
    }

    fn take(&mut self, effects: Effects) {
        self.log.extend(effects.records);
        for (waiter, response) in effects.responses {
            match response {
                Response::MarkersDue(_, ending) => self.due.push(ending),
                Response::TimedOut(..) => {}
                response => assert_eq!(self.responses.insert(waiter, response), None),
            }
        }
    }

    /// Sends a request. Returns `None` if it waits.
    fn ask(&mut self, action: Action) -> Option<Response> {
        self.waiter += 1;
        let mut request = Request { action, connection: self.connection, fresh_id: None };
        loop {
            let effects = self.coordinator.handle(at(self.now_ms), Waiter(self.waiter), &self.id, request.clone());
            self.take(effects);
            match self.response() {
                Some(Response::NeedsProducerId) => self.last_fresh_id += 1,
                response => return response,
            }
            assert_eq!(request.fresh_id.replace(ProducerId(self.last_fresh_id)), None);
        }
    }

    /// Takes the response to the last request.
    fn response(&mut self) -> Option<Response> {
        self.responses.remove(&Waiter(self.waiter))
    }

    /// Checks a response. A success needs a record (rule X7), and a refusal must change nothing.
    #[track_caller]
    fn expect(&mut self, action: Action, expected: Response) {
        let (record_count, before) = (self.log.len(), self.coordinator.state(&self.id));
        assert_eq!(self.ask(action.clone()).as_ref(), Some(&expected), "{action:?}");
        let is_done = matches!(expected, Done(_));
        assert_eq!(self.log.len() > record_count, is_done, "records of {action:?}");
        assert!(is_done || self.coordinator.state(&self.id) == before, "{action:?} has changed the state");
    }

    fn enrol(&mut self, producer: ProducerIdentity, joins: bool) -> Result<u32, ErrorCode> {
        let request = EnrolRequest { producer, partition: PARTITION, joins, waits: false, is_stranger: false };
        let (enrolled, effects) = self.coordinator.enrol(at(self.now_ms), request);
        self.take(effects);
        enrolled.map(|enrolment| enrolment.number.0)
    }

    fn resolve(&mut self, producer: ProducerIdentity, last_number: Option<u32>) -> Option<u32> {
        let request =
            ResolveRequest { producer, partition: PARTITION, last_number: last_number.map(TransactionNumber) };
        let (resolved, effects) = self.coordinator.resolve(at(self.now_ms), request);
        self.take(effects);
        resolved.map(|Enrolment { number, .. }| number.0)
    }

    fn abort(&mut self, producer: ProducerIdentity) -> Option<Response> {
        self.waiter += 1;
        let effects = self.coordinator.abort(at(self.now_ms), Waiter(self.waiter), producer);
        self.take(effects);
        self.response()
    }

    /// Writes the markers of the one transaction that is ending. Returns their producer and their outcome.
    #[track_caller]
    fn mark(&mut self) -> (ProducerIdentity, Outcome) {
        let [Ending { marker, .. }] = std::mem::take(&mut self.due)[..] else {
            panic!("not one transaction is ending")
        };
        let effects = self.coordinator.markers_written(at(self.now_ms), &self.id, marker);
        self.take(effects);
        (marker.producer, marker.outcome)
    }

    /// Lets time pass. The coordinator ticks at each of its deadlines.
    fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        while self.coordinator.next_deadline().0 <= end_ms {
            self.now_ms = self.now_ms.max(self.coordinator.next_deadline().0);
            let effects = self.coordinator.tick(at(self.now_ms));
            self.take(effects);
        }
        self.now_ms = end_ms;
    }

    fn restart(&mut self) {
        let effects;
        (self.coordinator, effects) = load(&self.log, at(self.now_ms));
        self.due.clear();
        self.take(effects);
    }

    fn phase(&self) -> Option<TransactionPhase> {
        self.coordinator.state(&self.id).map(|state| state.phase())
    }
}

#[test]
fn an_id_and_a_timeout_must_be_within_their_limits() {
    let mut scene = Scene::at_epoch(0);
    for timeout_ms in [i32::MIN, 0, 900_001] {
        scene.expect(Action::Init { timeout_ms, known: None }, Refused(InvalidTransactionTimeout));
    }
    scene.expect(Action::Init { timeout_ms: 900_000, known: None }, Done(producer(1, 1)));
    for (length, expected) in [
        (0, Refused(InvalidRequest)),
        (ID_BYTES_MAX + 1, Refused(InvalidRequest)),
        (ID_BYTES_MAX, Done(producer(2, 0))),
    ] {
        scene.id = "x".repeat(length);
        scene.expect(init(None), expected);
    }
    scene.restart();
    assert_eq!(scene.coordinator.sizes(), [2, 0, 0]);
}

#[test]
fn another_producer_is_refused_and_leaves_the_open_transaction_alone() {
    let mut scene = Scene::open_at_epoch(2);
    for (other, error) in
        [(producer(1, 1), ProducerFenced), (producer(1, 3), ProducerFenced), (producer(9, 2), InvalidProducerIdMapping)]
    {
        [add(other), end_4(other, Commit), end_5(other, Abort)]
            .into_iter()
            .for_each(|action| scene.expect(action, Refused(error)));
        scene.expect(init(Some(other)), Refused(ProducerFenced));
    }
    assert_eq!(scene.enrol(producer(1, 1), true), Err(InvalidProducerEpoch));
    assert_eq!(scene.enrol(producer(9, 2), true), Err(InvalidProducerIdMapping));
    assert_eq!(scene.phase(), Some(TransactionPhase::Ongoing));
    scene.id = "unknown".to_owned();
    scene.expect(add(producer(1, 2)), Refused(InvalidProducerIdMapping));
    scene.expect(end_4(producer(1, 2), Commit), Refused(InvalidProducerIdMapping));
}

#[test]
fn a_repeated_request_has_the_same_response_also_after_a_restart() {
    let first = producer(1, 0);
    let cases = [(add(first), first), (end_4(first, Commit), first), (end_5(first, Commit), producer(1, 1))];
    for (action, next) in cases {
        let mut scene = Scene::open_at_epoch(0);
        for _ in 0..3 {
            scene.expect(action.clone(), Done(next));
            scene.restart();
        }
    }
    let mut scene = Scene::at_epoch(0);
    (0..2).for_each(|_| scene.expect(init(Some(first)), Done(producer(1, 1))));
}

#[test]
fn an_end_needs_an_open_transaction_or_the_outcome_of_the_last_one() {
    let mut scene = Scene::at_epoch(0);
    let (first, second) = (producer(1, 0), producer(1, 1));
    for action in [end_4(first, Commit), end_4(first, Abort), end_5(first, Commit)] {
        scene.expect(action, Refused(InvalidTransactionState));
    }
    scene.expect(end_5(first, Abort), Done(second));
    assert!(scene.due.is_empty());
    assert_eq!(scene.enrol(second, true), Ok(1));
    scene.expect(end_5(second, Commit), Done(producer(1, 2)));
    assert_eq!(scene.phase(), Some(TransactionPhase::PrepareCommit));
    assert_eq!(scene.mark(), (producer(1, 2), Commit));
    assert_eq!(scene.phase(), Some(TransactionPhase::CompleteCommit));
    scene.expect(end_5(second, Abort), Refused(InvalidTransactionState));
    scene.expect(end_4(second, Commit), Done(producer(1, 2)));
    assert_eq!(scene.enrol(producer(1, 2), true), Ok(2));
    scene.expect(end_5(second, Abort), Refused(ProducerFenced));
    scene.expect(end_5(second, Commit), Done(producer(1, 2)));
    assert_eq!(scene.phase(), Some(TransactionPhase::Ongoing));
}

#[test]
fn protocol_1_enrols_only_added_partitions_and_only_after_the_last_markers() {
    let (mut scene, first) = (Scene::at_epoch(0), producer(1, 0));
    assert_eq!(scene.enrol(first, false), Err(TransactionAbortable));
    scene.expect(add(first), Done(first));
    assert_eq!(scene.enrol(first, false), Ok(0));
    scene.expect(end_4(first, Commit), Done(first));
    assert_eq!(scene.enrol(first, false), Err(TransactionAbortable));
    assert_eq!(scene.ask(add(first)), None);
    assert_eq!(scene.enrol(first, false), Err(ConcurrentTransactions));
    scene.pass(u64::from(MARKER_WAIT_MS_MAX) - 1);
    assert_eq!((scene.response(), scene.coordinator.parked().count()), (None, 1));
    scene.pass(1);
    assert_eq!(scene.response(), Some(Refused(ConcurrentTransactions)));
    assert_eq!(scene.ask(add(first)), None);
    assert_eq!(scene.mark(), (first, Commit));
    assert_eq!((scene.response(), scene.enrol(first, false)), (Some(Done(first)), Ok(1)));
}

#[test]
fn a_decision_waits_for_the_markers_of_the_last_one() {
    let mut scene = Scene::open_at_epoch(0);
    scene.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    assert_eq!(scene.enrol(producer(1, 1), true), Ok(1));
    assert_eq!(scene.ask(end_5(producer(1, 1), Abort)), None);
    assert_eq!(scene.mark(), (producer(1, 1), Commit));
    assert_eq!(scene.response(), Some(Done(producer(1, 2))));
    scene.restart();
    assert_eq!(scene.mark(), (producer(1, 2), Abort));
    scene.pass(1_000);
    scene.restart();
    assert!(scene.due.is_empty(), "the log has the end of the transaction");
}

#[test]
fn a_timeout_or_an_operator_does_not_wait_for_the_markers_of_the_last_transaction() {
    let by_timeout = |scene: &mut Scene| scene.pass(TIMEOUT_MS);
    let by_operator = |scene: &mut Scene| assert_eq!(scene.abort(producer(1, 1)), Some(Done(producer(1, 2))));
    for end in [by_timeout, by_operator] {
        let mut scene = Scene::open_at_epoch(0);
        scene.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
        assert_eq!(scene.enrol(producer(1, 1), true), Ok(1));
        end(&mut scene);
        scene.restart();
        assert_eq!(scene.resolve(producer(1, 1), Some(0)), None, "nothing claims the range of the open transaction");
        assert_eq!(scene.resolve(producer(1, 0), None), Some(0), "the commit stands");
        assert_eq!(scene.mark(), (producer(1, 1), Commit));
    }
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_waits_for_its_markers() {
    let mut scene = Scene::open_at_epoch(0);
    assert_eq!(scene.ask(init(None)), None);
    assert_eq!(scene.mark(), (producer(1, 1), Abort));
    assert_eq!(scene.response(), Some(Done(producer(1, 2))));
    assert_eq!(scene.phase(), Some(TransactionPhase::Empty));
    scene.expect(init(Some(producer(1, 0))), Refused(ProducerFenced));
}

#[test]
fn a_timeout_survives_a_restart_and_its_producer_can_recover() {
    for (recovery, next) in
        [(init(Some(producer(1, 0))), producer(1, 2)), (end_5(producer(1, 0), Abort), producer(1, 1))]
    {
        let mut scene = Scene::open_at_epoch(0);
        scene.pass(TIMEOUT_MS / 2);
        scene.restart();
        scene.pass(TIMEOUT_MS / 2 - 1);
        assert_eq!(scene.phase(), Some(TransactionPhase::Ongoing));
        scene.pass(1);
        assert_eq!(scene.mark(), (producer(1, 1), Abort));
        scene.expect(end_4(producer(1, 0), Commit), Refused(ProducerFenced));
        scene.expect(end_5(producer(1, 0), Commit), Refused(ProducerFenced));
        scene.expect(add(producer(1, 0)), Refused(ProducerFenced));
        assert_eq!(scene.enrol(producer(1, 0), true), Err(InvalidProducerEpoch));
        scene.expect(recovery, Done(next));
        scene.expect(add(next), Done(next));
    }
}

#[test]
fn a_full_disk_starts_a_timeout_again() {
    let mut scene = Scene::open_at_epoch(0);
    scene.coordinator.postpone();
    scene.pass(2 * TIMEOUT_MS - 1);
    assert_eq!(scene.phase(), Some(TransactionPhase::Ongoing));
    scene.pass(1);
    assert_eq!(scene.phase(), Some(TransactionPhase::PrepareAbort));
}

#[test]
fn the_last_epoch_ends_with_markers_of_the_old_id_and_a_new_id() {
    let (last, fencing, next) = (producer(1, EPOCH_MAX), producer(1, EPOCH_MAX + 1), producer(2, 0));
    let mut scene = Scene::open_at_epoch(EPOCH_MAX);
    scene.expect(end_5(last, Commit), Done(next));
    scene.restart();
    scene.expect(end_5(last, Commit), Done(next));
    assert_eq!(scene.resolve(last, None), Some(0));
    assert_eq!(scene.mark(), (fencing, Commit));
    assert_eq!((scene.resolve(last, None), scene.coordinator.id_of(last.id)), (None, None));
    scene.expect(add(last), Refused(ProducerFenced));

    for recovery in [init(None), init(Some(last)), end_5(last, Abort)] {
        let mut scene = Scene::open_at_epoch(EPOCH_MAX);
        scene.pass(TIMEOUT_MS);
        assert_eq!(scene.mark(), (fencing, Abort));
        scene.expect(add(fencing), Refused(ProducerFenced));
        scene.expect(recovery, Done(next));
    }
    let mut scene = Scene::at_epoch(EPOCH_MAX);
    (0..2).for_each(|_| scene.expect(init(Some(last)), Done(next)));
}

#[test]
fn an_open_range_belongs_to_the_ending_transaction_or_joins_the_open_one() {
    let (mut scene, first) = (Scene::open_at_epoch(1), producer(1, 1));
    scene.expect(end_4(first, Commit), Done(first));
    assert_eq!(scene.resolve(first, None), Some(0));
    assert_eq!(scene.resolve(producer(1, 0), None), None);
    assert_eq!(scene.coordinator.sizes(), [1, 0, 1]);
    assert_eq!(scene.resolve(first, Some(0)), Some(1));
    assert_eq!(scene.coordinator.sizes(), [1, 1, 1]);
}

#[test]
fn a_producer_may_use_several_connections_by_turns() {
    let (mut scene, first) = (Scene::at_epoch(0), producer(1, 0));
    for (adds_on, ends_on) in [(2, 2), (2, 3), (3, 2), (0, 5), (5, 0), (4, 3)] {
        scene.pass(10_000);
        scene.connection = ConnectionTime(adds_on);
        scene.expect(add(first), Done(first));
        scene.connection = ConnectionTime(ends_on);
        scene.expect(end_4(first, Commit), Done(first));
        scene.mark();
    }

    // The connection that has added a partition is in use, also if it is older than the coordinator.
    scene.restart();
    scene.mark();
    scene.expect(add(first), Done(first));
    scene.expect(end_4(first, Commit), Done(first));
}

#[test]
fn an_end_of_protocol_1_is_refused_on_a_connection_that_may_be_abandoned() {
    let (mut scene, first) = (Scene::at_epoch(0), producer(1, 0));
    scene.expect(add(first), Done(first));
    scene.connection = ConnectionTime(3);
    scene.expect(end_4(first, Abort), Done(first));
    scene.mark();
    scene.expect(add(first), Done(first));
    for abandoned in [1, 2] {
        scene.connection = ConnectionTime(abandoned);
        scene.expect(end_4(first, Abort), OldConnection);
    }
    scene.pass(1);
    scene.restart();
    scene.expect(end_4(first, Abort), OldConnection);
    // A delayed request says nothing about the other connections that the last coordinator has seen.
    scene.expect(add(first), Done(first));
    scene.connection = ConnectionTime(3);
    scene.expect(end_4(first, Abort), OldConnection);
    scene.connection = ConnectionTime(1_000);
    scene.expect(end_4(first, Commit), Done(first));
    scene.mark();
    // A repetition counts too, because a producer that adds no partitions sends nothing else.
    scene.connection = ConnectionTime(1_002);
    scene.expect(end_4(first, Commit), Done(first));
    assert_eq!(scene.enrol(first, true), Ok(2));
    scene.connection = ConnectionTime(1_001);
    scene.expect(end_4(first, Commit), OldConnection);
    scene.expect(end_5(first, Commit), Done(producer(1, 1)));
}

#[test]
fn an_operator_aborts_only_an_undecided_transaction_of_the_present_epoch() {
    let mut scene = Scene::open_at_epoch(1);
    assert_eq!(scene.abort(producer(9, 1)), Some(Refused(InvalidProducerIdMapping)));
    assert_eq!(scene.abort(producer(1, 0)), Some(Refused(InvalidProducerEpoch)));
    assert_eq!(scene.abort(producer(1, 1)), None);
    assert_eq!(scene.mark(), (producer(1, 2), Abort));
    assert_eq!(scene.response(), Some(Done(producer(1, 2))));
    scene.expect(end_4(producer(1, 1), Commit), Refused(ProducerFenced));
    let mut scene = Scene::open_at_epoch(1);
    scene.expect(end_4(producer(1, 1), Commit), Done(producer(1, 1)));
    assert_eq!(scene.abort(producer(1, 1)), Some(Refused(InvalidTransactionState)));
}

#[test]
fn an_idle_id_expires_and_an_id_with_due_markers_does_not() {
    let mut scene = Scene::open_at_epoch(0);
    scene.id = "idle".to_owned();
    scene.expect(init(None), Done(producer(2, 0)));
    scene.pass(u64::from(TransactionConfig::default().id_expiration_ms) - 1);
    assert_eq!(scene.coordinator.sizes(), [2, 0, 1]);
    scene.pass(3_600_000);
    assert_eq!((scene.coordinator.sizes(), scene.phase()), ([1, 0, 1], None));
    let bytes = scene.coordinator.bytes();
    scene.restart();
    assert_eq!((scene.coordinator.sizes(), scene.coordinator.bytes()), ([1, 0, 1], bytes));
    scene.expect(add(producer(2, 0)), Refused(InvalidProducerIdMapping));
    (0..2).for_each(|_| scene.expect(init(Some(producer(2, 0))), Done(producer(3, 0))));
}

#[test]
fn a_lower_expiration_applies_at_once_and_counts_from_the_last_transaction() {
    let mut scene = Scene::at_epoch(0);
    scene.id = "used".to_owned();
    scene.expect(init(None), Done(producer(2, 0)));
    scene.expect(add(producer(2, 0)), Done(producer(2, 0)));
    scene.pass(20_000);
    scene.coordinator.set_config(TransactionConfig { id_expiration_ms: 10_000, ..TransactionConfig::default() });
    scene.pass(1);
    assert_eq!(scene.coordinator.sizes(), [1, 1, 0]);

    scene.expect(end_4(producer(2, 0), Commit), Done(producer(2, 0)));
    scene.mark();
    scene.pass(10_000);
    assert_eq!(scene.phase(), Some(TransactionPhase::CompleteCommit));
    scene.pass(2_000);
    assert_eq!((scene.phase(), scene.coordinator.bytes()), (None, 0));
}

#[test]
fn at_the_limit_of_memory_a_new_id_waits_and_a_quiet_producer_goes_on() {
    let mut scene = Scene::at_epoch(0);
    scene.pass(24 * 3_600_000);
    let room = |bytes| Room { ids: Allowance::new(0, 0, None), transactions: Allowance::new(0, bytes, None) };
    scene.coordinator.set_room(room(0));
    scene.expect(add(producer(1, 0)), Refused(CoordinatorNotAvailable));

    scene.coordinator.set_room(room(1_000));
    scene.id = "new".to_owned();
    scene.expect(init(None), Refused(CoordinatorNotAvailable));
    assert!(scene.coordinator.is_short());
    assert_eq!(scene.last_fresh_id, 1, "a refusal takes no producer id");

    scene.id = ID.to_owned();
    assert_eq!(scene.enrol(producer(1, 0), true), Ok(0));
    scene.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    scene.mark();
    scene.expect(init(None), Done(producer(1, 2)));
}

#[test]
fn a_transaction_has_a_limit_of_partitions() {
    let mut scene = Scene::open_at_epoch(0);
    let partitions = (0..PARTICIPANT_COUNT_MAX as u64).map(|index| PartitionId(2 + index)).collect();
    scene.expect(Action::Add { producer: producer(1, 0), partitions }, Refused(PolicyViolation));
}
