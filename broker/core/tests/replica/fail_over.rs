//! Tests of leases and elections. Each scripts a kind of bug that `ouzel-sim replicas` has found.

use ouzel_broker_core::replica::Role;
use ouzel_protocol::peer::RaftKind;

use crate::set::{A, B, C, Set};

#[test]
fn the_lease_of_an_isolated_leader_ends_before_its_successor_is_elected() {
    let mut set = Set::of_three();
    assert!(set.has_lease(A));
    set.isolate(A);
    set.tick(8);
    assert_eq!(set.leader(), Some(A));
    assert!(!set.has_lease(A));
    set.tick(3);
    assert_eq!(set.leader(), Some(B));
}

#[test]
fn a_follower_that_restarts_elects_nobody_while_its_leader_has_the_lease() {
    let mut set = Set::of_three();
    set.isolate(B);
    set.tick(12);
    let request = set.last_sent(RaftKind::PreVote, B, C).expect("the isolated follower campaigns");

    set.isolate(A);
    set.restart(C);
    set.deliver(request);
    assert!(set.has_lease(A));
    assert_eq!(set[B].role(), Role::Following);
}

#[test]
fn a_late_leadership_transfer_elects_nobody_once_the_leader_has_its_lease_again() {
    let mut set = Set::of_three();
    set.lose(|message| message.kind == RaftKind::TimeoutNow);
    set.retire(A);
    let leadership_transfer = set.last_sent(RaftKind::TimeoutNow, A, B).expect("the leader hands over");
    assert!(!set.has_lease(A));
    set.tick(14);
    assert!(set.has_lease(A), "the leader has given the handover up");

    set.isolate(A);
    set.deliver(leadership_transfer);
    assert_eq!(set[B].role(), Role::Following);
    assert_eq!(set[B].term(), set[A].term());
}

#[test]
fn five_voters_do_not_split_their_votes_if_the_first_successor_lacks_an_entry() {
    let mut set = Set::bootstrapped_by(5, 5);
    set.isolate(B);
    set.propose(A).unwrap();
    let term = set[A].term();

    set.heal();
    set.kill(A);
    set.tick(3);
    assert_eq!(set.leader(), Some(C));
    assert_eq!(set[C].term(), term + 1);
}

#[test]
fn followers_that_restart_remember_their_promotion_and_elect_a_leader() {
    let mut set = Set::bootstrapped_by(1, 3);
    set.tick(20);
    assert_eq!(set[A].members().voters.len(), 3);

    set.isolate(A);
    set.restart(B);
    set.restart(C);
    set.tick(20);
    assert_eq!(set.leader(), Some(B));
}
