//! Starts on the data of other feature levels.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ouzel_broker::{BrokerConfig, RecoverError, StartError, Survivors};
use ouzel_broker_core::{MetadataError, Record};
use ouzel_protocol::crc::crc32c;
use ouzel_protocol::{ClusterId, FeatureLevel};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::metadata::{MetadataHeader, MetadataKind, encode_metadata_entry, metadata_padded_bytes};

use crate::nodes::Nodes;
use crate::support::{self, Client, http};

#[test]
fn metadata_below_the_oldest_level_is_refused_and_no_file_changes() {
    let nodes = stopped_member();
    let dir = &nodes.configs[0].data_dir;
    let large_snapshot = [&[9, 0, 3, 0][..], &[7; 2 * BLOCK]].concat();
    for (level, payloads) in [
        (1, vec![Vec::new(), vec![1, 0, 1]]),
        (1, vec![Vec::new(), named()]),
        (4, vec![Vec::new(), raised(4), named()]),
        (1, vec![vec![7, 0]]),
        (3, vec![large_snapshot, raised(5)]),
    ] {
        let log = write_log(dir, &payloads);
        let before = checksums(dir);
        for accept_loss in [false, true] {
            let error = support::try_start(BrokerConfig { accept_loss, ..nodes.configs[0].clone() }).err();
            let Some(StartError::OlderData { path, source }) = error else { panic!("level {level}: {error:?}") };
            assert_eq!((&path, source), (&log, MetadataError::LevelTooOld { level: FeatureLevel(level) }));
        }
        let survivors = Survivors { data_dirs: vec![dir.to_owned()], peers: Vec::new() };
        assert!(matches!(survivors.recover(None, |_| true), Err(RecoverError::Start(StartError::OlderData { .. }))));
        assert_eq!(checksums(dir), before);
    }
}

#[test]
fn a_node_that_was_bootstrapped_at_the_oldest_level_starts_and_keeps_its_level() {
    for (level, upgrade) in [(5.0, None), (6.0, Some(raised(6)))] {
        let dir = support::directory();
        let payloads: Vec<_> = [Vec::new(), raised(5), named()].into_iter().chain(upgrade).collect();
        write_log(dir.path(), &payloads);

        let broker = support::start(dir.path(), 1);
        let metrics = http::Metrics::scrape(broker.addresses().admin.expect("an admin port"));
        assert_eq!(metrics.sum("ouzel_cluster_feature_level", &[]), Some(level));
        broker.stop().expect("a clean stop");
    }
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

fn raised(level: u8) -> Vec<u8> {
    vec![2, 0, 14, level, 0]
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

/// Returns the checksum of each file below `path`.
fn checksums(path: &Path) -> BTreeMap<PathBuf, u32> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| checksums(&entry.expect("an entry").path())).collect(),
        Err(_) => [(path.to_owned(), crc32c(&fs::read(path).expect("a file")))].into(),
    }
}
