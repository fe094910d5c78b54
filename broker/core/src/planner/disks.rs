//! Evens out the disks of nodes whose partitions differ in size. A large and a small partition *swap* their nodes, so
//! every node keeps its numbers of replicas and leaders, and the planner has nothing to undo.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::peer::DiskUse;
use ouzel_protocol::{NodeId, PartitionId, TopicId};

use super::{DRIFT, EVEN, PlannedMove, swap_class};
use crate::{Cause, MetadataImage};

/// Swaps in one plan. The next plan measures again.
const SWAP_COUNT_MAX: usize = 8;

/// Returns the swaps that are due if two disks differ by more than `drift` of their size. `uses` must have all nodes
/// that stay. Each swap lowers the sum of the squared stored bytes, each divided by the size of its disk.
pub(super) fn plan(image: &MetadataImage, uses: &BTreeMap<NodeId, DiskUse>, drift: f64) -> Vec<PlannedMove> {
    let Some(mut disks) = Disks::of(image, uses) else { return Vec::new() };
    if disks.spread() <= drift {
        return Vec::new();
    }
    let sizes: BTreeMap<_, _> = uses.values().flat_map(|used| used.largest.iter().copied()).collect();
    let mut classes = classes(image, &sizes);
    let mut moves = Vec::new();
    while moves.len() < 2 * SWAP_COUNT_MAX && disks.spread() > EVEN {
        let swaps = classes.values().flat_map(|assignments| swaps(assignments)).map(|swap| (disks.gain(&swap), swap));
        let Some((_, swap)) = swaps.filter(|(gain, _)| *gain > 0.0).max_by(|a, b| a.0.total_cmp(&b.0)) else { break };
        disks.shift(swap.changes());
        for (partition, nodes) in [(swap.large, swap.to), (swap.small, swap.from)] {
            moves.push(PlannedMove { partition, nodes: nodes.to_vec(), cause: Cause::Disks });
        }
        let members = classes.values_mut().flat_map(BTreeMap::values_mut);
        members.for_each(|members| members.retain(|(_, id)| ![swap.large, swap.small].contains(id)));
    }
    moves
}

/// Returns whether changes of the stored bytes leave the disks well below the threshold of swaps, or no less even.
pub(super) fn tolerate(
    image: &MetadataImage,
    uses: &BTreeMap<NodeId, DiskUse>,
    changes: impl Iterator<Item = (NodeId, f64)>,
) -> bool {
    let Some(mut disks) = Disks::of(image, uses) else { return true };
    let spread = disks.spread();
    let cost = disks.cost();

    disks.shift(changes);
    disks.spread() <= EVEN.midpoint(DRIFT) || (disks.spread() <= spread && disks.cost() <= cost)
}

/// Partitions that may swap, by their nodes, each with its bytes.
type Class<'a> = BTreeMap<&'a [NodeId], BTreeSet<(u64, PartitionId)>>;

/// Returns the partitions of each class. A partition that is not among the largest of a node counts as empty.
fn classes<'a>(image: &'a MetadataImage, sizes: &BTreeMap<PartitionId, u64>) -> BTreeMap<Option<TopicId>, Class<'a>> {
    let mut classes = BTreeMap::<_, Class<'_>>::new();
    for (topic, _, partition) in image.partitions().filter(|(.., partition)| !partition.is_pinned()) {
        let class = classes.entry(swap_class(topic)).or_default();
        let id = partition.partition_id;
        class.entry(image.replicas(partition)).or_default().insert((sizes.get(&id).copied().unwrap_or(0), id));
    }
    classes
}

/// Returns for each two assignments the swaps of a few large partitions of the first with the smallest one of the
/// second.
fn swaps<'a>(assignments: &Class<'a>) -> Vec<Swap<'a>> {
    let mut swaps = Vec::new();
    for ((&from, large), (&to, small)) in
        assignments.iter().flat_map(|one| assignments.iter().map(move |other| (one, other)))
    {
        let Some(&(small_bytes, small)) = small.first().filter(|_| from.len() == to.len()) else { continue };
        let larger = large.iter().rev().take(SWAP_COUNT_MAX).filter(|(bytes, _)| *bytes > 2 * small_bytes);
        swaps.extend(larger.map(|&(bytes, large)| Swap {
            large,
            small,
            from,
            to,
            bytes: (bytes - small_bytes) as f64,
        }));
    }
    swaps
}

/// The partition `large` goes from one assignment to another, and `small` the other way.
#[derive(Clone, Copy)]
struct Swap<'a> {
    large: PartitionId,
    small: PartitionId,
    from: &'a [NodeId],
    to: &'a [NodeId],
    /// The difference of their sizes.
    bytes: f64,
}

struct Disk {
    stored: f64,
    size: f64,
}

struct Disks(BTreeMap<NodeId, Disk>);

impl Swap<'_> {
    /// Returns the nodes whose stored bytes change, with the change.
    fn changes(&self) -> impl Iterator<Item = (NodeId, f64)> {
        let relieved = self.from.iter().filter(|node| !self.to.contains(node)).map(|node| (*node, -self.bytes));
        relieved.chain(self.to.iter().filter(|node| !self.from.contains(node)).map(|node| (*node, self.bytes)))
    }
}

impl Disks {
    fn of(image: &MetadataImage, uses: &BTreeMap<NodeId, DiskUse>) -> Option<Self> {
        let disk = |node| {
            let size = image.traits(node).disk_bytes.filter(|bytes| *bytes > 0)?;
            Some((node, Disk { stored: uses.get(&node)?.stored_bytes as f64, size: size as f64 }))
        };
        image.staying().map(disk).collect::<Option<_>>().map(Self)
    }

    fn cost(&self) -> f64 {
        self.0.values().map(|disk| disk.stored * disk.stored / disk.size).sum()
    }

    /// Returns the difference between the fullest and the emptiest disk, as a share of their sizes.
    fn spread(&self) -> f64 {
        let shares = || self.0.values().map(|disk| disk.stored / disk.size);
        shares().fold(0.0, f64::max) - shares().fold(f64::MAX, f64::min)
    }

    /// Returns by how much a swap lowers the cost. The swap counts as half as large again, so that partitions which
    /// grow and shrink do not swap back.
    fn gain(&self, swap: &Swap<'_>) -> f64 {
        let gain = |(node, change): (NodeId, f64)| {
            self.0.get(&node).map_or(f64::MIN, |disk| -change * (disk.stored + 0.75 * change) / disk.size)
        };
        swap.changes().map(gain).sum()
    }

    fn shift(&mut self, changes: impl Iterator<Item = (NodeId, f64)>) {
        changes.for_each(|(node, change)| _ = self.0.entry(node).and_modify(|disk| disk.stored += change));
    }
}
