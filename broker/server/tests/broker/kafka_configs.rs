//! Tests Kafka's requests for describing and changing settings: which keys and sources are reported, that changes take
//! effect and survive a restart, and which changes are rejected.

use std::collections::BTreeMap;

use ouzel_broker::BrokerConfig;
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::Codec;
use ouzel_protocol::kafka::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterableConfig, CreatableConfig, CreatableTopic,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribedConfig, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource,
    KafkaError, config_operation, config_source, config_type, resource_type,
};

use crate::support;
use crate::support::directory;
use crate::support::kafka::{KafkaClient, batch, start};

/// A described setting with owned strings.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    value: String,
    source: i8,
    read_only: bool,
    kind: i8,
    has_documentation: bool,
    synonyms: Vec<(String, String, i8)>,
}

impl Setting {
    fn of(config: &DescribedConfig<'_>) -> (String, Self) {
        let owned = |text: Option<&str>| text.expect("nothing is secret").to_owned();
        let synonyms =
            config.synonyms.iter().map(|synonym| (synonym.name.to_owned(), owned(synonym.value), synonym.source));
        let setting = Self {
            value: config.value.unwrap_or("null").to_owned(),
            source: config.config_source,
            read_only: config.read_only,
            kind: config.config_type,
            has_documentation: config.documentation.is_some_and(|text| !text.is_empty()),
            synonyms: synonyms.collect(),
        };
        (config.name.to_owned(), setting)
    }
}

/// A resource with all of its new settings.
type ResourceConfigs<'a> = (i8, &'a str, &'a [(&'a str, Option<&'a str>)]);

/// Operations on single settings.
type Changes<'a> = &'a [(&'a str, i8, Option<&'a str>)];

type DescribeResult = Result<BTreeMap<String, Setting>, KafkaError>;

fn describe_all(
    client: &mut KafkaClient,
    resources: &[(i8, &str)],
    keys: Option<&[&str]>,
    details: bool,
) -> Vec<DescribeResult> {
    let requests: Vec<_> = resources
        .iter()
        .map(|(resource_type, resource_name)| DescribeConfigsResource {
            resource_type: *resource_type,
            resource_name,
            configuration_keys: keys.map(|keys| keys.iter().copied().collect()),
        })
        .collect();
    let request = DescribeConfigsRequest {
        resources: requests.into(),
        include_synonyms: details,
        include_documentation: details,
    };
    let response = client.ask(4, &request);
    let response: DescribeConfigsResponse<'_> = response.decode();
    let to_outcome = |result: ouzel_protocol::kafka::DescribedResource<'_>| match result.error_code {
        KafkaError::NONE => Ok(result.configs.iter().map(|config| Setting::of(&config)).collect()),
        error => {
            assert!(result.error_message.is_some_and(|message| !message.is_empty()) && result.configs.is_empty());
            Err(error)
        }
    };
    response.results.iter().map(to_outcome).collect()
}

fn describe(client: &mut KafkaClient, kind: i8, name: &str) -> DescribeResult {
    describe_all(client, &[(kind, name)], None, true).remove(0)
}

fn setting(client: &mut KafkaClient, topic: &str, key: &str) -> (String, i8) {
    let all = describe(client, resource_type::TOPIC, topic).expect("a topic");
    let found = all.get(key).expect("a known key");
    (found.value.clone(), found.source)
}

fn create(client: &mut KafkaClient, name: &str, configs: &[(&str, &str)]) -> KafkaError {
    let configs: Vec<_> = configs.iter().map(|(name, value)| CreatableConfig { name, value: Some(value) }).collect();
    let topic = CreatableTopic {
        name,
        num_partitions: 2,
        replication_factor: -1,
        configs: configs.into(),
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: [topic].into_iter().collect(), ..CreateTopicsRequest::default() };
    let response = client.ask(7, &request);
    response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic").error_code
}

/// Changes single settings of one resource.
fn change_of(
    client: &mut KafkaClient,
    (resource_type, resource_name): (i8, &str),
    changes: Changes<'_>,
    validate_only: bool,
) -> KafkaError {
    let change = |&(name, config_operation, value)| IncrementalConfig { name, config_operation, value };
    let configs: Vec<IncrementalConfig<'_>> = changes.iter().map(change).collect();
    let resource = IncrementalResource { resource_type, resource_name, configs: configs.into() };
    let request = IncrementalAlterConfigsRequest { resources: [resource].into_iter().collect(), validate_only };
    let response = client.ask(1, &request);
    let result =
        response.decode::<IncrementalAlterConfigsResponse<'_>>().responses.iter().next().expect("one resource");
    assert_eq!((result.resource_type, result.resource_name), (resource_type, resource_name));
    assert_eq!(result.error_message.is_some(), result.error_code != KafkaError::NONE);
    result.error_code
}

fn change(client: &mut KafkaClient, topic: &str, changes: Changes<'_>) -> KafkaError {
    change_of(client, (resource_type::TOPIC, topic), changes, false)
}

/// Replaces all settings of resources.
fn replace(client: &mut KafkaClient, resources: &[ResourceConfigs<'_>], validate_only: bool) -> Vec<KafkaError> {
    let resources: Vec<_> = resources
        .iter()
        .map(|(resource_type, resource_name, configs)| AlterConfigsResource {
            resource_type: *resource_type,
            resource_name,
            configs: configs.iter().map(|&(name, value)| AlterableConfig { name, value }).collect(),
        })
        .collect();
    let response = client.ask(1, &AlterConfigsRequest { resources: resources.into(), validate_only });
    response.decode::<AlterConfigsResponse<'_>>().responses.iter().map(|result| result.error_code).collect()
}

#[test]
fn settings_are_described_and_changed_in_both_ways() {
    let dir = directory();
    let mut broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[]);
    assert_eq!(setting(&mut client, "orders", "cleanup.policy"), ("delete".to_owned(), config_source::DEFAULT));
    let set = |key, value| [(key, config_operation::SET, Some(value))];
    assert_eq!(change(&mut client, "orders", &set("max.message.bytes", "2000")), KafkaError::NONE);
    assert_eq!(change(&mut client, "orders", &set("segment.bytes", "2097152")), KafkaError::NONE);
    assert_eq!(change(&mut client, "orders", &set("segment.bytes", "1")), KafkaError::INVALID_CONFIG);
    assert_eq!(change(&mut client, "orders", &set("no.such.key", "1")), KafkaError::INVALID_CONFIG);
    assert_eq!(
        change(&mut client, "nowhere", &set("segment.bytes", "2097152")),
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION
    );
    let append = |key, value| [(key, config_operation::APPEND, Some(value))];
    assert_eq!(change(&mut client, "orders", &append("cleanup.policy", "delete")), KafkaError::NONE);
    assert_eq!(change(&mut client, "orders", &append("cleanup.policy", "compact")), KafkaError::NONE);
    assert_eq!(setting(&mut client, "orders", "cleanup.policy").0, "delete,compact");
    assert_eq!(change(&mut client, "orders", &append("segment.bytes", "1")), KafkaError::INVALID_CONFIG);
    let large = batch(Codec::None, &[&"x".repeat(3000)]);
    let response = client.ask(8, &support::kafka::produce_request("orders", 0, &large, -1));
    let topic =
        response.decode::<ouzel_protocol::kafka::ProduceResponse<'_>>().responses.iter().next().expect("a topic");
    let result = topic.partition_responses.iter().next().expect("a partition");
    assert_eq!(result.error_code, KafkaError::MESSAGE_TOO_LARGE, "it holds at once");
    let told = format!("the batch is {} bytes, but max.message.bytes of topic orders is 2000", large.len());
    assert!(result.error_message.is_some_and(|message| message.starts_with(&told)), "{:?}", result.error_message);
    broker.stop().expect("a clean stop");
    broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(setting(&mut client, "orders", "max.message.bytes"), ("2000".to_owned(), config_source::TOPIC));
    assert_eq!(
        change(&mut client, "orders", &[("max.message.bytes", config_operation::DELETE, None)]),
        KafkaError::NONE
    );
    assert_eq!(setting(&mut client, "orders", "max.message.bytes").1, config_source::DEFAULT);
    assert_eq!(setting(&mut client, "orders", "segment.bytes").1, config_source::TOPIC);
    // AlterConfigs, the older request, replaces all settings.
    let given: &[(&str, Option<&str>)] = &[("max.message.bytes", Some("5000"))];
    assert_eq!(replace(&mut client, &[(resource_type::TOPIC, "orders", given)], true), [KafkaError::NONE]);
    assert_eq!(setting(&mut client, "orders", "max.message.bytes").1, config_source::DEFAULT, "it was a question");
    assert_eq!(replace(&mut client, &[(resource_type::TOPIC, "orders", given)], false), [KafkaError::NONE]);
    assert_eq!(setting(&mut client, "orders", "max.message.bytes"), ("5000".to_owned(), config_source::TOPIC));
    assert_eq!(setting(&mut client, "orders", "segment.bytes").1, config_source::DEFAULT);
}

#[test]
fn every_list_takes_and_loses_elements_until_it_is_empty() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[]);
    let throttled = "leader.replication.throttled.replicas";
    for (key, operation, elements, expected) in [
        ("cleanup.policy", config_operation::SUBTRACT, "delete", ""),
        ("cleanup.policy", config_operation::APPEND, "compact, compact", "compact"),
        (throttled, config_operation::APPEND, "0:1,1:1", "0:1,1:1"),
        (throttled, config_operation::SUBTRACT, "0:1", "1:1"),
    ] {
        assert_eq!(change(&mut client, "orders", &[(key, operation, Some(elements))]), KafkaError::NONE, "{key}");
        assert_eq!(setting(&mut client, "orders", key), (expected.to_owned(), config_source::TOPIC));
    }
}

#[test]
fn settings_of_a_topic_are_distinguished_from_defaults() {
    let dir = directory();
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let given = [("retention.ms", "-1"), ("cleanup.policy", "delete"), ("segment.bytes", "1048576")];
    assert_eq!(create(&mut client, "orders", &given), KafkaError::NONE);
    broker.stop().expect("a clean stop");
    let broker = start(dir.path(), 2);
    let mut client = KafkaClient::connect(&broker);
    let all = describe(&mut client, resource_type::TOPIC, "orders").expect("a topic");
    let set: Vec<_> =
        all.iter().filter(|(_, setting)| setting.source == config_source::TOPIC).map(|(key, _)| key.as_str()).collect();
    assert_eq!(set, ["cleanup.policy", "retention.ms", "segment.bytes"]);
    assert!(all.values().all(|setting| !setting.read_only && setting.has_documentation));
    let synonym = |name: &str, value: &str, source| (name.to_owned(), value.to_owned(), source);
    assert_eq!(
        all["segment.bytes"].synonyms,
        [
            synonym("segment.bytes", "1048576", config_source::TOPIC),
            synonym("log.segment.bytes", "1073741824", config_source::DEFAULT)
        ]
    );
    assert_eq!(all["ouzel.durability"].synonyms, [synonym("ouzel.durability", "disk", config_source::DEFAULT)]);
    let kinds = [
        ("cleanup.policy", config_type::LIST),
        ("retention.ms", config_type::LONG),
        ("max.message.bytes", config_type::INT),
        ("compression.type", config_type::STRING),
    ];
    for (key, kind) in kinds {
        assert_eq!(all[key].kind, kind, "{key}");
    }
    assert_eq!(change(&mut client, "orders", &[("retention.ms", config_operation::DELETE, None)]), KafkaError::NONE);
    assert_eq!(setting(&mut client, "orders", "retention.ms"), ("604800000".to_owned(), config_source::DEFAULT));
    broker.stop().expect("a clean stop");
}

#[test]
fn only_the_requested_settings_are_described() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[]);
    let topic = (resource_type::TOPIC, "orders");
    let keys = ["segment.bytes", "no.such.key", "retention.ms"];
    let some = describe_all(&mut client, &[topic], Some(&keys), false).remove(0).expect("a topic");
    assert_eq!(some.keys().collect::<Vec<_>>(), ["retention.ms", "segment.bytes"]);
    assert!(some.values().all(|setting| setting.synonyms.is_empty() && !setting.has_documentation));
    let all = describe_all(&mut client, &[topic], None, false).remove(0).expect("a topic");
    let none_named = describe_all(&mut client, &[topic], Some(&[]), false).remove(0).expect("a topic");
    assert_eq!((all.len(), none_named.len()), (39, 39), "37 of Kafka 4.4, and two of ouzel's own");
    let resources = [
        topic,
        (resource_type::TOPIC, "nowhere"),
        (resource_type::TOPIC, "not/legal"),
        (resource_type::BROKER, "9"),
        (resource_type::BROKER, "x"),
        (resource_type::CLIENT_METRICS, "g"),
        (resource_type::BROKER, ""),
        topic,
    ];
    let errors: Vec<_> = describe_all(&mut client, &resources, None, true)
        .into_iter()
        .map(|result| result.map(|all| all.len()))
        .collect();
    let invalid = Err(KafkaError::INVALID_REQUEST);
    assert_eq!(
        errors,
        [
            invalid,
            Err(KafkaError::UNKNOWN_TOPIC_OR_PARTITION),
            Err(KafkaError::INVALID_TOPIC_EXCEPTION),
            invalid,
            invalid,
            invalid,
            Ok(0),
            invalid
        ]
    );
}

#[test]
fn the_broker_describes_its_own_settings() {
    let dir = directory();
    let mut config = support::config(dir.path(), 1);
    config.kafka = Some(std::net::SocketAddr::from(([127, 0, 0, 1], 0)));
    config.cluster_settings.set_number(ClusterKey::Partitions, 3);
    let broker = support::try_start(config).expect("the broker starts");
    let mut client = KafkaClient::connect(&broker);
    let all = describe(&mut client, resource_type::BROKER, "0").expect("this node");
    assert!(all.values().all(|setting| setting.has_documentation && setting.synonyms.len() <= 1));
    let setting_of = |key: &str| (all[key].value.as_str(), all[key].source, all[key].kind);
    assert_eq!(setting_of("num.partitions"), ("3", config_source::STATIC_BROKER, config_type::INT));
    assert_eq!(setting_of("auto.create.topics.enable"), ("true", config_source::DEFAULT, config_type::BOOLEAN));
    assert_eq!(setting_of("log.retention.ms"), ("604800000", config_source::DEFAULT, config_type::LONG));
    assert_eq!(setting_of("log.retention.hours"), ("168", config_source::DEFAULT, config_type::INT));
    assert_eq!(setting_of("log.retention.minutes"), ("null", config_source::DEFAULT, config_type::INT));
    let changeable = |key: &str| !all[key].read_only;
    assert!(changeable("log.retention.ms") && changeable("num.partitions") && !changeable("node.id"));
    assert_eq!(setting_of("node.id"), ("0", config_source::STATIC_BROKER, config_type::INT));
    assert_eq!(setting_of("inter.broker.protocol.version").0, "4.4-IV2");
    assert_eq!(create_default(&mut client), 3, "as it says");
    let set = [("num.partitions", config_operation::SET, Some("5"))];
    assert_eq!(change_of(&mut client, (resource_type::BROKER, "1"), &set, false), KafkaError::INVALID_REQUEST);
}

#[test]
fn topics_follow_the_cluster_defaults_before_and_after_a_restart() {
    let dir = directory();
    let kafka = Some(std::net::SocketAddr::from(([127, 0, 0, 1], 0)));
    let config = || BrokerConfig { kafka, ..support::config(dir.path(), 2) };
    let broker = support::try_start(config()).expect("the broker starts");
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "follows", &[]);
    create(&mut client, "differs", &[("retention.ms", "5000")]);
    let set = config_operation::SET;
    let delete = config_operation::DELETE;
    let all_brokers = (resource_type::BROKER, "");
    let read_only = [("log.dirs", set, Some("/tmp"))];
    assert_eq!(change_of(&mut client, all_brokers, &read_only, false), KafkaError::INVALID_REQUEST);
    let never_set = [("log.dirs", delete, None), ("log.roll.ms", delete, None), ("no.such.thing", delete, None)];
    assert_eq!(change_of(&mut client, all_brokers, &never_set, false), KafkaError::NONE);
    let legal = [("log.retention.ms", set, Some("1h")), ("num.partitions", set, Some("4"))];
    assert_eq!(change_of(&mut client, all_brokers, &legal, false), KafkaError::NONE);
    let check = |client: &mut KafkaClient| {
        let hour = ("3600000".to_owned(), config_source::BROKER_DEFAULT);
        assert_eq!(setting(client, "follows", "retention.ms"), hour);
        assert_eq!(setting(client, "differs", "retention.ms"), ("5000".to_owned(), config_source::TOPIC));
        let changed = describe(client, resource_type::BROKER, "").expect("all brokers");
        assert_eq!(changed.keys().map(String::as_str).collect::<Vec<_>>(), ["log.retention.ms", "num.partitions"]);
        let of_node = describe(client, resource_type::BROKER, "0").expect("this node");
        assert_eq!(of_node["num.partitions"].value, "4");
    };
    check(&mut client);
    assert_eq!(create_default(&mut client), 4);
    broker.stop().expect("a clean stop");
    let broker = support::try_start(config()).expect("the broker starts again");
    let mut client = KafkaClient::connect(&broker);
    check(&mut client);
    let back = [("log.retention.ms", delete, None), ("num.partitions", delete, None)];
    assert_eq!(change_of(&mut client, all_brokers, &back, false), KafkaError::NONE);
    assert_eq!(setting(&mut client, "follows", "retention.ms"), ("604800000".to_owned(), config_source::DEFAULT));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_setting_that_kafka_has_removed_is_described_once_a_topic_inherits_a_value() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[]);
    let key = "message.downconversion.enable";
    assert!(!describe(&mut client, resource_type::TOPIC, "orders").expect("a topic").contains_key(key));

    let set = [("log.message.downconversion.enable", config_operation::SET, Some("false"))];
    assert_eq!(change_of(&mut client, (resource_type::BROKER, ""), &set, false), KafkaError::NONE);
    assert_eq!(setting(&mut client, "orders", key), ("false".to_owned(), config_source::BROKER_DEFAULT));
    broker.stop().expect("a clean stop");
}

#[test]
fn a_value_for_one_broker_hides_the_cluster_default_until_it_is_deleted() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    let kind = resource_type::BROKER;
    let value_of = |client: &mut KafkaClient, name, key: &str| {
        describe(client, kind, name).expect("a broker").remove(key).map(|setting| (setting.value, setting.source))
    };
    for key in [
        "num.io.threads",
        "log.retention.ms",
        "leader.replication.throttled.rate",
        "listener.name.internal.max.connections",
    ] {
        let before = value_of(&mut client, "0", key);
        for (name, value) in [("", "16"), ("0", "12")] {
            let set = [(key, config_operation::SET, Some(value))];
            assert_eq!(change_of(&mut client, (kind, name), &set, false), KafkaError::NONE, "{key}");
        }
        let default = Some(("16".to_owned(), config_source::BROKER_DEFAULT));
        assert_eq!(value_of(&mut client, "0", key), Some(("12".to_owned(), config_source::BROKER)));
        assert_eq!(value_of(&mut client, "", key), default);

        let delete = [(key, config_operation::DELETE, None)];
        assert_eq!(change_of(&mut client, (kind, "0"), &delete, false), KafkaError::NONE);
        assert_eq!(value_of(&mut client, "0", key), default);
        assert_eq!(replace(&mut client, &[(kind, "", &[])], false), [KafkaError::NONE]);
        assert_eq!(value_of(&mut client, "0", key), before);
    }
}

#[test]
fn an_internal_topic_takes_replication_throttles() {
    const OFFSETS: &str = "__consumer_offsets";
    const THROTTLED: &str = "leader.replication.throttled.replicas";
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    client.ask(2, &FindCoordinatorRequest { key: "group", ..Default::default() });

    assert_eq!(change(&mut client, OFFSETS, &[(THROTTLED, config_operation::SET, Some("0:0"))]), KafkaError::NONE);
    assert_eq!(setting(&mut client, OFFSETS, THROTTLED), ("0:0".to_owned(), config_source::TOPIC));
    assert_eq!(change(&mut client, OFFSETS, &[(THROTTLED, config_operation::DELETE, None)]), KafkaError::NONE);
    let unsafe_change = [("cleanup.policy", config_operation::SET, Some("delete"))];
    assert_eq!(change(&mut client, OFFSETS, &unsafe_change), KafkaError::INVALID_TOPIC_EXCEPTION);

    // AlterConfigs resets every setting that it leaves out, except for the broker's own.
    let kind = resource_type::TOPIC;
    let before = describe(&mut client, kind, OFFSETS);
    assert_eq!(replace(&mut client, &[(kind, OFFSETS, &[(THROTTLED, Some("0:0"))])], false), [KafkaError::NONE]);
    assert_eq!(setting(&mut client, OFFSETS, THROTTLED), ("0:0".to_owned(), config_source::TOPIC));
    assert_eq!(replace(&mut client, &[(kind, OFFSETS, &[])], false), [KafkaError::NONE]);
    assert_eq!(describe(&mut client, kind, OFFSETS), before);
    let refused = replace(&mut client, &[(kind, OFFSETS, &[("cleanup.policy", Some("delete"))])], false);
    assert_eq!(refused, [KafkaError::INVALID_TOPIC_EXCEPTION]);
}

#[test]
fn topic_deletion_can_be_disabled() {
    let dir = directory();
    let mut config = support::config(dir.path(), 1);
    config.kafka = Some(std::net::SocketAddr::from(([127, 0, 0, 1], 0)));
    config.cluster_settings.set_number(ClusterKey::DeleteTopics, 0);
    let broker = support::try_start(config).expect("the broker starts");
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[]);

    for (version, expected) in [(2, KafkaError::INVALID_REQUEST), (5, KafkaError::TOPIC_DELETION_DISABLED)] {
        let request = DeleteTopicsRequest { topic_names: ["orders"].into_iter().collect(), ..Default::default() };
        let response = client.ask(version, &request);
        let result = response.decode::<DeleteTopicsResponse<'_>>().responses.iter().next().expect("one topic");
        assert_eq!(result.error_code, expected);
    }
    assert!(describe(&mut client, resource_type::TOPIC, "orders").is_ok());
    assert_eq!(
        describe(&mut client, resource_type::BROKER, "0").expect("this node")["delete.topic.enable"].value,
        "false"
    );
}

/// Creates a topic with the default counts of the broker. Returns its number of partitions.
fn create_default(client: &mut KafkaClient) -> i32 {
    let topic =
        CreatableTopic { name: "defaults", num_partitions: -1, replication_factor: -1, ..CreatableTopic::default() };
    let response =
        client.ask(7, &CreateTopicsRequest { topics: [topic].into_iter().collect(), ..CreateTopicsRequest::default() });
    response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic").num_partitions
}

#[test]
fn a_resource_gets_all_changes_or_none() {
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    create(&mut client, "orders", &[("segment.bytes", "1048576")]);
    let set = config_operation::SET;
    let append = config_operation::APPEND;
    let subtract = config_operation::SUBTRACT;
    let delete = config_operation::DELETE;
    let refused: [(Changes<'_>, KafkaError); 10] = [
        (&[("max.message.bytes", set, Some("2000")), ("retention.ms", set, Some("-2"))], KafkaError::INVALID_CONFIG),
        (&[("max.message.bytes", set, Some("2000")), ("no.such.key", append, Some("1"))], KafkaError::INVALID_CONFIG),
        (&[("max.message.bytes", set, Some("2000")), ("max.message.bytes", delete, None)], KafkaError::INVALID_REQUEST),
        (&[("max.message.bytes", set, None)], KafkaError::INVALID_REQUEST),
        (&[("max.message.bytes", 9, Some("2000"))], KafkaError::INVALID_REQUEST),
        (&[("max.message.bytes", append, Some("2000"))], KafkaError::INVALID_CONFIG),
        (
            &[("min.compaction.lag.ms", set, Some("2")), ("max.compaction.lag.ms", set, Some("1"))],
            KafkaError::INVALID_CONFIG,
        ),
        (&[("retention.ms", subtract, Some("-1"))], KafkaError::INVALID_CONFIG),
        (&[("cleanup.policy", set, Some("delete,"))], KafkaError::INVALID_CONFIG),
        (&[("cleanup.policy", append, Some("delete,compress"))], KafkaError::INVALID_CONFIG),
    ];
    let before = describe(&mut client, resource_type::TOPIC, "orders");
    for (changes, expected) in refused {
        for validate_only in [true, false] {
            let topic = (resource_type::TOPIC, "orders");
            assert_eq!(change_of(&mut client, topic, changes, validate_only), expected, "{changes:?}");
        }
        assert_eq!(describe(&mut client, resource_type::TOPIC, "orders"), before, "{changes:?}");
    }
    let legal = [("max.message.bytes", set, Some("2000")), ("segment.bytes", delete, None)];
    let topic = (resource_type::TOPIC, "orders");
    assert_eq!(change_of(&mut client, topic, &legal, true), KafkaError::NONE);
    assert_eq!(describe(&mut client, resource_type::TOPIC, "orders"), before, "it was a question");
    assert_eq!(change_of(&mut client, topic, &legal, false), KafkaError::NONE);
    assert_eq!(setting(&mut client, "orders", "max.message.bytes"), ("2000".to_owned(), config_source::TOPIC));
    assert_eq!(setting(&mut client, "orders", "segment.bytes").1, config_source::DEFAULT);
    let resources: &[ResourceConfigs<'_>] = &[
        (resource_type::TOPIC, "orders", &[("segment.bytes", None)]),
        (resource_type::TOPIC, "nowhere", &[]),
        (resource_type::BROKER, "0", &[]),
        (resource_type::TOPIC, "twice", &[]),
        (resource_type::TOPIC, "twice", &[]),
    ];
    let invalid = KafkaError::INVALID_REQUEST;
    assert_eq!(
        replace(&mut client, resources, false),
        [invalid, KafkaError::UNKNOWN_TOPIC_OR_PARTITION, KafkaError::NONE, invalid, invalid]
    );
}

#[test]
fn a_group_has_settings_before_it_exists_and_keeps_them_across_a_restart() {
    const LOCK: &str = "share.record.lock.duration.ms";
    const ORDER: &str = "ouzel.share.order";
    use config_operation::{APPEND, SET};
    let group = (resource_type::GROUP, "mail");
    let own = |client: &mut KafkaClient| -> Vec<String> {
        let all = describe(client, group.0, group.1).expect("any group");
        let own = all.iter().filter(|(_, setting)| setting.source == config_source::GROUP);
        own.map(|(name, setting)| format!("{name}={}", setting.value)).collect()
    };
    let dir = directory();
    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(change_of(&mut client, group, &[(LOCK, SET, Some("2s"))], false), KafkaError::NONE);
    assert_eq!(change_of(&mut client, group, &[(LOCK, SET, Some("3s"))], true), KafkaError::NONE);
    for illegal in [(LOCK, SET, Some("1")), (LOCK, APPEND, Some("2000")), ("retention.ms", SET, Some("1"))] {
        let error = change_of(&mut client, group, &[(ORDER, SET, Some("key")), illegal], false);
        assert_eq!(error, KafkaError::INVALID_CONFIG, "{illegal:?}");
    }
    assert_eq!(change_of(&mut client, (group.0, ""), &[(LOCK, SET, Some("2s"))], false), KafkaError::INVALID_REQUEST);
    broker.stop().expect("a clean stop");

    let broker = start(dir.path(), 1);
    let mut client = KafkaClient::connect(&broker);
    assert_eq!(own(&mut client), [format!("{LOCK}=2000")]);
    assert_eq!(replace(&mut client, &[(group.0, group.1, &[(ORDER, Some("key"))])], false), [KafkaError::NONE]);
    assert_eq!(own(&mut client), [format!("{ORDER}=key")]);
}
