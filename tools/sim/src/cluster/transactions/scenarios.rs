//! Stories of transactions: one fixed schedule for each mutation that needs real nodes. Each story ends with the checks
//! of a random seed.

use ouzel_protocol::{Offset, Outcome};

use super::history::Fate;
use super::producer::{Producer, Receiver, TransactionalId, exchange};
use super::requests::{Request, Style};
use super::scene::{INPUT, OUTPUT};
use super::stage::{COORDINATOR, Stage, TIMEOUT};
use crate::cluster::admin;
use crate::cluster::ledger::Kind;

/// A power cut may spare an unsynced write, so a story that needs its loss cuts the power this often.
const CUT_COUNT: usize = 4;
/// Time in which a request and its calls between the nodes have arrived.
const ARRIVAL_MS: u64 = 60;

/// A batch arrives after the abort of its transaction. The next transaction has the same epoch (rule X1).
pub(in crate::cluster) fn late_batch() {
    let mut stage = Stage::new(Style::Protocol1);
    stage.transact(&[0], None);
    let late = next_batch(&mut stage, 0);
    abort(&mut stage);
    commit_behind(stage, late);
}

/// A place leaves its leader during a transaction, and returns after the abort. A batch of that transaction arrives
/// then (rule X6).
pub(in crate::cluster) fn returning_leader() {
    let mut stage = Stage::new(Style::Protocol1);
    stage.transact(&[0], None);
    let late = next_batch(&mut stage, 0);
    stage.reassign(0, &[1]);
    abort(&mut stage);
    stage.reassign(0, &[0]);
    commit_behind(stage, late);
}

/// The coordinator loses power before an enrolment is durable. The producer then commits (rule X2).
pub(in crate::cluster) fn lost_enrolment() {
    let mut stage = Stage::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        stage.transact(&[1], None);
        stage.stall_disk(COORDINATOR);
        stage.begin_act(async |producer| producer.write(0, &[vec![(0, Some(10))]]).await);
        stage.run_ms(ARRIVAL_MS);
        stage.cut_power(COORDINATOR);
        stage.cluster.settle();
        commit(&mut stage);
        // The next enrolment comes from memory only if the place has a marker of the producer.
        stage.run_ms(ARRIVAL_MS);
    }
    stage.finish();
}

/// A topic acknowledges at `written`, and loses power between a batch and its commit (rule X2).
pub(in crate::cluster) fn power_cut_after_a_batch() {
    let configs = vec![("ouzel.durability".to_owned(), "written".to_owned())];
    let mut stage = Stage::with_topic(Style::Protocol1, Kind::Plain, configs, [&[0], &[1]]);
    for _ in 0..CUT_COUNT {
        stage.transact(&[0, 1], None);
        stage.cut_power(1);
        stage.cluster.settle();
        commit(&mut stage);
    }
    stage.finish();
}

/// The coordinator loses power before a decision is durable, and reaches only one place. The producer's successor
/// aborts the transaction (rule X3).
pub(in crate::cluster) fn lost_decision() {
    let mut stage = Stage::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        stage.transact(&[0, 1], None);
        let end = stage.act(async |producer| {
            producer.note_fate(Fate::Unknown);
            Ok(producer.sender().end(Outcome::Commit))
        });
        stage.stall_disk(COORDINATOR);
        stage.cut_link(COORDINATOR, 1);
        stage.send_once(Receiver::Coordinator, end);
        stage.run_ms(ARRIVAL_MS);
        stage.cut_power(COORDINATOR);
        // The reset drops a marker that the link has held back.
        stage.cluster.world.reset_connections(stage.cluster.machines[COORDINATOR], stage.cluster.machines[1]);
        stage.cluster.world.heal_links();
        stage.cluster.settle();
        stage.restart_producer(Style::Protocol2, TIMEOUT);
    }
    stage.finish();
}

/// The coordinator loses the enrolment of a batch, and the producer is fenced without another request (rule X6).
pub(in crate::cluster) fn forgotten_range() {
    let mut stage = Stage::new(Style::Protocol2);
    stage.transact(&[], None);
    let batches = [0, 1].map(|place| next_batch(&mut stage, place));
    stage.stall_disk(COORDINATOR);
    // The second enrolment waits in memory for the write of the first.
    for (node, batch) in batches.into_iter().enumerate() {
        let mut connection = stage.scene.connection(true);
        connection.node = node;
        stage.cluster.clients.spawn(async move |_| drop(exchange(&mut connection, &[batch]).await));
        stage.run_ms(ARRIVAL_MS);
    }
    stage.cluster.world.kill(stage.cluster.machines[COORDINATOR]);
    // The leaders ask again for 5 s, until they refuse the batches.
    stage.run_ms(6_000);
    stage.cut_power(COORDINATOR);
    stage.restart_producer(Style::Protocol2, TIMEOUT);
    stage.finish();
}

/// In protocol 1, a commit arrives on its old connection during the next transaction (rule X8, KAFKA-17754).
pub(in crate::cluster) fn late_end() {
    let mut stage = Stage::new(Style::Protocol1);
    stage.transact(&[0], None);
    let (mut old, late) = stage.act(async |producer| {
        let old = producer.connection(Receiver::Coordinator).split_off().await.expect("the node runs");
        Ok((old, producer.sender().end(Outcome::Commit)))
    });
    commit(&mut stage);
    stage.transact(&[0], None);
    stage.cluster.clients.spawn(async move |_| drop(exchange(&mut old, &[late]).await));
    abort_after_a_read(stage);
}

/// In protocol 2, a commit arrives again during the next transaction, on the newest connection.
pub(in crate::cluster) fn repeated_end() {
    let mut stage = Stage::new(Style::Protocol2);
    stage.transact(&[0], None);
    let late = stage.act(async |producer| Ok(producer.sender().end(Outcome::Commit)));
    commit(&mut stage);
    stage.transact(&[1], None);
    stage.send_once(Receiver::Coordinator, late);
    abort_after_a_read(stage);
}

/// A consumer reads while a marker is not durable. The place loses power, and gets no second marker for a while.
pub(in crate::cluster) fn lost_marker() {
    let mut stage = Stage::new(Style::Protocol2);
    for _ in 0..CUT_COUNT {
        stage.transact(&[1], None);
        stage.stall_disk(1);
        commit(&mut stage);
        stage.run_ms(ARRIVAL_MS);
        stage.read(1);
        stage.cut_link(COORDINATOR, 1);
        stage.cut_power(1);
        stage.read(1);
        stage.cluster.world.heal_links();
        stage.cluster.settle();
    }
    stage.finish();
}

/// A place starts from a checkpoint while a transaction is open.
pub(in crate::cluster) fn restart_while_open() {
    let mut stage = Stage::new(Style::Protocol2);
    stage.transact(&[1], None);
    stage.restart(1);
    stage.read(1);
    commit(&mut stage);
    stage.finish();
}

/// A place starts from a checkpoint after an abort.
pub(in crate::cluster) fn restart_after_abort() {
    let mut stage = Stage::new(Style::Protocol2);
    stage.transact(&[1], Some(Outcome::Abort));
    stage.run_ms(ARRIVAL_MS);
    stage.restart(1);
    stage.finish();
}

/// A native producer aborts. The last checks read as a client of Kafka too.
pub(in crate::cluster) fn native_abort() {
    let mut stage = Stage::new(Style::Native);
    stage.transact(&[0], Some(Outcome::Abort));
    stage.finish();
}

/// A follower has the batch of an open transaction, and is away while the others compact its marker (rule G21).
pub(in crate::cluster) fn absent_follower() {
    let configs = admin::configs(Kind::Compacted);
    let mut stage = Stage::with_topic(Style::Protocol2, Kind::Compacted, configs, [&[0, 1, 2], &[2, 0, 1]]);
    stage.transact(&[0], None);
    stage.run_ms(ARRIVAL_MS);
    stage.cluster.world.kill(stage.cluster.machines[1]);
    abort(&mut stage);
    for _ in 0..30 {
        stage.transact(&[0], Some(Outcome::Commit));
        stage.run_ms(100);
    }
    stage.finish();
}

/// A place gets replicas after DeleteRecords has removed the last marker of a producer.
pub(in crate::cluster) fn copy_without_the_marker() {
    let mut stage = Stage::with_topic(Style::Protocol2, Kind::Trimmed, Vec::new(), [&[0], &[1]]);
    let (place, end) = (stage.scene.places[1], Offset(stage.read(1).range.end));
    let mut deleted = stage.cluster.nodes.of(1).shards()[0].delete_records(place.topic_id, place.index, end);
    stage.run_ms(ARRIVAL_MS);
    assert_eq!(deleted.try_recv(), Some(Some(end)));
    stage.reassign(1, &[1, 2, 0]);
    stage.finish();
}

/// The coordinator of the group takes snapshots while an offset is pending, and then starts from the last one.
pub(in crate::cluster) fn snapshot_with_a_pending_offset() {
    let mut stage = Stage::new(Style::Protocol2);
    let read = stage.read(INPUT);
    stage.transact(&[OUTPUT], None);
    stage.act(async move |producer| {
        producer.scene.history.borrow_mut().note_copy(producer.transaction, &read);
        producer.commit_offset(read.range.end).await
    });
    // Another producer fills the log with offsets that it aborts.
    let mut other = Producer::new(&stage.scene, &TransactionalId::new("other".to_owned()), Style::Native, TIMEOUT);
    stage.cluster.clients.spawn(async move |_| {
        other.init().await.expect("a new process is never refused");
        for _ in 0..30 {
            other.begin().await.expect("nobody fences it");
            other.commit_offset(0).await.expect("nobody fences it");
            other.end(Outcome::Abort).await.expect("nobody fences it");
        }
    });
    stage.until_clients_end();
    stage.restart(COORDINATOR);
    commit(&mut stage);
    stage.finish();
}

/// Returns the producer's next batch for a place, without sending it.
fn next_batch(stage: &mut Stage, place: usize) -> Request {
    stage.act(async move |producer| Ok(producer.batch(place, &[(0, Some(10))]).request))
}

fn commit(stage: &mut Stage) {
    stage.act(async |producer| producer.end(Outcome::Commit).await);
}

fn abort(stage: &mut Stage) {
    stage.act(async |producer| producer.end(Outcome::Abort).await);
}

/// Sends a batch of an aborted transaction to place 0, and commits a transaction that has added this place.
fn commit_behind(mut stage: Stage, late: Request) {
    stage.run_ms(ARRIVAL_MS);
    stage.send_once(Receiver::Leader(0), late);
    stage.until_clients_end();
    stage.transact(&[1], None);
    stage.act(async |producer| producer.add(Receiver::Leader(0)).await);
    commit(&mut stage);
    stage.finish();
}

/// Ends a story whose transaction must still be open.
fn abort_after_a_read(mut stage: Stage) {
    stage.until_clients_end();
    stage.run_ms(ARRIVAL_MS);
    (0..2).for_each(|place| drop(stage.read(place)));
    abort(&mut stage);
    stage.finish();
}
