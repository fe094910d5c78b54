//! Tests of the coordinator's rules, one example each: error codes, waits, timeouts, expiry, and the last epoch.

mod holds;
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
use ouzel_protocol::peer::{ResolveRequest, TransactionVerification, VerifyRequest};
use ouzel_protocol::{PartitionId, ProducerEpoch, ProducerId, ProducerIdentity, TransactionNumber, TransactionPhase};
use ouzel_transactions::Response::{self, Done, OldConnection, Refused};
use ouzel_transactions::limits::{ID_BYTES_MAX, MARKER_WAIT_MS_MAX, PARTICIPANT_COUNT_MAX};
use ouzel_transactions::{
    Action, ConnectionTime, Effects, Ending, MemoryHeadroom, Request, TransactionConfig, TransactionCoordinator,
    TransactionRecord,
};

use crate::{EPOCH_MAX, ID, at, load};

const TIMEOUT_MS: u64 = 60_000;
const PARTITION: PartitionId = PartitionId(1);

/// A coordinator with its log and a clock. Every record is durable at once.
struct Fixture {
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

/// Returns a producer. The first one of a fixture has id 1.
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

impl Fixture {
    /// Returns a fixture whose producer has id 1 and this epoch.
    fn at_epoch(epoch: u16) -> Self {
        let mut fixture = Self {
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
        (0..=epoch).for_each(|epoch| fixture.expect(init(None), Done(producer(1, epoch))));
        fixture
    }

    /// Returns a fixture in which that producer has an open transaction.
    fn open_at_epoch(epoch: u16) -> Self {
        let mut fixture = Self::at_epoch(epoch);
        fixture.expect(add(producer(1, epoch)), Done(producer(1, epoch)));
        fixture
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

    fn verify(&mut self, producer: ProducerIdentity, joins: bool) -> Result<u32, ErrorCode> {
        let request = VerifyRequest { producer, partition: PARTITION, joins, waits: false, is_stranger: false };
        let (verified, effects) = self.coordinator.verify(at(self.now_ms), request);
        self.take(effects);
        verified.map(|verification| verification.number.0)
    }

    fn resolve(&mut self, producer: ProducerIdentity, last_number: Option<u32>) -> Option<u32> {
        let request =
            ResolveRequest { producer, partition: PARTITION, last_number: last_number.map(TransactionNumber) };
        let (resolved, effects) = self.coordinator.resolve(at(self.now_ms), request);
        self.take(effects);
        resolved.map(|TransactionVerification { number, .. }| number.0)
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
    let mut fixture = Fixture::at_epoch(0);
    for timeout_ms in [i32::MIN, 0, 900_001] {
        fixture.expect(Action::Init { timeout_ms, known: None }, Refused(InvalidTransactionTimeout));
    }
    fixture.expect(Action::Init { timeout_ms: 900_000, known: None }, Done(producer(1, 1)));
    for (length, expected) in [
        (0, Refused(InvalidRequest)),
        (ID_BYTES_MAX + 1, Refused(InvalidRequest)),
        (ID_BYTES_MAX, Done(producer(2, 0))),
    ] {
        fixture.id = "x".repeat(length);
        fixture.expect(init(None), expected);
    }
    fixture.restart();
    assert_eq!(fixture.coordinator.sizes(), [2, 0, 0]);
}

#[test]
fn another_producer_is_refused_and_leaves_the_open_transaction_alone() {
    let mut fixture = Fixture::open_at_epoch(2);
    for (other, error) in
        [(producer(1, 1), ProducerFenced), (producer(1, 3), ProducerFenced), (producer(9, 2), InvalidProducerIdMapping)]
    {
        [add(other), end_4(other, Commit), end_5(other, Abort)]
            .into_iter()
            .for_each(|action| fixture.expect(action, Refused(error)));
        fixture.expect(init(Some(other)), Refused(ProducerFenced));
    }
    assert_eq!(fixture.verify(producer(1, 1), true), Err(InvalidProducerEpoch));
    assert_eq!(fixture.verify(producer(9, 2), true), Err(InvalidProducerIdMapping));
    assert_eq!(fixture.phase(), Some(TransactionPhase::Ongoing));
    fixture.id = "unknown".to_owned();
    fixture.expect(add(producer(1, 2)), Refused(InvalidProducerIdMapping));
    fixture.expect(end_4(producer(1, 2), Commit), Refused(InvalidProducerIdMapping));
}

#[test]
fn a_repeated_request_has_the_same_response_also_after_a_restart() {
    let first = producer(1, 0);
    let cases = [(add(first), first), (end_4(first, Commit), first), (end_5(first, Commit), producer(1, 1))];
    for (action, next) in cases {
        let mut fixture = Fixture::open_at_epoch(0);
        for _ in 0..3 {
            fixture.expect(action.clone(), Done(next));
            fixture.restart();
        }
    }
    let mut fixture = Fixture::at_epoch(0);
    (0..2).for_each(|_| fixture.expect(init(Some(first)), Done(producer(1, 1))));
}

#[test]
fn an_end_needs_an_open_transaction_or_the_outcome_of_the_last_one() {
    let mut fixture = Fixture::at_epoch(0);
    let (first, second) = (producer(1, 0), producer(1, 1));
    for action in [end_4(first, Commit), end_4(first, Abort), end_5(first, Commit)] {
        fixture.expect(action, Refused(InvalidTransactionState));
    }
    fixture.expect(end_5(first, Abort), Done(second));
    assert!(fixture.due.is_empty());
    assert_eq!(fixture.verify(second, true), Ok(1));
    fixture.expect(end_5(second, Commit), Done(producer(1, 2)));
    assert_eq!(fixture.phase(), Some(TransactionPhase::PrepareCommit));
    assert_eq!(fixture.mark(), (producer(1, 2), Commit));
    assert_eq!(fixture.phase(), Some(TransactionPhase::CompleteCommit));
    fixture.expect(end_5(second, Abort), Refused(InvalidTransactionState));
    fixture.expect(end_4(second, Commit), Done(producer(1, 2)));
    assert_eq!(fixture.verify(producer(1, 2), true), Ok(2));
    fixture.expect(end_5(second, Abort), Refused(ProducerFenced));
    fixture.expect(end_5(second, Commit), Done(producer(1, 2)));
    assert_eq!(fixture.phase(), Some(TransactionPhase::Ongoing));
}

#[test]
fn protocol_1_verifies_only_added_partitions_and_only_after_the_last_markers() {
    let (mut fixture, first) = (Fixture::at_epoch(0), producer(1, 0));
    assert_eq!(fixture.verify(first, false), Err(TransactionAbortable));
    fixture.expect(add(first), Done(first));
    assert_eq!(fixture.verify(first, false), Ok(0));
    fixture.expect(end_4(first, Commit), Done(first));
    assert_eq!(fixture.verify(first, false), Err(TransactionAbortable));
    assert_eq!(fixture.ask(add(first)), None);
    assert_eq!(fixture.verify(first, false), Err(ConcurrentTransactions));
    fixture.pass(u64::from(MARKER_WAIT_MS_MAX) - 1);
    assert_eq!((fixture.response(), fixture.coordinator.parked().count()), (None, 1));
    fixture.pass(1);
    assert_eq!(fixture.response(), Some(Refused(ConcurrentTransactions)));
    assert_eq!(fixture.ask(add(first)), None);
    assert_eq!(fixture.mark(), (first, Commit));
    assert_eq!((fixture.response(), fixture.verify(first, false)), (Some(Done(first)), Ok(1)));
}

#[test]
fn a_decision_waits_for_the_markers_of_the_last_one() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    assert_eq!(fixture.verify(producer(1, 1), true), Ok(1));
    assert_eq!(fixture.ask(end_5(producer(1, 1), Abort)), None);
    assert_eq!(fixture.mark(), (producer(1, 1), Commit));
    assert_eq!(fixture.response(), Some(Done(producer(1, 2))));
    fixture.restart();
    assert_eq!(fixture.mark(), (producer(1, 2), Abort));
    fixture.pass(1_000);
    fixture.restart();
    assert!(fixture.due.is_empty(), "the log has the end of the transaction");
}

#[test]
fn a_timeout_or_an_operator_does_not_wait_for_the_markers_of_the_last_transaction() {
    let by_timeout = |fixture: &mut Fixture| fixture.pass(TIMEOUT_MS);
    let by_operator = |fixture: &mut Fixture| assert_eq!(fixture.abort(producer(1, 1)), Some(Done(producer(1, 2))));
    for end in [by_timeout, by_operator] {
        let mut fixture = Fixture::open_at_epoch(0);
        fixture.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
        assert_eq!(fixture.verify(producer(1, 1), true), Ok(1));
        end(&mut fixture);
        fixture.restart();
        assert_eq!(fixture.resolve(producer(1, 1), Some(0)), None, "nothing claims the range of the open transaction");
        assert_eq!(fixture.resolve(producer(1, 0), None), Some(0), "the commit stands");
        assert_eq!(fixture.mark(), (producer(1, 1), Commit));
    }
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_waits_for_its_markers() {
    let mut fixture = Fixture::open_at_epoch(0);
    assert_eq!(fixture.ask(init(None)), None);
    assert_eq!(fixture.mark(), (producer(1, 1), Abort));
    assert_eq!(fixture.response(), Some(Done(producer(1, 2))));
    assert_eq!(fixture.phase(), Some(TransactionPhase::Empty));
    fixture.expect(init(Some(producer(1, 0))), Refused(ProducerFenced));
}

#[test]
fn a_timeout_survives_a_restart_and_its_producer_can_recover() {
    for (recovery, next) in
        [(init(Some(producer(1, 0))), producer(1, 2)), (end_5(producer(1, 0), Abort), producer(1, 1))]
    {
        let mut fixture = Fixture::open_at_epoch(0);
        fixture.pass(TIMEOUT_MS / 2);
        fixture.restart();
        fixture.pass(TIMEOUT_MS / 2 - 1);
        assert_eq!(fixture.phase(), Some(TransactionPhase::Ongoing));
        fixture.pass(1);
        assert_eq!(fixture.mark(), (producer(1, 1), Abort));
        fixture.expect(end_4(producer(1, 0), Commit), Refused(ProducerFenced));
        fixture.expect(end_5(producer(1, 0), Commit), Refused(ProducerFenced));
        fixture.expect(add(producer(1, 0)), Refused(ProducerFenced));
        assert_eq!(fixture.verify(producer(1, 0), true), Err(InvalidProducerEpoch));
        fixture.expect(recovery, Done(next));
        fixture.expect(add(next), Done(next));
    }
}

#[test]
fn a_full_disk_starts_a_timeout_again() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.coordinator.postpone();
    fixture.pass(2 * TIMEOUT_MS - 1);
    assert_eq!(fixture.phase(), Some(TransactionPhase::Ongoing));
    fixture.pass(1);
    assert_eq!(fixture.phase(), Some(TransactionPhase::PrepareAbort));
}

#[test]
fn the_last_epoch_ends_with_markers_of_the_old_id_and_a_new_id() {
    let (last, fencing, next) = (producer(1, EPOCH_MAX), producer(1, EPOCH_MAX + 1), producer(2, 0));
    let mut fixture = Fixture::open_at_epoch(EPOCH_MAX);
    fixture.expect(end_5(last, Commit), Done(next));
    fixture.restart();
    fixture.expect(end_5(last, Commit), Done(next));
    assert_eq!(fixture.resolve(last, None), Some(0));
    assert_eq!(fixture.mark(), (fencing, Commit));
    assert_eq!((fixture.resolve(last, None), fixture.coordinator.id_of(last.id)), (None, None));
    fixture.expect(add(last), Refused(ProducerFenced));

    for recovery in [init(None), init(Some(last)), end_5(last, Abort)] {
        let mut fixture = Fixture::open_at_epoch(EPOCH_MAX);
        fixture.pass(TIMEOUT_MS);
        assert_eq!(fixture.mark(), (fencing, Abort));
        fixture.expect(add(fencing), Refused(ProducerFenced));
        fixture.expect(recovery, Done(next));
    }
    let mut fixture = Fixture::at_epoch(EPOCH_MAX);
    (0..2).for_each(|_| fixture.expect(init(Some(last)), Done(next)));
}

#[test]
fn an_ongoing_transaction_belongs_to_the_ending_transaction_or_joins_the_open_one() {
    let (mut fixture, first) = (Fixture::open_at_epoch(1), producer(1, 1));
    fixture.expect(end_4(first, Commit), Done(first));
    assert_eq!(fixture.resolve(first, None), Some(0));
    assert_eq!(fixture.resolve(producer(1, 0), None), None);
    assert_eq!(fixture.coordinator.sizes(), [1, 0, 1]);
    assert_eq!(fixture.resolve(first, Some(0)), Some(1));
    assert_eq!(fixture.coordinator.sizes(), [1, 1, 1]);
}

#[test]
fn a_producer_may_use_several_connections_by_turns() {
    let (mut fixture, first) = (Fixture::at_epoch(0), producer(1, 0));
    for (adds_on, ends_on) in [(2, 2), (2, 3), (3, 2), (0, 5), (5, 0), (4, 3)] {
        fixture.pass(10_000);
        fixture.connection = ConnectionTime(adds_on);
        fixture.expect(add(first), Done(first));
        fixture.connection = ConnectionTime(ends_on);
        fixture.expect(end_4(first, Commit), Done(first));
        fixture.mark();
    }

    // The connection that has added a partition is in use, also if it is older than the coordinator.
    fixture.restart();
    fixture.mark();
    fixture.expect(add(first), Done(first));
    fixture.expect(end_4(first, Commit), Done(first));
}

#[test]
fn an_end_of_protocol_1_is_refused_on_a_connection_that_may_be_abandoned() {
    let (mut fixture, first) = (Fixture::at_epoch(0), producer(1, 0));
    fixture.expect(add(first), Done(first));
    fixture.connection = ConnectionTime(3);
    fixture.expect(end_4(first, Abort), Done(first));
    fixture.mark();
    fixture.expect(add(first), Done(first));
    for abandoned in [1, 2] {
        fixture.connection = ConnectionTime(abandoned);
        fixture.expect(end_4(first, Abort), OldConnection);
    }
    fixture.pass(1);
    fixture.restart();
    fixture.expect(end_4(first, Abort), OldConnection);
    // A delayed request says nothing about the other connections that the last coordinator has seen.
    fixture.expect(add(first), Done(first));
    fixture.connection = ConnectionTime(3);
    fixture.expect(end_4(first, Abort), OldConnection);
    fixture.connection = ConnectionTime(1_000);
    fixture.expect(end_4(first, Commit), Done(first));
    fixture.mark();
    // A repetition counts too, because a producer that adds no partitions sends nothing else.
    fixture.connection = ConnectionTime(1_002);
    fixture.expect(end_4(first, Commit), Done(first));
    assert_eq!(fixture.verify(first, true), Ok(2));
    fixture.connection = ConnectionTime(1_001);
    fixture.expect(end_4(first, Commit), OldConnection);
    fixture.expect(end_5(first, Commit), Done(producer(1, 1)));
}

#[test]
fn an_operator_aborts_only_an_undecided_transaction_of_the_present_epoch() {
    let mut fixture = Fixture::open_at_epoch(1);
    assert_eq!(fixture.abort(producer(9, 1)), Some(Refused(InvalidProducerIdMapping)));
    assert_eq!(fixture.abort(producer(1, 0)), Some(Refused(InvalidProducerEpoch)));
    assert_eq!(fixture.abort(producer(1, 1)), None);
    assert_eq!(fixture.mark(), (producer(1, 2), Abort));
    assert_eq!(fixture.response(), Some(Done(producer(1, 2))));
    fixture.expect(end_4(producer(1, 1), Commit), Refused(ProducerFenced));
    let mut fixture = Fixture::open_at_epoch(1);
    fixture.expect(end_4(producer(1, 1), Commit), Done(producer(1, 1)));
    assert_eq!(fixture.abort(producer(1, 1)), Some(Refused(InvalidTransactionState)));
}

#[test]
fn an_idle_id_expires_and_an_id_with_due_markers_does_not() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.id = "idle".to_owned();
    fixture.expect(init(None), Done(producer(2, 0)));
    fixture.pass(u64::from(TransactionConfig::default().id_expiration_ms) - 1);
    assert_eq!(fixture.coordinator.sizes(), [2, 0, 1]);
    fixture.pass(3_600_000);
    assert_eq!((fixture.coordinator.sizes(), fixture.phase()), ([1, 0, 1], None));
    let bytes = fixture.coordinator.bytes();
    fixture.restart();
    assert_eq!((fixture.coordinator.sizes(), fixture.coordinator.bytes()), ([1, 0, 1], bytes));
    fixture.expect(add(producer(2, 0)), Refused(InvalidProducerIdMapping));
    (0..2).for_each(|_| fixture.expect(init(Some(producer(2, 0))), Done(producer(3, 0))));
}

#[test]
fn a_lower_expiration_applies_at_once_and_counts_from_the_last_transaction() {
    let mut fixture = Fixture::at_epoch(0);
    fixture.id = "used".to_owned();
    fixture.expect(init(None), Done(producer(2, 0)));
    fixture.expect(add(producer(2, 0)), Done(producer(2, 0)));
    fixture.pass(20_000);
    fixture.coordinator.set_config(TransactionConfig { id_expiration_ms: 10_000, ..TransactionConfig::default() });
    fixture.pass(1);
    assert_eq!(fixture.coordinator.sizes(), [1, 1, 0]);

    fixture.expect(end_4(producer(2, 0), Commit), Done(producer(2, 0)));
    fixture.mark();
    fixture.pass(10_000);
    assert_eq!(fixture.phase(), Some(TransactionPhase::CompleteCommit));
    fixture.pass(2_000);
    assert_eq!((fixture.phase(), fixture.coordinator.bytes()), (None, 0));
}

#[test]
fn at_the_limit_of_memory_a_new_id_waits_and_a_quiet_producer_goes_on() {
    let mut fixture = Fixture::at_epoch(0);
    fixture.pass(24 * 3_600_000);
    let room = |bytes| MemoryHeadroom { ids: Allowance::new(0, 0, None), transactions: Allowance::new(0, bytes, None) };
    fixture.coordinator.set_room(room(0));
    fixture.expect(add(producer(1, 0)), Refused(CoordinatorNotAvailable));

    fixture.coordinator.set_room(room(1_000));
    fixture.id = "new".to_owned();
    fixture.expect(init(None), Refused(CoordinatorNotAvailable));
    assert!(fixture.coordinator.is_short());
    assert_eq!(fixture.last_fresh_id, 1, "a refusal takes no producer id");

    fixture.id = ID.to_owned();
    assert_eq!(fixture.verify(producer(1, 0), true), Ok(0));
    fixture.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    fixture.mark();
    fixture.expect(init(None), Done(producer(1, 2)));
}

#[test]
fn a_transaction_has_a_limit_of_partitions() {
    let mut fixture = Fixture::open_at_epoch(0);
    let partitions = (0..PARTICIPANT_COUNT_MAX as u64).map(|index| PartitionId(2 + index)).collect();
    fixture.expect(Action::Add { producer: producer(1, 0), partitions }, Refused(PolicyViolation));
}
