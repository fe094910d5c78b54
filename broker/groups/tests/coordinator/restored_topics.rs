//! Tests of a classic group whose topic is restored while it has members (rule K19).

use std::sync::Arc;

use ouzel_groups::{TopicView, Topics};
use ouzel_protocol::kafka::{ConsumerProtocolAssignment, ConsumerProtocolTopic};
use ouzel_protocol::native::RestoreGroupRequest;
use ouzel_protocol::{MetadataVersion, TopicId};

use crate::support::orders::{ORDERS, Orders};
use crate::support::{Fixture, GROUP, JoinFields, again, caller, hasty};

/// Metadata in which `orders` is being restored.
#[derive(Debug)]
struct HiddenOrders;

impl Topics for HiddenOrders {
    fn version(&self) -> MetadataVersion {
        MetadataVersion(0)
    }

    fn find(&self, _: &str) -> Option<TopicView> {
        None
    }

    fn name(&self, topic_id: TopicId) -> Option<&str> {
        (topic_id == ORDERS).then_some("orders")
    }

    fn each(&self, _: &mut dyn FnMut(&str)) {}

    fn restoring(&self, topic_id: TopicId) -> Option<(&str, u32)> {
        Some((self.name(topic_id)?, 1))
    }
}

fn assignment(topics: &[&str]) -> Vec<u8> {
    let rows = topics.iter().map(|topic| ConsumerProtocolTopic { topic, partitions: [0].into() });
    let mut bytes = Vec::new();
    let assignment = ConsumerProtocolAssignment { assigned_partitions: rows.collect(), user_data: Some(b"sticky") };
    assignment.encode(1, &mut bytes).unwrap();
    bytes
}

/// Lets the only member rejoin and assign two topics to itself. Returns what it gets.
fn rebalance(fixture: &mut Fixture, member_id: &str) -> Vec<u8> {
    let waiter = fixture.ask_join(&again(member_id, &JoinFields::default()));
    let generation = fixture.joined(waiter).expect("it is a member").generation;
    let waiter = fixture.ask_sync(caller(member_id, generation.0), &[(member_id, &assignment(&["orders", "other"]))]);
    fixture.synced(waiter).expect("it is the leader").assignment.to_vec()
}

/// Returns whether the restore still has to wait for the group.
fn poll(fixture: &mut Fixture) -> bool {
    let request = RestoreGroupRequest {
        topic_id: ORDERS,
        group: GROUP.to_owned(),
        holder: Default::default(),
        offsets: vec![],
        shares: vec![],
    };
    let (has_old_assignment, effects) = fixture.coordinator.restore_group(fixture.now, &request);
    fixture.take(effects);
    has_old_assignment.expect("the topic is being restored")
}

#[test]
fn a_leader_with_stale_metadata_cannot_assign_a_hidden_topic() {
    let mut fixture = Fixture::new(hasty());
    let member_id = fixture.stable(&[JoinFields::default()]).remove(0);
    rebalance(&mut fixture, &member_id);

    fixture.coordinator.set_topics(Arc::new(HiddenOrders));
    assert!(poll(&mut fixture));
    assert_eq!(fixture.state(), "PreparingRebalance");
    assert_eq!(rebalance(&mut fixture, &member_id), assignment(&["other"]));
    assert!(!poll(&mut fixture));
    assert_eq!(fixture.state(), "Stable");

    fixture.coordinator.set_topics(Arc::new(Orders(1)));
    fixture.coordinator.offer_restored_topic("orders");
    fixture.pass(1);
    assert_eq!((fixture.state(), fixture.coordinator.revoked_topics(GROUP)), ("PreparingRebalance", &[ORDERS][..]));
    assert_eq!(rebalance(&mut fixture, &member_id), assignment(&["orders", "other"]));
    assert_eq!(fixture.coordinator.revoked_topics(GROUP), []);
}
