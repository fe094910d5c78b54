//! Tests of the wait after a crash (rule G35).

use ouzel_broker_core::replica::{CRASH_WAIT_MS, EarlyAckLoss, Loss, TICK_MS};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::RaftKind;
use ouzel_protocol::{NodeId, ReplicaId};

use crate::set::{A, B, C, DiskState, Set};

const WAIT_TICKS: usize = (CRASH_WAIT_MS / TICK_MS) as usize;
/// Ticks in which a set elects a leader when nobody waits, even after a split vote.
const ELECTION_TICKS_MAX: usize = 40;

#[test]
fn crashed_replicas_wait_for_a_survivor_that_has_an_early_acknowledged_entry() {
    for voter_count in [3, 5] {
        for survivor in (0..voter_count).map(NodeId) {
            Mutation::NoWaitAfterCrash.assert_caught_by(|| {
                let mut set = after_crash_of_all_but(survivor, voter_count);
                set.tick(WAIT_TICKS - 10);
                assert_survivor_keeps_its_entry(&mut set, survivor);
            });
        }
    }
}

#[test]
fn a_survivor_may_itself_have_restarted() {
    for stops_cleanly in [true, false] {
        let mut set = after_crash_of_all_but(C, 3);
        set.tick(WAIT_TICKS - 2);
        if stops_cleanly {
            set.retire(C);
        }
        set.restart(C);
        assert_survivor_keeps_its_entry(&mut set, C);
    }
}

#[test]
fn a_second_restart_does_not_make_a_crashed_replica_a_survivor() {
    for stops_cleanly in [true, false] {
        let mut set = after_crash_of_all_but(C, 3);
        set.tick(WAIT_TICKS / 2);
        for node in [A, B] {
            if stops_cleanly {
                set.retire(node);
            }
            set.restart(node);
        }
        set.tick(WAIT_TICKS - 10);
        assert_survivor_keeps_its_entry(&mut set, C);
    }
}

#[test]
fn a_replica_whose_wait_is_over_gets_no_vote_from_one_that_is_still_waiting() {
    let mut set = after_crash_of_all_but(C, 3);
    set.kill(B);
    set.tick(2 * WAIT_TICKS);
    set.restart(B);
    set.tick(WAIT_TICKS - 10);
    assert_survivor_keeps_its_entry(&mut set, C);
}

#[test]
fn the_wait_does_not_depend_on_the_durability_level_that_the_metadata_has_after_the_crash() {
    let mut set = after_crash_of_all_but(C, 3);
    set.set_acknowledges_early(false);
    [A, B].into_iter().for_each(|node| set.restart(node));
    set.tick(WAIT_TICKS - 10);
    assert_survivor_keeps_its_entry(&mut set, C);
}

#[test]
fn nothing_is_acknowledged_early_until_every_voter_would_wait_after_a_crash() {
    for node in [A, B, C] {
        let mut set = Set::of_three();
        set.tick(2);
        set.set_disk_state(node, DiskState::FlushStalled);
        set.set_acknowledges_early(true);
        let index = set.propose_early(A);
        assert!(set[A].received() < index);
    }
}

#[test]
fn a_survivor_that_arrives_after_the_wait_reports_the_entries_that_it_discards() {
    for (survivor, restarts) in [(A, false), (C, false), (C, true)] {
        let mut set = after_crash_of_all_but(survivor, 3);
        if restarts {
            set.retire(survivor);
            set.restart(survivor);
        }
        set.tick(WAIT_TICKS + ELECTION_TICKS_MAX);
        let leader = set.leader().expect("the wait has a time limit");
        assert_eq!(set.take_early_ack_loss(leader), Some(EarlyAckLoss::ElectedAfterTimeout));

        set.heal();
        set.tick(10);
        assert_eq!(set.take_early_ack_loss(survivor), Some(EarlyAckLoss::Discarded(1)));
    }
}

#[test]
fn the_time_limit_does_not_apply_to_a_replica_that_may_have_lost_synced_writes() {
    let mut set = after_crash_of_all_but(C, 3);
    set.start(ReplicaId::first(B), set.disk(B).after(Loss::LastWrites));
    set.tick(10 * WAIT_TICKS);
    assert_eq!(set.leader(), None);
    assert_survivor_keeps_its_entry(&mut set, C);
}

#[test]
fn nobody_waits_after_a_clean_stop_or_without_early_acknowledgement() {
    let preparations: [fn() -> Set; 3] = [
        Set::of_three,
        || {
            let mut set = Set::acknowledging_early(3);
            set.set_acknowledges_early(false);
            set
        },
        || {
            let mut set = Set::acknowledging_early(3);
            [B, A].into_iter().for_each(|node| set.retire(node));
            set
        },
    ];
    for prepare in preparations {
        let mut set = prepare();
        set.kill(C);
        [A, B].into_iter().for_each(|node| set.restart(node));
        assert!(!set[A].is_waiting_after_crash() && !set[B].is_waiting_after_crash());
        set.tick(ELECTION_TICKS_MAX);
        assert!(set.leader().is_some());
    }
}

#[test]
fn the_wait_ends_as_soon_as_all_voters_are_back() {
    let mut set = Set::acknowledging_early(3);
    [A, B, C].into_iter().for_each(|node| set.restart(node));
    set.tick(12);
    assert_eq!(set.leader(), Some(A));
    assert_eq!(set.take_early_ack_loss(A), None);
}

#[test]
fn a_crashed_replica_with_more_entries_than_a_survivor_does_not_wait_for_the_third_voter() {
    let mut set = Set::acknowledging_early(3);
    set.isolate(C);
    set.propose(A).unwrap();
    set.kill(A);
    set.restart(B);
    set.heal();
    set.tick(ELECTION_TICKS_MAX);
    assert_eq!(set.leader(), Some(B));
}

#[test]
fn a_waiting_replica_votes_for_a_survivor_and_takes_a_leadership_transfer() {
    let mut set = Set::acknowledging_early(3);
    set.lose(|message| message.kind == RaftKind::PositionResponse);
    set.kill(A);
    set.restart(B);
    set.tick(ELECTION_TICKS_MAX);
    assert_eq!(set.leader(), Some(C));
    assert!(set[B].is_waiting_after_crash());

    set.retire(C);
    assert_eq!(set.leader(), Some(B));
    assert_eq!(set.take_early_ack_loss(B), None);
}

/// Returns a set in which only `survivor` still has an entry that was acknowledged early. The others have crashed and
/// restarted, and cannot reach it.
fn after_crash_of_all_but(survivor: NodeId, voter_count: u32) -> Set {
    let mut set = Set::acknowledging_early(voter_count);
    let victims: Vec<_> = (0..voter_count).map(NodeId).filter(|node| *node != survivor).collect();
    for victim in &victims {
        set.set_disk_state(*victim, DiskState::FlushStalled);
    }
    let index = set.propose_early(A);
    assert_eq!(set[A].received(), index);

    set.isolate(survivor);
    for victim in victims {
        set.restart(victim);
        assert!(set[victim].last() < index);
    }
    set
}

/// Lets the others reach the survivor, and checks that they get its entry.
fn assert_survivor_keeps_its_entry(set: &mut Set, survivor: NodeId) {
    let index = set[survivor].last();
    set.sent.clear();
    set.heal();
    set.tick(ELECTION_TICKS_MAX);

    assert_eq!(set.leader(), Some(survivor));
    assert!(set.sent.iter().flat_map(|message| &message.entries).any(|entry| entry.body.bytes() == "records"));
    for node in [A, B, C] {
        assert!(set[node].committed() >= index && !set[node].is_waiting_after_crash());
        assert_eq!(set.take_early_ack_loss(node), None);
    }
}
