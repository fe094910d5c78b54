//! Plans the rescue of partitions whose homes have no leader, as a pure function of the metadata and of the copies that
//! are left.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::crc::crc32c;
use ouzel_protocol::native::Field;
use ouzel_protocol::{LeaderEpoch, NodeId, Offset, PartitionId, SetId};

use crate::limits::MOVE_COUNT_MAX;
use crate::{Command, Home, MetadataImage};

/// A copy of a partition, with the entries that its replica has only stored. A greater copy loses less. The epoch comes
/// first, because a deposed leader may have more records that were never acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SurvivingCopy {
    /// The leader epoch of the last batch.
    pub epoch: LeaderEpoch,
    /// The offset from which records may be lost.
    pub end: Offset,
    /// Unset if the node knows of damage.
    pub is_sound: bool,
    /// The offset below which records are deleted.
    pub log_start: Offset,
}

/// The homes without a leader, divided by the nodes that the operator has named as lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RescueScope {
    /// The homes that are given up.
    pub homes: BTreeSet<Home>,
    /// The number of partitions in the other homes.
    pub left_count: usize,
    /// The nodes of these other homes that are down, but not lost.
    pub awaited: BTreeSet<NodeId>,
}

impl RescueScope {
    /// Takes the homes with a lost node; without lost nodes, those whose nodes all run. A node that is `down` and not
    /// `lost` may return with a longer copy, so its homes stay as they are.
    pub fn of(
        image: &MetadataImage,
        leaderless: &BTreeSet<Home>,
        down: &BTreeSet<NodeId>,
        lost: &BTreeSet<NodeId>,
    ) -> Self {
        let mut scope = Self::default();
        for &home in leaderless {
            let nodes = match &home {
                Home::Node(node, _) => std::slice::from_ref(node),
                Home::Set(id) => image.set(*id).map_or(&[][..], |set| &set.nodes),
            };
            let leaves = |id| image.locate(id).is_some_and(|(.., partition)| image.home(partition) == Some(home));
            let targets = image.begun_moves().filter(|(id, _)| leaves(*id)).flat_map(|(_, moving)| &moving.nodes);
            let holders = nodes.iter().chain(targets).copied();
            let awaited: Vec<_> = holders.filter(|node| down.contains(node) && !lost.contains(node)).collect();

            if awaited.is_empty() && (lost.is_empty() || nodes.iter().any(|node| lost.contains(node))) {
                scope.homes.insert(home);
            }
            scope.awaited.extend(awaited);
        }

        let left = leaderless - &scope.homes;
        let homes = image.partitions().filter_map(|(.., partition)| image.home(partition));
        Self { left_count: homes.filter(|home| left.contains(home)).count(), ..scope }
    }
}

/// The plan of a rescue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rescue {
    /// A checksum of the plan, with which the operator confirms it.
    pub id: String,
    /// The replica sets that are given up. Some may have no partitions.
    pub sets: Vec<SetId>,
    /// The partitions that get a new home.
    pub partitions: Vec<RescuedPartition>,
}

/// The new home of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct RescuedPartition {
    pub partition: PartitionId,
    pub from: Home,
    pub node: NodeId,
    /// The offset from which records may be lost; `None` if no running node has a copy, so that all are lost.
    pub end: Option<Offset>,
}

impl Rescue {
    /// Plans the rescue of all partitions in `homes`. `surviving` has their copies on the nodes that run. A
    /// partition without a copy goes to one of the nodes in `spare`, which must not be empty.
    pub fn plan(
        image: &MetadataImage,
        homes: &BTreeSet<Home>,
        surviving: &BTreeMap<(PartitionId, NodeId), SurvivingCopy>,
        spare: &[NodeId],
    ) -> Self {
        let mut turns = spare.iter().copied().cycle();
        let mut partitions = Vec::new();
        let mut facts = Vec::new();
        image.cluster_id().map(|id| id.0).write(&mut facts);
        for (.., stranded) in image.partitions() {
            let Some(from) = image.home(stranded).filter(|home| homes.contains(home)) else { continue };
            let partition = stranded.partition_id;
            let copies = surviving.range((partition, NodeId(0))..=(partition, NodeId(u32::MAX)));
            // Of equal copies, one of the home is preferred to the new copy of a move.
            let rank = |node, copy| (copy, image.replicas(stranded).contains(&node));
            let best = copies.map(|((_, node), copy)| (*node, *copy)).max_by_key(|(node, copy)| rank(*node, *copy));
            let node = best.map_or_else(|| turns.next().expect("a node runs"), |(node, _)| node);
            let end = best.map(|(_, copy)| copy.end);
            // The epoch shows whether the node of an only copy has run since an earlier plan.
            ((partition, stranded.leader_epoch), (node, end)).write(&mut facts);
            partitions.push(RescuedPartition { partition, from, node, end });
        }
        let sets = homes.iter().filter_map(|home| if let Home::Set(set) = home { Some(*set) } else { None });
        homes.iter().for_each(|home| home.write(&mut facts));
        Self { id: format!("{:08x}", crc32c(&facts)), sets: sets.collect(), partitions }
    }

    /// Returns the commands that carry the plan out. The sets end last, so that they get no partitions any more.
    pub fn commands(&self, image: &MetadataImage, term_max: u64) -> Vec<Command> {
        let mut by_home = BTreeMap::<_, Vec<_>>::new();
        self.partitions.iter().for_each(|one| by_home.entry(one.from).or_default().push((one.partition, one.node)));
        let mut commands = Vec::new();
        for (from, homes) in by_home {
            let rescue = |some: &[_]| Command::Rescue { from, homes: some.to_vec(), term_max };
            commands.extend(homes.chunks(MOVE_COUNT_MAX).map(rescue));
        }
        let inbound = image.begun_moves().filter(|(_, moving)| moving.set.is_some_and(|set| self.sets.contains(&set)));
        let inbound: Vec<_> = inbound.map(|(id, _)| id).collect();
        let cancel = |some: &[_]| Command::CancelMoves { seen: image.version(), partitions: some.to_vec() };
        commands.extend(inbound.chunks(MOVE_COUNT_MAX).map(cancel));
        commands
            .extend(self.sets.chunks(MOVE_COUNT_MAX).map(|some| Command::RetireSets { sets: some.to_vec(), term_max }));
        commands
    }
}
