//! Requests of KIP-848 members.

use ouzel_groups::{GroupError, HeartbeatCaller, HeartbeatOutcome, Response};
use ouzel_protocol::kafka::{Array, ConsumerGroupHeartbeatRequest};

use super::{Fixture, GROUP};

/// Returns the first heartbeat of a member that subscribes to `orders`.
pub fn first<'a>(member_id: &'a str) -> ConsumerGroupHeartbeatRequest<'a> {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(["orders"].into()),
        topic_partitions: Some(Array::EMPTY),
        ..Default::default()
    }
}

/// Returns a later heartbeat, in which nothing has changed.
pub fn beat(member_id: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest<'_> {
    ConsumerGroupHeartbeatRequest { group_id: GROUP, member_id, member_epoch, ..Default::default() }
}

/// Sends a heartbeat and returns its outcome.
pub fn hear(
    fixture: &mut Fixture,
    request: &ConsumerGroupHeartbeatRequest<'_>,
) -> Result<HeartbeatOutcome, GroupError> {
    let waiter = fixture.waiter();
    let caller =
        HeartbeatCaller { client_id: "new", client_host: "/host", drawn: 1, makes_its_id: true, matches: None };
    let mut effects = Default::default();
    fixture.coordinator.consumer_heartbeat(fixture.now, waiter, request, caller, &mut effects);
    fixture.take(effects);
    match fixture.responses.remove(&waiter) {
        Some(Response::ConsumerHeartbeat(outcome)) => outcome,
        other => panic!("{other:?}"),
    }
}
