//! Tests of voters whose nodes are in maintenance.

use crate::set::{A, B, C, Set};

/// Ticks after which a follower has been in sync for long enough to take over.
const STEADY_TICKS: usize = 120;

#[test]
fn the_first_running_voter_outside_of_maintenance_leads_and_stays_the_leader() {
    for (in_maintenance, dead, leader) in [
        (&[A][..], None, B),
        (&[A], Some(B), C),
        (&[A, B], None, C),
        (&[A, B], Some(C), A),
        (&[A, B, C], None, A),
        (&[B], Some(A), C),
    ] {
        let mut set = Set::of_three();
        set.set_maintenance(in_maintenance);
        dead.into_iter().for_each(|node| set.kill(node));
        set.tick(STEADY_TICKS);
        assert!(set.has_lease(leader), "{in_maintenance:?} in maintenance, {dead:?} dead");

        let term = set[leader].term();
        set.tick(2 * STEADY_TICKS);
        assert_eq!(set[leader].term(), term);
    }
}

#[test]
fn a_voter_in_maintenance_leads_while_only_it_has_all_entries_and_again_after_the_end() {
    let mut set = Set::of_three();
    set.set_maintenance(&[A]);
    set.tick(STEADY_TICKS);
    set.isolate(C);
    set.propose(B).unwrap();

    set.heal();
    set.kill(B);
    set.tick(5);
    assert_eq!(set.leader(), Some(A));
    set.tick(STEADY_TICKS);
    assert_eq!(set.leader(), Some(C));

    set.set_maintenance(&[]);
    set.tick(STEADY_TICKS);
    assert_eq!(set.leader(), Some(A));
}

#[test]
fn a_voter_that_has_started_over_still_knows_that_it_is_in_maintenance() {
    let mut set = Set::of_three();
    set.set_maintenance(&[A]);
    set.start_over(A);
    set.tick(STEADY_TICKS);
    set.isolate(C);
    set.propose(B).unwrap();

    set.heal();
    set.kill(B);
    set.tick(5);
    assert_eq!(set.leader(), Some(A));
    set.tick(STEADY_TICKS);
    assert_eq!(set.leader(), Some(C));
}
