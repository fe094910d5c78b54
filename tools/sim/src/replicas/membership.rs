//! The metadata of a schedule: a real image, which gives out the ids of replicas and the plan of the set. Its changes
//! need no leader here.

use ouzel_broker_core::{Command, Endpoint, ListenerProtocol, MetadataImage, Registration, ReplicaSet};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::peer::Members;
use ouzel_protocol::{DirectoryId, NodeId, ReplicaId, SetId, TopicId};

pub(super) struct Membership {
    image: MetadataImage,
    /// The simulated set. That of the metadata begins with one voter and grows.
    pub(super) set: SetId,
}

impl Membership {
    /// Registers `nodes` nodes. If there are several, creates the sets of a topic, and chooses that with `rotation`.
    pub(super) fn new(nodes: usize, rotation: usize) -> Self {
        let mut membership = Self { image: MetadataImage::new(), set: SetId::METADATA };
        (0..nodes).for_each(|node| membership.register(node));
        let name = "topic".to_owned();
        let replication_factor = nodes as u16;
        let create = Command::CreateTopic {
            name,
            topic_id: TopicId(1),
            partitions: 1,
            replication_factor,
            configs: Vec::new(),
            holder: Holder::UNKNOWN,
        };
        if let Some(sets) = membership.image.prerequisite(&create, &Default::default()) {
            membership.image.apply(&sets).expect("a proposed record fits");
            membership.set = SetId(1 + rotation as u32);
        }
        membership
    }

    /// Lets a node join with an empty data directory.
    pub(super) fn register(&mut self, node: usize) {
        let listener = "peer".to_owned();
        let protocol = ListenerProtocol::Peer;
        let endpoints = vec![Endpoint { listener, protocol, host: None, port: 1, shard_ports: vec![1] }];
        let registration =
            Registration { directory_id: DirectoryId(self.image.version().0.into()), rack: None, endpoints };
        let node = NodeId(node as u32);
        let replaces = self.image.members().get(&node).map(|known| known.id);
        let command = Command::RegisterNode { node, registration, replaces, may_lose: false };
        let record = self.image.propose(command).expect("a node may join");
        self.image.apply(&record).expect("a proposed record fits");
    }

    pub(super) fn id(&self, node: usize) -> ReplicaId {
        self.image.members()[&NodeId(node as u32)].id
    }

    pub(super) fn replica_set(&self) -> &ReplicaSet {
        self.image.set(self.set).expect("the set was founded")
    }

    pub(super) fn plan(&self) -> Members {
        self.image.plan(self.set)
    }

    /// Returns whether `members` are those of the plan, in any order.
    pub(super) fn is_reached(&self, members: &Members) -> bool {
        let are_same = |a: &[ReplicaId], b: &[ReplicaId]| a.len() == b.len() && a.iter().all(|id| b.contains(id));
        let plan = self.plan();
        are_same(&plan.voters, &members.voters) && are_same(&plan.learners, &members.learners)
    }
}
