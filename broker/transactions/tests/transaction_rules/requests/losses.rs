//! Tests of a coordinator whose log has lost records (rule X13).

use ouzel_transactions::IdCursor;

use super::*;

impl Fixture {
    /// Keeps only the first records of the log, and restarts: first from the log, and then from a snapshot.
    fn lose_from(&mut self, record_count: usize) {
        self.log.truncate(record_count);
        self.log.push(TransactionRecord::loss());
        self.restart();

        let mut cursor = IdCursor::default();
        let ids = std::iter::from_fn(|| self.coordinator.slice(&mut cursor)).flatten();
        self.log = ids.map(|(id, state)| TransactionRecord { id, state: Some(state) }).collect();
        self.restart();
    }
}

#[test]
fn after_a_loss_an_id_gets_a_new_producer_id_and_known_zombies_stay_fenced() {
    for known in [None, Some(producer(1, 1)), Some(producer(1, 3))] {
        let mut fixture = Fixture::at_epoch(3);
        fixture.lose_from(2);
        fixture.expect(add(producer(1, 1)), Refused(InvalidProducerIdMapping));
        fixture.expect(init(Some(producer(1, 0))), Refused(ProducerFenced));

        fixture.expect(init(known), Done(producer(2, 0)));
        fixture.restart();
        fixture.expect(init(Some(producer(1, 2))), Refused(ProducerFenced));
        fixture.expect(add(producer(2, 0)), Done(producer(2, 0)));
    }
}

#[test]
fn after_a_loss_an_open_transaction_claims_no_range_and_cannot_commit() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.lose_from(usize::MAX);
    assert_eq!(fixture.resolve(producer(1, 0), None), None);
    assert_eq!(fixture.verify(producer(1, 0), true), Err(InvalidProducerEpoch));
    fixture.expect(end_4(producer(1, 0), Commit), Refused(ProducerFenced));
    assert_eq!(fixture.coordinator.sizes(), [1, 0, 0]);
}

#[test]
fn after_a_loss_a_decided_transaction_gets_its_markers() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    fixture.lose_from(usize::MAX);
    assert_eq!(fixture.resolve(producer(1, 0), None), Some(0));
    assert_eq!(fixture.ask(init(None)), None);
    assert_eq!(fixture.mark(), (producer(1, 1), Commit));
    assert_eq!(fixture.response(), Some(Response::NeedsProducerId));
}

#[test]
fn a_loss_retires_the_ids_of_all_pages() {
    let mut fixture = Fixture::at_epoch(0);
    for number in 0..2_000 {
        fixture.id = number.to_string();
        fixture.ask(init(None));
    }
    fixture.lose_from(usize::MAX);
    let timeouts = fixture.log.iter().filter_map(|record| Some(record.state.as_ref()?.timeout_ms));
    assert_eq!(Vec::from_iter(timeouts), vec![0; 2_001]);
}

#[test]
fn the_loss_record_has_the_golden_bytes() {
    assert_eq!(crate::records::encoded(&TransactionRecord::loss()), (vec![0; 4], Some(vec![0x4f, 1])));
}
