//! Tests idle transactional ids on three nodes. A flood of ids must not lock out known producers, even while a node is
//! down, and an expired id must disappear from all replicas for good.

use ouzel_broker_core::ClusterKey;
use ouzel_broker_core::coordination::partition_for;
use ouzel_broker_core::metadata::internal::INTERNAL_PARTITION_COUNT;
use ouzel_protocol::kafka::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, InitProducerIdRequest, InitProducerIdResponse, KafkaError,
    ListTransactionsRequest, ListTransactionsResponse, TransactionTopic,
};

use crate::first;
use crate::nodes::{Nodes, until};
use crate::support::files;
use crate::support::http::Metrics;

const MIB: u64 = 1024 * 1024;

/// Returns an id of which a few fill the memory or a segment.
fn long_id(number: usize) -> String {
    format!("{}{number}", "x".repeat(32_000))
}

/// Asks all nodes for the producer id of a transactional id. Returns `None` if all refuse.
fn init(nodes: &Nodes, id: &str) -> Option<(i64, i16)> {
    let request =
        InitProducerIdRequest { transactional_id: Some(id), transaction_timeout_ms: 600_000, ..Default::default() };
    (0..3).find_map(|node| {
        let response = nodes.kafka(node).ask(4, &request);
        let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } = response.decode();
        error_code.is_none().then_some((producer_id, producer_epoch))
    })
}

fn metric(nodes: &Nodes, node: usize, name: &str) -> u64 {
    let admin = nodes.broker(node).addresses().admin.expect("it has an admin server");
    Metrics::scrape(admin).sum(name, &[("kind", "transactions")]).expect("the metric exists") as u64
}

/// Waits until each producer has begun a transaction at one of the first two nodes, and these list all of them.
fn assert_two_nodes_serve(nodes: &Nodes, producers: &[(String, (i64, i16))]) {
    for (transactional_id, identity) in producers {
        let (producer_id, producer_epoch) = *identity;
        let topics = [TransactionTopic { name: "orders", partitions: [0].into() }].into();
        let request = AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics };
        let code = |node| {
            let response = nodes.kafka(node).ask(3, &request);
            first(&first(&response.decode::<AddPartitionsToTxnResponse<'_>>().topics).partitions).error_code
        };
        until("a transaction begins", || (0..2).find(|node| code(*node) == KafkaError::NONE));
    }
    let request = ListTransactionsRequest { state_filters: ["Ongoing"].into(), ..Default::default() };
    let listed = |node| nodes.kafka(node).ask(0, &request).decode::<ListTransactionsResponse<'_>>().transactions.len();
    until("all transactions are listed", || (listed(0) + listed(1) == producers.len()).then_some(()));
}

#[test]
#[ignore = "slow: fills the memory of three nodes"]
fn a_flood_of_ids_fits_with_one_node_fewer_and_known_producers_go_on_beyond_the_limit() {
    let mut nodes = Nodes::unstarted([1, 1, 1]);
    nodes.configs.iter_mut().for_each(|config| config.memory_bytes_max = 32 * MIB);
    nodes.start_all();
    let start = |id: String| (id.clone(), until("a producer starts", || init(&nodes, &id)));
    let producers: Vec<_> = (0..12).map(|number| start(format!("live-{number}"))).collect();
    // Three nodes with 32 MiB have room for about 280 of these ids, and for twice as many without a reserve.
    let admitted_count = |round: usize| (0..20).filter_map(|at| init(&nodes, &long_id(20 * round + at))).count();
    assert!((0..50).any(|round| admitted_count(round) == 0), "the nodes never become full");
    assert!((0..3).any(|node| metric(&nodes, node, "ouzel_state_refusals_total") > 0));

    nodes.create("orders", 1, &[]);
    nodes.stop(2);
    assert_two_nodes_serve(&nodes, &producers[..6]);
    let used_bytes = |nodes: &Nodes| [0, 1].map(|node| metric(nodes, node, "ouzel_state_memory_bytes"));
    assert!(used_bytes(&nodes).iter().all(|bytes| *bytes < 8 * MIB), "{:?}", used_bytes(&nodes));

    for node in 0..2 {
        nodes.stop(node);
        nodes.configs[node].memory_bytes_max = 16 * MIB;
        nodes.start(node);
    }
    assert_two_nodes_serve(&nodes, &producers);
    assert!(used_bytes(&nodes).iter().any(|bytes| *bytes > 4 * MIB), "{:?}", used_bytes(&nodes));
}

#[test]
fn an_expired_id_leaves_all_replicas_and_so_do_the_snapshots_that_could_bring_it_back() {
    const ID: &str = "short-lived";
    let mut nodes = Nodes::unstarted([1, 1, 1]);
    for config in &mut nodes.configs {
        config.cluster_settings.set_number(ClusterKey::TransactionalIdExpirationMs, 500);
        config.cluster_settings.set("log.cleaner.delete.retention.ms", Some("0")).expect("legal");
    }
    nodes.start_all();
    let partition = |id: &str| partition_for(id, INTERNAL_PARTITION_COUNT);
    let neighbour = (0..).map(long_id).find(|id| partition(id) == partition(ID)).expect("there is one");
    let append = |id: &str| until("an append", || init(&nodes, id));
    let data_dirs = || nodes.configs.iter().map(|config| &config.data_dir);
    let segment_with_id = |node: usize| files::containing(&nodes.configs[node].data_dir.join("partitions"), ID).pop();

    // The id stays in use until every node has it in a segment.
    let segment = until("the id is in the segments", || {
        (0..10).for_each(|_| _ = [ID, &neighbour].map(append));
        segment_with_id(0).and(segment_with_id(1)).and(segment_with_id(2))
    });
    let name = segment.parent().and_then(|directory| directory.file_name()).expect("the id of the partition");
    let snapshots: Vec<_> = data_dirs().map(|dir| dir.join("groups").join(name).with_extension("snapshot")).collect();
    data_dirs().for_each(|dir| std::fs::create_dir_all(dir.join("groups")).expect("created"));
    snapshots.iter().for_each(|path| std::fs::write(path, "").expect("written"));

    until("no segment has the id or its tombstone", || {
        (0..10).for_each(|_| _ = append(&neighbour));
        (0..3).all(|node| segment_with_id(node).is_none()).then_some(())
    });
    assert!(!snapshots.iter().any(|path| path.exists()));
}
