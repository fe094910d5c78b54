//! Lists the steps that would even out the traffic. In a step, a busy partition takes another place. A quiet partition,
//! its *partner*, may go the other way, so that the counts stay even.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, TopicId};

use super::loads::{ByServer, Level, Loads, Server, mean};
use crate::balance::only_in;
use crate::metadata::{Groups, rotation};
use crate::planner::layout::{Layout, Place, are_alike};
use crate::planner::swap_class;
use crate::planner::usage::Sizes;
use crate::{Partition, Topic};

/// Busy partitions whose steps are listed.
const BUSY_COUNT_MAX: usize = 64;
/// Partners of other topics that each place offers.
const PARTNER_COUNT_MAX: usize = 3;
/// A partner's traffic in relation to the busy partition. Noise would swap more similar ones back and forth.
const PARTNER_SHARE_MAX: f64 = 0.6;
/// The bytes per second by which equally quiet partners may differ. The smaller one is then the better one.
const QUIET_RATE: f64 = 16.0 * 1024.0;
/// A step copies at most the bytes of which it relieves a node in this time: twice the default retention.
const PAYBACK_SECONDS_MAX: f64 = 14.0 * 24.0 * 3_600.0;

/// A partition with its topic.
pub(super) type TopicPartition<'a> = (&'a Topic, &'a Partition);
/// The busy partition and then its partner, each with its target.
type Targets<'a> = Vec<(TopicPartition<'a>, Place)>;

/// See the module.
pub(super) struct Step<'a> {
    pub(super) targets: Targets<'a>,
    pub(super) relieved: Server,
    /// Set for a swap of two partitions that the counts cannot tell apart.
    pub(super) keeps_counts: bool,
    copy_bytes: u64,
    copy_count: usize,
    gain: f64,
}

/// The possible partners in one place.
struct Partners<'a> {
    /// The quietest partition of each class.
    of_classes: BTreeMap<Option<TopicId>, TopicPartition<'a>>,
    /// A few of those. Small topics come first, because their own counts allow more places.
    for_any_class: Vec<TopicPartition<'a>>,
}

/// Returns the steps that help in every sample. Those that copy least come first.
pub(super) fn list<'a>(layout: &Layout<'a>, loads: &Loads<'_>, sizes: &Sizes<'_>) -> Vec<Step<'a>> {
    let busiest = busiest(layout, loads);
    if busiest.is_empty() {
        return Vec::new();
    }

    let partners = partners(layout, loads, sizes);
    let mut steps = Vec::new();
    for busy in busiest {
        let alone = places(layout, loads.level, busy.1).into_iter().map(|place| vec![(busy, place)]);
        let rate_max = PARTNER_SHARE_MAX * loads.of_partition(busy.1.partition_id);
        let is_quiet = |(_, partner): &TopicPartition<'_>| loads.of_partition(partner.partition_id) <= rate_max;
        let partners = partners.iter().flat_map(|in_place| in_place.of(busy.0)).filter(is_quiet);
        let swaps = partners.flat_map(|partner| swaps(layout, loads.level, busy, partner));
        steps.extend(alone.chain(swaps).filter_map(|targets| Step::judge(layout, loads, sizes, targets)));
    }

    steps.sort_by_key(|step| {
        (step.copy_bytes, step.copy_count, !step.keeps_counts, Reverse(step.gain as u128), step.targets.len())
    });
    steps
}

impl<'a> Step<'a> {
    fn judge(layout: &Layout<'_>, loads: &Loads<'_>, sizes: &Sizes<'_>, targets: Targets<'a>) -> Option<Self> {
        let mut changes = ByServer::new();
        let mut copy_bytes = 0;
        let mut copy_count = 0;
        for ((_, partition), place) in &targets {
            loads.add(&mut changes, partition.partition_id, &layout.place(partition), -1.0);
            loads.add(&mut changes, partition.partition_id, place, 1.0);
            copy_bytes = sizes.of_move(partition, &place.nodes)?.saturating_add(copy_bytes);
            copy_count += only_in(&place.nodes, layout.image.replicas(partition)).count();
        }

        let relieved = loads.relieved(&changes)?;
        let gain = loads.gain(&changes);
        let pays_back = copy_bytes as f64 <= -mean(&changes[&relieved]) * PAYBACK_SECONDS_MAX;
        let keeps_counts = matches!(&targets[..], [(busy, place), (partner, _)]
            if swap_class(busy.0) == swap_class(partner.0) && are_alike(&place.nodes, layout.nodes(partner.1)));
        (gain > 0.0 && pays_back).then_some(Self { targets, relieved, keeps_counts, copy_bytes, copy_count, gain })
    }
}

impl<'a> Partners<'a> {
    fn of(&self, topic: &Topic) -> impl Iterator<Item = TopicPartition<'a>> {
        let class = swap_class(topic);
        let others = self.for_any_class.iter().filter(move |(other, _)| swap_class(other) != class);
        self.of_classes.get(&class).into_iter().chain(others).copied()
    }
}

/// Returns the busiest partitions of the overloaded servers.
fn busiest<'a>(layout: &Layout<'a>, loads: &Loads<'_>) -> Vec<TopicPartition<'a>> {
    let mut busiest = Vec::new();
    for (topic, _, partition) in loads.histories.keys().filter_map(|id| layout.image.locate(*id)) {
        let is_overloaded = |server| loads.overloaded.contains_key(&server);
        if may_move(loads.level, partition) && loads.servers(&layout.place(partition)).any(is_overloaded) {
            busiest.push((&**topic, partition));
        }
    }

    busiest.sort_by_cached_key(|(_, partition)| Reverse(loads.of_partition(partition.partition_id) as u64));
    busiest.truncate(BUSY_COUNT_MAX);
    busiest
}

fn partners<'a>(layout: &Layout<'a>, loads: &Loads<'_>, sizes: &Sizes<'_>) -> Vec<Partners<'a>> {
    let rank = |(topic, partition): &TopicPartition<'_>| {
        ((loads.of_partition(partition.partition_id) / QUIET_RATE) as u64, topic.partitions.len(), sizes.of(partition))
    };
    let mut places = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (topic, _, partition) in layout.image.partitions().filter(|(.., one)| may_move(loads.level, one)) {
        let place = (layout.nodes(partition), (loads.level == Level::Shards).then(|| layout.slot(partition)));
        let partner = (&**topic, partition);
        let best = places.entry(place).or_default().entry(swap_class(topic)).or_insert(partner);
        *best = std::cmp::min_by_key(*best, partner, rank);
    }

    let of_place = |of_classes: BTreeMap<_, TopicPartition<'a>>| {
        let mut for_any_class = Vec::from_iter(of_classes.values().copied().filter(|(topic, _)| !topic.is_internal()));
        for_any_class.sort_by_cached_key(rank);
        for_any_class.truncate(PARTNER_COUNT_MAX);
        Partners { of_classes, for_any_class }
    };
    places.into_values().map(of_place).collect()
}

/// Returns whether a partition may move. A pin names only its nodes.
fn may_move(level: Level, partition: &Partition) -> bool {
    level == Level::Shards || !partition.is_pinned()
}

/// Returns the places that a partition can take without a partner.
fn places(layout: &Layout<'_>, level: Level, partition: &Partition) -> Vec<Place> {
    let Place { mut nodes, slot } = layout.place(partition);
    if level == Level::Shards {
        return (0..layout.image.slot_count(&nodes)).map(|slot| Place { nodes: nodes.clone(), slot }).collect();
    }

    let mut groups = Groups::of(layout.image, nodes.len(), &BTreeSet::new()).groups;
    nodes.sort_unstable();
    groups.insert(nodes);
    let assignments = groups.iter().flat_map(|group| group.iter().map(|leader| rotation(group, *leader, false)));
    assignments.map(|nodes| Place { nodes, slot }).collect()
}

/// Returns the ways in which two partitions can swap their slots, their nodes, or only their leaders.
fn swaps<'a>(
    layout: &Layout<'_>,
    level: Level,
    busy: TopicPartition<'a>,
    partner: TopicPartition<'a>,
) -> Vec<Targets<'a>> {
    let own = layout.nodes(busy.1);
    let other = layout.nodes(partner.1);
    let slots = [layout.slot(busy.1), layout.slot(partner.1)];
    let targets = |nodes: [Vec<NodeId>; 2], slots: [u16; 2]| {
        let places = nodes.into_iter().zip(slots).map(|(nodes, slot)| Place { nodes, slot });
        Vec::from_iter([busy, partner].into_iter().zip(places))
    };
    if level == Level::Shards {
        let may_swap = own[0] == other[0] && slots[0] != slots[1];
        return Vec::from_iter(may_swap.then(|| targets([own.to_vec(), other.to_vec()], [slots[1], slots[0]])));
    }

    let mut swaps = Vec::new();
    if own.len() == other.len() && !are_alike(own, other) {
        swaps.push(targets([other.to_vec(), own.to_vec()], slots));
    }
    if own[1..].contains(&other[0]) && other[1..].contains(&own[0]) {
        swaps.push(targets([rotation(own, other[0], false), rotation(other, own[0], false)], slots));
    }
    swaps
}
