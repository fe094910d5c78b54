//! Tests of slow links, on which heartbeats overtake entries and snapshots.

use ouzel_protocol::peer::{RaftKind, RaftMessage};

use crate::set::{A, B, C, Set};

fn is_bulk(message: &RaftMessage) -> bool {
    matches!(message.kind, RaftKind::Append | RaftKind::Snapshot)
}

fn bulk_count(set: &Set) -> usize {
    set.sent.iter().filter(|message| is_bulk(message)).count()
}

#[test]
fn a_snapshot_is_offered_again_only_after_it_has_left_its_link() {
    let mut set = Set::without_window();
    set.isolate(C);
    set.propose(A).unwrap();
    set.lose(|message| message.kind == RaftKind::Snapshot);
    while set.last_sent(RaftKind::Snapshot, A, C).is_none() {
        set.tick(1);
    }

    set.slow = vec![C];
    let before = bulk_count(&set);
    set.tick(20);
    assert_eq!(bulk_count(&set), before);

    set.slow.clear();
    set.heal();
    set.tick(20);
    assert_eq!(set[C].applied(), set[A].applied());
}

#[test]
fn followers_keep_up_while_their_entries_wait_for_the_links_but_not_if_the_entries_have_left() {
    let mut set = Set::of_three();
    set.tick(2);
    set.lose(is_bulk);
    set.slow = vec![B, C];
    set.propose(A).unwrap();
    set.tick(200);
    assert_eq!((set[A].keeping_up_count(), set[A].in_sync().count()), (3, 3));

    set.slow.clear();
    set.tick(25);
    assert_eq!(set[A].keeping_up_count(), 1);
}

#[test]
fn producers_wait_for_the_slower_follower_only_while_it_is_in_sync() {
    let mut set = Set::of_three();
    set.tick(2);
    set.lose(|message| is_bulk(message) && message.to.node() == C);
    set.slow = vec![C];
    set.propose(A).unwrap();
    set.tick(20);
    assert!(set[A].has_trailing_follower());

    set.tick(70);
    assert!(!set[A].has_trailing_follower());
    assert_eq!(set[A].in_sync().count(), 2);
}

#[test]
fn only_the_first_probe_after_a_lost_connection_counts_as_progress() {
    let mut set = Set::of_three();
    set.tick(2);
    set.lose_connection(A, C);
    set.lose(|message| is_bulk(message) && message.to.node() == C);
    set.slow = vec![C];
    set.propose(A).unwrap();
    set.tick(100);
    assert_eq!(set[A].keeping_up_count(), 3);

    set.slow.clear();
    set.tick(12);
    set.slow = vec![C];
    set.tick(25);
    assert_eq!(set[A].keeping_up_count(), 2);
}
