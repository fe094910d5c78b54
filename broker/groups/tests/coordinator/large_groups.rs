//! Tests of the work that no event of a coordinator does: the assignments of large groups, and patterns.

use std::sync::Arc;

use ouzel_groups::{Assignment, GroupConfig, GroupError, SubscriptionPattern, TopicView, Topics};
use ouzel_protocol::kafka::{Array, ConsumerGroupHeartbeatRequest as Request};
use ouzel_protocol::{MetadataVersion, TopicId};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use crate::support::consumer::{beat, first, hear};
use crate::support::{Fixture, GROUP};

const WIDE: Wide = Wide(12_000);

/// Metadata in which `orders` has this many partitions.
#[derive(Debug)]
struct Wide(u32);

impl Topics for Wide {
    fn version(&self) -> MetadataVersion {
        MetadataVersion(self.0.into())
    }

    fn find(&self, name: &str) -> Option<TopicView> {
        (name == "orders").then_some(TopicView { topic_id: TopicId(1), partition_count: self.0 })
    }

    fn name(&self, _: TopicId) -> Option<&str> {
        Some("orders")
    }

    fn each(&self, each: &mut dyn FnMut(&str)) {
        each("orders");
    }
}

/// Returns a large group whose first member has joined.
fn joined(request: &Request<'_>) -> Fixture {
    let mut fixture = Fixture::new(GroupConfig::default());
    fixture.coordinator.set_topics(Arc::new(WIDE));
    let outcome = hear(&mut fixture, request).expect("a join");
    assert!(outcome.is_waiting && outcome.epoch.0 == 1 && outcome.assignment.is_some_and(|set| set.is_empty()));
    fixture
}

fn run(fixture: &mut Fixture, topics: &Wide) -> Assignment {
    fixture.coordinator.begin_assignment(GROUP).expect("a job is due").run(topics)
}

/// Hands a result to the group. Returns the size of each member's target.
fn finish(fixture: &mut Fixture, assignment: Assignment) -> Vec<usize> {
    let effects = fixture.coordinator.finish_assignment(GROUP, assignment);
    fixture.take(effects);
    fixture.coordinator.assert_invariants();
    let group = fixture.coordinator.describe_consumer(GROUP).expect("a group");
    group.members.iter().map(|member| member.target.len()).collect()
}

#[test]
fn a_large_group_has_one_job_at_a_time_and_follows_its_topics() {
    let mut fixture = joined(&first("a"));
    drop(run(&mut fixture, &WIDE));
    let result = run(&mut fixture, &WIDE);
    assert!(fixture.coordinator.begin_assignment(GROUP).is_none());
    assert_eq!(finish(&mut fixture, result), [12_000]);
    assert!(fixture.coordinator.begin_assignment(GROUP).is_none());
    assert_eq!(hear(&mut fixture, &beat("a", 1)).unwrap().assignment.unwrap().len(), 12_000);

    fixture.coordinator.set_topics(Arc::new(Wide(13_000)));
    let result = run(&mut fixture, &Wide(13_000));
    assert_eq!(finish(&mut fixture, result), [13_000]);
    assert_eq!(hear(&mut fixture, &beat("a", 2)).unwrap().epoch.0, 3);
}

#[test]
fn members_that_join_or_leave_during_a_job_are_served_by_the_next_one() {
    let mut fixture = joined(&first("a"));
    hear(&mut fixture, &first("b")).unwrap();
    let result = run(&mut fixture, &WIDE);
    hear(&mut fixture, &beat("b", -1)).unwrap();
    hear(&mut fixture, &first("c")).unwrap();
    assert_eq!(finish(&mut fixture, result), [6_000, 0]);
    let result = run(&mut fixture, &WIDE);
    assert_eq!(finish(&mut fixture, result), [6_000, 6_000]);
}

#[test]
fn a_job_is_repeated_if_a_static_member_has_restarted_meanwhile() {
    let instance_id = Some("i");
    let mut fixture = joined(&Request { instance_id, ..first("a") });
    let result = run(&mut fixture, &WIDE);
    hear(&mut fixture, &Request { instance_id, ..beat("a", -2) }).unwrap();
    hear(&mut fixture, &Request { instance_id, ..first("b") }).unwrap();
    assert_eq!(finish(&mut fixture, result), [0]);
    let result = run(&mut fixture, &WIDE);
    assert_eq!(finish(&mut fixture, result), [12_000]);
}

#[test]
fn a_job_does_not_replace_a_newer_assignment() {
    let mut fixture = joined(&first("a"));
    let result = run(&mut fixture, &WIDE);
    hear(&mut fixture, &Request { subscribed_topic_names: Some(Array::EMPTY), ..beat("a", 1) }).unwrap();
    assert_eq!(finish(&mut fixture, result), [0]);
}

#[test]
fn the_work_on_a_pattern_ends_at_its_limit() {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
    let mut name = || (0..249).map(|_| if rng.random() { 'a' } else { 'b' }).collect::<String>();
    // Each different letter enlarges all states of the automaton.
    let letters: String = (128..=255).map(|byte| format!("\\x{byte:x}")).collect();
    let mut hostile = SubscriptionPattern::parse(&format!("[ab]*a[ab]{{20}}{letters}")).unwrap().matcher();
    let refusal = (0..1_000).find_map(|_| hostile.fits(&name()).err());
    assert!(matches!(refusal, Some(GroupError::InvalidPattern { .. })));

    let names: Vec<_> = (0..4).map(|_| name()).collect();
    let mut honest = SubscriptionPattern::parse(&names.join("|")).unwrap().matcher();
    assert!(names.iter().cycle().take(1_000).all(|name| honest.fits(name) == Ok(true)));
}
