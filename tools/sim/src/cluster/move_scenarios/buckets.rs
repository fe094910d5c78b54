//! Scenarios of tiers and backups without transactions (rules B2 to B7, and K5).

use std::rc::Rc;
use std::slice;

use ouzel_broker_core::{ChunkId, Command, TierChange, TierStep};
use ouzel_protocol::{ErrorCode, Offset};
use ouzel_remote::{Chunk, ChunkWriter, Manifest, ObjectName};

use super::fixture::{Fixture, SLOT, shard};
use super::last_replicas::unclean_election;
use crate::cluster::bucket::RequestFault;
use crate::cluster::connection::Connection;
use crate::cluster::ledger::{Kind, KnownBounds, Ledger};
use crate::cluster::{restores, tiers};

const NODE_COUNT: usize = 4;
/// The node with the only replica. It is no voter of the metadata.
const SOURCE: usize = 3;
/// Time in which records are uploaded, and then removed from a disk.
const TIERED_MS: u64 = 2_000;

/// The report of a chunk arrives after a rescue has given the same offsets to other records.
pub(super) fn chunk_of_a_lost_history() {
    let mut fixture = Fixture::with_bucket(NODE_COUNT, &[SOURCE], Kind::Plain);
    fixture.cluster.bucket().fail(0..NODE_COUNT, RequestFault::WritesDenied);
    let late = upload_first_batch(&mut fixture);

    rescue(&mut fixture);
    let first = fixture.first.clone();
    first.ledger.replace_with(|lost| Ledger::new(lost.kind, lost.topic_id, lost.partition, 1));
    (0..3).for_each(|_| fixture.write(&first, 1, 0));
    fixture.change(Command::ChangeTiers { changes: vec![late] });
    fixture.finish();
}

/// The bucket is down for longer than the local retention.
pub(super) fn long_outage() {
    let mut fixture = tiered(&[1, 2, 0]);
    fixture.cluster.bucket().fail(0..NODE_COUNT, RequestFault::Down);
    fixture.write(&fixture.first.clone(), 0, 1);
    fixture.run_ms(TIERED_MS);
    fixture.finish();
}

/// A follower gets the entries of its replica set, but no metadata. A consumer of its rack reads there.
pub(super) fn follower_without_the_tier() {
    let mut fixture = Fixture::with_bucket(NODE_COUNT, &[1, 2, SOURCE], Kind::Plain);
    fixture.cut_metadata(SOURCE);
    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.clients.spawn(async move |clients| {
        let mut connection = Connection::to(&clients.shard, clients.node_count, SOURCE);
        connection.reads_at_followers = true;
        while !clients.is_ending.get() {
            let result = connection.fetch(&ledger, 0, 0).await.expect("the node responds");
            if matches!(result.error, ErrorCode::None | ErrorCode::OffsetOutOfRange) {
                ledger.borrow_mut().note_range(KnownBounds::default(), result.log_start.0, result.high_watermark.0);
            }
            clients.pause(20).await;
        }
    });
    fixture.run_ms(TIERED_MS);
    fixture.finish();
}

/// The source of a move is lost between two responses. The rescue takes the copy, which has not raised its log start.
pub(super) fn rescue_of_half_a_copy() {
    let mut fixture = tiered(&[SOURCE]);
    fixture.cluster.bucket().fail(0..NODE_COUNT, RequestFault::WritesDenied);
    let first = fixture.first.clone();
    let ledger = Rc::clone(&first.ledger);
    fixture.cluster.run("the tail is not written".to_owned(), async move |clients| {
        let mut connection = Connection::to(&clients.shard, clients.node_count, SOURCE);
        // The first response of a copy has 1 MiB.
        for _ in 0..60 {
            clients.produce_one(&mut connection, &ledger, 0, 20_000).await;
        }
    });

    fixture.reassign(&[1]);
    fixture.until("the copy", |nodes| shard(nodes, 1, SLOT).store().end_offset(first.id).is_ok_and(|end| end.0 > 0));
    rescue(&mut fixture);
    tiers::read_at(&mut fixture.cluster, &first.ledger, 1);
    first.ledger.borrow_mut().is_void = true;
    fixture.finish();
}

/// The only replica is lost when all of its records are in the bucket.
pub(super) fn rescue_without_a_copy() {
    let mut fixture = tiered(&[SOURCE]);
    rescue(&mut fixture);
    fixture.write(&fixture.first.clone(), 1, 0);
    fixture.finish();
}

/// A key of the first backup is deleted, and its tombstone is gone before the second backup.
pub(super) fn tombstone_between_two_backups() {
    let mut fixture = Fixture::with_bucket(NODE_COUNT, &[SOURCE], Kind::Compacted);
    let first = fixture.first.clone();
    // The second backup continues only a piece that is much longer than its own.
    (0..60).for_each(|_| fixture.write(&first, 1, SOURCE));
    restores::back_up(&mut fixture.cluster);

    for _ in 0..15 {
        fixture.write(&first, 0, SOURCE);
        fixture.run_ms(200);
    }
    restores::back_up(&mut fixture.cluster);

    for backup in restores::destroy(&mut fixture.cluster) {
        restores::check_ledgers(&mut fixture.cluster, backup, slice::from_ref(&first.ledger));
    }
    fixture.cluster.end();
}

/// Returns a fixture whose first batch is only in the bucket.
fn tiered(assignment: &[usize]) -> Fixture {
    let mut fixture = Fixture::with_bucket(NODE_COUNT, assignment, Kind::Plain);
    let Ledger { topic_id, partition, .. } = *fixture.first.ledger.borrow();
    tiers::await_empty_disks(&mut fixture.cluster, topic_id, partition);
    fixture
}

/// Kills the source, and gives its partitions to other nodes.
fn rescue(fixture: &mut Fixture) {
    fixture.kill(SOURCE);
    fixture.run_ms(500);
    unclean_election(fixture, &[SOURCE as u32]);
}

/// Stores the first chunk as the source would. Returns the change that the source would report.
fn upload_first_batch(fixture: &mut Fixture) -> TierChange {
    let ledger = Rc::clone(&fixture.first.ledger);
    let fetched = fixture.cluster.run("the source does not serve".to_owned(), async move |clients| {
        Connection::to(&clients.shard, clients.node_count, SOURCE).fetch(&ledger, 0, 0).await.expect("it responds")
    });
    let partition = fixture.first.id;
    let mut writer = ChunkWriter::new(partition, Offset::ZERO, 16 * 1024);
    writer.push(&fetched.records.concat(), fetched.high_watermark, Vec::new());
    let now_ms = fixture.cluster.clients.shard.wall_ms();
    let Chunk { entry, parts, .. } = writer.finish(ChunkId::new(0, 1), now_ms, Manifest::default());

    let image = shard(&fixture.cluster.nodes, SOURCE, SLOT).image();
    let cluster_id = image.cluster_id().expect("the cluster is founded");
    let name = ObjectName::chunk(cluster_id, partition, entry.base, entry.end, entry.id.0);
    fixture.cluster.bucket().store(name, parts.concat().into());

    let first_epoch = image.locate(partition).expect("the topic stays").2.leader_epoch;
    let step = TierStep::Extend { seen: None, base: entry.base, newest: entry, bytes: entry.bytes.into() };
    TierChange { partition, first_epoch, step }
}
