//! Tries every key at both ends of Kafka's range, in the way that the config and quota APIs set it.

use std::collections::BTreeSet;

use ouzel_protocol::access::QuotaName;
use ouzel_protocol::{Incarnation, NodeId};

use super::*;
use crate::access::{Access, AccessChange};
use crate::{ClusterKey, Command, GroupSetting, GroupSettings, MetadataImage, Record, TopicConfig};

const NODE: NodeId = NodeId(0);

/// Proposes and applies a command, and checks that its record and the resulting snapshot read back.
fn run(image: &mut MetadataImage, command: Command) -> Result<(), MetadataError> {
    let record = image.propose(command)?;
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    image.apply(&record)?;
    assert_eq!(MetadataImage::decode_snapshot(&image.encode_snapshot()).as_ref(), Ok(&*image));
    Ok(())
}

fn single_node() -> MetadataImage {
    let mut image = MetadataImage::new();
    run(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(1), shards: 1 }).unwrap();
    image
}

fn alter(node: Option<NodeId>, name: &str, text: Option<&str>) -> Command {
    let configs = vec![(name.to_owned(), text.map(str::to_owned))];
    match node {
        Some(node) => Command::AlterNode { node, configs },
        None => Command::AlterCluster { configs },
    }
}

fn samples(key: &KafkaKey) -> Vec<String> {
    let extremes = key.extremes();
    if extremes.is_empty() { vec!["text".to_owned()] } else { extremes }
}

#[test]
fn no_key_is_listed_twice() {
    for keys in [broker::KEYS, resources::TOPIC, resources::GROUP] {
        assert_eq!(BTreeSet::from_iter(keys.iter().map(|key| key.name)).len(), keys.len());
    }
}

#[test]
fn a_dynamic_broker_key_reads_back_and_can_be_deleted_and_any_other_is_rejected() {
    let mut image = single_node();
    for key in broker::KEYS.iter().filter(|key| ClusterKey::named(key.name).is_none()) {
        for node in [None, Some(NODE)] {
            let declared = |image: &MetadataImage| match node {
                Some(node) => image.node_overrides(node)?.declared().remove(key.name),
                None => image.changed_settings().declared().remove(key.name),
            };
            let is_dynamic = key.update_mode == UpdateMode::ClusterWide
                || (key.update_mode == UpdateMode::PerBroker && node.is_some());
            let is_accepted = is_dynamic && key.protects.is_none() && !matches!(key.treatment, Treatment::Rejected(_));

            for text in samples(key) {
                let outcome = run(&mut image, alter(node, key.name, Some(&text)));
                assert_eq!(outcome.is_ok(), is_accepted, "{}={text}: {outcome:?}", key.name);
                assert_eq!(declared(&image), is_accepted.then_some(text), "{}", key.name);
            }
            run(&mut image, alter(node, key.name, None)).unwrap();
            assert_eq!(declared(&image), None, "{}", key.name);
        }
    }
    assert_eq!(image.changes_in_force(), Default::default());
}

#[test]
fn a_topic_default_is_treated_like_the_topic_setting() {
    for setting in TopicConfig::settings() {
        let Some(name) = setting.broker_name else { continue };
        assert_eq!(KafkaKey::broker(name).expect(name).treatment, KafkaKey::topic(setting.name).treatment, "{name}");
    }
}

#[test]
fn a_default_in_hours_equals_the_default_in_milliseconds() {
    for (name, units) in TIME_KEYS {
        let coarsest = units.last().expect(name);
        let count: i64 = coarsest.default.expect(name).parse().expect(name);
        assert_eq!((count * coarsest.unit_ms).to_string(), TopicConfig::setting_of_broker(name).expect(name).default);
    }
}

#[test]
fn every_topic_and_group_key_reads_back_at_both_ends_of_its_range() {
    for key in resources::TOPIC {
        for text in samples(key) {
            let config = TopicConfig::from_entries([(key.name, &*text)]).expect(key.name);
            assert_eq!(Vec::from_iter(config.overrides()), [(key.name, &*text)]);
        }
    }
    for key in resources::GROUP {
        let is_honoured = key.treatment == Treatment::Honoured;
        assert_eq!(GroupSetting::named(key.name).is_some(), is_honoured, "{}", key.name);
        for text in if is_honoured { key.extremes() } else { samples(key) } {
            let settings = GroupSettings::unset().changed([(key.name, Some(&*text))]).expect(key.name);
            assert_eq!(settings.get(key.name), Some(&*text));
            assert!(settings.changed([(key.name, None)]).unwrap().is_empty());
        }
    }
}

#[test]
fn a_quota_without_effect_reads_back_after_a_snapshot_and_can_be_removed() {
    let user = QuotaEntity { user: Some(QuotaName::Default), ..QuotaEntity::default() };
    let ip = QuotaEntity { ip: Some(QuotaName::Named("10.0.0.1".to_owned())), ..QuotaEntity::default() };
    for (entity, keys) in [(user, resources::CLIENT_QUOTA), (ip, resources::IP_QUOTA)] {
        for key in keys.iter().filter(|key| key.treatment != Treatment::Honoured) {
            let set = |text: Option<&str>| {
                let stored = vec![(key.name.to_owned(), text.map(str::to_owned))];
                let change = AccessChange::SetQuotas { entity: entity.clone(), rates: Vec::new(), stored };
                Command::AlterAccess { change }
            };
            let mut image = single_node();
            for text in key.extremes() {
                run(&mut image, set(Some(&text))).unwrap();
                assert_eq!(Vec::from_iter(image.access().stored_quotas(&entity)), [(key.name, &*text)]);
            }
            run(&mut image, set(Some("0"))).expect_err("a quota is above zero");
            run(&mut image, set(None)).unwrap();
            assert_eq!(**image.access(), Access::default());
        }
    }
}

#[test]
fn the_total_size_of_stored_broker_settings_is_limited() {
    let mut image = single_node();
    let list = "x".repeat(32_000);
    let set = |number| alter(None, &format!("listener.name.l{number}.metric.reporters"), Some(&list));
    let refusal = (0..10).find_map(|number| run(&mut image, set(number)).err());
    assert!(matches!(refusal, Some(MetadataError::LimitReached { .. })), "{refusal:?}");
}
