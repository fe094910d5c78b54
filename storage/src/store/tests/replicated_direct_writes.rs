//! A replica writes a large batch once, and has its entry after a power cut, even if the segment has changed.

mod adjacent;

use ouzel_protocol::SetId;
use ouzel_protocol::peer::{LogEntry, Members, Operation, Payload, ReplicaState, Write, operations, write_batch};

use super::*;
use crate::Proof;
use crate::format::sets::{BatchOrigin, StoredSet, StoredSets};

const SET: SetId = SetId(7);

/// Returns a journal that is large enough to need no recycling, which would take the entries along.
fn config() -> StoreConfig {
    StoreConfig::for_shard(64 * MIB as u64, 64 * MIB)
}

/// Returns an entry with one batch of 600 KB at `offset`.
fn entry(offset: u64, term: u64) -> LogEntry {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(1, None, Some(&vec![(offset + 100 * (term - 1)) as u8; 600_000]), &[]);
    let batch = builder.build().expect("a batch");
    let mut body = Vec::new();
    let header = parse_header(&batch).expect("own");
    let header = BatchHeader { base_offset: Offset(offset), leader_epoch: LeaderEpoch(term as u32), ..header };
    write_batch(ID, &header, &batch, &mut body);
    LogEntry { term, is_membership: false, body: Payload::new(body) }
}

async fn write(store: &Store, write: Write) -> Ack {
    store.write_for_set(store.reserve_for_set(write.bytes_max()).await.expect("reserved"), SET, write, true)
}

/// Queues the entry for `offset`. Its index is one more.
async fn write_entry(store: &Store, offset: u64, term: u64) -> Ack {
    write(store, Write::Entry { index: offset + 1, entry: entry(offset, term) }).await
}

async fn apply(store: &Store, offset: u64, term: u64) {
    let entry = entry(offset, term);
    let Some(Ok((_, Operation::Batch { header, bytes, position }))) = operations(entry.body.bytes()).next() else {
        panic!()
    };
    let origin = BatchOrigin { set: SET, index: offset + 1, position, bytes: bytes.len() };
    store.apply(ID, &header, bytes, Some(origin)).await.expect("applied");
}

async fn write_state(store: &Store, applied: u64) -> Ack {
    let members = Members { voters: Vec::new(), learners: Vec::new() };
    let state =
        ReplicaState { term: 1, vote: None, commit: applied, applied, applied_term: 1, members, ..Default::default() };
    write(store, Write::State { state, is_snapshot: false }).await
}

/// Takes the first journal file, and lets the reserve grow for three direct writes.
async fn warm_up(store: &Store) {
    store.0.reserve_for_replicated_writes(2 * MIB as u64);
    write_state(store, 0).await.await.expect("durable");
    store.0.shard.sleep(Duration::from_secs(1)).await;
}

/// Applies offset 0, and leaves offsets 1 and 2 as direct writes that are not applied.
async fn leave_two_direct_writes(store: &Store) {
    warm_up(store).await;
    drop(write_entry(store, 0, 1).await);
    apply(store, 0, 1).await;
    write_state(store, 1).await.await.expect("durable");
    let before = store.stats().journal_bytes;
    drop(write_entry(store, 1, 1).await);
    write_entry(store, 2, 1).await.await.expect("durable");
    assert!(store.stats().journal_bytes < before + 30_000, "{:?}", store.stats());
}

fn recover_sets(disk: &SimDisk) -> SimOutcome<StoredSets> {
    run_sim(2, disk.clone(), async |shard| {
        let committed = Some(CommittedStart { incarnation: Incarnation(1), shards: 1 });
        let live = [(ID, PartitionConfig::default())].into();
        let assigned = AssignedIds { next: PartitionId(1) };
        crate::recover(&shard, Path::new("/data"), &config(), committed, &live, assigned).await.expect("recovered").sets
    })
}

fn recovered_set(disk: &SimDisk) -> StoredSet {
    let SimOutcome::Done(mut sets) = recover_sets(disk) else { panic!("recovery did not end") };
    sets.remove(&SET).expect("the set is known")
}

#[track_caller]
fn assert_entries(disk: &SimDisk, expected: &[LogEntry]) {
    assert!(
        recovered_set(disk).into_log().is_some_and(|(_, entries)| entries == expected),
        "other entries were recovered"
    );
}

/// Checks the entries after a power cut that follows `disturb`.
#[track_caller]
fn assert_two_direct_writes_survive(disturb: impl AsyncFnOnce(&Store)) {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| {
        leave_two_direct_writes(store).await;
        disturb(store).await;
        store.0.shard.sleep(Duration::from_secs(1)).await;
        store.0.shard.fs().sync_dir(Path::new("/data/partitions")).await.expect("synced");
        crate::write::sync::sync_segments(&store.0).await.expect("synced");
    });
    assert_entries(&disk, &[entry(1, 1), entry(2, 1)]);
}

#[test]
fn a_removed_set_leaves_no_state_in_memory_and_no_entry_after_a_power_cut() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), async |store| {
        leave_two_direct_writes(store).await;
        store.remove_set(SET).await.expect("removed");
        store.0.shard.sleep(Duration::from_secs(1)).await;
        assert!(store.stored_sets().is_empty());
    });
    assert_entries(&disk, &[]);
}

#[test]
fn a_replica_writes_large_batches_once_whether_they_commit_before_or_after_its_flush() {
    for waits_for_flush in [false, true] {
        let disk = SimDisk::new(1);
        with_store(&disk, 1, config(), async |store| {
            warm_up(store).await;
            // A segment has 13 batches. The first of each is applied at once, because its location cannot be predicted.
            for offsets in [0, 13, 26]
                .into_iter()
                .flat_map(|at| [at..at + 1, at + 1..at + 4, at + 4..at + 7, at + 7..at + 10, at + 10..at + 13])
            {
                let mut last = None;
                for offset in offsets.clone() {
                    last = Some(write_entry(store, offset, 1).await);
                }
                if let Some(ack) = last.filter(|_| waits_for_flush && offsets.start % 13 > 0) {
                    ack.await.expect("durable");
                }
                for offset in offsets.clone() {
                    apply(store, offset, 1).await;
                }
                write_state(store, offsets.end).await.await.expect("durable");
            }
            store.0.shard.sleep(Duration::from_secs(1)).await;
            let stats = store.stats();
            assert!(stats.journal_bytes + stats.segment_bytes < stats.payload_bytes * 105 / 100, "{stats:?}");
            assert!(store.0.sets.direct_writes.find(|_| true).is_none());
        });
        with_store(&disk, 2, config(), async |store| consume(store, 0..39).await);
    }
}

#[test]
fn direct_writes_that_are_not_applied_are_read_from_their_segment() {
    assert_two_direct_writes_survive(async |_| {});
}

#[test]
fn direct_writes_survive_the_copy_of_other_records_into_their_place() {
    assert_two_direct_writes_survive(async |store| {
        for _ in 0..30 {
            let (header, batch) = next_batch(store, 70_000);
            store.import(ID, &header, &batch, Some(0)).await.expect("imported");
        }
    });
}

#[test]
fn direct_writes_survive_the_deletion_of_their_partition() {
    assert_two_direct_writes_survive(async |store| store.drop_partition(ID, Proof::Deleted).await.expect("dropped"));
}

#[test]
fn a_full_disk_deletes_a_partition_with_more_direct_writes_than_its_least_reserve_would_hold() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, StoreConfig::for_shard(64 * MIB as u64, 8 * MIB), async |store| {
        leave_two_direct_writes(store).await;
        for offset in 3..13 {
            write_entry(store, offset, 1).await.await.expect("durable");
        }
        store.0.shard.sleep(Duration::from_secs(1)).await;
        disk.fill_at_nth(1);
        store.drop_partition(ID, Proof::Deleted).await.expect("dropped");
    });
    disk.heal();
    assert_entries(&disk, &(1..13).map(|offset| entry(offset, 1)).collect::<Vec<_>>());
}

#[test]
fn an_entry_is_not_written_to_the_place_of_another_partition_that_has_taken_its_index() {
    with_store(&SimDisk::new(1), 1, config(), async |store| {
        let other = PartitionId(1);
        store.open_partition(other, PartitionConfig::default());
        leave_two_direct_writes(store).await;
        apply(store, 1, 1).await;
        apply(store, 2, 1).await;
        write_state(store, 3).await.await.expect("durable");
        // The stale entry 4 has an offset that its partition has already. The new entry 4 has the same size and epoch.
        let stale = entry(2, 1);
        let first = entry(0, 1);
        let mut body = Vec::new();
        let Some(Ok((_, Operation::Batch { header, bytes, position }))) = operations(first.body.bytes()).next() else {
            panic!()
        };
        write_batch(other, &header, bytes, &mut body);
        let before = store.stats().direct_write_bytes;
        drop(write(store, Write::Entry { index: 4, entry: stale }).await);
        let entry = LogEntry { term: 2, is_membership: false, body: Payload::new(body) };
        drop(write(store, Write::Entry { index: 4, entry }).await);
        let origin = BatchOrigin { set: SET, index: 4, position, bytes: bytes.len() };
        store.apply(other, &header, bytes, Some(origin)).await.expect("applied");
        write_state(store, 4).await.await.expect("durable");
        assert_eq!(store.stats().direct_write_bytes - before, bytes.len() as u64);
        assert!(
            store.0.partitions.find(other).expect("open").borrow().direct_write_at.is_some(),
            "the new entry is the direct write"
        );
    });
}

#[test]
fn direct_writes_survive_the_expiry_of_their_segment() {
    assert_two_direct_writes_survive(async |store| {
        store.0.end_segment(&mut store.0.partitions.find(ID).expect("open").borrow_mut());
        apply(store, 1, 1).await;
        crate::write::write_back::write_back_partition(&store.0, ID).await.expect("written back");
        store.raise_log_start(ID, Offset(1)).await.expect("raised");
        store.tidy(ID).await.expect("removed");
        assert_eq!(store.0.partitions.find(ID).expect("open").borrow().segments[0].base, Offset(1));
    });
}

#[test]
fn the_entry_of_a_new_leader_replaces_direct_writes_at_any_power_cut() {
    for events in 0..40 {
        let disk = SimDisk::new(events);
        let outcome = run_start(&disk, 1, config(), async |store| {
            leave_two_direct_writes(store).await;
            disk.cut_power_after(events);
            let ack = write_entry(store, 1, 2).await;
            apply(store, 1, 2).await;
            ack.await.expect("durable");
            crate::write::write_back::write_back_partition(&store.0, ID).await.expect("written back");
        });
        let (_, entries) = recovered_set(&disk).into_log().expect("the log is whole");
        let is_old = entries == [entry(1, 1), entry(2, 1)] && !matches!(outcome, SimOutcome::Done(()));
        assert!(is_old || entries == [entry(1, 2)], "after {events} events");
    }
}

#[test]
fn a_set_with_a_damaged_direct_write_is_not_sound() {
    let disk = SimDisk::new(1);
    with_store(&disk, 1, config(), leave_two_direct_writes);
    let segment = partition_dir(Path::new("/data"), ID, Arrival::FIRST).join("0000000000000000.segment");
    disk.corrupt(&segment, 1_500_000, 1).expect("the file has that byte");
    assert!(!recovered_set(&disk).is_complete());
}
