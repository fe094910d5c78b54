//! Tries every topic setting of Kafka 4.4 with its extreme values, on a single node and on a cluster of three. The
//! table of accepted and rejected values is based on how Kafka itself responds to them.

use ouzel_broker_core::ClusterKey;
use ouzel_client::{Admin, Client, ClientConfig, NewTopic, TopicChange};
use ouzel_protocol::{BatchBuilder, Codec, Dialect, ErrorCode, TopicId};

use crate::nodes::{Nodes, PATIENCE};
use crate::support::kafka::KafkaClient;
use crate::{connect, in_time, support};

const INT: &str = "2147483647";
const ABOVE_INT: &str = "2147483648";
const LONG: &str = "9223372036854775807";
const ABOVE_LONG: &str = "9223372036854775808";

type Values = &'static [&'static str];

/// A name, the values that ouzel obeys, those that get a warning, and those that Kafka refuses too. `A => B` means that
/// A is described as B.
const SETTINGS: &[(&str, Values, Values, Values)] = &[
    (
        "cleanup.policy",
        &["", "compact", " compact , delete => compact,delete", "delete,delete => delete"],
        &[],
        &["Delete", "delete,", "none"],
    ),
    ("compression.gzip.level", &["-1", "1", "9"], &[], &["-2", "10"]),
    ("compression.lz4.level", &["9"], &["1", "17"], &["0", "18"]),
    ("compression.type", &["uncompressed", "zstd", "lz4", "snappy", " gzip => gzip"], &[], &["GZIP", "none", ""]),
    ("compression.zstd.level", &["-131072", "22"], &[], &["-131073", "23"]),
    ("delete.retention.ms", &["0", LONG], &[], &["-1", ABOVE_LONG]),
    ("errors.deadletterqueue.group.enable", &["false", "true"], &[], &["1"]),
    ("file.delete.delay.ms", &["60000"], &["0", LONG], &["-1"]),
    ("flush.messages", &[LONG], &["1"], &["0"]),
    ("flush.ms", &[LONG], &["0"], &["-1"]),
    ("follower.replication.throttled.replicas", &[""], &["*", "0:1, 1:1 => 0:1,1:1"], &[]),
    ("index.interval.bytes", &["4096"], &["0", INT], &["-1", ABOVE_INT]),
    ("internal.segment.bytes", &[], &["-2147483648", "0", INT], &["", ABOVE_INT]),
    ("leader.replication.throttled.replicas", &[""], &["*", "0:1,0:1"], &[]),
    ("local.retention.bytes", &["-2"], &["-1", "0", LONG], &["-3"]),
    ("local.retention.ms", &["-2"], &["-1", "0", LONG], &["-3"]),
    ("max.compaction.lag.ms", &["1", LONG], &[], &["0"]),
    ("max.decompressed.message.bytes", &["2147483639"], &["1"], &["0"]),
    ("max.message.bytes", &["0", "1", "67108864"], &["1073741824", INT], &["-1", ABOVE_INT]),
    ("message.timestamp.after.max.ms", &["0", LONG], &[], &["-1"]),
    ("message.timestamp.before.max.ms", &["0", LONG], &[], &["-1"]),
    ("message.timestamp.type", &["CreateTime", "LogAppendTime"], &[], &["createtime"]),
    ("min.cleanable.dirty.ratio", &["0", "1.0", "1.0E-4", ".5d", "NaN"], &[], &["-0.1", "1.0000001", "Infinity"]),
    ("min.compaction.lag.ms", &["0", LONG], &[], &["-1"]),
    ("min.insync.replicas", &["1"], &["4", INT], &["0", ABOVE_INT]),
    ("preallocate", &["FALSE => false"], &["tRuE => true"], &[""]),
    ("remote.copy.lag.bytes", &["-1"], &["0", LONG], &["-2"]),
    ("remote.copy.lag.ms", &["0"], &["-1", LONG], &["-2"]),
    ("remote.log.copy.disable", &["false"], &["true"], &["1"]),
    ("remote.log.delete.on.disable", &["false"], &["true"], &["1"]),
    ("remote.storage.enable", &["false"], &["true"], &["1"]),
    ("retention.bytes", &["-9223372036854775808", "-2", "-1", "0", LONG], &[], &[ABOVE_LONG]),
    ("retention.ms", &["-1", "0", "+05 => 5", LONG], &[], &["-2", "5.0", "", ABOVE_LONG]),
    ("segment.bytes", &["1048576", INT], &[], &["1048575", ABOVE_INT]),
    ("segment.index.bytes", &["10485760"], &["4", INT], &["3", ABOVE_INT]),
    ("segment.jitter.ms", &["0", LONG], &[], &["-1"]),
    ("segment.ms", &["1", LONG], &[], &["0"]),
    ("unclean.leader.election.enable", &["false"], &["true"], &["1"]),
];

/// A topic with one setting, and the expected description.
struct Case {
    topic: String,
    key: &'static str,
    given: String,
    described: String,
    has_warning: bool,
}

impl Case {
    /// Returns a case for each legal value.
    fn all() -> Vec<Self> {
        let longest_list = format!("{}0:1", "0:1,".repeat(8_191));
        let values = SETTINGS.iter().flat_map(|(key, obeyed, warned, _)| {
            let obeyed = obeyed.iter().map(|value| (*key, *value, false));
            obeyed.chain(warned.iter().map(|value| (*key, *value, true)))
        });
        let values = values.chain([("leader.replication.throttled.replicas", &*longest_list, true)]);
        let case = |(index, (key, value, has_warning)): (usize, (_, &str, _))| {
            let (given, described) = value.split_once(" => ").unwrap_or((value, value));
            Self { topic: format!("t{index}"), key, given: given.into(), described: described.into(), has_warning }
        };
        values.enumerate().map(case).collect()
    }

    /// Creates the topic, and gives the same value to the topic `altered`.
    async fn create(&self, admin: &Admin) -> TopicId {
        let created = admin.create_topic(NewTopic::named(&self.topic).config(self.key, &self.given)).await;
        let topic_id = created.unwrap_or_else(|error| panic!("{}={}: {error}", self.key, self.given));
        in_time(admin.alter_topic("altered", change(self.key, &self.given))).await;
        self.check(admin, "altered").await;
        topic_id
    }

    async fn check(&self, admin: &Admin, topic: &str) {
        let configs = in_time(admin.describe_topic(topic)).await.configs;
        let found = configs.into_iter().find(|(key, ..)| key == self.key);
        assert_eq!(found, Some((self.key.to_owned(), self.described.clone(), false)));
        let warnings = in_time(admin.topic_warnings(topic)).await;
        assert_eq!(warnings.contains_key(self.key), self.has_warning, "{}={}: {warnings:?}", self.key, self.given);
    }

    /// Produces and fetches a record, so that the broker computes with the value. A few values refuse every record.
    fn use_topic(&self, kafka: &mut KafkaClient) {
        let mut batch = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        batch.push(1, Some(b"key"), Some(b"value"), &[]);
        let produced = kafka.produce(&self.topic, 0, &batch.build().expect("a batch")).error_code;
        let refuses = matches!(
            (self.key, &*self.given),
            ("max.message.bytes", "0" | "1") | ("message.timestamp.before.max.ms", "0")
        );
        assert_eq!(produced.is_none(), !refuses, "{}={}: {produced:?}", self.key, self.given);
        kafka.fetch(&self.topic, 0, 0);
    }
}

fn change(key: &str, value: &str) -> TopicChange {
    TopicChange::default().partitions(None).configs(vec![(key.to_owned(), Some(value.to_owned()))])
}

async fn check_refusals(admin: &Admin) {
    for (key, .., refused) in SETTINGS {
        for value in *refused {
            let created = admin.create_topic(NewTopic::named("refused").config(*key, *value)).await.map(drop);
            let altered = admin.alter_topic("altered", change(key, value)).await;
            let codes = [created, altered].map(|outcome| outcome.err().and_then(|error| error.code()));
            assert_eq!(codes, [Some(ErrorCode::InvalidConfig); 2], "{key}={value}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_takes_every_value_that_kafka_takes_and_keeps_it_over_a_restart() {
    let directory = support::directory();
    let start = async || {
        let mut config = support::config(directory.path(), 2);
        config.kafka = Some(([127, 0, 0, 1], 0).into());
        config.cluster_settings.set_number(ClusterKey::RetentionCheckMs, 10);
        let broker = support::try_start(config).expect("the broker starts");
        let config = ClientConfig::default().operation_timeout(PATIENCE);
        (in_time(Client::connect(broker.addresses().native.to_string(), config)).await.admin(), broker)
    };
    let (admin, broker) = start().await;
    in_time(admin.create_topic(NewTopic::named("altered"))).await;
    let mut kafka = KafkaClient::connect(&broker);
    for case in Case::all() {
        case.create(&admin).await;
        case.use_topic(&mut kafka);
    }
    check_refusals(&admin).await;
    broker.stop().expect("a clean stop");
    let (admin, _broker) = start().await;
    for case in Case::all() {
        case.check(&admin, &case.topic).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: creates a replicated topic for each value"]
async fn a_cluster_takes_every_value_that_kafka_takes() {
    let nodes = Nodes::new([1; 3]);
    let admin = connect(&nodes, 1).await.admin();
    in_time(admin.create_topic(NewTopic::named("altered"))).await;
    for case in Case::all() {
        let topic_id = case.create(&admin).await;
        case.check(&admin, &case.topic).await;
        case.use_topic(&mut nodes.kafka(nodes.leader(topic_id, 0)));
    }
    check_refusals(&admin).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_native_client_and_the_warnings_see_the_extra_replica_of_an_even_replication_factor() {
    let nodes = Nodes::new([1; 3]);
    let admin = connect(&nodes, 0).await.admin();
    let topic = |name, factor| {
        let topic = NewTopic::named(name).replication_factor(factor);
        topic.config("min.insync.replicas", "3").config("ouzel.durability", "written")
    };
    for (name, requested, replicas, warned) in [("one", 1, 1, "min.insync.replicas"), ("two", 2, 3, "ouzel.durability")]
    {
        let topic_id = in_time(admin.create_topic(topic(name, requested))).await;
        assert!(in_time(admin.replicas(topic_id)).await.values().all(|partition| partition.nodes.len() == replicas));
        assert_eq!(in_time(admin.topic_warnings(name)).await.into_keys().collect::<Vec<_>>(), [warned]);
    }
    let refusal = admin.create_topic(topic("four", 4)).await.expect_err("there are three nodes");
    assert_eq!(refusal.code(), Some(ErrorCode::InvalidReplicationFactor));
}
