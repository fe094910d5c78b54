//! Ways to lose or skip records without an error that need no fault at the right moment, only an ordinary request or an
//! ordinary restore.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ouzel_broker::TransactionConfig;
use ouzel_broker_core::{Command, follows_loss};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::{
    InitProducerIdRequest, InitProducerIdResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use ouzel_protocol::native::decode_control_response;
use ouzel_protocol::{ErrorCode, NodeId, TopicId};

use super::fixture::{Fixture, shard};
use crate::cluster::admin;
use crate::cluster::connection::Connection;
use crate::cluster::nodes::{Cluster, ShardSize};

/// Java asks for topics by id with an empty name next to each id.
pub(super) fn metadata_by_ids() {
    let mut fixture = Fixture::new(3, &[1]);
    let names = fixture.cluster.run("there is no metadata".to_owned(), async |clients| {
        let topics = [1, 2].map(|id| MetadataRequestTopic { topic_id: TopicId(id), name: Some("") });
        let request = MetadataRequest { topics: Some(topics.into()), ..MetadataRequest::default() };
        let names = |body: &[u8]| {
            let response: MetadataResponse<'_> = decode_control_response(body, 12).expect("a response");
            Vec::from_iter(response.topics.iter().filter_map(|topic| topic.name.map(str::to_owned)))
        };
        Connection::to(&clients.shard, clients.node_count, 0).control(12, &request, names).await
    });
    assert_eq!(names, ["Plain", "ring"]);
    fixture.finish();
}

/// The disk of a single node is rolled back to a snapshot, which the node cannot notice.
pub(super) fn producer_ids_after_a_snapshot() {
    let mut cluster = single_node();
    let snapshot = cluster.world.disk(cluster.machines[0]).snapshot();
    let mut ids = BTreeSet::new();
    for _ in 0..3 {
        cluster.world.restore_disk(cluster.machines[0], &snapshot);
        start(&mut cluster);
        let id = cluster.run("there is no producer id".to_owned(), async |clients| {
            let request = InitProducerIdRequest { transactional_id: None, ..InitProducerIdRequest::default() };
            let id = |body: &[u8]| decode_control_response::<InitProducerIdResponse>(body, 1).expect("a response");
            Connection::to(&clients.shard, 1, 0).control(1, &request, id).await.producer_id
        });
        assert!(id >= 0 && ids.insert(id), "producer id {id} is handed out again");
    }
    cluster.end();
}

/// A single node starts on a copy of its directory. Clients may have seen later epochs than the copy has.
pub(super) fn single_node_on_a_copy() {
    let mut cluster = single_node();
    let epoch =
        |cluster: &Cluster| shard(&cluster.nodes, 0, 0).image().partitions().next().expect("a topic").2.leader_epoch;
    let copy = cluster.world.disk(cluster.machines[0]).snapshot();
    for _ in 0..3 {
        cluster.world.kill(cluster.machines[0]);
        start(&mut cluster);
    }
    let seen = epoch(&cluster);

    cluster.world.copy_disk(cluster.machines[0], &copy);
    start(&mut cluster);
    assert!(epoch(&cluster) > seen, "leader epoch {seen} is used again");

    let restored = epoch(&cluster);
    cluster.world.kill(cluster.machines[0]);
    start(&mut cluster);
    assert!(!follows_loss(epoch(&cluster), restored), "only the first start on a copy is a restore");
    cluster.end();
}

/// Copying an old backup over a data directory brings the old node state back, and leaves the newer journals.
pub(super) fn old_files_over_new_ones() {
    const NODE: usize = 2;
    let mut fixture = Fixture::new(3, &[0, 1, NODE]);
    let disk = fixture.cluster.world.disk(fixture.cluster.machines[NODE]);
    let node_state = Path::new("/data/node-state");
    let old = disk.read_file(node_state).expect("the node has started");
    fixture.kill(NODE);
    fixture.cluster.start(NODE);
    fixture.cluster.settle();
    fixture.write(&fixture.first.clone(), 0, 0);
    fixture.kill(NODE);

    let new = disk.read_file(node_state).expect("the node has started");
    let swap_node_state = || {
        for (position, (old, new)) in (0..).zip(old.iter().zip(&new)) {
            disk.corrupt(node_state, position, old ^ new).expect("the file has this byte");
        }
    };
    let journals = || disk.read_dir(Path::new("/data/journals")).expect("the node has started");
    let newer_journals = journals();
    swap_node_state();
    fixture.cluster.may_refuse = Some(NODE);
    fixture.cluster.start(NODE);
    fixture.run_ms(10_000);
    assert!(fixture.cluster.nodes.of(NODE).has_failed(), "the node has started on mixed files");
    assert_eq!(journals(), newer_journals);

    swap_node_state();
    fixture.finish();
}

/// A node dies soon after it was reached through a third one, and a topic is created at any moment afterwards.
pub(super) fn creation_after_a_kill() {
    const DEAD: usize = 2;
    let mut fixture = Fixture::new(3, &[1]);
    let machines = fixture.cluster.machines.clone();
    let is_live = |fixture: &Fixture| shard(&fixture.cluster.nodes, 0, 0).is_live(NodeId(DEAD as u32));
    fixture.cluster.world.reject(machines[DEAD], machines[0]);
    fixture.cluster.world.reject(machines[0], machines[DEAD]);
    fixture.cluster.world.reset_connections(machines[0], machines[DEAD]);
    fixture.run_ms(500);
    assert!(is_live(&fixture), "the node is not reached through a third one");
    fixture.cluster.world.heal_links();
    fixture.cluster.settle();

    // Node 1 is slow to notice, so node 0 still has a route to the dead node.
    fixture.cluster.world.freeze(machines[1]);
    fixture.kill(DEAD);
    fixture.until("the end of the link", |nodes| !shard(nodes, 0, 0).is_live(NodeId(DEAD as u32)));
    fixture.cluster.world.run_for(Duration::from_millis(1));
    let response = shard(&fixture.cluster.nodes, 0, 0).propose(create_topic(TopicId(3), 6));
    fixture.cluster.world.thaw(machines[1]);
    fixture.until_everywhere("the topic", |image| image.topic(TopicId(3)).is_some());
    drop(response);

    let image = shard(&fixture.cluster.nodes, 0, 0).image();
    let leaders = image.topic(TopicId(3)).expect("it was created").partitions.iter().map(|one| one.leader);
    assert!(!Vec::from_iter(leaders).contains(&Some(NodeId(DEAD as u32))), "a dead node has a new partition");
    fixture.finish();
}

/// Returns a node without peers that has one topic.
fn single_node() -> Cluster {
    let mut cluster =
        Cluster::found_for(1, vec![1], vec![ShardSize::smallest()], Some(TransactionConfig::default()), None);
    let nodes = std::rc::Rc::clone(&cluster.nodes);
    cluster.run("there is no topic".to_owned(), async move |clients| {
        admin::change(&clients, &nodes, create_topic(TopicId(1), 1), ErrorCode::None).await;
    });
    cluster
}

fn start(cluster: &mut Cluster) {
    cluster.start(0);
    cluster.expect(|cluster| (!cluster.nodes.of(0).has_started()).then(|| "the node does not start".to_owned()));
}

fn create_topic(topic_id: TopicId, partitions: u32) -> Command {
    Command::CreateTopic {
        name: "orders".to_owned(),
        topic_id,
        partitions,
        replication_factor: 1,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
    }
}
