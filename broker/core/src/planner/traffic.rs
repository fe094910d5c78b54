//! Evens out the traffic of the nodes, and then of their shards (`docs/design/moves.md`).
//!
//! The plans by count never see the traffic, and a step is taken only if they have no move after it. So they cannot
//! undo it, even if the load ends or a report is lost. `loads.rs` keeps the steps from undoing each other.

mod loads;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::NodeId;
use ouzel_protocol::units::human_bytes;

use super::layout::{Layout, Place};
use super::usage::{Sizes, Usage};
use super::{DRIFT, EVEN, ExplainedMove, PlannedMove, Planner, disks, plan_nodes, reasons, slots, space};
use crate::balance::only_in;
use crate::{Cause, MetadataImage};
use loads::{Histories, Level, Loads, Server, mean};
use steps::{Step, TopicPartition};

/// Steps that one plan may have. Each looks at all partitions, so a large cluster needs more plans.
const STEP_COUNT_MIN: usize = 4;
const STEP_COUNT_MAX: usize = 32;
/// Partitions that the checks of one plan may count. After that, it takes only the steps that need no check.
const CHECKED_COUNT_MAX: usize = 400_000;
/// The fixed cost of a check, in partitions.
const CHECK_COST: usize = 100;

/// The reason why no plan can use the traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum TrafficError {
    #[error("node {0} did not respond in time; try again")]
    Silent(NodeId),
    #[error("node {0} has not measured traffic for a full balance.window.ms yet")]
    Unmeasured(NodeId),
    #[error("node {0} is in maintenance")]
    Maintenance(NodeId),
}

/// Returns the mean bytes per second of each node that stays, after these moves.
pub fn of_nodes(
    image: &MetadataImage,
    usage: &Usage,
    moves: &[ExplainedMove],
) -> Result<BTreeMap<NodeId, u64>, TrafficError> {
    let histories = histories(image, usage)?;
    let target = |one: &ExplainedMove| (one.planned.partition, Place { nodes: one.planned.nodes.clone(), slot: 0 });
    let loads = Loads::new(&Layout { image, targets: moves.iter().map(target).collect() }, &histories, Level::Nodes);
    Ok(image.staying().map(|node| (node, mean(&loads.of(Server { node, shard: None })) as u64)).collect())
}

/// Returns the moves that are due. No partition may be moving.
pub(super) fn plan(image: &MetadataImage, usage: &Usage) -> Vec<ExplainedMove> {
    let Ok(histories) = histories(image, usage) else { return Vec::new() };
    let sizes = Sizes::new(image, usage);
    let layout = Layout::of(image);
    let none = BTreeSet::new();
    for level in [Level::Nodes, Level::Shards] {
        if steps::list(&layout, &Loads::new(&layout, &histories, level), &sizes).is_empty() {
            continue;
        }

        // New topics may have left the counts uneven (`docs/design/moves.md`). Any move makes their moves due, so they
        // go first.
        let by_count = super::plan(image, &none, Some(DRIFT));
        if !by_count.is_empty() {
            return reasons::explain(image, usage, by_count);
        }

        let drift = if plan_nodes(&layout, &none, Some(EVEN)).is_empty() { EVEN } else { DRIFT };
        let moves = Search { usage, sizes: &sizes, level, drift, checked_count: 0 }.run(image, &histories);
        if !moves.is_empty() {
            return moves;
        }
    }
    Vec::new()
}

fn histories(image: &MetadataImage, usage: &Usage) -> Result<Histories, TrafficError> {
    for node in image.staying() {
        if image.is_in_maintenance(node) {
            return Err(TrafficError::Maintenance(node));
        }
        if !usage.disks.contains_key(&node) {
            return Err(TrafficError::Silent(node));
        }
        if !usage.traffic.contains_key(&node) {
            return Err(TrafficError::Unmeasured(node));
        }
    }

    let mut histories = Histories::new();
    usage.traffic.values().flatten().for_each(|(id, traffic)| histories.entry(*id).or_default().merge(traffic));
    Ok(histories)
}

/// The search for the plan of one level.
struct Search<'a> {
    usage: &'a Usage,
    sizes: &'a Sizes<'a>,
    level: Level,
    /// The strictest threshold at which the plan by count has no move now.
    drift: f64,
    checked_count: usize,
}

impl Search<'_> {
    /// Takes the cheapest allowed step, again and again. All steps of one partition become one move.
    fn run(mut self, image: &MetadataImage, histories: &Histories) -> Vec<ExplainedMove> {
        let mut layout = Layout::of(image);
        let mut reasons = BTreeMap::new();
        for _ in 0..(CHECKED_COUNT_MAX / image.partition_count()).clamp(STEP_COUNT_MIN, STEP_COUNT_MAX) {
            let loads = Loads::new(&layout, histories, self.level);
            let mut steps = steps::list(&layout, &loads, self.sizes).into_iter();
            let Some((next, step)) = steps.find_map(|step| Some((self.take(&layout, &step)?, step))) else { break };

            layout = next;
            for (((_, partition), _), reason) in step.targets.iter().zip(explain(image, &loads, &step)) {
                reasons.entry(partition.partition_id).or_insert(reason);
            }
        }

        let explained = |(partition, Place { nodes, slot })| {
            let cause = if self.level == Level::Nodes { Cause::Balance } else { Cause::Cores { slot } };
            ExplainedMove {
                reason: reasons.remove(&partition).expect("each step has its reasons"),
                copy_bytes: image.locate(partition).and_then(|(.., located)| self.sizes.of_move(located, &nodes)),
                planned: PlannedMove { partition, nodes, cause },
            }
        };
        layout.targets.into_iter().map(explained).collect()
    }

    /// Returns the layout after a step, if the disks and the counts allow it.
    fn take<'a>(&mut self, layout: &Layout<'a>, step: &Step<'_>) -> Option<Layout<'a>> {
        if !step.keeps_counts && self.checked_count >= CHECKED_COUNT_MAX {
            return None;
        }

        let mut next = layout.clone();
        step.targets.iter().for_each(|((_, partition), place)| next.put(partition, place.clone()));
        (self.suits_disks(&next) && (step.keeps_counts || self.suits_counts(&next, step))).then_some(next)
    }

    /// Returns whether all new replicas fit before any old one is deleted, and leave the disks even.
    fn suits_disks(&self, layout: &Layout<'_>) -> bool {
        let image = layout.image;
        let mut arriving = BTreeMap::<NodeId, f64>::new();
        let mut changes = Vec::new();
        for (.., partition) in layout.targets.keys().filter_map(|id| image.locate(*id)) {
            let bytes = self.sizes.of(partition).unwrap_or(0) as f64;
            let from = image.replicas(partition);
            let to = layout.nodes(partition);
            only_in(to, from).for_each(|node| *arriving.entry(node).or_default() += bytes);
            changes.extend(only_in(from, to).map(|node| (node, -bytes)));
        }

        let room = |node| self.usage.reports.get(node).and_then(space::room).unwrap_or(0) as f64;
        let fits = arriving.iter().all(|(node, bytes)| room(node) > *bytes);
        fits && disks::tolerate(image, &self.usage.disks, changes.into_iter().chain(arriving))
    }

    /// Returns whether the plan by count has no move in a layout. Most steps fail the cheap check of their own topics.
    fn suits_counts(&mut self, layout: &Layout<'_>, step: &Step<'_>) -> bool {
        let none = BTreeSet::new();
        for ((topic, _), _) in &step.targets {
            self.checked_count += CHECK_COST + topic.partitions.len();
            let is_even = match self.level {
                Level::Nodes => Planner::new(layout, &none).is_even(topic, self.drift),
                Level::Shards => slots::is_even(layout, topic),
            };
            if !is_even {
                return false;
            }
        }

        self.checked_count += layout.image.partition_count();
        match self.level {
            Level::Nodes => plan_nodes(layout, &none, Some(self.drift)).is_empty(),
            Level::Shards => slots::plan(layout).is_empty(),
        }
    }
}

/// Returns the reasons for the busy partition of a step, and for its partner.
fn explain(image: &MetadataImage, loads: &Loads<'_>, step: &Step<'_>) -> [String; 2] {
    let (topic, busy): TopicPartition<'_> = step.targets[0].0;
    let (_, index, _) = image.locate(busy.partition_id).expect("a step has a partition");
    let server = step.relieved;
    let rates = [mean(&loads.of(server)), mean(&loads.overloaded[&server]), loads.of_partition(busy.partition_id)];
    let [load, share, own] = rates.map(|rate| human_bytes(rate as u64));
    [
        format!(
            "{server} has {load}/s of traffic, but its fair share is {share}/s; this partition accounts for {own}/s"
        ),
        format!("swaps with the busy partition {}-{index} to keep partition counts even", topic.name),
    ]
}
