//! Tests of replicas that may have lost writes (rule G17).

use ouzel_broker_core::replica::{Loss, Role};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::RaftKind;
use ouzel_protocol::{NodeId, ReplicaId};

use crate::set::{A, B, C, Set};

const D: NodeId = NodeId(3);
const E: NodeId = NodeId(4);
const LOSSES: [Loss; 3] = [Loss::LastWrites, Loss::Entries, Loss::Effects];

/// Rule G17. Only `A` and `C` have the entry, and `B` campaigns before `A` does.
#[test]
fn a_recovering_replica_elects_no_leader_that_lacks_an_entry_that_it_had_acknowledged() {
    for loss in LOSSES {
        Mutation::VoteInDoubt.assert_caught_by(|| {
            let mut set = Set::of_three();
            let old_disk = set.disk(C);
            set.isolate(B);
            let index = set.propose(A).unwrap();
            assert_eq!(set[A].committed(), index);
            set.isolate(A);
            set.start(ReplicaId::first(C), old_disk.after(loss));
            set.tick(60);
            assert_eq!(set.leader(), None);

            set.lose(|message| message.from.node() == A && message.kind != RaftKind::InquiryResponse);
            set.tick(30);
            set.restart(C);
            set.tick(60);
            assert_eq!(set.leader(), None);

            set.heal();
            set.tick(60);
            assert_eq!(set.leader(), Some(A));
            assert!(!set[C].is_recovering() && set[C].applied() > index);
        });
    }
}

/// `A` still believes that it leads, and `C` has forgotten its vote for `B`.
#[test]
fn a_recovering_replica_does_not_follow_a_leader_that_it_had_deposed() {
    let mut set = Set::of_three();
    let old_disk = set.disk(C);
    set.isolate(A);
    set.tell_of_end(A);
    assert_eq!((set.leader(), set[A].role()), (Some(B), Role::Leading));
    set.isolate(B);
    set.start(ReplicaId::first(C), old_disk.after(Loss::LastWrites));
    let index = set.propose(A).unwrap();
    set.tick(8);
    assert!(set[A].committed() < index);
    set.heal();
    set.tick(40);
    assert!(set.leader().is_some() && !set[C].is_recovering());
}

#[test]
fn a_recovering_replica_catches_up_without_an_election_and_is_not_in_sync_before() {
    for loss in LOSSES {
        let mut set = Set::of_three();
        let old_disk = set.disk(C);
        set.propose(A).unwrap();
        set.tick(2);
        let term = set[A].term();
        set.lose(|message| message.to.node() == C);
        set.start(ReplicaId::first(C), old_disk.after(loss));
        set.tick(1);
        assert_eq!(set[A].in_sync().count(), 2);
        set.heal();
        set.tick(10);
        assert_eq!((set[A].in_sync().count(), set[A].term()), (3, term));
        assert!(!set[C].is_recovering() && !set[C].has_found_recovering_majority());
    }
}

/// `E` is silent, and may hold a forgotten vote of `C`. It could still win with `D`, until `D` has a new entry.
#[test]
fn a_recovering_replica_waits_for_a_silent_voter_until_a_new_entry_is_committed_without_both() {
    for loss in LOSSES {
        let mut set = Set::bootstrapped_by(5, 5);
        let old_disk = set.disk(C);
        let index = set.propose(A).unwrap();
        set.kill(E);
        set.lose(|message| message.to.node() == D && message.kind == RaftKind::Append);
        set.start(ReplicaId::first(C), old_disk.after(loss));
        set.tick(30);
        assert!(set[C].is_recovering());
        assert_eq!((set[A].committed(), set[A].last()), (index, index + 1));

        set.heal();
        set.tick(40);
        assert!(!set[C].is_recovering() && !set[C].has_found_recovering_majority());
        assert_eq!(set[A].in_sync().count(), 4);
    }
}

#[test]
fn two_recovering_replicas_elect_the_third_only_if_it_has_every_entry_that_they_know_of() {
    for is_behind in [false, true] {
        let mut set = Set::of_three();
        set.lose(move |message| is_behind && message.to.node() == C);
        set.propose(A).unwrap();
        set.lose(|_| true);
        for node in [A, B] {
            set.start(ReplicaId::first(node), set.disk(node).after(Loss::Effects));
        }
        set.heal();
        set.tick(60);
        assert_eq!(set.leader(), (!is_behind).then_some(C));
        assert!(set[A].has_found_recovering_majority());
        assert_eq!((set[A].is_recovering(), set[B].is_recovering()), (is_behind, is_behind));
    }
}

#[test]
fn a_leader_that_starts_over_resigns_and_gets_a_snapshot() {
    let mut set = Set::of_three();
    let index = set.propose(A).unwrap();
    set.start_over(A);
    assert_eq!((set[A].role(), set[A].applied()), (Role::Following, 0));
    set.tick(40);
    assert!(set.leader().is_some() && !set[A].is_recovering() && set[A].applied() > index);
}

/// The voters of the new leader have lost the entry without a trace.
#[test]
fn a_replica_does_not_follow_a_leader_that_contradicts_its_committed_entry() {
    // A later entry takes the contradicted one out of the memory.
    for later_count in [0, 1] {
        let mut set = Set::of_three();
        let index = set.propose(A).unwrap();
        let mut append = set.last_sent(RaftKind::Append, A, C).expect("the entry was sent");
        (0..later_count).for_each(|_| _ = set.propose(A));
        set.tick(4);
        assert_eq!((set[C].committed(), append.index + 1), (index + later_count, index));
        (append.from, append.term) = (ReplicaId::first(B), append.term + 1);
        append.entries[0].term = append.term;
        set.deliver(append);
        assert!(set[C].has_diverged() && set[C].role() == Role::Damaged);
    }
}
