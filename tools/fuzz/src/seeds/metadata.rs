//! Seeds of the metadata state machine: every kind of record, snapshots of the resulting images, histories of both, and
//! the requests that lead to records.

use ouzel_broker_core::{Command, Endpoint, ListenerProtocol, MetadataImage, Record, Registration};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MirrorChange, MirrorReport, MirrorSource};
use ouzel_protocol::{ClusterId, DirectoryId, FeatureLevel, Incarnation, NodeId, Offset, TopicId};
use ouzel_remote::{Backup, BackupLabel, PackId, PartitionBackup, Piece};

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let (image, records) = lived();
    let (cluster, joined) = carry_out(cluster_commands());
    let (with_group, of_group) = carry_out(group_commands());
    let (with_mirror, of_mirror) = carry_out(mirror_commands());
    Some(match target {
        "metadata-record" => [records, joined, of_group, of_mirror].iter().flatten().map(Record::encode).collect(),
        "metadata-snapshot" => [MetadataImage::new(), image, cluster, with_group, with_mirror]
            .iter()
            .map(MetadataImage::encode_snapshot)
            .collect(),
        "metadata-history" => {
            let next = Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(3), shards: 1 };
            let next = image.propose(next).expect("a later start");
            vec![
                length_prefixed(std::iter::once(Vec::new()).chain(records.iter().map(Record::encode))),
                length_prefixed([image.encode_snapshot(), next.encode()]),
                length_prefixed(std::iter::once(Vec::new()).chain(joined.iter().map(Record::encode))),
                length_prefixed(std::iter::once(Vec::new()).chain(of_group.iter().map(Record::encode))),
                length_prefixed(std::iter::once(Vec::new()).chain(of_mirror.iter().map(Record::encode))),
            ]
        }
        "backup" => vec![backup(&image)],
        "metadata-command" => vec![requests()],
        _ => return None,
    })
}

/// Returns a backup without its last checksum.
fn backup(image: &MetadataImage) -> Vec<u8> {
    let piece = Piece { pack: PackId(3), position: 8, bytes: 100, checksum: 1, from: Offset::ZERO, end: Offset(9) };
    let packed = PartitionBackup { end: piece.end, pieces: vec![piece], ..PartitionBackup::default() };
    let partitions = image.partitions().map(|(.., partition)| (partition.partition_id, packed.clone())).collect();
    let mut bytes = Backup::new(BackupLabel::default(), image, partitions, 0, None).encode();
    bytes.truncate(bytes.len() - size_of::<u32>());
    bytes
}

/// Returns an image that every kind of record of a single node has changed, and these records.
fn lived() -> (MetadataImage, Vec<Record>) {
    let start =
        |incarnation, shards| Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(incarnation), shards };
    let create = |name: &str, topic_id, partitions| Command::CreateTopic {
        name: name.to_owned(),
        topic_id: TopicId(topic_id),
        partitions,
        replication_factor: 1,
        configs: vec![("ouzel.durability".to_owned(), "written".to_owned())],
        holder: Holder::UNKNOWN,
    };
    let alter = Command::AlterTopic {
        name: "orders".to_owned(),
        partitions: Some(4),
        configs: vec![("segment.bytes".to_owned(), Some("1048576".to_owned())), ("ouzel.durability".to_owned(), None)],
    };
    let name = Command::NameCluster { cluster_id: ClusterId::from_random(7) };
    let settings = vec![("log.retention.ms".to_owned(), Some("1000".to_owned()))];
    let configure = Command::AlterCluster { configs: settings };
    let delete = Command::DeleteTopic { name: "gone".to_owned() };
    carry_out([start(1, 2), create("orders", 9, 2), create("gone", 5, 1), alter, delete, start(2, 1), name, configure])
}

/// Returns the commands that lead to three members and a replicated topic.
pub(super) fn cluster_commands() -> Vec<Command> {
    let listener = "peer".to_owned();
    let host = Some("host".to_owned());
    let endpoints = vec![Endpoint { listener, protocol: ListenerProtocol::Peer, host, port: 9, shard_ports: vec![9] }];
    let registration = Registration { directory_id: DirectoryId(7), rack: Some("a".to_owned()), endpoints };
    let join = |node| Command::RegisterNode {
        node: NodeId(node),
        registration: registration.clone(),
        replaces: None,
        may_lose: false,
    };
    let start = Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 };
    let name = "orders".to_owned();
    let topic_id = TopicId(9);
    let create = Command::CreateTopic {
        name,
        topic_id,
        partitions: 2,
        replication_factor: 3,
        configs: Vec::new(),
        holder: Holder::UNKNOWN,
    };
    vec![start, join(0), join(1), join(2), create]
}

/// Returns the commands that give a group settings.
fn group_commands() -> [Command; 2] {
    let values =
        [("share.auto.offset.reset", "by_duration:P1DT2H3M4.5S"), ("errors.deadletterqueue.topic.name", "dlq.a")];
    let changes = values.map(|(name, text)| (name.to_owned(), Some(text.to_owned()))).into();
    [
        Command::RaiseLevel { level: FeatureLevel::OLDEST },
        Command::AlterGroupSettings { group: "g".to_owned(), changes, holder: Holder::UNKNOWN },
    ]
}

/// Returns the commands that create a mirror and store its report.
fn mirror_commands() -> [Command; 4] {
    let source = MirrorSource { cluster_id: "kafka".to_owned(), topic_id: TopicId(7) };
    let report = MirrorReport { reported_ms: 2, synced_ms: 1, lag: 9, problems: Vec::new() };
    [
        Command::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1 },
        Command::RaiseLevel { level: FeatureLevel::V0_2 },
        Command::alter_mirrors(MirrorChange::Create { name: "orders".to_owned(), partitions: 2, source }, 9, 2),
        Command::alter_mirrors(MirrorChange::Report { reports: vec![(TopicId(9), report)] }, 9, 2),
    ]
}

fn carry_out(commands: impl IntoIterator<Item = Command>) -> (MetadataImage, Vec<Record>) {
    let mut image = MetadataImage::new();
    let mut records = Vec::new();
    for command in commands {
        let prerequisite = image.prerequisite(&command, &Default::default());
        for record in prerequisite.into_iter().chain([image.propose(command).expect("legal in this order")]) {
            image.apply(&record).expect("a proposed record fits");
            records.push(record);
        }
    }
    (image, records)
}

fn length_prefixed(chunks: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    chunks.into_iter().flat_map(|chunk| [&(chunk.len() as u16).to_le_bytes()[..], &chunk].concat()).collect()
}

/// Creates a topic, alters it, deletes it and creates it again.
fn requests() -> Vec<u8> {
    let create = b"\x06\0orders\x03\0\0\0\x01\0\x01\0\0\0\x0d\0segment.bytes\x07\x001048576".to_vec();
    let alter = b"\x06\0orders\x01\x05\0\0\0\x01\0\0\0\x17\0ouzel.flush.interval.ms\x01\x01\x005".to_vec();
    let delete = b"\x06\0orders".to_vec();
    let commands = [(0, create.clone()), (1, alter), (2, delete), (0, create)];
    commands.into_iter().flat_map(|(kind, body)| [vec![kind], length_prefixed([body])].concat()).collect()
}
