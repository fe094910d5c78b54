//! Messages that no replica has sent (rule G26).

use ouzel_broker_core::replica::Role;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Members, Payload, RaftKind, RaftMessage, Snapshot};
use ouzel_protocol::{NodeId, ReplicaId};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::set::{A, B, C, DiskState, Set};

const STRANGER: NodeId = NodeId(77);
const KINDS: [RaftKind; 15] = [
    RaftKind::Append,
    RaftKind::AppendResponse,
    RaftKind::Heartbeat,
    RaftKind::HeartbeatResponse,
    RaftKind::PreVote,
    RaftKind::PreVoteResponse,
    RaftKind::Vote,
    RaftKind::VoteResponse,
    RaftKind::Snapshot,
    RaftKind::TimeoutNow,
    RaftKind::Inquiry,
    RaftKind::InquiryResponse,
    RaftKind::Receipt,
    RaftKind::PositionRequest,
    RaftKind::PositionResponse,
];

#[test]
fn no_message_of_a_stranger_changes_a_replica() {
    Mutation::MessagesNotScreened.assert_caught_by(|| {
        let rng = &mut SmallRng::seed_from_u64(1);
        let mut set = Set::of_three();
        let before = [A, B, C].map(|node| (set[node].role(), set[node].term(), set[node].last()));
        for _ in 0..2_000 {
            set.deliver(RaftMessage { from: ReplicaId::first(STRANGER), ..forge(&set, rng) });
        }
        assert_eq!([A, B, C].map(|node| (set[node].role(), set[node].term(), set[node].last())), before);
    });
}

#[test]
fn a_heartbeat_of_an_old_term_causes_no_recovery() {
    let mut set = Set::of_three();
    let heartbeat = heartbeat_to_c(&mut set);
    set.deliver(RaftMessage { term: 1, commit: 1 << 40, ..heartbeat });
    assert!(set[C].role() == Role::Following && !set[C].is_recovering());
}

#[test]
fn a_set_elects_a_leader_after_a_heartbeat_with_the_highest_term() {
    let mut set = Set::of_three();
    let heartbeat = heartbeat_to_c(&mut set);
    set.deliver(RaftMessage { term: u64::MAX / 2 - 1, ..heartbeat });
    set.tick(100);
    let leader = set.leader().expect("a leader");
    assert!(set[leader].term() < 1 << 20, "terms and leader epochs are left");
    assert_eq!(set[leader].in_sync().count(), 3);
}

/// A program that takes the id of a member can falsify the log. But no message may end the process.
#[test]
#[ignore = "slow: a long search"]
fn no_message_in_the_name_of_a_member_causes_a_panic() {
    Mutation::MessagesNotScreened.assert_caught_by(|| {
        for seed in 0..21_000 {
            println!("seed {seed}");
            let rng = &mut SmallRng::seed_from_u64(seed);
            let mut set = if rng.random() { Set::of_three() } else { Set::without_window() };
            for _ in 0..16 {
                disturb(&mut set, rng);
                (0..rng.random_range(0..8)).for_each(|_| set.deliver(forge(&set, rng)));
            }
        }
    });
}

fn heartbeat_to_c(set: &mut Set) -> RaftMessage {
    set.tick(2);
    set.last_sent(RaftKind::Heartbeat, A, C).expect("a leader sends heartbeats")
}

fn disturb(set: &mut Set, rng: &mut SmallRng) {
    let node = NodeId(rng.random_range(0..3));
    match rng.random_range(0..10) {
        0 => set.isolate(node),
        1 => set.heal(),
        2 => set.set_disk_state(node, DiskState::FlushStalled),
        3 => set.set_disk_state(node, DiskState::Working),
        4..7 => set.tick(rng.random_range(1..20)),
        _ => _ = set.propose(set.leader().unwrap_or(node)),
    }
}

/// Returns a message whose numbers are extreme, or near those of its receiver.
fn forge(set: &Set, rng: &mut SmallRng) -> RaftMessage {
    let to = NodeId(rng.random_range(0..3));
    let term = set[to].term();
    let last = set[to].last();
    let kind = *KINDS.choose(rng).expect("there are kinds");
    let entry_count = if kind == RaftKind::Append || rng.random_ratio(1, 20) { rng.random_range(0..3) } else { 0 };
    let has_snapshot = kind == RaftKind::Snapshot || rng.random_ratio(1, 20);
    RaftMessage {
        kind,
        from: any_id(rng),
        to: ReplicaId::first(to),
        term: near(term, rng),
        log_term: near(term, rng),
        index: near(last, rng),
        commit: near(last, rng),
        commit_term: near(term, rng),
        reject: rng.random(),
        reject_hint: near(last, rng),
        is_leadership_transfer: rng.random(),
        records_differ: rng.random(),
        is_recovering: rng.random(),
        wants_receipt: rng.random(),
        has_crashed: rng.random(),
        sent_ms: near(1_000, rng),
        echoed_ms: near(1_000, rng),
        transfer_deadline_ms: near(1_000, rng),
        min_matched: near(last, rng),
        entries: (0..entry_count).map(|_| any_entry(term, rng)).collect(),
        snapshot: has_snapshot.then(|| Snapshot {
            index: near(last, rng),
            term: near(term, rng),
            members: Members { voters: any_ids(rng), learners: any_ids(rng) },
            content: Payload::default(),
        }),
        ..set.sent[0].clone()
    }
}

fn any_entry(term: u64, rng: &mut SmallRng) -> LogEntry {
    let change = [&[rng.random_range(0..4)][..], &any_id(rng).0.to_le_bytes()].concat();
    let body = if rng.random() { Payload::new(change) } else { Payload::default() };
    LogEntry { term: near(term, rng), is_membership: rng.random(), body }
}

fn any_ids(rng: &mut SmallRng) -> Vec<ReplicaId> {
    (0..rng.random_range(0..4)).map(|_| any_id(rng)).collect()
}

fn any_id(rng: &mut SmallRng) -> ReplicaId {
    match rng.random_range(0..12) {
        0 => ReplicaId(0),
        1 => ReplicaId(u64::MAX),
        other => ReplicaId::first(NodeId(other % 3)),
    }
}

fn near(number: u64, rng: &mut SmallRng) -> u64 {
    match rng.random_range(0..12) {
        0 => 0,
        1 => *[1, 1 << 40, u64::MAX / 2 - 1, u64::MAX].choose(rng).expect("there are numbers"),
        2..6 => number.saturating_add_signed(rng.random_range(-3..=3)),
        _ => number,
    }
}
