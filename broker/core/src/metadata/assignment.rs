//! Lists of nodes that somebody names for a partition: their checks, and the sets that they need.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::{NodeId, PartitionId, SetId, ShardIndex};

use super::{MetadataImage, Pin, Placement, Record, ReplicaSet, Topic, placement};
use crate::error::MetadataError;
use crate::limits;

/// The nodes of an assignment in their order, and its slot.
pub(super) type Place<'a> = (&'a [NodeId], u16);

impl MetadataImage {
    /// Appends a node to a list of two or four, as an even factor is rounded up. Leaves an invalid list to the checks.
    ///
    /// Prefers a node that is up, then one in another rack, then the last of the partition's `present` nodes, which
    /// needs no copying. Otherwise takes the next node by id, so that even lists stay even.
    pub fn round_up_assignment(&self, nodes: &mut Vec<NodeId>, present: &[NodeId], down: &BTreeSet<NodeId>) {
        if !matches!(nodes.len(), 2 | 4) || !nodes.iter().all(|node| self.members.contains_key(node)) {
            return;
        }
        let rank = |node: &NodeId| {
            let position = present.iter().position(|holder| holder == node);
            (down.contains(node), self.rack_mates(*node, nodes), Reverse(position), Some(node) < nodes.last())
        };
        let spare = self.staying().filter(|node| self.nodes.contains_key(node) && !nodes.contains(node));
        let added = spare.min_by_key(rank);
        nodes.extend(added);
    }

    /// Checks that a partition can get these nodes.
    pub fn check_new_assignment(&self, nodes: &[NodeId]) -> Result<(), MetadataError> {
        self.check_assignment(nodes)?;
        match nodes.iter().find(|node| self.traits(**node).departure.is_some()) {
            Some(node) => Err(refusal(nodes, format!("node {node} is drained"))),
            None => Ok(()),
        }
    }

    pub(super) fn check_assignment(&self, nodes: &[NodeId]) -> Result<(), MetadataError> {
        let is_known = |node: &&NodeId| self.nodes.contains_key(node) && self.members.contains_key(node);
        let detail = if let Some(node) = nodes.iter().find(|node| !is_known(node)) {
            format!("no such broker is registered: {node}")
        } else if nodes.iter().collect::<BTreeSet<_>>().len() < nodes.len() {
            "a broker appears more than once".to_owned()
        } else if !matches!(nodes.len(), 1 | 3 | 5) {
            "a partition can have 1 to 5 replicas, and a list of 2 or 4 needs one more node in the cluster, because \
             writes are committed by a majority"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(refusal(nodes, detail))
    }

    /// Places the next partitions on these nodes. The caller has created the sets of [`Self::sets_of_assigned`].
    pub(super) fn place_assigned(
        &self,
        topic: Option<&Topic>,
        named: &[Vec<NodeId>],
        down: &BTreeSet<NodeId>,
    ) -> Result<Vec<Placement>, MetadataError> {
        let replicas = self.rounded_up(named, down);
        replicas.iter().try_for_each(|nodes| self.check_new_assignment(nodes))?;
        for nodes in named {
            if nodes.len() != named[0].len() {
                return Err(refusal(
                    nodes,
                    format!(
                        "all partitions need the same number of replicas, and the first partition has {}",
                        named[0].len()
                    ),
                ));
            }
        }
        self.check_set_count(std::iter::empty())?;
        let known = self.sets_by_place();
        let place = |(id, (nodes, slot)): (u64, Place<'_>)| {
            let set = known.get(&(nodes, slot)).copied();
            let (leader, slot) = if set.is_some() { (None, 0) } else { (Some(nodes[0]), slot) };
            Placement {
                partition_id: PartitionId(id),
                shard: ShardIndex(slot),
                leader,
                set,
                pin: Pin::for_count(named[0].len()),
            }
        };
        Ok((self.next_partition_id..).zip(self.places(topic, &replicas)).map(place).collect())
    }

    /// Returns the sets that the next partitions lack for these nodes.
    pub(super) fn sets_of_assigned(
        &self,
        topic: Option<&Topic>,
        named: &[Vec<NodeId>],
        down: &BTreeSet<NodeId>,
    ) -> Option<Record> {
        let replicas = self.rounded_up(named, down);
        replicas.iter().try_for_each(|nodes| self.check_assignment(nodes)).ok()?;
        self.found(self.places(topic, &replicas))
    }

    fn rounded_up(&self, named: &[Vec<NodeId>], down: &BTreeSet<NodeId>) -> Vec<Vec<NodeId>> {
        let mut replicas = named.to_vec();
        replicas.iter_mut().for_each(|nodes| self.round_up_assignment(nodes, &[], down));
        replicas
    }

    /// Gives the next partitions of a topic their slots.
    fn places<'a>(&self, topic: Option<&Topic>, replicas: &'a [Vec<NodeId>]) -> impl Iterator<Item = Place<'a>> {
        replicas.iter().map(Vec::as_slice).zip(placement::slots(self, topic, replicas))
    }

    /// Returns the shards of the largest of these members.
    pub(crate) fn slot_count(&self, nodes: &[NodeId]) -> u16 {
        nodes.iter().map(|node| self.members[node].registration.shards()).max().unwrap_or(1)
    }

    /// Returns the record that creates a set for each place that lacks one, in their order.
    pub(super) fn found<'a>(&'a self, places: impl Iterator<Item = Place<'a>>) -> Option<Record> {
        let mut known: BTreeSet<_> = self.sets_by_place().into_keys().collect();
        let set = |(nodes, slot): Place<'_>| {
            let bootstrap_nodes = nodes.iter().map(|node| self.members[node].id).collect();
            ReplicaSet { nodes: nodes.to_vec(), slot, bootstrap_nodes }
        };
        let sets: Vec<_> = places.filter(|place| place.0.len() > 1 && known.insert(*place)).map(set).collect();
        (!sets.is_empty()).then_some(Record::SetsCreated { sets })
    }

    pub(super) fn sets_by_place(&self) -> BTreeMap<Place<'_>, SetId> {
        self.sets().skip(1).map(|(id, set)| ((&set.nodes[..], set.slot), id)).collect()
    }

    /// Fails if the shards would have too many sets with these places.
    pub(super) fn check_set_count<'a>(&'a self, places: impl Iterator<Item = Place<'a>>) -> Result<(), MetadataError> {
        let all: BTreeSet<_> = self.sets_by_place().into_keys().chain(places).collect();
        let shards: usize = self.members.values().map(|member| usize::from(member.registration.shards())).sum();
        let limit = limits::SHARD_SET_COUNT_MAX * shards;
        if all.len() <= limit {
            Ok(())
        } else {
            Err(MetadataError::LimitReached { what: "distinct replica lists", limit })
        }
    }
}

fn refusal(nodes: &[NodeId], detail: String) -> MetadataError {
    MetadataError::InvalidAssignment { nodes: nodes.iter().take(8).map(|node| node.0).collect(), detail }
}
