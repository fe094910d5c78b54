//! Scenarios of transactions: one fixed schedule for each mutation that needs real nodes. Each scenario ends with the
//! checks of a random seed.

use ouzel_protocol::{Offset, Outcome};

use super::fixture::{COORDINATOR, Fixture, TIMEOUT};
use super::history::KnownOutcome;
use super::producer::{Producer, Receiver, TransactionalId, exchange};
use super::requests::{Request, Style};
use super::test_cluster::{INPUT, OUTPUT};
use crate::cluster::admin;
use crate::cluster::ledger::Kind;

/// A power cut may spare an unsynced write, so a scenario that needs its loss cuts the power this often.
const CUT_COUNT: usize = 4;
/// Time in which a request and its calls between the nodes have arrived.
const ARRIVAL_MS: u64 = 60;

/// A batch arrives after the abort of its transaction. The next transaction has the same epoch (rule X1).
pub(in crate::cluster) fn late_batch() {
    let mut fixture = Fixture::new(Style::Protocol1);
    fixture.transact(&[0], None);
    let late = next_batch(&mut fixture, 0);
    abort(&mut fixture);
    commit_behind(fixture, late);
}

/// A place leaves its leader during a transaction, and returns after the abort. A batch of that transaction arrives
/// then (rule X6).
pub(in crate::cluster) fn returning_leader() {
    let mut fixture = Fixture::new(Style::Protocol1);
    fixture.transact(&[0], None);
    let late = next_batch(&mut fixture, 0);
    fixture.reassign(0, &[1]);
    abort(&mut fixture);
    fixture.reassign(0, &[0]);
    commit_behind(fixture, late);
}

/// The coordinator loses power before a verification is durable. The producer then commits (rule X2).
pub(in crate::cluster) fn lost_verification() {
    let mut fixture = Fixture::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        fixture.transact(&[1], None);
        fixture.stall_disk(COORDINATOR);
        fixture.begin_act(async |producer| producer.write(0, &[vec![(0, Some(10))]]).await);
        fixture.run_ms(ARRIVAL_MS);
        fixture.cut_power(COORDINATOR);
        fixture.cluster.settle();
        commit(&mut fixture);
        // The next verification comes from memory only if the place has a marker of the producer.
        fixture.run_ms(ARRIVAL_MS);
    }
    fixture.finish();
}

/// A topic acknowledges at `written`, and loses power between a batch and its commit (rule X2).
pub(in crate::cluster) fn power_cut_after_a_batch() {
    let configs = vec![("ouzel.durability".to_owned(), "written".to_owned())];
    let mut fixture = Fixture::with_topic(Style::Protocol1, Kind::Plain, configs, [&[0], &[1]]);
    for _ in 0..CUT_COUNT {
        fixture.transact(&[0, 1], None);
        fixture.cut_power(1);
        fixture.cluster.settle();
        commit(&mut fixture);
    }
    fixture.finish();
}

/// The coordinator loses power before a decision is durable, and reaches only one place. The producer's successor
/// aborts the transaction (rule X3).
pub(in crate::cluster) fn lost_decision() {
    let mut fixture = Fixture::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        fixture.transact(&[0, 1], None);
        let end = fixture.act(async |producer| {
            producer.note_fate(KnownOutcome::Unknown);
            Ok(producer.sender().end(Outcome::Commit))
        });
        fixture.stall_disk(COORDINATOR);
        fixture.cut_link(COORDINATOR, 1);
        fixture.send_once(Receiver::Coordinator, end);
        fixture.run_ms(ARRIVAL_MS);
        fixture.cut_power(COORDINATOR);
        // The reset drops a marker that the link has held back.
        fixture.cluster.world.reset_connections(fixture.cluster.machines[COORDINATOR], fixture.cluster.machines[1]);
        fixture.cluster.world.heal_links();
        fixture.cluster.settle();
        fixture.restart_producer(Style::Protocol2, TIMEOUT);
    }
    fixture.finish();
}

/// The coordinator loses the verification of a batch, and the producer is fenced without another request (rule X6).
pub(in crate::cluster) fn forgotten_range() {
    let mut fixture = Fixture::new(Style::Protocol2);
    fixture.transact(&[], None);
    let batches = [0, 1].map(|place| next_batch(&mut fixture, place));
    fixture.stall_disk(COORDINATOR);
    // The second verification waits in memory for the write of the first.
    for (node, batch) in batches.into_iter().enumerate() {
        let mut connection = fixture.test_cluster.connection(true);
        connection.node = node;
        fixture.cluster.clients.spawn(async move |_| drop(exchange(&mut connection, &[batch]).await));
        fixture.run_ms(ARRIVAL_MS);
    }
    fixture.cluster.world.kill(fixture.cluster.machines[COORDINATOR]);
    // The leaders ask again for 5 s, until they refuse the batches.
    fixture.run_ms(6_000);
    fixture.cut_power(COORDINATOR);
    fixture.restart_producer(Style::Protocol2, TIMEOUT);
    fixture.finish();
}

/// In protocol 1, a commit arrives on its old connection during the next transaction (rule X8, KAFKA-17754).
pub(in crate::cluster) fn late_end() {
    let mut fixture = Fixture::new(Style::Protocol1);
    fixture.transact(&[0], None);
    let (mut old, late) = fixture.act(async |producer| {
        let old = producer.connection(Receiver::Coordinator).split_off().await.expect("the node runs");
        Ok((old, producer.sender().end(Outcome::Commit)))
    });
    commit(&mut fixture);
    fixture.transact(&[0], None);
    fixture.cluster.clients.spawn(async move |_| drop(exchange(&mut old, &[late]).await));
    abort_after_a_read(fixture);
}

/// In protocol 2, a commit arrives again during the next transaction, on the newest connection.
pub(in crate::cluster) fn repeated_end() {
    let mut fixture = Fixture::new(Style::Protocol2);
    fixture.transact(&[0], None);
    let late = fixture.act(async |producer| Ok(producer.sender().end(Outcome::Commit)));
    commit(&mut fixture);
    fixture.transact(&[1], None);
    fixture.send_once(Receiver::Coordinator, late);
    abort_after_a_read(fixture);
}

/// A consumer reads while a marker is not durable. The place loses power, and gets no second marker for a while.
pub(in crate::cluster) fn lost_marker() {
    let mut fixture = Fixture::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        fixture.transact(&[1], None);
        fixture.stall_disk(1);
        commit(&mut fixture);
        fixture.run_ms(ARRIVAL_MS);
        fixture.read(1);
        fixture.cut_link(COORDINATOR, 1);
        fixture.cut_power(1);
        fixture.read(1);
        fixture.cluster.world.heal_links();
        fixture.cluster.settle();
    }
    fixture.finish();
}

/// A place starts from a checkpoint while a transaction is open.
pub(in crate::cluster) fn restart_while_open() {
    let mut fixture = Fixture::new(Style::Protocol2);
    fixture.transact(&[1], None);
    fixture.restart(1);
    fixture.read(1);
    commit(&mut fixture);
    fixture.finish();
}

/// A place starts from a checkpoint after an abort.
pub(in crate::cluster) fn restart_after_abort() {
    let mut fixture = Fixture::new(Style::Protocol2);
    fixture.transact(&[1], Some(Outcome::Abort));
    fixture.run_ms(ARRIVAL_MS);
    fixture.restart(1);
    fixture.finish();
}

/// A native producer aborts. The last checks read as a client of Kafka too.
pub(in crate::cluster) fn native_abort() {
    let mut fixture = Fixture::new(Style::Native);
    fixture.transact(&[0], Some(Outcome::Abort));
    fixture.finish();
}

/// A follower has the batch of an open transaction, and is away while the others compact its marker (rule G21).
pub(in crate::cluster) fn absent_follower() {
    let configs = admin::configs(Kind::Compacted);
    let mut fixture = Fixture::with_topic(Style::Protocol2, Kind::Compacted, configs, [&[0, 1, 2], &[2, 0, 1]]);
    fixture.transact(&[0], None);
    fixture.run_ms(ARRIVAL_MS);
    fixture.cluster.world.kill(fixture.cluster.machines[1]);
    abort(&mut fixture);
    for _ in 0..30 {
        fixture.transact(&[0], Some(Outcome::Commit));
        fixture.run_ms(100);
    }
    fixture.finish();
}

/// A place gets replicas after DeleteRecords has removed the last marker of a producer.
pub(in crate::cluster) fn copy_without_the_marker() {
    let mut fixture = Fixture::with_topic(Style::Protocol2, Kind::Trimmed, Vec::new(), [&[0], &[1]]);
    let (place, end) = (fixture.test_cluster.places[1], Offset(fixture.read(1).range.end));
    let mut deleted = fixture.cluster.nodes.of(1).shards()[0].delete_records(place.topic_id, place.index, end);
    fixture.run_ms(ARRIVAL_MS);
    assert_eq!(deleted.try_recv(), Some(Some(end)));
    fixture.reassign(1, &[1, 2, 0]);
    fixture.finish();
}

/// The coordinator of the group takes snapshots while an offset is pending, and then starts from the last one.
pub(in crate::cluster) fn snapshot_with_a_pending_offset() {
    let mut fixture = Fixture::new(Style::Protocol2);
    let read = fixture.read(INPUT);
    fixture.transact(&[OUTPUT], None);
    fixture.act(async move |producer| {
        producer.test_cluster.history.borrow_mut().note_copy(producer.transaction, &read);
        producer.commit_offset(read.range.end).await
    });
    // Another producer fills the log with offsets that it aborts.
    let mut other =
        Producer::new(&fixture.test_cluster, &TransactionalId::new("other".to_owned()), Style::Native, TIMEOUT);
    fixture.cluster.clients.spawn(async move |_| {
        other.init().await.expect("a new process is never refused");
        for _ in 0..30 {
            other.begin().await.expect("nobody fences it");
            other.commit_offset(0).await.expect("nobody fences it");
            other.end(Outcome::Abort).await.expect("nobody fences it");
        }
    });
    fixture.until_clients_end();
    fixture.restart(COORDINATOR);
    commit(&mut fixture);
    fixture.finish();
}

/// Returns the producer's next batch for a place, without sending it.
fn next_batch(fixture: &mut Fixture, place: usize) -> Request {
    fixture.act(async move |producer| Ok(producer.batch(place, &[(0, Some(10))]).request))
}

fn commit(fixture: &mut Fixture) {
    fixture.act(async |producer| producer.end(Outcome::Commit).await);
}

fn abort(fixture: &mut Fixture) {
    fixture.act(async |producer| producer.end(Outcome::Abort).await);
}

/// Sends a batch of an aborted transaction to place 0, and commits a transaction that has added this place.
fn commit_behind(mut fixture: Fixture, late: Request) {
    fixture.run_ms(ARRIVAL_MS);
    fixture.send_once(Receiver::Leader(0), late);
    fixture.until_clients_end();
    fixture.transact(&[1], None);
    fixture.act(async |producer| producer.add(Receiver::Leader(0)).await);
    commit(&mut fixture);
    fixture.finish();
}

/// Ends a scenario whose transaction must still be open.
fn abort_after_a_read(mut fixture: Fixture) {
    fixture.until_clients_end();
    fixture.run_ms(ARRIVAL_MS);
    (0..2).for_each(|place| drop(fixture.read(place)));
    abort(&mut fixture);
    fixture.finish();
}
