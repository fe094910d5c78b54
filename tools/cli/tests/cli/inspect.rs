//! Inspections of a data directory: it is whole after a stop and after a kill, and a single flipped byte is found.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::common::{Broker, assert_refused, directory, run, stdout_of, until};

fn inspect(path: &Path, words: &[&str]) -> Value {
    let path = path.to_str().expect("path");
    let output = run(&[&["inspect", path, "--json"], words].concat());
    serde_json::from_str(&stdout_of(&output)).expect("one JSON object")
}

/// Returns all files below a directory.
fn files(path: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).expect("directory") {
        let path = entry.expect("entry").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

fn flip(path: &Path, position: usize) {
    let mut bytes = std::fs::read(path).expect("file");
    bytes[position] ^= 0x40;
    std::fs::write(path, bytes).expect("file");
}

#[test]
fn a_directory_is_whole_while_running_after_a_kill_and_after_a_stop() {
    let directory = directory();
    let path = directory.path();
    let broker = Broker::start(path, &["--shards", "2"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "3"]);
    let lines: String = (0..30_000).map(|number| format!("line {number}\n")).collect();
    stdout_of(&broker.produce(&["orders"], &lines));
    assert_eq!(inspect(path, &["--verify"])["damage"], Value::Array(Vec::new()));

    let broker = broker.kill_and_restart(&["--shards", "1"]);
    assert_eq!(inspect(path, &["--verify"])["damage"], Value::Array(Vec::new()));
    broker.stop();

    let report = inspect(path, &["--verify"]);
    assert_eq!(report["kind"], "data_dir");
    assert_eq!(report["topics"][0]["topic"], "orders");
    assert_eq!(report["journals"].as_array().map(Vec::len), Some(1));
    let partitions = report["partitions"].as_array().expect("partitions");
    assert_eq!(partitions.len(), 3);
    let end: u64 = partitions.iter().map(|partition| partition["end_offset"].as_u64().expect("end")).sum();
    assert_eq!(end, 30_000);
    let text = stdout_of(&run(&["inspect", "--verify", path.to_str().expect("path")]));
    assert!(text.contains("orders-2") && text.contains("every checksum matches"), "{text}");

    // Every file can also be inspected alone.
    for file in files(path).iter().filter(|file| !file.ends_with("lock")) {
        inspect(file, &["--verify"]);
    }
}

#[test]
fn a_flipped_byte_is_found_and_named() {
    let directory = directory();
    let path = directory.path();
    let broker = Broker::start(path, &["--shards", "1"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    let lines: String = (0..200_000).map(|number| format!("a line of some length, number {number}\n")).collect();
    stdout_of(&broker.produce(&["orders"], &lines));
    broker.stop();
    let segment = files(path).into_iter().find(|file| file.extension().is_some_and(|suffix| suffix == "segment"));
    let segment = segment.expect("a segment");
    let metadata = files(&path.join("metadata")).pop().expect("a metadata log");
    for (file, position) in [
        (segment.clone(), 1000),
        (segment.with_extension("check"), 20),
        (segment.with_extension("index"), 40),
        (metadata, 4096 + 70),
    ] {
        flip(&file, position);
        let output = run(&["inspect", "--verify", path.to_str().expect("path")]);
        assert_refused(&output, &[file.to_str().expect("path"), "byte"]);
        assert_eq!(output.status.code(), Some(1));
        flip(&file, position);
    }
    assert_eq!(inspect(path, &["--verify"])["damage"], Value::Array(Vec::new()));
}

#[test]
fn topics_that_are_deleted_meanwhile_are_no_damage() {
    let directory = directory();
    let path = directory.path();
    let broker = Broker::start(path, &["--shards", "1"]);
    let topics: Vec<String> = (0..8).map(|number| format!("topic-{number}")).collect();
    let lines: String = (0..5_000).map(|number| format!("a line of some length, number {number}\n")).collect();
    for topic in &topics {
        broker.stdout(&["topic", "create", topic, "--partitions", "2"]);
        stdout_of(&broker.produce(&[topic], &lines));
    }
    // The first checkpoint of a start lists every segment. It stays in force until the journal has wrapped.
    let broker = broker.kill_and_restart(&["--shards", "1"]);
    broker.stdout(&["topic", "delete", &topics[0]]);
    assert_eq!(inspect(path, &["--verify"])["damage"], Value::Array(Vec::new()));
    std::thread::scope(|scope| {
        let deleting =
            scope.spawn(|| topics[1..].iter().for_each(|topic| drop(broker.stdout(&["topic", "delete", topic]))));
        while !deleting.is_finished() {
            assert_eq!(inspect(path, &["--verify"])["damage"], Value::Array(Vec::new()));
        }
    });
}

#[test]
fn a_directory_without_a_proof_is_kept_and_listed_and_its_sound_records_can_be_read() {
    let directory = directory();
    let path = directory.path();
    let records = |path: &Path| stdout_of(&run(&["inspect", "--records", path.to_str().expect("path")]));
    let broker = Broker::start(path, &["--shards", "1"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "1"]);
    for line in ["first".to_owned(), "second".to_owned(), "x".repeat(100_000)] {
        stdout_of(&broker.produce(&["orders"], &format!("{line}\n")));
    }
    broker.stop();
    assert_eq!(records(&path.join("journals/0000000000000001-0000")).lines().count(), 3);

    // No metadata knows this partition.
    let foreign = path.join("partitions/00000000000000ff.00002a/0000000000000000.segment");
    std::fs::create_dir(foreign.parent().expect("a directory")).expect("created");
    std::fs::copy(path.join("partitions/0000000000000000/0000000000000000.segment"), &foreign).expect("copied");
    flip(&foreign, 64);
    let broker = Broker::start(path, &["--shards", "1"]);
    until(|| broker.stdout(&["cluster", "status"]).contains("has set aside"));

    let kept = PathBuf::from(inspect(path, &[])["set_aside"][0]["path"].as_str().expect("a path"));
    let lines = records(&kept);
    assert!(lines.contains("second") && !lines.contains("first"), "{lines}");
    stdout_of(&broker.produce(&["orders", "--format", "json"], &lines));

    std::fs::remove_dir_all(kept).expect("removed");
    until(|| !broker.stdout(&["cluster", "status"]).contains("has set aside"));
}
