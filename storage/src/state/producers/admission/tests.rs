//! The cases of [`admit`] as tables. Each row has a name, the leader's facts, a sequence and the decision.

use ouzel_protocol::batch::attributes;
use ouzel_protocol::{LeaderEpoch, Offset, ProducerId};

use super::Admission::{Append, Duplicate, Reject};
use super::ProducerError::{Fenced, NoRoom, OutOfOrder, Overtakes, ReusedSequence};
use super::*;
use crate::format::producers::{LastMarker, OpenTransaction};

type LeaderState = super::LeaderState<'static>;

const NOW_MS: i64 = 1_000_000;
const EPOCH: ProducerEpoch = ProducerEpoch(1);
const SETTLED: LeaderState = LeaderState { since_ms: None, refused: None, starts_at_zero: false, holder: None };
const NEW: LeaderState = LeaderState { since_ms: Some(NOW_MS - 100), ..SETTLED };
const NOT_NEW: LeaderState = LeaderState { since_ms: Some(NOW_MS - MISSING_BATCH_WAIT_MS), ..SETTLED };

/// Returns a leader that has refused the sequences `first..end` a minute ago.
fn refused(first: u32, end: u32) -> LeaderState {
    let (first, end) = (Sequence(first), Sequence(end));
    let refused = RefusedBatches { epoch: EPOCH, first, end, refused_ms: NOW_MS - 60_000, overtaken_ms: None };
    LeaderState { refused: Some(refused), ..SETTLED }
}

fn changed(mut leader: LeaderState, change: fn(&mut RefusedBatches)) -> LeaderState {
    leader.refused.iter_mut().for_each(change);
    leader
}

fn given_up(leader: LeaderState) -> LeaderState {
    changed(leader, |refused| refused.overtaken_ms = Some(NOW_MS - MISSING_BATCH_WAIT_MS))
}

/// Returns the stored batch of a sequence. Markers fit between two of them.
fn stored(sequence: u32) -> RememberedBatch {
    let base_offset = Offset(10 * u64::from(sequence));
    RememberedBatch { base_offset, base_sequence: Sequence(sequence), ..RememberedBatch::default() }
}

/// Returns a producer that has appended the sequences 0 to 9 a second ago.
fn producer() -> Producer {
    let mut producer = Producer::new(EPOCH, stored(0), NOW_MS - 1000);
    (1..10).for_each(|sequence| _ = producer.push(stored(sequence)));
    producer
}

fn marked(offset: u64, outcome: Outcome) -> Producer {
    let mut producer = producer();
    producer.marker = Some(LastMarker { offset: Offset(offset), outcome, number: None });
    producer
}

fn gap(expected: u32) -> Admission {
    Reject(OutOfOrder { expected: Sequence(expected) })
}

#[track_caller]
fn check(entry: ProducerEntry<'_>, rows: &[(&str, LeaderState, u32, Admission)]) {
    let mut header = BatchHeader::placeholder(Offset(0), Offset(1), LeaderEpoch(0));
    header.attributes = attributes::TRANSACTIONAL;
    for (name, leader, sequence, expected) in rows {
        let stamp = ProducerStamp { id: ProducerId(1), epoch: EPOCH, base_sequence: Sequence(*sequence) };
        assert_eq!(admit(leader, entry, stamp, &header, NOW_MS), *expected, "{name}");
    }
}

#[test]
fn a_gap_is_an_error_unless_its_batch_may_return() {
    let of_old_epoch = changed(refused(10, 11), |refused| refused.epoch = ProducerEpoch(0));
    let has_appended = LeaderState { since_ms: Some(NOW_MS - 2000), ..SETTLED };
    let rows = [
        ("the next batch", SETTLED, 10, Append),
        ("a true gap", SETTLED, 11, gap(10)),
        ("librdkafka, behind a refusal of any age", refused(10, 11), 11, Reject(Overtakes)),
        ("behind a refused retry and its successors", refused(8, 12), 12, Reject(Overtakes)),
        ("the refused batch returns", refused(10, 12), 10, Append),
        ("the refused batch is stored", refused(9, 10), 10, Append),
        ("a true gap before a refused batch", refused(11, 12), 11, gap(10)),
        ("a true gap behind an old refusal", refused(3, 10), 11, gap(10)),
        ("the refused batch does not return", given_up(refused(10, 11)), 11, gap(10)),
        ("a refusal in another epoch", of_old_epoch, 11, gap(10)),
        ("a new leader", NEW, 11, Reject(Overtakes)),
        ("a new leader has a batch of the producer", has_appended, 11, gap(10)),
        ("a leader has waited long enough", NOT_NEW, 11, gap(10)),
    ];
    check(ProducerEntry::Live(&producer()), &rows);
}

#[test]
fn only_a_remembered_batch_is_a_duplicate() {
    let rows = [
        ("the last batch", SETTLED, 9, Duplicate(stored(9))),
        ("the oldest remembered batch", refused(4, 11), 5, Duplicate(stored(5))),
        ("an older sequence", NEW, 4, gap(10)),
        ("a sequence that has wrapped around", SETTLED, i32::MAX as u32, gap(10)),
    ];
    check(ProducerEntry::Live(&producer()), &rows);
}

#[test]
fn a_batch_before_the_last_marker_is_never_an_original() {
    let just_refused = changed(refused(9, 10), |refused| refused.refused_ms = NOW_MS);
    let rows = [
        ("librdkafka uses a sequence again", SETTLED, 9, Reject(ReusedSequence)),
        ("the batch behind such a one", just_refused, 10, Reject(Overtakes)),
        ("behind a refusal from before the abort", refused(9, 10), 10, Append),
        ("the next sequence", SETTLED, 10, Append),
        ("the sequence of a batch that was never stored", refused(10, 12), 10, Append),
    ];
    check(ProducerEntry::Live(&marked(95, Outcome::Abort)), &rows);
    check(ProducerEntry::Live(&marked(95, Outcome::Commit)), &[("after a commit", SETTLED, 9, gap(10))]);

    let mut reopened = marked(85, Outcome::Abort);
    reopened.open = Some(OpenTransaction { first_offset: Offset(90), opened_ms: 0 });
    let rows = [
        ("a batch of the open transaction", SETTLED, 9, Duplicate(stored(9))),
        ("a batch of the aborted transaction", SETTLED, 8, Reject(ReusedSequence)),
    ];
    check(ProducerEntry::Live(&reopened), &rows);
}

#[test]
fn a_new_epoch_begins_at_zero_and_fences_the_old_one() {
    let mut producer = producer();
    producer.epoch = ProducerEpoch(0);
    let rows = [
        ("the first batch", SETTLED, 0, Append),
        ("a sequence of the old epoch", SETTLED, 9, gap(0)),
        ("behind the refused first batch", refused(0, 1), 1, Reject(Overtakes)),
    ];
    check(ProducerEntry::Live(&producer), &rows);

    producer.epoch = ProducerEpoch(2);
    check(ProducerEntry::Live(&producer), &[("an old epoch", NEW, 10, Reject(Fenced { current: producer.epoch }))]);
}

#[test]
fn a_forgotten_producer_is_accepted_unless_it_overtakes_a_batch() {
    let refused_before_election = LeaderState { since_ms: NEW.since_ms, ..refused(20, 22) };
    let refused_once = changed(refused_before_election, |refused| refused.refused_ms = NOW_MS - 50);
    let rows = [
        ("a new producer", NEW, 0, Append),
        ("a forgotten producer", NOT_NEW, 20, Append),
        ("behind a refused batch", refused(19, 20), 20, Reject(Overtakes)),
        ("the refused batch returns", refused(20, 22), 20, Append),
        ("the refused batch does not return", given_up(refused(19, 20)), 20, Append),
        ("a new leader refuses once", NEW, 20, Reject(Overtakes)),
        ("a refusal before the election does not count", refused_before_election, 20, Reject(Overtakes)),
        ("the batch returns to the new leader", refused_once, 20, Append),
        ("an older batch returns instead", refused_once, 19, Append),
        ("a later batch does not", refused_once, 21, Reject(Overtakes)),
        ("KIP-890", LeaderState { starts_at_zero: true, ..NEW }, 20, gap(0)),
        ("KIP-890, behind a refusal", LeaderState { starts_at_zero: true, ..refused(0, 20) }, 20, Reject(Overtakes)),
    ];
    check(ProducerEntry::Vacant, &rows);
    check(ProducerEntry::Expired(&producer()), &rows);
    check(ProducerEntry::Live(&Producer::without_batches(EPOCH, 0)), &rows);
    check(ProducerEntry::NoRoom, &[("a full table", SETTLED, 0, Reject(NoRoom))]);
}
