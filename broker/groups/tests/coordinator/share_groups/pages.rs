//! The pages of a large share partition, compared with a plain list of its records.

use std::collections::BTreeMap;

use ouzel_groups::{GroupRecord, ShareRecord};
use ouzel_protocol::peer::StoreShareRequest;
use ouzel_protocol::share::{OffsetRange, ShareState, ShareTicket, UnfinishedRun};
use ouzel_protocol::{LeaderEpoch, Offset};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::{Fixture, state, store_request};
use super::schedules::compacted;
use crate::support::seeds::{SeedOnPanic, seeds};

const END: u64 = 2_000;

/// The due time of each unfinished record.
type Model = BTreeMap<u64, i64>;

fn model_of(state: &ShareState) -> Model {
    let records = |run: &UnfinishedRun| (run.first_offset.0..run.end_offset().0).zip(std::iter::repeat(run.due_ms));
    state.unfinished.iter().flat_map(records).collect()
}

/// Returns a coordinator with an empty state, and the ticket of that.
fn start() -> (Fixture, ShareTicket) {
    let mut fixture = Fixture::new(1);
    fixture.reset(0).unwrap();
    let ticket = fixture.ticket();
    (fixture, ticket)
}

/// Returns the state that a new coordinator finds in a log.
fn load(log: Vec<GroupRecord>) -> ShareState {
    let mut fixture = Fixture::new(1);
    fixture.log = log;
    fixture.reload();
    fixture.load(1).unwrap().unwrap().state
}

/// Changes a few random ranges of the model, and returns the store for that.
fn random_store(rng: &mut SmallRng, model: &mut Model, ticket: ShareTicket, sequence: u64) -> StoreShareRequest {
    let mut state = ShareState::starting_at(Offset(END), LeaderEpoch(1));
    let mut replaced = Vec::new();
    let mut start = rng.random_range(0..END);
    while start < END {
        let end = END.min(start + (1 << rng.random_range(0..10)));
        let density = rng.random_range(0..=4);
        for offset in start..end {
            model.remove(&offset);
            if rng.random_ratio(density, 4) {
                let due_ms = rng.random_range(0..3);
                model.insert(offset, due_ms);
                let run = UnfinishedRun { first_offset: Offset(offset), record_count: 1, due_ms, ..Default::default() };
                run.push_to(&mut state.unfinished);
            }
        }
        replaced.push(OffsetRange { start: Offset(start), end: Offset(end) });
        start = end + rng.random_range(0..END / 2);
    }
    StoreShareRequest { replaced, ..store_request(ticket, sequence, state) }
}

#[test]
fn a_log_that_ends_at_any_record_of_a_store_has_the_state_from_before_or_after_it() {
    for seed in seeds(20) {
        let _seed = SeedOnPanic(seed);
        let mut rng = SmallRng::seed_from_u64(seed);
        let (mut fixture, ticket) = start();
        let mut model = Model::new();
        for sequence in 1..60 {
            let before = model.clone();
            let first_record = fixture.log.len();
            fixture.store_with(&random_store(&mut rng, &mut model, ticket, sequence)).unwrap();
            assert_eq!(model_of(&load(compacted(&fixture.log))), model);

            let cut = rng.random_range(first_record..fixture.log.len());
            let found = model_of(&load(compacted(&fixture.log[..cut])));
            assert!(found == before || found == model);
        }
    }
}

#[test]
fn a_small_change_to_a_large_state_writes_a_few_small_records() {
    let (mut fixture, ticket) = start();
    fixture.store(ticket, 1, state(0, 100_000)).unwrap();
    for (sequence, offset) in (2..).zip([0, 50_000, 99_999]) {
        fixture.log.clear();
        let replaced = vec![OffsetRange { start: Offset(offset), end: Offset(offset + 1) }];
        fixture
            .store_with(&StoreShareRequest { replaced, ..store_request(ticket, sequence, state(100_000, 0)) })
            .unwrap();

        let run_counts = fixture.log.iter().map(|record| match record {
            GroupRecord::Share { record: ShareRecord::Page(_, _, Some(page)), .. } => page.len(),
            GroupRecord::Share { record: ShareRecord::Partition(_, Some(main)), .. } => main.state.unfinished.len(),
            _ => 0,
        });
        assert!(fixture.log.len() <= 3 && run_counts.sum::<usize>() <= 128);
    }
}

#[test]
fn after_the_loss_of_a_page_the_partition_starts_again_and_loses_no_record() {
    let (mut fixture, ticket) = start();
    fixture.store(ticket, 1, state(7, 500)).unwrap();
    let is_page = |record: &GroupRecord| matches!(record, GroupRecord::Share { record: ShareRecord::Page(..), .. });
    fixture.log.remove(fixture.log.iter().position(is_page).unwrap());
    assert_eq!(load(fixture.log), state(7, 0));
}

#[test]
fn a_reset_leaves_no_page_in_the_log() {
    let (mut fixture, ticket) = start();
    fixture.store(ticket, 1, state(7, 500)).unwrap();
    fixture.reset(3).unwrap();
    let is_page =
        |record: &GroupRecord| matches!(record, GroupRecord::Share { record: ShareRecord::Page(_, _, Some(_)), .. });
    assert!(!compacted(&fixture.log).iter().any(is_page));
}
