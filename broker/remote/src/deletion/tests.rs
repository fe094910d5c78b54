//! Tests of sweeps: examples for each fact, and random schedules.

use bytes::Bytes;
use ouzel_broker_core::{Command, MetadataImage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::name::BackupLabel;
use crate::sample_cluster::{SampleCluster, TOPIC, ready};

fn mark(cluster: &SampleCluster) -> Mark {
    let packs = ready(Sweeper::new(&cluster.bucket, cluster.id()).list_packs()).unwrap();
    Mark { tiers: TierTable::of(&cluster.image), packs }
}

fn sweep(sweeper: &mut Sweeper<'_>, mark: Mark, now_ms: i64) -> Result<SweepCounts, SweepError> {
    sweep_with(sweeper, mark, BackupRetention { now_ms, retention_ms: 0, keeps_newest: true })
}

fn sweep_with(sweeper: &mut Sweeper<'_>, mark: Mark, retention: BackupRetention) -> Result<SweepCounts, SweepError> {
    let bucket = sweeper.bucket;
    let read = async |backup: ListedBackup| backup.read(bucket).await.map(|backup| BackupNeeds::of(&backup));
    ready(sweeper.sweep(mark, retention, read, drop))
}

/// Sweeps as a new leader, and returns the objects that are gone.
fn deleted(cluster: &SampleCluster, mark: Mark, now_ms: i64) -> Vec<ObjectName> {
    let before = cluster.bucket.names();
    sweep(&mut Sweeper::new(&cluster.bucket, cluster.id()), mark, now_ms).unwrap();
    before.into_iter().filter(|name| cluster.bucket.object(*name).is_none()).collect()
}

/// Switches the tier off and on, which begins a generation.
fn discard(cluster: &mut SampleCluster) {
    for is_enabled in [false, true] {
        let configs = [("remote.storage.enable", is_enabled), ("remote.log.delete.on.disable", true)];
        let configs = configs.map(|(key, value)| (key.to_owned(), Some(value.to_string()))).to_vec();
        cluster.change(Command::AlterTopic { name: TOPIC.to_owned(), partitions: None, configs });
    }
}

#[test]
fn a_chunk_goes_only_when_the_mark_proves_that_it_is_unused() {
    let mut cluster = SampleCluster::new();
    let expired = cluster.extend(10);
    let (orphan, _) = cluster.upload(25);
    let cut = cluster.extend(20);
    let (pending, _) = cluster.upload(30);
    let earlier = mark(&cluster);
    cluster.delete_records(19);

    let before_the_topic = Mark { tiers: TierTable::of(&MetadataImage::new()), packs: BTreeSet::new() };
    assert_eq!(deleted(&cluster, before_the_topic, 0), []);
    assert_eq!(deleted(&cluster, earlier, 0), [orphan]);
    assert_eq!(deleted(&cluster, mark(&cluster), 0), [expired]);
    cluster.change(Command::DeleteTopic { name: TOPIC.to_owned() });
    assert_eq!(deleted(&cluster, mark(&cluster), 0), [cut, pending]);
}

#[test]
fn a_damaged_manifest_or_backup_proves_nothing() {
    let mut cluster = SampleCluster::new();
    cluster.upload(5);
    // One damaged footer would be salvaged from the one before (rule B15).
    for chunk in [10, 20].map(|end| cluster.extend(end)) {
        cluster.bucket.insert(chunk, Bytes::new());
    }
    assert_eq!(deleted(&cluster, mark(&cluster), 0), []);

    cluster.bucket.insert(cluster.back_up(1, &[1]), Bytes::new());
    cluster.delete_records(20);
    let intact = cluster.back_up(2, &[]);
    let before = cluster.bucket.names();
    let swept = sweep(&mut Sweeper::new(&cluster.bucket, cluster.id()), mark(&cluster), 0);
    assert!(matches!(swept, Err(SweepError::Backup(_))) && cluster.bucket.names() == before);

    deleted(&cluster, mark(&cluster), 2);
    assert_eq!(cluster.bucket.names(), [intact], "the damaged backup has expired");
}

#[test]
fn the_last_backup_stays_with_its_objects_and_keeps_no_later_ones() {
    let mut cluster = SampleCluster::new();
    cluster.extend(10);
    let first = cluster.back_up(100, &[1, 2]);
    cluster.back_up(200, &[1, 3]);
    let later = cluster.extend(20);
    cluster.delete_records(20);

    assert_eq!(deleted(&cluster, mark(&cluster), 199), [later]);
    assert_eq!(deleted(&cluster, mark(&cluster), i64::MAX), [first, cluster.pack(2)]);
}

#[test]
fn settings_can_extend_the_life_of_a_backup_but_never_shorten_it() {
    // The first backup was written with a retention of 100 ms, and the others after that was lowered to 1 ms.
    for (now_ms, retention_ms, keeps_newest, expected) in [
        (50, 1, true, &[1, 3][..]),
        (50, 1, false, &[1]),
        (110, 1, true, &[3]),
        (110, 1, false, &[]),
        (110, 500, false, &[1, 2, 3]),
    ] {
        let cluster = SampleCluster::new();
        for (number, time_ms, expires_ms) in [(1, 10, 110), (2, 20, 21), (3, 30, 31)] {
            let mut backup = cluster.backup(0, &[number.into()]);
            backup.header.label = BackupLabel { number, time_ms, expires_ms };
            cluster.store(&backup);
        }

        let mut sweeper = Sweeper::new(&cluster.bucket, cluster.id());
        let marked = mark(&cluster);
        sweep(&mut sweeper, mark(&cluster), 0).unwrap();
        sweep_with(&mut sweeper, marked, BackupRetention { now_ms, retention_ms, keeps_newest }).unwrap();
        let kept = ready(list_backups(&cluster.bucket, None)).unwrap();
        assert_eq!(Vec::from_iter(kept.iter().map(|backup| backup.label.number)), expected);
        assert_eq!(cluster.bucket.names().len(), 2 * expected.len(), "each backup keeps its own pack");
    }
}

#[test]
fn many_chunks_are_listed_less_often() {
    let cluster = SampleCluster::new();
    (1..=2 * PAGE_OBJECT_COUNT_MAX as u64).for_each(|end| _ = cluster.upload(end));

    let mut sweeper = Sweeper::new(&cluster.bucket, cluster.id());
    let has_listed = [(); 4].map(|()| sweep(&mut sweeper, mark(&cluster), 0).unwrap().chunks.is_some());
    assert_eq!(has_listed, [true, false, false, true]);
}

#[test]
fn a_cluster_on_older_disks_and_its_abandoned_backups_keep_the_chunks_of_each_other() {
    let mut abandoned = SampleCluster::new();
    let mut cluster = abandoned.clone();
    abandoned.extend(10);
    abandoned.extend(20);
    abandoned.back_up(1, &[]);
    cluster.extend(15);
    cluster.back_up(2, &[]);
    cluster.delete_records(15);
    cluster.extend(18);
    assert_eq!(deleted(&cluster, mark(&cluster), 0), []);
}

#[test]
fn a_restored_cluster_deletes_nothing_of_its_predecessor() {
    let mut old = SampleCluster::new();
    old.extend(10);
    old.back_up(1, &[1]);
    old.back_up(2, &[]);
    let mut new = old.restored(2);
    new.change(Command::DeleteTopic { name: TOPIC.to_owned() });
    assert_eq!(deleted(&new, mark(&new), i64::MAX), []);
}

#[test]
#[ignore = "slow: a long search"]
fn late_sweeps_and_late_uploads_harm_no_tier_and_no_backup_and_leave_nothing_behind() {
    for seed in 0..100 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut cluster = SampleCluster::new();
        let bucket = cluster.bucket.clone();
        let mut sweeper = Sweeper::new(&bucket, cluster.id());
        let mut marks = Vec::new();
        let mut uploads = Vec::new();
        for now_ms in 0..100 {
            let tier = cluster.tier();
            let count = random.random_range(1..8);
            match random.random_range(0..20) {
                0..4 => _ = cluster.extend(tier.end.0 + count),
                4..8 => uploads.push(cluster.upload(tier.end.0 + count).1),
                8..10 => uploads.pop().into_iter().for_each(|step| cluster.step(step)),
                10..12 => cluster.delete_records(tier.start.0 + count),
                12 => discard(&mut cluster),
                13..15 => _ = cluster.back_up(now_ms, &[now_ms as u128]),
                15..18 => marks.push(mark(&cluster)),
                _ => marks.pop().into_iter().for_each(|mark| _ = sweep(&mut sweeper, mark, now_ms - 20).unwrap()),
            }

            let kept = ready(list_backups(&bucket, None)).unwrap();
            let of_backups = kept.iter().flat_map(|backup| cluster.faults_of(&ready(backup.read(&bucket)).unwrap()));
            assert_eq!(of_backups.chain(cluster.faults()).next(), None, "seed {seed}, step {now_ms}");
        }

        cluster.extend(cluster.tier().end.0 + 1);
        cluster.back_up(100, &[]);
        sweep(&mut sweeper, mark(&cluster), 100).unwrap();
        for name in bucket.names().into_iter().filter(|name| !matches!(name.kind, ObjectKind::Backup { .. })) {
            let content = bucket.remove(name).unwrap();
            assert!(!cluster.faults().is_empty(), "seed {seed}: nothing needs {name}");
            bucket.insert(name, content);
        }
    }
}
