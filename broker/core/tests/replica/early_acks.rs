//! Tests of early acknowledgement (rules G33 and G34).

use ouzel_broker_core::replica::{Loss, TICK_MS, UNSYNCED_MS_MAX};
use ouzel_protocol::ReplicaId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

use crate::set::{A, B, C, Disk, DiskState, Set};

const UNSYNCED_TICKS_MAX: usize = (UNSYNCED_MS_MAX / TICK_MS) as usize;

/// Returns a set whose leader has heard from its followers, and whose disks have just stopped syncing.
fn with_stalled_disks() -> Set {
    let mut set = Set::acknowledging_early(3);
    stall(&mut set);
    set
}

fn stall(set: &mut Set) {
    [A, B, C].into_iter().for_each(|node| set.set_disk_state(node, DiskState::FlushStalled));
}

#[test]
fn an_entry_is_acknowledged_early_only_once_every_voter_has_it() {
    Mutation::MajorityInMemory.assert_caught_by(|| {
        let mut set = with_stalled_disks();
        set.lose(|message| message.kind == RaftKind::Append && message.to.node() == C);
        let index = set.propose_early(A);
        assert!(set[A].received() < index);

        set.heal();
        set.deliver(set.last_sent(RaftKind::Append, A, C).unwrap());
        assert_eq!(set[A].received(), index);
        assert!(set[A].committed() < index, "a receipt commits nothing");
    });
}

#[test]
fn the_followers_elect_a_leader_with_an_entry_that_they_only_have_in_memory() {
    let mut set = with_stalled_disks();
    let index = set.propose_early(A);
    assert_eq!(set[A].received(), index);

    set.restart(A);
    assert!(set[A].last() < index);
    set.tick(40);
    assert_eq!(set.leader(), None, "the preferred leader gets no votes without the entry");

    [B, C].into_iter().for_each(|node| set.set_disk_state(node, DiskState::Working));
    set.tick(100);
    assert!(set[A].applied() > index);
    assert!(set.sent.iter().any(|message| {
        message.to.node() == A
            && message.term > 2
            && message.entries.iter().any(|entry| entry.body.bytes() == "records")
    }));
}

#[test]
fn other_entries_cause_no_receipts() {
    let mut set = with_stalled_disks();
    set.propose(A).unwrap();
    set.tick(2);
    assert!(set.sent.iter().all(|message| message.kind != RaftKind::Receipt));
    assert!([A, B, C].into_iter().all(|node| !set[node].owes_sync()));
}

#[test]
fn a_receipt_from_an_earlier_term_does_not_count() {
    Mutation::ReceiptOfOldTerm.assert_caught_by(|| {
        let mut set = with_stalled_disks();
        set.lose(|message| message.kind == RaftKind::Append && message.to.node() == C);
        let index = set.propose_early(A);

        // In its term, this index meant another entry.
        let receipt = set.last_sent(RaftKind::Receipt, B, A).unwrap();
        set.deliver(RaftMessage { from: ReplicaId::first(C), term: receipt.term - 1, ..receipt });
        assert!(set[A].received() < index);
    });
}

#[test]
fn any_stalled_disk_ends_early_acknowledgement_until_it_has_caught_up() {
    for node in [A, B, C] {
        Mutation::EarlyAckDuringStall.assert_caught_by(|| {
            let mut set = Set::acknowledging_early(3);
            set.set_disk_state(node, DiskState::FlushStalled);
            let index = set.propose_early(A);
            assert_eq!(set[A].received(), index);

            set.tick(UNSYNCED_TICKS_MAX);
            set.propose_early(A);
            assert_eq!(set[A].received(), index);

            set.set_disk_state(node, DiskState::Working);
            set.tick(2);
            let index = set.propose_early(A);
            assert_eq!(set[A].received(), index);
        });
    }
}

#[test]
fn a_quiet_set_stops_acknowledging_early_while_another_write_is_stuck_on_any_of_its_disks() {
    for node in [A, B, C] {
        Mutation::EarlyAckDuringStall.assert_caught_by(|| {
            let mut set = Set::acknowledging_early(3);
            set.set_other_write_stuck(node, true);
            set.tick(UNSYNCED_TICKS_MAX);
            stall(&mut set);
            let index = set.propose_early(A);
            assert!(set[A].received() < index);

            set.set_other_write_stuck(node, false);
            let index = set.propose_early(A);
            assert_eq!(set[A].received(), index);
        });
    }
}

#[test]
fn nothing_is_acknowledged_early_while_a_voter_is_down_recovering_stopping_or_being_replaced() {
    let faults: [fn(&mut Set); 4] = [
        |set| set.kill(C),
        |set| {
            set.lose(|message| message.kind == RaftKind::Inquiry);
            set.start(ReplicaId::first(C), set.disk(C).after(Loss::LastWrites));
        },
        |set| set.retire(C),
        |set| set.start(ReplicaId::first(C).next(), Disk::default()),
    ];
    for fault in faults {
        let mut set = Set::acknowledging_early(3);
        fault(&mut set);
        stall(&mut set);
        let index = set.propose_early(A);
        assert!(set[A].received() < index);
    }
}

#[test]
fn a_replica_may_only_stop_once_it_has_synced_the_entries_that_were_acknowledged_early() {
    Mutation::StopBeforeSync.assert_caught_by(|| {
        let mut set = with_stalled_disks();
        set.propose_early(A);
        for node in [A, B, C] {
            assert!(set[node].owes_sync());
            set.set_disk_state(node, DiskState::Working);
            assert!(!set[node].owes_sync());
        }
    });
}
