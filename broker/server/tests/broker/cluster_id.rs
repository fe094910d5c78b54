//! Tests of the cluster id. The first start creates it, it never changes, and every request on every shard reports the
//! same id.

use std::path::Path;

use ouzel_protocol::kafka::{DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse};

use crate::support::kafka::{KafkaClient, start};
use crate::support::{Client, directory};

/// Starts a broker on this directory and returns its cluster id. Checks that all requests that report the id agree, on
/// each shard.
fn named(data_dir: &Path, shards: u16) -> String {
    let broker = start(data_dir, shards);
    let mut kafka = KafkaClient::connect(&broker);
    let described = kafka.ask(1, &DescribeClusterRequest::default());
    let name = described.decode::<DescribeClusterResponse<'_>>().cluster_id.to_owned();
    for version in [2, 12] {
        let metadata = kafka.ask(version, &MetadataRequest::default());
        assert_eq!(metadata.decode::<MetadataResponse<'_>>().cluster_id, Some(name.as_str()));
    }
    for address in &broker.addresses().shards {
        let described = Client::connect(*address).control(1, &DescribeClusterRequest::default());
        assert_eq!(described.decode::<DescribeClusterResponse<'_>>().cluster_id, name);
    }
    broker.stop().expect("a clean stop");
    name
}

#[test]
fn a_cluster_keeps_its_id_and_no_two_clusters_have_the_same() {
    let first = directory();
    let second = directory();
    let name = named(first.path(), 2);
    // The id has Kafka's format: a UUID of version 4 in URL-safe base64.
    assert_eq!(name.len(), 22, "{name}");
    assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'), "{name}");
    assert!(!name.starts_with('-'), "{name}");
    for shards in [1, 3] {
        assert_eq!(named(first.path(), shards), name);
    }
    assert_ne!(named(second.path(), 1), name);
}
