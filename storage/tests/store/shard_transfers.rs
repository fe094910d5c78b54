//! Rule J16: two shards hand a partition back and forth, and append to it in between. Power cuts and kills strike at
//! any moment.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::{Incarnation, Offset, PartitionId, ShardIndex, parse_header};
use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{ALIGN, Shard};
use ouzel_storage::format::commit::{EntryKind, parse_commit};
use ouzel_storage::{
    AssignedIds, CommittedStart, LossPolicy, PartitionConfig, RecoveryProgress, Store, recover, recover_with_policy,
    remove_old_journals,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::returns::{batch, config, partition_config};

const ID: PartitionId = PartitionId(0);

/// The facts that outlive a crash.
#[derive(Clone, Copy, Default)]
struct Metadata {
    incarnation: u64,
    committed: Option<CommittedStart>,
    owner: usize,
    /// The offsets that are known to be durable.
    log_start: u64,
    end: u64,
}

async fn start(shard: &Shard, metadata: &RefCell<Metadata>) -> Vec<Store> {
    metadata.borrow_mut().incarnation += 1;
    let Metadata { incarnation: number, committed, owner, .. } = *metadata.borrow();
    let (data, incarnation) = (Path::new("/data"), Incarnation(number));
    let live = BTreeMap::from([(ID, partition_config())]);
    let recovered = recover(shard, data, &config(), committed, &live, AssignedIds { next: PartitionId(1) }).await;
    let mut found = recovered.expect("recovered").partitions.remove(&ID);
    let mut stores = Vec::new();
    for index in 0..2 {
        let own = Vec::from_iter(found.take_if(|_| index == owner).map(|found| (found, partition_config())));
        let id = 2 * number + index as u64;
        let store = Store::create(shard, data, ShardIndex(index as u16), incarnation, id, config(), own).await;
        stores.push(store.expect("created"));
    }
    shard.fs().sync_dir(Path::new("/")).await.expect("synced");
    metadata.borrow_mut().committed = Some(CommittedStart { incarnation, shards: 2 });
    stores.iter().for_each(Store::begin);
    remove_old_journals(shard, data, incarnation).await.expect("retired");
    stores
}

async fn check(store: &Store, known: Metadata) {
    let (log_start, end) = (store.log_start(ID).expect("open").0, store.end_offset(ID).expect("open").0);
    assert!(log_start >= known.log_start && end >= known.end, "the partition has only {log_start}..{end}");
    for offset in log_start..end {
        let read = store.fetch(ID, Offset(offset), 1, true).await.expect("readable").concat();
        assert!(read == batch(1, offset), "the batch at offset {offset} has changed");
    }
}

/// Starts the stores, and hands the partition over until the crash.
async fn live(shard: Shard, metadata: Rc<RefCell<Metadata>>, mut rng: SmallRng) {
    let stores = start(&shard, &metadata).await;
    loop {
        let known = *metadata.borrow();
        let (old, new) = (&stores[known.owner], &stores[1 - known.owner]);
        check(old, known).await;
        let from = old.end_offset(ID).expect("open").0;
        let end = from + rng.random_range(0..3) * rng.random_range(0..40);
        for batch in (from..end).map(|offset| batch(1, offset)) {
            old.apply(ID, &parse_header(&batch).expect("own batch"), &batch, None).await.expect("applied");
        }
        old.flush().await.expect("flushed");
        metadata.borrow_mut().end = end;
        let log_start = old.advance_log_start(ID, Offset(end.saturating_sub(rng.random_range(0..60)))).await;
        metadata.borrow_mut().log_start = log_start.expect("raised").0;

        metadata.borrow_mut().owner = 1 - known.owner;
        let released = old.release(&[ID]).await.expect("released");
        new.adopt(released.into_iter().map(|state| (state, partition_config())).collect()).await.expect("adopted");
        old.forget(&[ID]).await.expect("forgotten");
    }
}

#[test]
fn a_partition_that_changes_its_shard_keeps_its_records_after_any_crash() {
    for seed in 1..=40 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (disk, metadata) = (SimDisk::new(seed), Rc::default());
        for _ in 0..8 {
            let crash = if rng.random_ratio(1, 4) { SimDisk::kill_after } else { SimDisk::cut_power_after };
            crash(&disk, rng.random_range(1..1_500));
            let fork = SmallRng::seed_from_u64(rng.random());
            let outcome = run_sim(rng.random(), disk.clone(), |shard| live(shard, Rc::clone(&metadata), fork));
            assert!(matches!(outcome, SimOutcome::PowerCut | SimOutcome::Killed), "seed {seed}: {outcome:?}");
        }
    }
}

#[test]
fn the_old_shard_does_not_hide_that_the_journal_of_the_new_one_is_lost() {
    async fn scenario(shard: Shard) {
        let metadata = RefCell::default();
        let stores = start(&shard, &metadata).await;
        let batch = batch(1, 0);
        stores[0].apply(ID, &parse_header(&batch).expect("own batch"), &batch, None).await.expect("applied");
        let released = stores[0].release(&[ID]).await.expect("released").remove(0);
        stores[1].adopt(vec![(released, partition_config())]).await.expect("adopted");
        stores[0].forget(&[ID]).await.expect("forgotten");
        for store in stores {
            store.close().await.expect("closed");
        }

        let data = Path::new("/data");
        shard.fs().remove_dir_all(&data.join("journals/0000000000000001-0001")).await.expect("removed");
        let live = BTreeMap::from([(ID, partition_config())]);
        let assigned = AssignedIds { next: PartitionId(1) };
        let committed = metadata.borrow().committed;
        let progress = RecoveryProgress::default();
        let found =
            recover_with_policy(&shard, data, &config(), committed, &live, assigned, LossPolicy::SetAside, &progress)
                .await;
        let report = found.expect("recovered").report;
        assert_eq!(Vec::from_iter(report.lost.iter().map(|lost| lost.partition)), [ID]);
        assert_eq!(report.orphans, [data.join("partitions/0000000000000000")]);
    }
    assert!(matches!(run_sim(1, SimDisk::new(1), scenario), SimOutcome::Done(())));
}

#[test]
fn damage_to_the_journal_of_the_old_shard_is_not_a_loss_for_a_transferred_partition() {
    async fn scenario(shard: Shard, disk: SimDisk, old: usize) {
        let metadata = RefCell::new(Metadata { owner: old, ..Metadata::default() });
        let stores = start(&shard, &metadata).await;
        let new = 1 - old;
        let first = batch(1, 0);
        stores[old].apply(ID, &parse_header(&first).expect("own batch"), &first, None).await.expect("applied");

        let released = stores[old].release(&[ID]).await.expect("released").remove(0);
        stores[new].adopt(vec![(released, partition_config())]).await.expect("adopted");
        stores[old].forget(&[ID]).await.expect("forgotten");

        let second = batch(1, 1);
        stores[new].apply(ID, &parse_header(&second).expect("own batch"), &second, None).await.expect("applied");
        stores[new].flush().await.expect("flushed");
        for store in stores {
            store.close().await.expect("closed");
        }

        // Without its drop, the old journal still appears to hold the partition.
        let data = Path::new("/data");
        zero_commit_with_drop(&disk, &data.join(format!("journals/0000000000000001-{old:04x}")));

        let live = BTreeMap::from([(ID, partition_config())]);
        let assigned = AssignedIds { next: PartitionId(1) };
        let committed = metadata.borrow().committed;
        let progress = RecoveryProgress::default();
        let found =
            recover_with_policy(&shard, data, &config(), committed, &live, assigned, LossPolicy::SetAside, &progress)
                .await;
        let found = found.expect("recovered");
        assert_eq!(found.report.given_up.len(), 1, "the damage is reported");
        assert_eq!(found.partitions[&ID].end_offset, Offset(2));
        assert_eq!(found.report.lost, [], "after a transfer from shard {old}");
    }

    // Journals are replayed in shard order, so the outdated state may come first or last.
    for old in 0..2 {
        let disk = SimDisk::new(1);
        let outcome = run_sim(1, disk.clone(), |shard| scenario(shard, disk.clone(), old));
        assert!(matches!(outcome, SimOutcome::Done(())));
    }
}

#[test]
fn a_damaged_journal_of_the_old_shard_does_not_touch_the_segments_of_a_transferred_partition() {
    const END: u64 = 40;

    /// Transfers the partition, and lets the new shard delete all segments that the old one knew.
    async fn transfer(shard: Shard, old: usize, is_closed: bool) {
        let stores = start(&shard, &RefCell::new(Metadata { owner: old, ..Metadata::default() })).await;
        let new = &stores[1 - old];
        for batch in (0..END).map(|offset| batch(1, offset)) {
            stores[old].apply(ID, &parse_header(&batch).expect("own batch"), &batch, None).await.expect("applied");
        }
        let released = stores[old].release(&[ID]).await.expect("released").remove(0);
        new.adopt(vec![(released, partition_config())]).await.expect("adopted");
        stores[old].forget(&[ID]).await.expect("forgotten");
        new.advance_log_start(ID, Offset(END)).await.expect("raised");

        // Give the witness time to record the drop.
        shard.sleep(Duration::from_secs(60)).await;
        if is_closed {
            for store in stores {
                store.close().await.expect("closed");
            }
        }
    }

    // After a crash, the old shard's checkpoint still has the partition. After a clean stop, only its entries do.
    for (old, is_closed) in [(0, false), (1, false), (0, true), (1, true)] {
        let disk = SimDisk::new(1);
        assert!(matches!(run_sim(1, disk.clone(), |shard| transfer(shard, old, is_closed)), SimOutcome::Done(())));
        let data = Path::new("/data");
        zero_commit_with_drop(&disk, &data.join(format!("journals/0000000000000001-{old:04x}")));
        let files = || disk.read_dir(&data.join("partitions/0000000000000000")).expect("listed");
        let before = files();

        let outcome = run_sim(2, disk.clone(), async |shard| {
            let live = BTreeMap::from([(ID, PartitionConfig { is_repairable: false, ..partition_config() })]);
            let assigned = AssignedIds { next: PartitionId(1) };
            let committed = Some(CommittedStart { incarnation: Incarnation(1), shards: 2 });
            let progress = RecoveryProgress::default();
            recover_with_policy(&shard, data, &config(), committed, &live, assigned, LossPolicy::Accept, &progress)
                .await
        });
        let SimOutcome::Done(found) = outcome else { panic!("the recovery did not end") };
        let found = found.unwrap_or_else(|error| panic!("shard {old}, closed: {is_closed}: {error}"));
        assert_eq!(found.report.given_up.len(), 1, "the damage is reported");
        assert_eq!(found.report.lost, []);
        assert_eq!(found.partitions[&ID].end_offset, Offset(END));
        assert_eq!(files(), before, "shard {old}, closed: {is_closed}");
    }
}

/// Overwrites the commit in which a journal drops the partition with zeros.
fn zero_commit_with_drop(disk: &SimDisk, journal: &Path) {
    for name in disk.read_dir(journal).expect("listed").into_iter().filter(|name| name.ends_with(".journal")) {
        let path = journal.join(name);
        let bytes = disk.read_file(&path).expect("there");
        for position in (0..bytes.len()).step_by(ALIGN) {
            let Ok(commit) = parse_commit(&bytes[position..]) else { continue };
            if commit.entries().flatten().any(|(entry, _)| entry.kind == EntryKind::Drop) {
                for (at, byte) in bytes.iter().enumerate().skip(position).take(commit.padded_bytes()) {
                    disk.corrupt(&path, at as u64, *byte).expect("in the file");
                }
                return;
            }
        }
    }
    panic!("no commit drops the partition");
}
