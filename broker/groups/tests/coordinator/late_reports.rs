//! Tests of KIP-848 members whose heartbeat reports the assignment before the last one (rule Q4).

use std::sync::Arc;

use ouzel_protocol::kafka::{Array, ConsumerGroupHeartbeatRequest, MemberTopic};

use crate::support::consumer::{beat, first, hear};
use crate::support::orders::{ORDERS, Orders};
use crate::support::{Scene, hasty};

/// Returns a group in which `one` was told to take both partitions, and `two` waits for one of them.
fn scene() -> Scene {
    let mut scene = Scene::new(hasty());
    scene.coordinator.set_topics(Arc::new(Orders(2)));
    assert_eq!(told(&mut scene, &first("one")), [0, 1]);
    assert!(told(&mut scene, &first("two")).is_empty());
    scene
}

/// Returns the partitions that the response to a heartbeat names.
fn told(scene: &mut Scene, request: &ConsumerGroupHeartbeatRequest<'_>) -> Vec<i32> {
    let assignment = hear(scene, request).unwrap().assignment.unwrap_or_default();
    assignment.iter().map(|at| at.partition.0.cast_signed()).collect()
}

/// Returns a heartbeat of `one` with all fields, and without partitions.
fn full() -> ConsumerGroupHeartbeatRequest<'static> {
    ConsumerGroupHeartbeatRequest { member_epoch: 1, ..first("one") }
}

#[test]
fn a_partition_that_a_member_is_still_taking_goes_to_no_other_member() {
    let mut scene = scene();
    let repeated = told(&mut scene, &full());
    assert!(told(&mut scene, &beat("two", 2)).is_empty(), "both members own a partition");
    assert_eq!(repeated, [0, 1]);

    let kept = told(&mut scene, &beat("one", 1));
    assert!(told(&mut scene, &beat("two", 2)).is_empty());

    let owned = [MemberTopic { topic_id: ORDERS, partitions: kept.iter().copied().collect() }].into();
    told(&mut scene, &ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned), ..beat("one", 1) });
    assert_eq!(told(&mut scene, &beat("two", 2)), [1 - kept[0]]);
}

#[test]
fn a_member_that_never_takes_a_partition_holds_up_no_other_member() {
    let acknowledgement = ConsumerGroupHeartbeatRequest { topic_partitions: Some(Array::EMPTY), ..beat("one", 1) };
    for heartbeats in [vec![full(), full()], vec![acknowledgement], vec![first("one")]] {
        let mut scene = scene();
        for heartbeat in &heartbeats {
            told(&mut scene, heartbeat);
        }
        assert_eq!(told(&mut scene, &beat("two", 2)).len(), 1, "{heartbeats:?}");
    }
}
