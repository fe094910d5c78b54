//! Tests of KIP-848 members whose heartbeat reports the assignment before the last one (rule Q4).

use std::sync::Arc;

use ouzel_protocol::kafka::{Array, ConsumerGroupHeartbeatRequest, MemberTopic};

use crate::support::consumer::{beat, first, hear};
use crate::support::orders::{ORDERS, Orders};
use crate::support::{Fixture, hasty};

/// Returns a group in which `one` was told to take both partitions, and `two` waits for one of them.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new(hasty());
    fixture.coordinator.set_topics(Arc::new(Orders(2)));
    assert_eq!(told(&mut fixture, &first("one")), [0, 1]);
    assert!(told(&mut fixture, &first("two")).is_empty());
    fixture
}

/// Returns the partitions that the response to a heartbeat names.
fn told(fixture: &mut Fixture, request: &ConsumerGroupHeartbeatRequest<'_>) -> Vec<i32> {
    let assignment = hear(fixture, request).unwrap().assignment.unwrap_or_default();
    assignment.iter().map(|at| at.partition.0.cast_signed()).collect()
}

/// Returns a heartbeat of `one` with all fields, and without partitions.
fn full() -> ConsumerGroupHeartbeatRequest<'static> {
    ConsumerGroupHeartbeatRequest { member_epoch: 1, ..first("one") }
}

#[test]
fn a_partition_that_a_member_is_still_taking_goes_to_no_other_member() {
    let mut fixture = fixture();
    let repeated = told(&mut fixture, &full());
    assert!(told(&mut fixture, &beat("two", 2)).is_empty(), "both members own a partition");
    assert_eq!(repeated, [0, 1]);

    let kept = told(&mut fixture, &beat("one", 1));
    assert!(told(&mut fixture, &beat("two", 2)).is_empty());

    let owned = [MemberTopic { topic_id: ORDERS, partitions: kept.iter().copied().collect() }].into();
    told(&mut fixture, &ConsumerGroupHeartbeatRequest { topic_partitions: Some(owned), ..beat("one", 1) });
    assert_eq!(told(&mut fixture, &beat("two", 2)), [1 - kept[0]]);
}

/// librdkafka retries a heartbeat that has timed out with the same contents, even if it has taken partitions since.
#[test]
fn a_repeated_late_report_only_frees_a_partition_after_a_session_timeout() {
    let mut fixture = fixture();
    let half_a_session_ms = u64::from(hasty().consumer.session_timeout_ms) / 2;
    for _ in 0..2 {
        assert_eq!(told(&mut fixture, &full()), [0, 1]);
        assert!(told(&mut fixture, &beat("two", 2)).is_empty(), "both members own a partition");
        fixture.pass(half_a_session_ms);
    }

    assert_eq!(told(&mut fixture, &full()).len(), 1);
    assert_eq!(told(&mut fixture, &beat("two", 2)).len(), 1);
}

#[test]
fn a_member_that_never_takes_a_partition_holds_up_no_other_member() {
    let acknowledgement = ConsumerGroupHeartbeatRequest { topic_partitions: Some(Array::EMPTY), ..beat("one", 1) };
    for heartbeat in [acknowledgement, first("one")] {
        let mut fixture = fixture();
        told(&mut fixture, &heartbeat);
        assert_eq!(told(&mut fixture, &beat("two", 2)).len(), 1, "{heartbeat:?}");
    }
}
