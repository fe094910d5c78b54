//! Damage to the segments of replicated partitions, and the wait for its repair.

use std::ops::Range;
use std::path::{Path, PathBuf};

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sim::SimDisk;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::events;
use super::nodes::Cluster;

/// The only node whose segments rot at random, so that every record keeps a sound replica.
pub(super) const ROTTING_NODE: usize = 0;
const BLOCK: usize = 4096;

/// Flips a bit in a segment or its side file, or puts zeros into a block or into the whole file.
pub(super) fn strike(cluster: &Cluster, rng: &mut SmallRng) {
    let Some(image) = cluster.nodes.shards().first().map(|shard| shard.image()) else { return };
    let disk = cluster.world.disk(cluster.machines[ROTTING_NODE]);
    // The last segment may have the only replica of an entry that is not applied (rule J15).
    let spared = usize::from(cluster.sizes[ROTTING_NODE].store.direct_write_bytes_min < usize::MAX);
    let mut paths = Vec::new();
    for (_, _, partition) in image.partitions().filter(|(_, _, partition)| partition.set.is_some()) {
        paths.extend(segments(&disk, partition.partition_id).into_iter().rev().skip(spared));
    }
    let Some(segment) = paths.choose(rng) else { return };
    let path = if rng.random_ratio(1, 8) { segment.with_extension("check") } else { segment.clone() };
    let Some(last) = disk.read_file(&path).unwrap_or_default().iter().rposition(|byte| *byte != 0) else { return };
    let at = rng.random_range(0..=last);
    match rng.random_range(0..4) {
        0 => zero(&disk, &path, 0..last + 1),
        1 => zero(&disk, &path, at / BLOCK * BLOCK..(at / BLOCK + 1) * BLOCK),
        _ => flip(&disk, &path, at, 1 << rng.random_range(0..8)),
    }
}

/// Returns the segment files of a partition, oldest first.
pub(super) fn segments(disk: &SimDisk, id: PartitionId) -> Vec<PathBuf> {
    let parent = Path::new("/data/partitions");
    let copies = disk.read_dir(parent).unwrap_or_default().into_iter();
    let last = copies.filter(|name| name.starts_with(&format!("{:016x}", id.0))).max();
    let Some(directory) = last.map(|name| parent.join(name)) else { return Vec::new() };
    let names = disk.read_dir(&directory).unwrap_or_default().into_iter();
    names.filter(|name| name.ends_with(".segment")).map(|name| directory.join(name)).collect()
}

pub(super) fn flip(disk: &SimDisk, path: &Path, at: usize, mask: u8) {
    events::count(events::ROT, 1);
    tracing::info!(path = %path.display(), at, "a bit flips");
    disk.corrupt(path, at as u64, mask).expect("the file has this byte");
}

pub(super) fn zero(disk: &SimDisk, path: &Path, range: Range<usize>) {
    events::count(events::ROT, 1);
    tracing::info!(path = %path.display(), ?range, "bytes become zeros");
    let bytes = disk.read_file(path).expect("the file exists");
    for (at, byte) in bytes.iter().enumerate().take(range.end).skip(range.start) {
        disk.corrupt(path, at as u64, *byte).expect("the file has this byte");
    }
}

/// Lets every node check all of its records at once.
pub(super) fn scrub(cluster: &mut Cluster) {
    let mut scrubs = Vec::new();
    for shard in cluster.nodes.shards() {
        let store = shard.store();
        let ids: Vec<_> = shard.image().partitions().map(|(_, _, partition)| partition.partition_id).collect();
        scrubs.push(shard.spawn(async move {
            for id in ids {
                let mut from = Offset::ZERO;
                while let Ok(Some(next)) = store.scrub(id, from, 1 << 20).await {
                    from = next;
                }
            }
        }));
    }
    for mut scrub in scrubs {
        assert!(cluster.world.run_until(super::nodes::PATIENCE, || scrub.try_recv().is_some()), "a scrub does not end");
    }
}

/// Finds all damage, and runs until it is repaired.
pub(super) fn await_repairs(cluster: &mut Cluster) {
    scrub(cluster);
    cluster.expect(|cluster| {
        let damage = cluster.nodes.shards().iter().find_map(|shard| shard.store().damaged_ranges().pop());
        damage.map(|damage| format!("{damage:?} is not repaired"))
    });
}
