//! Tests the comparison of replicas by changing one of them in a way that keeps all checksums valid. The difference
//! must be found, both in the background and on demand, and then repaired.

use std::net::SocketAddr;
use std::os::unix::fs::FileExt;

use ouzel_protocol::kafka::KafkaError;
use serde_json::{Value, json};

use crate::nodes::{Nodes, until};
use crate::support::http::{self, Metrics};
use crate::support::{files, keyed, log};

/// The polynomial of CRC-32C. Added to any bytes, it changes no checksum over them.
const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

#[test]
fn a_silent_difference_is_found_in_the_background_and_on_demand_and_is_repaired() {
    log::keep();
    let mut nodes = Nodes::new([1, 2, 1]);
    let mut topics = Vec::new();
    for (name, policy) in [("plain", "delete"), ("table", "compact")] {
        let topic = nodes.create(name, 2, &[("cleanup.policy", policy)]);
        topics.push(topic);
        for number in 0..4 {
            let value = format!("{name} number {number} {}", "x".repeat(50_000));
            let batch = keyed(1, &number.to_string(), Some(&value));
            until("an append", || {
                (nodes.kafka(nodes.leader(topic, 1)).produce(name, 1, &batch).error_code == KafkaError::NONE)
                    .then_some(())
            });
        }
    }
    assert_eq!(verify(&nodes, 0, json!({}))["agreeing"], 4);

    nodes.stop(1);
    let report = verify(&nodes, 0, json!({ "topic": "plain" }));
    assert_eq!((&report["is_consistent"], &report["not_compared"]), (&json!(false), &json!(2)));
    assert_eq!(report["findings"][0]["not_compared"], "node 1 is down, or cannot be reached");
    change_silently(&nodes, 1, "plain number 1");
    change_silently(&nodes, 1, "table number 1");
    nodes.start(1);
    nodes.settle();
    until("the scrub finds both", || (differing(&nodes, 1) == Some(2.0)).then_some(()));
    assert_eq!(differing(&nodes, 0), Some(0.0));
    until("the health names the topics", || {
        let health = http::json(admin(&nodes, 0), "/api/v1/cluster")["health"].clone();
        (health["is_healthy"] == false && health.to_string().contains("differing partitions: plain")).then_some(())
    });
    until("other nodes lead", || topics.iter().all(|topic| nodes.leader(*topic, 1) != 1).then_some(()));

    // Without node 2, no comparison can find the differences again.
    nodes.stop(2);
    nodes.stop(1);
    nodes.start(1);
    until("the marks are read", || (differing(&nodes, 1) == Some(2.0)).then_some(()));
    nodes.start(2);
    nodes.settle();

    for node in 0..3 {
        let report = verify(&nodes, node, json!({}));
        assert_eq!((&report["is_consistent"], &report["differing"]), (&json!(false), &json!(2)), "{report}");
        for finding in report["findings"].as_array().expect("findings") {
            assert_eq!(finding["partition"], 1);
            assert_eq!(
                finding["differences"],
                json!([{ "node": 1, "first_offset": 1, "last_offset": 1, "records": 1 }])
            );
        }
    }
    let report = verify(&nodes, 2, json!({ "repair": true }));
    assert_eq!((&report["is_consistent"], &report["repaired"]), (&json!(true), &json!(2)), "{report}");
    assert_eq!(log::lines_with("as requested topic=plain partition=1 from=1 end=2").len(), 1);
    until("the marks are cleared", || (differing(&nodes, 1) == Some(0.0)).then_some(()));
    assert_eq!(http::own_page(admin(&nodes, 0), "POST", "/api/v1/verifications", r#"{"topic": "no"}"#).status, 404);
}

fn admin(nodes: &Nodes, node: usize) -> SocketAddr {
    nodes.broker(node).addresses().admin.expect("an admin port")
}

fn differing(nodes: &Nodes, node: usize) -> Option<f64> {
    Metrics::scrape(admin(nodes, node)).sum("ouzel_differing_partitions", &[])
}

/// Runs a verification at a node, and returns its last report.
fn verify(nodes: &Nodes, node: usize, request: Value) -> Value {
    let admin = admin(nodes, node);
    let begun = http::own_page(admin, "POST", "/api/v1/verifications", &request.to_string()).json();
    let path = format!("/api/v1/verifications/{}", begun["id"]);
    until("the end of a verification", || Some(http::json(admin, &path)).filter(|report| report["is_done"] == true))
}

/// Changes a text in a segment of a stopped node, so that all checksums stay valid.
fn change_silently(nodes: &Nodes, node: usize, text: &str) {
    let found = files::containing(&nodes.configs[node].data_dir.join("partitions"), text);
    assert!(!found.is_empty(), "no segment has {text}");

    // A stop during compaction leaves the segment beside its replacement.
    for path in &found {
        let bytes = std::fs::read(path).expect("a segment");
        let at = bytes.windows(text.len()).position(|window| window == text.as_bytes()).expect("it was found");
        let changed: Vec<u8> = bytes[at..].iter().zip(POLYNOMIAL).map(|(byte, term)| byte ^ term).collect();
        let file = std::fs::File::options().write(true).open(path).expect("a segment");
        file.write_all_at(&changed, at as u64).expect("written");
    }
}
