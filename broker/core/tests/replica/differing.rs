//! Tests of rule G32: a replica whose records differ leaves the leadership to the others.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::RaftKind;

use crate::set::{A, B, C, Set};

#[test]
fn a_replica_that_differs_hands_over_and_leads_again_only_after_its_repair() {
    Mutation::DifferingReplicaLeads.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.set_records_differ(A, true);
        set.tick(4);
        for _ in 0..200 {
            assert_eq!(set.leader(), Some(B));
            set.tick(1);
        }
        assert!(set[B].follower_differs(A));

        set.set_records_differ(A, false);
        set.tick(10);
        assert_eq!(set.leader(), Some(A));
    });
}

#[test]
fn a_replica_that_differs_and_has_the_longest_log_passes_it_on_without_serving() {
    let mut set = Set::of_three();
    set.set_records_differ(B, true);
    set.isolate(C);
    let index = set.propose(A).unwrap();
    set.heal();
    set.kill(A);
    for _ in 0..60 {
        assert_ne!(set.leader(), Some(B));
        set.tick(1);
    }
    assert_eq!(set.leader(), Some(C));
    assert!(set[C].applied() >= index);
}

#[test]
fn a_set_has_a_leader_although_all_of_its_replicas_differ() {
    let mut set = Set::of_three();
    [A, B, C].into_iter().for_each(|node| set.set_records_differ(node, true));
    set.tick(40);
    assert_eq!(set.leader(), Some(A));
    set.kill(A);
    set.tick(80);
    assert!(set.leader().is_some());
}

#[test]
fn a_replica_that_differs_gets_a_second_snapshot_if_the_first_one_is_lost() {
    let mut set = Set::without_window();
    set.set_records_differ(C, true);
    set.isolate(C);
    (0..3).for_each(|_| _ = set.propose(A).unwrap());
    set.lose(|message| message.kind == RaftKind::Snapshot);
    set.tick(6);
    assert!(set.last_sent(RaftKind::Snapshot, A, C).is_some());
    set.heal();
    set.tick(40);
    assert_eq!(set[C].applied(), set[A].applied());
}
