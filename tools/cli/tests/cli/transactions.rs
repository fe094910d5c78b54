//! Transactions on the command line and on the admin port: their outcomes, the two isolation levels, and their lists.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::{get, json};
use crate::common::{Broker, assert_refused, directory, ouzel, stdout_of};

const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a broker whose topic `orders` has one partition with the record `before`.
fn start(flags: &[&str]) -> (Broker, TempDir) {
    let directory = directory();
    let broker = Broker::start(directory.path(), &[&["--shards", "1"], flags].concat());
    broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    stdout_of(&broker.produce(&["orders"], "before\n"));
    (broker, directory)
}

/// Starts a producer with the id `shop`, and waits until its record `open` is acknowledged. Its input stays open.
fn begin(broker: &Broker) -> Child {
    let mut command = ouzel(&["produce", "orders", "--transactional-id", "shop", "-v", "-b", &broker.native]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    child.stdin.as_mut().expect("stdin").write_all(b"open\n").expect("it reads");
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().expect("stdout")).read_line(&mut line).expect("a line");
    assert!(line.starts_with("orders partition 0 offset "), "{line}");
    child
}

/// Closes the input of a producer, and waits for its end.
fn end(producer: Child) -> Output {
    producer.wait_with_output().expect("it ends")
}

/// Waits until the markers of all transactions are visible.
fn await_markers(broker: &Broker) {
    let began = Instant::now();
    loop {
        let partition = &broker.json(&["topic", "describe", "orders"])["partitions"][0];
        if partition["last_stable_offset"] == partition["end_offset"] {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "a transaction stays open: {partition}");
    }
}

/// Asserts the records of both isolation levels, for `ouzel consume` and for the admin port.
fn assert_records(broker: &Broker, committed: &[&str], all: &[&str]) {
    let uncommitted = (&["--isolation", "read_uncommitted"][..], "isolation=read_uncommitted", all);
    for (flags, query, expected) in [(&[][..], "", committed), uncommitted] {
        let printed = broker.stdout(&[&["consume", "orders", "-e"], flags].concat());
        assert_eq!(printed.lines().collect::<Vec<_>>(), expected, "{flags:?}");
        let shown = json(broker, &format!("/api/v1/topics/orders/partitions/0/records?{query}"));
        let shown = shown["records"].as_array().expect("rows").iter().map(|row| row["value"]["text"].clone());
        assert_eq!(shown.collect::<Value>(), json!(expected), "{query}");
    }
}

fn metric(broker: &Broker, name: &str) -> f64 {
    let series = format!("{name}{{shard=\"0\"}} ");
    get(broker, "/metrics").lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect(name)
}

#[test]
fn an_open_transaction_holds_back_later_records_until_its_input_ends() {
    let (broker, _directory) = start(&[]);
    let producer = begin(&broker);
    stdout_of(&broker.produce(&["orders"], "after\n"));
    let all = ["before", "open", "after"];
    assert_records(&broker, &["before"], &all);
    assert_eq!(broker.stdout(&["consume", "orders", "--last", "1"]), "before\n");
    let behind = broker.run(&["consume", "orders", "--from", "2", "-e"]);
    assert_refused(&behind, &["blocked by an open transaction", "ouzel transaction list", "read_uncommitted"]);
    broker.stdout(&["group", "reset-offsets", "late", "--topic", "orders", "--to-latest", "--execute"]);
    assert!(broker.stdout(&["topic", "describe", "orders"]).contains("stable"));
    let partition = &json(&broker, "/api/v1/topics/orders")["partitions"][0];
    assert!(partition["last_stable_offset"] == 1 && partition["open_for_ms"].is_u64(), "{partition}");
    assert!(metric(&broker, "ouzel_last_stable_offset_age_seconds") > 0.0);
    assert_eq!(metric(&broker, "ouzel_transactions_open"), 1.0);

    stdout_of(&end(producer));
    await_markers(&broker);
    assert_records(&broker, &all, &all);
    let flags = ["--group", "late", "--count", "1", "--timeout-ms", "30000"];
    assert_eq!(broker.stdout(&[&["consume", "orders"], &flags[..]].concat()), "open\n");
    assert!(!broker.stdout(&["topic", "describe", "orders"]).contains("stable"));
    assert_eq!(metric(&broker, "ouzel_last_stable_offset_age_seconds"), 0.0);
    assert_eq!(metric(&broker, "ouzel_transactions_committed_total"), 1.0);
}

#[test]
fn a_transaction_commits_although_nobody_reads_its_offsets() {
    let (broker, _directory) = start(&[]);
    let mut producer = begin(&broker);
    drop(producer.stdout.take());
    producer.stdin.as_mut().expect("stdin").write_all(b"unseen\n").expect("it reads");
    stdout_of(&end(producer));
    await_markers(&broker);
    assert_eq!(broker.stdout(&["consume", "orders", "-e"]), "before\nopen\nunseen\n");
}

#[test]
fn an_operator_finds_an_open_transaction_and_aborts_it() {
    let (broker, _directory) = start(&[]);
    let producer = begin(&broker);
    for (flags, count) in [("--state ongoing", 1), ("--state Empty", 0), ("--older-than 0", 1), ("--older-than 1h", 0)]
    {
        let words: Vec<&str> = ["transaction", "list"].into_iter().chain(flags.split(' ')).collect();
        assert_eq!(broker.stdout(&words).matches("shop").count(), count, "{flags}");
    }
    let described = broker.json(&["transaction", "describe", "shop"]);
    assert_eq!(described["partitions"], json!([{ "topic": "orders", "partition": 0 }]));
    let mut shown = json(&broker, "/api/v1/transactions")["transactions"][0].take();
    shown.as_object_mut().and_then(|fields| fields.remove("open_for_ms")).expect("an age");
    assert_eq!(shown, described);

    assert_eq!(broker.json(&["transaction", "abort", "shop"])["aborted"], true);
    assert_refused(&end(producer), &["transaction shop was aborted", "timeout of 60s", "operator"]);
    await_markers(&broker);
    assert_records(&broker, &["before"], &["before", "open"]);
    let again = broker.json(&["transaction", "abort", "shop"]);
    assert!(again["aborted"] == false && again["state"].is_string(), "{again}");
}

#[test]
fn a_line_after_an_abort_by_the_broker_gets_the_same_error_as_a_commit() {
    let (broker, _directory) = start(&[]);
    let mut producer = begin(&broker);
    broker.stdout(&["transaction", "abort", "shop"]);
    await_markers(&broker);
    producer.stdin.as_mut().expect("stdin").write_all(b"late\n").expect("it reads");
    assert_refused(&end(producer), &["transaction shop was aborted", "timeout of 60s", "operator"]);
}

#[test]
fn a_signal_or_a_bad_line_aborts_the_transaction() {
    let (broker, _directory) = start(&[]);
    let producer = begin(&broker);
    let pid = i32::try_from(producer.id()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::INT).expect("it runs");
    assert_refused(&end(producer), &["transaction shop was aborted", "signal"]);
    let refused = broker.produce(&["orders", "--transactional-id", "shop", "-K", ":"], "k:good\nbad\n");
    assert_refused(&refused, &["transaction shop was aborted", "line 2"]);
    stdout_of(&broker.produce(&["orders"], "after\n"));
    await_markers(&broker);
    assert_records(&broker, &["before", "after"], &["before", "open", "good", "after"]);
}

#[test]
fn a_refusal_of_a_transaction_names_its_remedy() {
    let (broker, _directory) = start(&["--set", "transaction.max.timeout.ms=2m"]);
    for (line, words) in [
        ("transaction describe nobody", &["nobody", "ouzel transaction list"][..]),
        ("transaction abort nobody", &["nobody", "ouzel transaction list"]),
        ("transaction list --state open", &["open", "Ongoing"]),
        ("produce orders --transactional-id shop --transaction-timeout 3m", &["180s", "transaction.max.timeout.ms"]),
        ("produce orders --transactional-id shop --acks 1", &["--acks all"]),
        ("consume orders --isolation all", &["read_uncommitted"]),
    ] {
        assert_refused(&broker.run(&line.split(' ').collect::<Vec<_>>()), words);
    }
}
