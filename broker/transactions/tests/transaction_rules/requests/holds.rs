//! Tests of the hold for the cut of a backup (rule K1).

use ouzel_protocol::peer::CutId;
use ouzel_transactions::limits::HOLD_MS_MIN;

use super::*;

const CUT: CutId = CutId(1);

#[test]
fn a_held_commit_is_decided_after_the_release_of_its_own_hold() {
    let mut fixture = Fixture::at_epoch(0);
    fixture.coordinator.hold(at(0), CUT);
    fixture.expect(add(producer(1, 0)), Done(producer(1, 0)));
    assert_eq!(fixture.ask(end_4(producer(1, 0), Commit)), None);
    assert!(!fixture.coordinator.release(at(0), CutId(2)));
    fixture.pass(10);
    assert!(fixture.due.is_empty() && !fixture.coordinator.is_committing());

    assert!(fixture.coordinator.release(at(10), CUT));
    fixture.pass(0);
    assert_eq!(fixture.response(), Some(Done(producer(1, 0))));
}

#[test]
fn a_commit_that_waits_for_earlier_markers_is_held_too() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.expect(end_5(producer(1, 0), Commit), Done(producer(1, 1)));
    fixture.verify(producer(1, 1), true).unwrap();
    assert_eq!(fixture.ask(end_5(producer(1, 1), Commit)), None);

    fixture.coordinator.hold(at(0), CUT);
    assert!(fixture.coordinator.is_committing());
    fixture.mark();
    assert!(!fixture.coordinator.is_committing());
    assert_eq!(fixture.response(), None);
}

#[test]
fn a_hold_may_be_long_only_after_a_slow_cut() {
    let mut fixture = Fixture::at_epoch(0);
    for (limit_ms, cut_ms) in [(2_000, 1_000), (4_000, 5_000), (8_000, 7_000), (8_000, 10), (2_000, 10)] {
        assert_eq!(fixture.coordinator.hold(at(fixture.now_ms), CUT), limit_ms);
        fixture.pass(cut_ms);
        assert_eq!(fixture.coordinator.release(at(fixture.now_ms), CUT), cut_ms < u64::from(limit_ms));
        fixture.pass(0);
    }
}

#[test]
fn a_hold_that_has_expired_or_was_lost_does_not_count() {
    let mut fixture = Fixture::open_at_epoch(0);
    fixture.coordinator.hold(at(0), CUT);
    assert_eq!(fixture.ask(end_4(producer(1, 0), Commit)), None);
    fixture.pass(HOLD_MS_MIN.into());
    assert_eq!(fixture.response(), Some(Done(producer(1, 0))));
    assert!(!fixture.coordinator.release(at(fixture.now_ms), CUT));

    fixture.coordinator.hold(at(fixture.now_ms), CUT);
    fixture.restart();
    assert!(fixture.coordinator.is_committing());
    assert!(!fixture.coordinator.release(at(fixture.now_ms), CUT));
}
