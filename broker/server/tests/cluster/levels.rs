//! Tests starting a node on data from another feature level. Metadata from a level that is too new is rejected rather
//! than treated as damage, and a node at the oldest supported level stays at that level.

use std::fs;
use std::path::{Path, PathBuf};

use ouzel_broker::{BrokerConfig, StartError};
use ouzel_broker_core::{MetadataError, Record};
use ouzel_protocol::{ClusterId, FeatureLevel};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::metadata::{MetadataHeader, MetadataKind, encode_metadata_entry, metadata_padded_bytes};

use crate::nodes::Nodes;
use crate::support::{self, Client, http};

#[test]
fn metadata_of_a_higher_level_is_refused_and_never_replaced() {
    let nodes = stopped_member();
    let dir = &nodes.configs[0].data_dir;
    let level = FeatureLevel(FeatureLevel::newest().0 + 1);
    let too_high = MetadataError::LevelTooHigh { level };
    fs::remove_dir_all(dir.join("metadata")).expect("the directory is ours");
    let log = write_log(dir, &[Vec::new(), raised(FeatureLevel::newest()), named(), raised(level)]);

    for accept_loss in [false, true] {
        let error = support::try_start(BrokerConfig { accept_loss, ..nodes.configs[0].clone() }).err();
        assert!(matches!(&error, Some(StartError::Metadata(error)) if *error == too_high), "{error:?}");
    }
    assert!(log.exists());
}

#[test]
fn a_node_that_was_bootstrapped_at_the_oldest_level_starts_and_keeps_its_level() {
    let dir = support::directory();
    write_log(dir.path(), &[Vec::new(), raised(FeatureLevel::OLDEST), named()]);

    let broker = support::start(dir.path(), 1);
    let metrics = http::Metrics::scrape(broker.addresses().admin.expect("an admin port"));
    assert_eq!(metrics.sum("ouzel_cluster_feature_level", &[]), Some(f64::from(FeatureLevel::OLDEST.0)));
    broker.stop().expect("a clean stop");
}

/// Returns nodes of which the first has bootstrapped a cluster, and has records. A member would set damaged files
/// aside.
fn stopped_member() -> Nodes {
    let mut nodes = Nodes::unstarted([1; 3]);
    let config = &mut nodes.configs[0];
    let single = support::start(&config.data_dir, 1);
    let mut client = Client::connect(single.addresses().native);
    let topic = client.created("orders", 1, &[]);
    client.produced(topic, 0, &["a", "b"]);
    single.stop().expect("a clean stop");

    config.cluster.join.clear();
    nodes.start(0);
    nodes.stop(0);
    nodes
}

fn raised(level: FeatureLevel) -> Vec<u8> {
    Record::LevelRaised { level }.encode()
}

fn named() -> Vec<u8> {
    Record::ClusterNamed { cluster_id: ClusterId(7) }.encode()
}

/// Writes a metadata log of a snapshot and entries. The log has a torn tail, which opening would cut.
fn write_log(data_dir: &Path, payloads: &[Vec<u8>]) -> PathBuf {
    let mut bytes = Vec::new();
    let mut previous_checksum = 0;
    for (index, payload) in (0..).zip(payloads) {
        let kind = if index == 0 { MetadataKind::Snapshot } else { MetadataKind::Entry };
        let header = MetadataHeader { kind, generation: 1, index, term: 0, previous_checksum, durable_index: 0 };
        let mut entry = vec![0; metadata_padded_bytes(payload.len())];
        previous_checksum = encode_metadata_entry(&mut entry, &header, payload);
        bytes.extend(entry);
    }
    bytes.extend([7; BLOCK]);

    let path = data_dir.join("metadata/0000000000000001.log");
    fs::create_dir_all(data_dir.join("metadata")).expect("the directory is ours");
    fs::write(&path, bytes).expect("the file is ours");
    path
}
