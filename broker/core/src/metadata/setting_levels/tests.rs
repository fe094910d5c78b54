//! Pins the settings of each feature level, and tests that no command stores a setting before its level.

use std::cell::Cell;
use std::collections::BTreeSet;

use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::RestorePlan;
use ouzel_protocol::{DirectoryId, FeatureLevel, Incarnation, NodeId, TopicId};
use strum::VariantArray;

use super::{ADDITIONS, Addition, SettingTable};
use crate::access::AccessChange;
use crate::limits::{CONFIG_LIST_BYTES_MAX, CONFIG_TEXT_BYTES_MAX};
use crate::topic_config::Domain;
use crate::{
    ClusterSettings, Command, Endpoint, ListenerProtocol, MetadataError, MetadataImage, Record, Registration,
    RestoreStart,
};

const ADVICE: &str = "\
A node of an earlier release stops if the metadata has a setting or a value that it does not know.
- If you added a setting or made more values legal, add a row with an unreleased feature level to ADDITIONS in \
metadata/setting_levels.rs. Then append the line that this test reports for that level to pinned.txt.
- If you removed a setting or a legal value, put it back, because existing metadata may contain it.
Never add, change or remove a line of a released level. See docs/internals/recipes.md.";

const NODE: NodeId = NodeId(0);
const NEXT: FeatureLevel = FeatureLevel(FeatureLevel::OLDEST.0 + 1);

/// The additions of an imaginary next release, which uses existing settings so that the real tables need no test rows.
const NEXT_ADDITIONS: &[Addition] = &[
    added(SettingTable::Topic, "segment.ms", None),
    added(SettingTable::Topic, "compression.type", Some(Domain::Word(&["producer", "gzip"]))),
    added(SettingTable::Cluster, "num.partitions", Some(Domain::Number(1, 100))),
    added(SettingTable::Group, "ouzel.share.order", Some(Domain::Word(&["none"]))),
    added(SettingTable::Quota, "consumer_byte_rate", None),
    added(SettingTable::KafkaBroker, "max.connections", None),
    added(SettingTable::KafkaGroup, "streams.num.standby.replicas", None),
    added(SettingTable::KafkaQuota, "request_percentage", None),
];

thread_local! {
    /// The additions that replace the real ones during a test.
    pub(super) static PRETENDED: Cell<Option<&'static [Addition]>> = const { Cell::new(None) };
}

#[test]
fn no_setting_is_added_or_changed_without_a_new_feature_level() {
    let pinned: BTreeSet<_> = include_str!("pinned.txt").lines().map(str::to_owned).collect();
    let current = history();

    let unpinned: Vec<_> = current.difference(&pinned).collect();
    let missing: Vec<_> = pinned.difference(&current).collect();
    assert!(
        unpinned.is_empty() && missing.is_empty(),
        "not in pinned.txt: {unpinned:#?}\nonly in pinned.txt: {missing:#?}\n{ADVICE}"
    );
}

#[test]
fn every_addition_names_a_setting_and_a_supported_level() {
    assert!(ADDITIONS.is_sorted_by_key(|addition| addition.level));
    for Addition { level, table, name, .. } in ADDITIONS {
        assert!(table.settings().iter().any(|(known, _)| known == name), "{table:?} has no setting {name}");
        assert!(*level > FeatureLevel::OLDEST && *level <= FeatureLevel::newest(), "{name} has level {level}");
    }
}

#[test]
fn an_addition_keeps_the_earlier_values_in_the_history() {
    PRETENDED.set(Some(NEXT_ADDITIONS));
    let history = history();
    let oldest = FeatureLevel::OLDEST;

    assert!(history.contains(&format!("{oldest} Cluster num.partitions Number(1, 100)")));
    assert!(history.contains(&format!("{NEXT} Cluster num.partitions Number(1, 10000)")));
    assert!(!history.iter().any(|line| line.starts_with(&format!("{oldest} Topic segment.ms "))));
}

#[test]
fn a_new_setting_or_value_is_refused_on_every_path_until_the_level_is_raised() {
    PRETENDED.set(Some(NEXT_ADDITIONS));
    let old = cluster();
    let mut raised = old.clone();
    raised.apply(&Record::LevelRaised { level: NEXT }).unwrap();

    let commands = [
        topic_commands("segment.ms", "1h"),
        topic_commands("compression.type", "zstd"),
        broker_commands("log.roll.ms", "1h"),
        broker_commands("compression.type", "zstd"),
        broker_commands("num.partitions", "101"),
        broker_commands("max.connections", "5"),
        broker_commands("listener.name.internal.max.connections", "5"),
        vec![alter_group("ouzel.share.order", "key"), alter_group("streams.num.standby.replicas", "1")],
        vec![set_rate(QuotaKey::ConsumerByteRate, Some(5)), set_rate(QuotaKey::ConsumerByteRate, None)],
        vec![set_quotas(Vec::new(), changes("request_percentage", "5"))],
    ];
    let too_low = MetadataError::LevelTooLow { needed: NEXT, level: FeatureLevel::OLDEST };
    for command in commands.concat() {
        assert_eq!(old.propose(command.clone()).err().as_ref(), Some(&too_low), "{command:?}");
        assert_eq!(raised.propose(command.clone()).err(), None, "{command:?}");
    }
}

#[test]
fn earlier_values_and_removals_need_no_new_level() {
    PRETENDED.set(Some(NEXT_ADDITIONS));
    let image = cluster();

    let commands = [
        topic_commands("compression.type", "gzip"),
        broker_commands("num.partitions", "100"),
        vec![alter_group("ouzel.share.order", "none"), set_rate(QuotaKey::ProducerByteRate, Some(5))],
        vec![Command::AlterCluster { configs: vec![("log.roll.ms".to_owned(), None)] }],
    ];
    for command in commands.concat() {
        assert_eq!(image.propose(command.clone()).err(), None, "{command:?}");
    }
}

#[test]
fn an_illegal_value_is_not_blamed_on_the_level() {
    PRETENDED.set(Some(NEXT_ADDITIONS));
    let outcome = cluster().propose(alter_group("ouzel.share.order", "random"));
    assert!(matches!(outcome, Err(MetadataError::InvalidConfig { .. })), "{outcome:?}");
}

#[test]
fn the_backup_of_a_single_node_has_the_level_of_its_configuration() {
    PRETENDED.set(Some(NEXT_ADDITIONS));
    for (text, level) in [("100", FeatureLevel::OLDEST), ("101", NEXT)] {
        let mut settings = ClusterSettings::default();
        settings.set("num.partitions", Some(text)).unwrap();
        let mut image = MetadataImage::new();
        image.set_node_settings(settings);

        assert_eq!(image.with_own_settings().level(), level);
    }
}

/// Returns a line for each setting and each level at which its legal values changed.
fn history() -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for table in SettingTable::VARIANTS {
        for (name, domain) in table.settings() {
            let mut since = FeatureLevel::OLDEST;
            for addition in table.additions_to(name) {
                if let Some(before) = addition.before {
                    lines.insert(format!("{since} {table:?} {name} {}", describe(before)));
                }
                since = addition.level;
            }
            lines.insert(format!("{since} {table:?} {name} {}", describe(domain)));
        }
    }
    lines
}

fn describe(domain: Domain) -> String {
    match domain {
        Domain::List => format!("List({CONFIG_LIST_BYTES_MAX})"),
        Domain::Text => format!("Text({CONFIG_TEXT_BYTES_MAX})"),
        Domain::Checked(expected, _) => format!("Checked({expected})"),
        _ => format!("{domain:?}"),
    }
}

const fn added(table: SettingTable, name: &'static str, before: Option<Domain>) -> Addition {
    Addition { level: NEXT, table, name, before }
}

/// Returns a cluster at the oldest level, with one member and the topic `orders`.
fn cluster() -> MetadataImage {
    let endpoint = Endpoint {
        listener: "peer".to_owned(),
        protocol: ListenerProtocol::Peer,
        host: Some("host".to_owned()),
        port: 9,
        shard_ports: vec![9, 10],
    };
    let registration = Registration { directory_id: DirectoryId(7), rack: None, endpoints: vec![endpoint] };

    let mut image = MetadataImage::new();
    for command in [
        Command::RegisterNode { node: NODE, registration, replaces: None, may_lose: false },
        Command::NodeStarted { node: NODE, incarnation: Incarnation(1), shards: 2 },
        create("orders", TopicId(8), Vec::new()),
    ] {
        let record = image.propose(command).unwrap();
        image.apply(&record).unwrap();
    }
    image
}

fn create(name: &str, topic_id: TopicId, configs: Vec<(String, String)>) -> Command {
    let name = name.to_owned();
    Command::CreateTopic { name, topic_id, partitions: 1, replication_factor: 1, configs, holder: Holder::UNKNOWN }
}

/// Returns every command that can store a topic setting.
fn topic_commands(name: &str, text: &str) -> Vec<Command> {
    let topic_id = TopicId(9);
    let plan = RestorePlan { source: "backup".to_owned(), accepts_loss: false, replaces: None };
    vec![
        create("prices", topic_id, values(name, text)),
        Command::CreateAssigned {
            name: "prices".to_owned(),
            topic_id,
            replicas: vec![vec![NODE]],
            configs: values(name, text),
            holder: Holder::UNKNOWN,
        },
        Command::BeginRestore {
            name: "prices".to_owned(),
            topic_id,
            partitions: 1,
            replication_factor: 1,
            configs: values(name, text),
            holder: Holder::UNKNOWN,
            start: RestoreStart { plan, kept_id: TopicId(10) },
        },
        Command::AlterTopic { name: "orders".to_owned(), partitions: None, configs: changes(name, text) },
    ]
}

/// Returns every command that can store a broker setting.
fn broker_commands(name: &str, text: &str) -> Vec<Command> {
    vec![
        Command::AlterCluster { configs: changes(name, text) },
        Command::AlterNode { node: NODE, configs: changes(name, text) },
        Command::FoundSettings { node: NODE, configs: values(name, text) },
    ]
}

fn alter_group(name: &str, text: &str) -> Command {
    Command::AlterGroupSettings { group: "mail".to_owned(), changes: changes(name, text), holder: Holder::UNKNOWN }
}

fn set_rate(key: QuotaKey, rate: Option<u64>) -> Command {
    set_quotas(vec![(key, rate)], Vec::new())
}

fn set_quotas(rates: Vec<(QuotaKey, Option<u64>)>, stored: Vec<(String, Option<String>)>) -> Command {
    let entity = QuotaEntity { user: Some(QuotaName::Default), client_id: None, ip: None };
    Command::AlterAccess { change: AccessChange::SetQuotas { entity, rates, stored } }
}

fn values(name: &str, text: &str) -> Vec<(String, String)> {
    vec![(name.to_owned(), text.to_owned())]
}

fn changes(name: &str, text: &str) -> Vec<(String, Option<String>)> {
    vec![(name.to_owned(), Some(text.to_owned()))]
}
