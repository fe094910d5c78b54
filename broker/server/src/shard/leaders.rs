//! A shard's current knowledge of which nodes are up and which node leads each replica set. The metadata says where a
//! partition's replicas are, but leaders are elected and are not recorded there. This view is therefore pieced together
//! in memory from links and status messages, and can be out of date.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::limits::LEADER_EPOCH_MAX;
use ouzel_broker_core::replica::FIRST_TERM;
use ouzel_broker_core::{MetadataImage, Partition, ReplicaAssignment, ReplicaSet};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::SetStatus;
use ouzel_protocol::{LeaderEpoch, NodeId, SetId, ShardIndex};

/// One shard's view of the cluster: which nodes it reaches, and who leads each replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaders {
    /// This node, and the number of its shards.
    own: (NodeId, u16),
    /// Set once the metadata has this start of the node. Before, partitions without replicas have an old epoch.
    pub is_started: bool,
    /// Unset if this node would not see new topics, because it does not know the metadata leader or is lagging behind
    /// it.
    pub(crate) is_informed: bool,
    /// The other nodes to which there is a link.
    pub(crate) linked: BTreeSet<NodeId>,
    /// The other nodes that are reached only through a third one.
    pub relayed: BTreeSet<NodeId>,
    /// The nodes whose link has ended a moment ago.
    pub(crate) departed: BTreeSet<NodeId>,
    /// The last known state of each set.
    pub statuses: BTreeMap<SetId, SetStatus>,
    /// The statuses that wait for newer metadata (rule V6).
    early: BTreeMap<SetId, SetStatus>,
}

impl Leaders {
    pub(crate) fn new(node: NodeId, shards: u16, is_started: bool) -> Self {
        Self {
            own: (node, shards),
            is_started,
            is_informed: true,
            linked: BTreeSet::new(),
            relayed: BTreeSet::new(),
            departed: BTreeSet::new(),
            statuses: BTreeMap::new(),
            early: BTreeMap::new(),
        }
    }

    /// Returns whether `node` is this node, or is reached from it.
    pub fn is_live(&self, node: NodeId) -> bool {
        node == self.own.0 || self.linked.contains(&node) || self.relayed.contains(&node)
    }

    /// Returns the other nodes that are reached, through a link or through a third node.
    pub(crate) fn reached(&self) -> impl Iterator<Item = &NodeId> {
        self.linked.union(&self.relayed)
    }

    /// Returns whether most nodes of a set run.
    pub(crate) fn has_majority(&self, set: &ReplicaSet) -> bool {
        set.nodes.iter().filter(|node| self.is_live(**node)).count() > set.nodes.len() / 2
    }

    /// Returns whether a set has no leader, but enough nodes to elect one.
    pub(crate) fn elects(&self, id: SetId, set: &ReplicaSet) -> bool {
        self.leader(id).is_none() && self.has_majority(set)
    }

    /// Returns the leader of a set, if it runs.
    pub fn leader(&self, set: SetId) -> Option<NodeId> {
        self.statuses.get(&set)?.leader.filter(|node| self.is_live(*node))
    }

    /// Adds statuses, except those that are older than the known ones. Those that need metadata after `image` wait
    /// for a later call. Forgets retired sets.
    pub(crate) fn merge(&mut self, image: &MetadataImage, statuses: impl IntoIterator<Item = SetStatus>) {
        for status in std::mem::take(&mut self.early).into_values().chain(statuses) {
            let is_early = status.changed > image.version() && !Mutation::StatusTooEarly.is_active();
            let known = if is_early { &mut self.early } else { &mut self.statuses };
            if known.get(&status.set).is_none_or(|known| (known.term, known.sequence) < (status.term, status.sequence))
            {
                known.insert(status.set, status);
            }
        }
        self.statuses.retain(|set, _| !image.is_retired(*set));
    }

    /// Returns a partition of `image` with its current leader, the leader's shard, and the leader epoch (rule G10).
    pub fn resolve(&self, image: &MetadataImage, partition: &Partition) -> Partition {
        // The next assignment may not reach the epochs of later terms (rule V6).
        if image.freeze(partition.partition_id).is_some() {
            let leader_epoch =
                if Mutation::SealedShowsTerm.is_active() { self.epoch(partition) } else { partition.leader_epoch };
            return Partition { leader: None, shard: ShardIndex(0), leader_epoch, ..*partition };
        }
        let shard_on = |node| {
            let shards =
                if node == self.own.0 { self.own.1 } else { image.members().get(&node)?.registration.shards() };
            image.shard_on(partition, node, shards)
        };
        let Some(set) = partition.set else {
            let serves = |node: &NodeId| if *node == self.own.0 { self.is_started } else { self.is_live(*node) };
            let shard = partition.leader.and_then(shard_on).unwrap_or(partition.shard);
            return Partition { leader: partition.leader.filter(serves), shard, ..*partition };
        };
        let leader = self.leader(set);
        let shard = leader.and_then(shard_on).unwrap_or_default();
        Partition { leader, shard, leader_epoch: self.epoch(partition), ..*partition }
    }

    fn epoch(&self, partition: &Partition) -> LeaderEpoch {
        let status = partition.set.and_then(|set| self.statuses.get(&set));
        let terms = status.map_or(0, |status| status.term.saturating_sub(FIRST_TERM));
        LeaderEpoch(terms.saturating_add(partition.leader_epoch.0.into()).min(LEADER_EPOCH_MAX.into()) as u32)
    }

    /// Returns whether an assignment has a leader that runs.
    pub(crate) fn has_leader(&self, assignment: ReplicaAssignment) -> bool {
        match assignment {
            ReplicaAssignment::Node(node, _) => self.is_live(node),
            ReplicaAssignment::Set(set) => self.leader(set).is_some(),
        }
    }

    /// Returns the highest term of any set.
    pub(crate) fn term_max(&self) -> u64 {
        self.statuses.values().map(|status| status.term).max().unwrap_or(0)
    }

    /// Returns the replicas of a partition of `image` that run and keep up, in the order of the replicas.
    pub fn in_sync<'a>(&'a self, image: &'a MetadataImage, partition: &'a Partition) -> impl Iterator<Item = NodeId> {
        let keeps_up = |node| {
            partition.set.is_none_or(|set| self.statuses.get(&set).is_some_and(|status| status.in_sync.contains(&node)))
        };
        image.replicas(partition).iter().copied().filter(move |node| self.is_live(*node) && keeps_up(*node))
    }
}
