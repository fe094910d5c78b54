//! Sends requests of every API in the table of versions that have many rows, or that name a large group many times.
//! None may take more memory than the broker has granted it.

use ouzel_fuzz::targets::request_memory::{Fixture, Names, Plan};
use ouzel_protocol::kafka::ApiKey;

/// The work memory of the simulated broker, and a little for its connections.
const MEMORY_BYTES_MAX: usize = 10 << 20;

/// Checks every API in its newest version that names topics by name.
fn check_every_api(is_assigned_by_broker: bool, plans: &[([u16; 3], Names, i8)]) {
    let mut fixture = Fixture::start(is_assigned_by_broker);
    // The topic and the group are needed up to the end.
    let deletes = |api: &ApiKey| matches!(api, ApiKey::DeleteTopics | ApiKey::DeleteGroups | ApiKey::OffsetDelete);
    let mut apis: Vec<_> = ApiKey::offered().collect();
    apis.sort_by_key(|(api, _)| deletes(api));
    for (api, versions) in apis {
        for &(counts, names, integer) in plans {
            let plan = Plan { integer, ..Plan::new(api, (*versions.end()).min(9), counts, names) };
            let taken = fixture.check(&plan);
            assert!(taken < MEMORY_BYTES_MAX, "{taken} bytes: {plan:?}");
        }
    }
}

#[test]
fn no_request_that_repeats_a_name_exceeds_its_grant() {
    check_every_api(false, &[([1200, 0, 0], Names::Known, 2), ([1, 5000, 1], Names::Known, 1)]);
}

#[test]
fn no_request_about_a_group_that_the_broker_assigns_exceeds_its_grant() {
    check_every_api(true, &[([1200, 1, 1], Names::Known, 1), ([1, 1, 5000], Names::Known, 1)]);
}

#[test]
fn no_request_with_many_names_exceeds_its_grant() {
    check_every_api(false, &[([1200, 0, 0], Names::Distinct, 1), ([64, 1, 1], Names::Long, 2)]);
}

#[test]
fn many_connections_share_the_work_memory() {
    let mut fixture = Fixture::start(false);
    for (api, version, counts) in [
        (ApiKey::DescribeGroups, 4, [12, 0, 0]),
        (ApiKey::OffsetFetch, 5, [1, 300, 0]),
        (ApiKey::Produce, 9, [1, 4000, 0]),
        (ApiKey::Fetch, 4, [1, 4000, 0]),
    ] {
        let taken = fixture.check(&Plan { connection_count: 16, ..Plan::new(api, version, counts, Names::Known) });
        assert!(taken < 16 << 20, "{api:?}: {taken} bytes");
    }
}
