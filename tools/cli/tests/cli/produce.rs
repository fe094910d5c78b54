//! `ouzel produce` while its input is open: a refused line stops it, and an unreachable broker makes it wait.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};
use std::time::{Duration, Instant};

use crate::common::{Broker, assert_refused, directory, free_neighbours, ouzel, run, stdout_of};

/// Longest wait, enough for any machine. A test that reaches it has failed.
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts a producer whose input stays open.
fn producer(broker: &Broker, topic: &str) -> (Child, ChildStdin) {
    let mut command = ouzel(&["produce", topic, "--bootstrap", &broker.native]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    let stdin = child.stdin.take().expect("stdin");
    (child, stdin)
}

/// Waits until the first partition of a topic has this many records.
fn wait_for_records(broker: &Broker, topic: &str, count: u64) {
    let since = Instant::now();
    while broker.json(&["topic", "describe", topic])["partitions"][0]["end_offset"] != count {
        assert!(since.elapsed() < PATIENCE, "{topic} never has {count} records");
    }
}

#[test]
fn a_refused_line_stops_the_command_with_its_number_and_the_reason() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&["topic", "create", "small", "--partitions", "1", "--config", "max.message.bytes=1000"]);
    let (child, mut stdin) = producer(&broker, "small");
    stdin.write_all(b"first\n").expect("it reads");
    wait_for_records(&broker, "small", 1);
    stdin.write_all(&[&[b'x'; 2000][..], b"\n"].concat()).expect("it reads");
    // The command ends although its input is still open.
    let output = child.wait_with_output().expect("it ends");
    assert_refused(&output, &["line 2 was refused", "partition 0", "lines acknowledged: 1, refused: 1"]);
    assert_eq!(output.status.code(), Some(1));
    drop(stdin);
    broker.stop();
}

#[test]
fn a_line_that_the_node_refuses_is_not_blamed_on_the_topic() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "4"]);
    broker.stdout(&["topic", "create", "large", "--partitions", "1", "--config", "max.message.bytes=60MiB"]);
    let output = broker.produce(&["large"], &"x".repeat(3 << 20));
    assert_refused(&output, &["line 1 was refused", "journal.bytes.max"]);
    broker.stop();
}

#[test]
fn an_unreachable_broker_is_waited_for_and_reported_once() {
    let directory = directory();
    let broker = Broker::start_at(&free_neighbours(), directory.path(), &["--shards", "1"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    let (mut child, mut stdin) = producer(&broker, "orders");
    stdin.write_all(b"before\n").expect("it reads");
    wait_for_records(&broker, "orders", 1);
    let native = broker.native.clone();
    drop(broker);
    stdin.write_all(b"meanwhile\n").expect("it reads");
    let mut errors = BufReader::new(child.stderr.take().expect("stderr")).lines();
    let said = errors.next().expect("a line").expect("text");
    assert!(said.starts_with("waiting until ") && said.contains(&native), "{said}");
    let broker = Broker::start_at(&native, directory.path(), &["--shards", "1"]);
    wait_for_records(&broker, "orders", 2);
    stdin.write_all(b"after\n").expect("it reads");
    drop(stdin);
    assert!(child.wait().expect("it ends").success());
    assert!(errors.next().expect("a summary").expect("text").starts_with("sent 3 records (20 B) to orders in "));
    assert_eq!(errors.next().transpose().expect("text"), None, "it is said once");
    let read = broker.stdout(&["consume", "orders", "--from", "earliest", "--count", "3"]);
    assert_eq!(read, "before\nmeanwhile\nafter\n");
    broker.stop();
}

#[test]
fn the_command_is_idempotent_unless_a_flag_turns_that_off() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    for words in [&["orders"][..], &["orders", "--no-idempotence"]] {
        assert!(broker.produce(words, "line\n").status.success());
    }
    broker.stop();

    let inspected = stdout_of(&run(&["inspect", &directory.path().display().to_string(), "--json"]));
    let inspected: serde_json::Value = serde_json::from_str(&inspected).expect("JSON");
    let producers = inspected["partitions"][0]["producers"]["producers"].as_array().expect("producers");
    assert_eq!(producers.len(), 1);
    assert_eq!(producers[0]["last_offset"], 0);
}
