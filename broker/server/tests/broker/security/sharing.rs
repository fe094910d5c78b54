//! Tests that users are isolated from each other, so that one who exceeds a quota or holds a lot of memory does not
//! make the others wait. The actual rates are measured in `ci/tests/security`.

use std::collections::BTreeMap;
use std::time::Duration;

use ouzel_broker::ClientLimits;
use ouzel_protocol::kafka::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

use super::*;

/// Starts a node with one shard, which closes no slow client. `alice` may read and write.
fn patient_node(data_dir: &Path) -> Node {
    let clients = ClientLimits { shortage_ms: 3_600_000, wait_ms: 3_600_000, ..ClientLimits::default() };
    let BrokerConfig { kafka, security, .. } = secure_config(data_dir);
    let node = Node::with_config(data_dir, BrokerConfig { kafka, security, clients, ..config(data_dir, 1) });
    node.allow(Operation::All);
    node
}

/// Sets quotas, or removes them without a `rate`.
fn alter(node: &Node, (entity_type, name): (&str, &str), keys: &[&str], rate: Option<f64>) -> KafkaError {
    let ops = keys.iter().map(|key| QuotaChange { key, value: Float64(rate.unwrap_or(0.0)), remove: rate.is_none() });
    let entity = [EntityPart { entity_type, entity_name: Some(name) }].into();
    let entries = [QuotaAlteration { entity, ops: ops.collect() }].into();
    let response = node.admin().ask(1, &AlterClientQuotasRequest { entries, validate_only: false });
    response.decode::<AlterClientQuotasResponse<'_>>().entries.iter().next().expect("one entry").error_code
}

/// Returns the quotas of all entities, by key.
fn described(node: &Node) -> BTreeMap<String, f64> {
    let response = node.admin().ask(1, &DescribeClientQuotasRequest::default());
    let entries = response.decode::<DescribeClientQuotasResponse<'_>>().entries.expect("no error");
    let mut quotas = BTreeMap::new();
    for entry in &entries {
        quotas.extend(entry.values.iter().map(|quota| (quota.key.to_owned(), quota.value.0)));
    }
    quotas
}

fn produce(client: &mut TlsClient, bytes: usize) -> i64 {
    let sent = batch(Codec::None, &[&"x".repeat(bytes)]);
    produce_result(&client.ask(8, &produce_request("orders", 0, &sent, -1))).base_offset
}

fn has_records(response: &RawResponse) -> bool {
    !fetch_result(response).1.is_empty()
}

#[test]
fn requests_wait_for_a_debt_until_the_quota_is_raised_or_removed() {
    const KEYS: [&str; 2] = ["producer_byte_rate", "consumer_byte_rate"];
    let directory = directory();
    let node = patient_node(directory.path());
    let small = batch(Codec::None, &["x"]);
    for (low, lifted) in [(10.0, Some(1e9)), (20.0, None)] {
        alter(&node, ("user", "alice"), &KEYS, Some(low));
        let mut consumer = node.alice();
        consumer.0.sock.set_read_timeout(Some(Duration::from_secs(9))).expect("a timeout can be set");
        let offset = produce(&mut consumer, 50_000);
        assert!(has_records(&consumer.ask(11, &fetch_request("orders", 0, offset, 0))));
        // Some clients send their heartbeats on the connection of their fetches.
        consumer.ask(0, &ApiVersionsRequest::default());

        consumer.send(11, &fetch_request("orders", 0, offset, 60_000));
        let mut producers = [(); 5].map(|()| node.alice());
        producers.iter_mut().for_each(|producer| producer.send(8, &produce_request("orders", 0, &small, -1)));
        assert_eq!(produce(&mut node.admin(), 1), offset + 1, "no new connection escapes the debt");

        alter(&node, ("user", "alice"), &KEYS, lifted);
        assert!(has_records(&consumer.receive(ApiKey::Fetch, 11).expect("a response")));
        for mut producer in producers {
            assert!(produce_result(&producer.receive(ApiKey::Produce, 8).expect("a response")).base_offset > offset);
        }
    }
}

#[test]
fn a_quota_that_the_broker_does_not_enforce_reads_back_and_can_be_removed() {
    let directory = directory();
    let node = patient_node(directory.path());
    let of_strimzi = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
    for (entity, keys) in [
        (("user", "alice"), &of_strimzi[..]),
        (("user", "alice"), &["request_percentage"]),
        (("ip", "10.0.0.1"), &["connection_creation_rate"]),
    ] {
        assert_eq!(alter(&node, entity, keys, Some(50.0)), KafkaError::NONE, "{keys:?}");
        assert_eq!(described(&node), keys.iter().map(|key| ((*key).to_owned(), 50.0)).collect());
        assert_eq!(alter(&node, entity, keys, None), KafkaError::NONE, "{keys:?}");
        assert!(described(&node).is_empty());
    }
    for (entity, key) in [(("user", "alice"), "connection_creation_rate"), (("ip", "10.0.0.1"), "producer_byte_rate")] {
        assert_eq!(alter(&node, entity, &[key], Some(50.0)), KafkaError::INVALID_REQUEST, "{key}");
    }
}

#[test]
fn the_unfinished_requests_and_unread_responses_of_one_user_make_no_other_user_wait() {
    let directory = directory();
    let node = patient_node(directory.path());
    produce(&mut node.admin(), 900_000);
    let mut writers = [(); 24].map(|()| node.alice());
    for writer in &mut writers {
        writer.0.write_all(&[&900_000_u32.to_be_bytes()[..], &[0; 40_000]].concat()).expect("the kernel takes it");
    }
    let mut readers = [(); 8].map(|()| node.alice());
    for reader in &mut readers {
        (0..8).for_each(|_| reader.send(11, &fetch_request("orders", 0, 0, 0)));
    }

    for offset in 1..4 {
        let mut admin = node.admin();
        assert_eq!(produce(&mut admin, 900_000), offset);
        assert!(has_records(&admin.ask(11, &fetch_request("orders", 0, offset, 0))));
    }
}

#[test]
fn a_denied_request_leaves_no_debt() {
    let directory = directory();
    let node = patient_node(directory.path());
    alter(&node, ("user", "alice"), &["producer_byte_rate"], Some(10.0));
    let mut alice = node.alice();
    alice.ask(8, &produce_request("foreign", 0, &batch(Codec::None, &[&"x".repeat(50_000)]), -1));
    assert_eq!(produce(&mut alice, 1), 0);
}
