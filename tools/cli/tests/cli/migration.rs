//! `ouzel migration check` between two brokers. `ci/tests/ecosystem` plants all kinds of differences, with
//! Apache Kafka as the source.

use std::process::{Output, Stdio};

use ouzel_client::{Client, ClientConfig, ProducerConfig, Record};
use serde_json::{Value, json};

use crate::common::{Broker, assert_refused, directory, ouzel, run, stdout_of};

fn check_words<'a>(source: &'a Broker, target: &'a Broker) -> [&'a str; 8] {
    ["migration", "check", "--source", &source.kafka, "--bootstrap", &target.kafka, "--watch", "0s"]
}

/// Runs the check. Returns its output, and the kinds of its findings.
fn check(source: &Broker, target: &Broker) -> (Output, Value) {
    let output = run(&[&check_words(source, target)[..], &["--json"]].concat());
    let report: Value = serde_json::from_slice(&output.stdout).expect("one object");
    assert_eq!(report["is_safe"], output.status.success());
    let kinds = report["findings"].as_array().expect("findings").iter().map(|finding| finding["kind"].clone());
    (output, kinds.collect())
}

#[test]
fn the_check_fails_until_topic_records_settings_and_position_are_copied() {
    let directories = [directory(), directory()];
    let [source, target] = directories.each_ref().map(|place| Broker::start(place.path(), &["--shards", "1"]));
    source.stdout(&["topic", "create", "orders", "--partitions", "1", "--config", "retention.ms=30d"]);
    stdout_of(&source.produce(&["orders"], "1\n2\n3\n"));
    source.stdout(&["consume", "orders", "--group", "billing", "--from", "earliest", "--count", "2"]);
    assert_refused(&run(&check_words(&source, &source)), &["the same cluster"]);
    let (output, kinds) = check(&source, &target);
    assert_refused(&output, &["do not switch yet"]);
    assert_eq!(kinds, json!(["topic"]));

    // Other commands succeed if nobody reads their output.
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let unread = ouzel(&check_words(&source, &target)).stdout(writer).stderr(Stdio::null()).status();
    assert_eq!(unread.expect("the binary runs").code(), Some(1));

    target.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    assert_eq!(check(&source, &target).1, json!(["setting", "records"]));
    let records = source.stdout(&["consume", "orders", "--from", "earliest", "--count", "3", "--format", "json"]);
    stdout_of(&target.produce(&["orders", "--format", "json"], &records));
    let (output, kinds) = check(&source, &target);
    assert_eq!(kinds, json!(["setting", "position"]));
    let text = String::from_utf8(run(&check_words(&source, &target)).stdout).expect("text");
    assert_refused(&output, &["2 findings"]);
    for command in text.lines().filter_map(|line| line.strip_prefix("    ouzel ")) {
        target.stdout(&command.split(' ').collect::<Vec<_>>());
    }
    let passed = stdout_of(&run(&check_words(&source, &target)));
    assert_eq!(passed, "compared 1 topic, 1 partition, 3 records, 1 group, 0 ACLs\nnothing would be lost\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_is_open_at_ouzel_fails_the_check() {
    let directories = [directory(), directory()];
    let brokers = directories.each_ref().map(|place| Broker::start(place.path(), &["--shards", "1"]));
    for broker in &brokers {
        broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    }
    let [source, target] = &brokers;
    let client = Client::connect(&target.native, ClientConfig::default()).await.expect("connected");
    let mut producer = client.transactional_producer("shop", ProducerConfig::default()).await.expect("a producer");
    let transaction = producer.begin();
    transaction.enqueue(Record::to("orders").value("tea")).await.expect("enqueued");
    transaction.flush().await.expect("sent");
    assert_eq!(check(source, target).1, json!(["activity"]));
}
