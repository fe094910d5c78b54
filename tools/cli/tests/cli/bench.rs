//! Small runs of every benchmark, with a broker for each.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::common::{Broker, RunningCommand, assert_refused, directory, run, stdout_of, words};

/// Keys of the report that scripts rely on.
const KEYS: &[&str] = &[
    "records",
    "bytes",
    "seconds",
    "records_per_s",
    "mb_per_s",
    "p50_us",
    "p90_us",
    "p99_us",
    "p999_us",
    "max_us",
    "broker_cpu_s_per_gb",
    "durability",
    "partitions",
    "errors",
];
const SMALL: &[&str] = &["--set", "journal.bytes.max=32MiB", "--set", "memory.bytes.max=128MiB"];

fn embedded(words: &[&str]) -> Value {
    let directory = directory();
    let path = directory.path().to_str().expect("path");
    let output = run(&[&["bench"], words, &["--embedded", "--json", "--dir", path], SMALL].concat());
    let report: Value = serde_json::from_str(&stdout_of(&output)).expect("one JSON object");
    for key in KEYS {
        assert!(!report[*key].is_null(), "{key} in {report}");
    }
    assert_eq!(report["errors"], 0);
    assert_eq!(std::fs::read_dir(path).expect("directory").count(), 0, "the run leaves nothing behind");
    report
}

#[test]
fn end_to_end_every_record_arrives_once_and_in_order() {
    let words = ["e2e", "--records", "20000", "--record-bytes", "100", "--partitions", "5", "--shards", "2"];
    let report = embedded(&words);
    assert_eq!((&report["records"], &report["bytes"]), (&20_000.into(), &2_000_000.into()));
    assert_eq!((&report["partitions"], &report["shards"]), (&5.into(), &2.into()));
    assert_eq!(report["durability"], "disk");
}

#[test]
fn produce_sends_exactly_the_requested_number_of_records() {
    let report = embedded(&["produce", "--records", "1003", "--partitions", "64", "--durability", "written"]);
    assert_eq!((&report["records"], &report["partitions"]), (&1003.into(), &64.into()));
    assert_eq!((&report["durability"], &report["in_flight"]), (&"written".into(), &256.into()));
    assert_eq!((&report["record_bytes"], &report["batch_bytes"]), (&1024.into(), &16384.into()));
}

#[test]
#[ignore = "slow: runs every load with five sizes"]
fn every_load_measures_records_and_batches_of_any_size() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1", "--set", "memory.bytes.max=256MiB"]);
    for (record_bytes, batch_bytes) in [(1, 1), (8, 1_000_000), (16, 1 << 20), (1_024, 1 << 20), (500_000, 16_384)] {
        let sizes = format!("--record-bytes {record_bytes} --batch-bytes {batch_bytes} --partitions 2 --in-flight 2");
        // The last batch is a short one.
        let records = (batch_bytes / record_bytes).max(1) + 3;
        let loads = ["produce", "produce --dialect kafka", "consume", "e2e"];
        for load in loads.into_iter().filter(|load| *load != "e2e" || record_bytes >= 16) {
            let report = broker.json(&words(&format!("bench {load} {sizes} --records {records}")));
            assert_eq!(report["records"], records, "{load} {sizes}");
        }

        let line = format!("bench large-batches compressed reads {SHORT} {sizes} --json -b {}", broker.kafka);
        let report = parsed(&stdout_of(&run(&words(&line))));
        assert_eq!(figures(&report).iter().filter(|figure| **figure > 0.0).count(), 3, "{report}");
    }
    broker.stop();
}

#[test]
fn a_run_that_measured_nothing_fails_and_prints_no_rate() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    for (line, reason) in [
        ("produce --seconds 0", "--seconds"),
        ("produce --records 10 --warmup 600", "--warmup"),
        ("consume --records 10 --warmup 600", "--warmup"),
        ("e2e --records 10 --warmup 600", "--warmup"),
        ("produce --records 1 --record-bytes 2MiB", "errors; the first"),
        ("queue --rounds 1 --rate 1 --seconds 0.1 --linger 0 --workers 1", "one response"),
    ] {
        let output = run(&words(&format!("bench {line} -b {}", broker.kafka)));
        assert_refused(&output, &["nothing was measured", reason]);
        assert!(output.stdout.is_empty(), "{line}");
    }
    broker.stop();
}

#[test]
fn an_open_loop_offers_its_rate_and_no_more() {
    let report =
        embedded(&["produce", "--seconds", "0.5", "--rate", "2000", "--partitions", "2", "--dialect", "kafka"]);
    let records = report["records"].as_u64().expect("records");
    assert!(records > 0 && records <= 1_100, "{records}");
    assert_eq!(report["rate"], 2000.0);
}

#[test]
fn consume_reads_everything_from_memory_and_from_disk() {
    for extra in [&[][..], &["--cold", "--check"]] {
        let report = embedded(&[&["consume", "--records", "5000", "--partitions", "3"], extra].concat());
        assert_eq!(report["records"], 5000);
    }
}

#[test]
fn a_running_broker_is_measured_and_left_as_it_was() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let report = broker.json(&["bench", "produce", "--records", "500"]);
    assert_eq!((&report["records"], &report["broker_cpu_s_per_gb"]), (&500.into(), &Value::Null));
    assert_eq!(broker.json(&["topic", "list"])["topics"], Value::Array(Vec::new()));
    let table = broker.stdout(&["bench", "e2e", "--records", "500"]);
    for word in ["records/s", "p99.9", "durability", "errors"] {
        assert!(table.contains(word), "{table}");
    }
    assert!(!table.contains("storage") && broker.stdout(&words("bench produce --records 9 -v")).contains("storage"));
    broker.stop();
}

/// Flags that shorten the standard suite.
const SHORT: &str = "--rounds 1 --warmup 0 --seconds 0.3 --stored-bytes 4MiB";

/// Returns the main figure of each target in each workload.
fn figures(report: &Value) -> Vec<f64> {
    let workloads = report["workloads"].as_array().expect("workloads");
    let summaries = workloads.iter().flat_map(|workload| workload["summaries"].as_array().expect("summaries"));
    summaries.map(|summary| summary["figure"]["median"].as_f64().expect("a figure")).collect()
}

/// Runs a short standard suite with a temporary broker, and returns its stdout.
fn with_temporary_broker(flags: &str) -> String {
    let directory = directory();
    let path = directory.path().to_str().expect("path");
    let stdout = stdout_of(&run(&[&words(&format!("bench {SHORT} {flags}")), &["--dir", path][..], SMALL].concat()));
    assert_eq!(std::fs::read_dir(path).expect("directory").count(), 0, "the run leaves nothing behind");
    stdout
}

#[test]
fn the_standard_suite_compares_a_temporary_broker_with_targets_that_have_their_own_settings() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let target = &broker.kafka;

    let flags = format!("--embedded --target {target} --config {target}:ouzel.durability=written");
    let stdout = with_temporary_broker(&flags);

    let lines: Vec<&str> = stdout.lines().map(str::trim).collect();
    assert!(lines[0].starts_with("summary") && lines[0].ends_with(&format!("ouzel vs {target}")), "{stdout}");
    for (line, workload) in lines[1..].iter().zip(["small-requests", "large-batches", "compressed", "latency", "reads"])
    {
        assert!(line.starts_with(workload), "{stdout}");
    }
    let durabilities = ["with fsync (ouzel.durability=disk)", "without fsync (ouzel.durability=written)"];
    for text in [" of memory, Linux ", "(temporary, 1 shard)", "MB/s before compression"].iter().chain(&durabilities) {
        assert!(stdout.contains(text), "{text} in {stdout}");
    }
    let brokers = lines.iter().find(|line| line.starts_with("broker ")).expect("a row for the brokers");
    assert!(brokers.ends_with(concat!("ouzel ", env!("CARGO_PKG_VERSION"))), "{stdout}");
    assert!(topics(&broker.native).is_empty());
    broker.stop();
}

#[test]
fn the_compressed_workload_sends_compressed_batches_and_counts_their_original_size() {
    // The topic only takes these batches if they are compressed.
    let flags = "compressed --compression zstd --batch-bytes 64KiB --config max.message.bytes=20000 --json";

    let report = parsed(&with_temporary_broker(flags));

    let workload = &report["workloads"][0];
    assert_eq!([&workload["metric"], &workload["load"]["compression"]["codec"]], ["uncompressed_mb_per_s", "zstd"]);
    let records_per_s = workload["turns"][0]["records_per_s"].as_f64().expect("a rate");
    assert!(records_per_s > 0.0 && (figures(&report)[0] - records_per_s * 512.0 / 1e6).abs() < 0.01, "{report}");
}

#[test]
fn numbers_of_shards_are_compared_in_a_table_and_in_plots() {
    let pages = directory();
    let page = pages.path().join("scaling.html");

    let stdout = with_temporary_broker(&format!("small-requests --shards 2,1 --report {}", page.display()));

    assert!(stdout.lines().next().is_some_and(|line| line.trim_end().ends_with("2-shards vs 1-shard")), "{stdout}");
    let html = std::fs::read_to_string(&page).expect("a report");
    for text in ["(temporary, 2 shards)", "64 connections", "broker CPU per request", "relative to 1-shard"] {
        assert!(html.contains(text), "{text} in {html}");
    }
    assert_eq!(html.matches(">shards</text>").count(), 2);
}

#[test]
fn throttled_reads_are_invalid() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("quota set --client-id ouzel-bench --consume 4MiB"));

    let flags = format!("bench reads --json --rounds 1 --warmup 0 --seconds 2 --stored-bytes 4MiB -b {}", broker.kafka);
    let report = parsed(&stdout_of(&run(&words(&flags))));

    assert!(report["valid"] == false && report["workloads"][0]["turns"][0]["throttled"].as_u64() > Some(0), "{report}");
    broker.stop();
}

#[test]
fn both_protocols_are_measured_on_one_broker_with_the_cpu_time_of_both_sides() {
    let report = parsed(&with_temporary_broker("--native --json --shards 2"));

    assert_eq!(figures(&report).iter().filter(|figure| **figure > 0.0).count(), 10, "{report}");
    assert_eq!([&report["targets"][0]["native"], &report["targets"][1]["native"]], [true, false]);
    let summary = &report["workloads"][4]["summaries"][0];
    for key in ["broker_cpu_us_per_record", "generator_cpu_us_per_record"] {
        assert!(summary[key]["median"].is_number(), "{summary}");
    }
}

#[test]
fn a_signal_removes_the_temporary_broker() {
    let directory = directory();
    let path = directory.path().to_str().expect("path");
    let running =
        RunningCommand::start(&[&words("bench latency --seconds 600 --json --dir"), &[path][..], SMALL].concat());
    let deadline = Instant::now() + Duration::from_secs(60);
    while std::fs::read_dir(path).expect("directory").count() == 0 {
        assert!(Instant::now() < deadline, "the run has started no broker");
        std::thread::sleep(Duration::from_millis(20));
    }

    signal(running.pid().into(), Signal::TERM);

    let report = parsed(&running.rest().0);
    assert_eq!([&report["cancelled"], &report["valid"]], [true, false]);
    assert_eq!(std::fs::read_dir(path).expect("directory").count(), 0);
}

/// Returns the words of a light workload with a fixed rate.
fn light_run(flags: &str) -> Vec<&str> {
    "bench --json --warmup 0 --rate 500 --record-bytes 100 --partitions 6".split(' ').chain(flags.split(' ')).collect()
}

fn parsed(stdout: &str) -> Value {
    serde_json::from_str(stdout).expect("one JSON object")
}

fn topics(bootstrap: &str) -> Vec<Value> {
    parsed(&stdout_of(&run(&["topic", "list", "--json", "-b", bootstrap])))["topics"]
        .as_array()
        .expect("topics")
        .clone()
}

/// Waits until the topic of a running benchmark has a record.
fn await_load(bootstrap: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !topics(bootstrap).iter().any(|topic| topic["topic"].as_str().is_some_and(|name| name.starts_with("bench-")))
    {
        assert!(Instant::now() < deadline, "the run has created no topic");
        std::thread::sleep(Duration::from_millis(20));
    }
    stdout_of(&run(&["consume", "bench-.*", "--from", "earliest", "--count", "1", "--format", "%o", "-b", bootstrap]));
}

fn signal(pid: u64, signal: Signal) {
    kill_process(Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("not 0"), signal).expect("signalled");
}

#[test]
fn a_failed_or_interrupted_run_says_so_and_leaves_no_topic() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    for (flags, words) in [
        ("--replication-factor 3", &["replication factor", "lower --replication-factor"][..]),
        ("--config max.message.bytes=100", &["errors; the first", "lower --batch-bytes"]),
        ("--target a=127.0.0.1:1", &["target a", "cannot connect"]),
        ("--config b:flush.messages=1", &["--config", "unknown target: b"]),
        ("--shards 2", &["--embedded"]),
        ("--in-flight 2", &["only apply"]),
        ("--compression lz4", &["ouzel bench compressed"]),
        ("--report /nowhere/out.html", &["--report"]),
    ] {
        let flags = format!("fixed-rate --rounds 1 --seconds 0.2 --target {} {flags}", broker.kafka);
        assert_refused(&run(&light_run(&flags)), words);
    }
    let running = RunningCommand::start(&light_run(&format!("steady -b {}", broker.kafka)));
    await_load(&broker.native);
    signal(running.pid().into(), Signal::INT);
    assert_eq!(parsed(&running.rest().0)["cancelled"], true);
    assert!(topics(&broker.native).is_empty());
    broker.stop();
}

#[test]
fn a_run_follows_the_leaders_of_a_killed_node_and_loses_no_record() {
    let directory = directory();
    let path = directory.path().to_str().expect("text");
    let mut trial = RunningCommand::start(&["cluster", "try", "--json", "--data-dir", path]);
    let ready = parsed(&trial.line());
    let kafka = ready["kafka"].as_str().expect("addresses");
    let running = RunningCommand::start(&light_run(&format!("fixed-rate --rounds 1 --seconds 10 -b {kafka}")));
    await_load(kafka);
    signal(ready["nodes"][0]["pid"].as_u64().expect("a process id"), Signal::KILL);
    let report = parsed(&running.rest().0);
    let turn = &report["workloads"][0]["turns"][0];
    assert_eq!([&report["errors"], &report["targets"][0]["replication_factor"]], [&json!(0), &json!(3)], "{report}");
    assert!(turn["retries"].as_u64() > Some(0) && turn["received"] == turn["acknowledged"], "{turn}");
}

#[test]
fn the_workers_of_a_queue_finish_every_job_and_leave_no_group() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    let flags = format!("queue --rounds 1 --seconds 0.5 --batch-bytes 500 --linger 5ms --target a={}", broker.kafka);

    let report = parsed(&stdout_of(&run(&light_run(&format!("{flags} --broker-pid a={}", broker.pid())))));

    let turn = &report["workloads"][0]["turns"][0];
    assert!(turn["received"] == turn["acknowledged"] && turn["jobs_per_s"].as_f64() > Some(0.0), "{turn}");
    assert!(report["workloads"][0]["summaries"][0]["broker_cpu_us_per_job"]["median"].is_number(), "{report}");
    assert!(!broker.stdout(&["group", "list"]).contains("bench-"));
    assert_refused(&run(&light_run(&format!("{flags} --broker-pid b=1"))), &["--broker-pid", "unknown target"]);
    broker.stop();
}

/// A run of 200 ms must keep up with its rate.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn targets_take_turns_in_every_workload_and_share_one_page() {
        let directory = directory();
        let broker = Broker::start(&directory.path().join("data"), &["--shards", "2"]);
        let page = directory.path().join("out.html");
        let targets = format!("--seconds 0.2 --target a={0} --target b={0} --report {1}", broker.kafka, page.display());
        let report = parsed(&stdout_of(&run(&light_run(&format!("fixed-rate --rounds 2 {targets}")))));
        let turns = report["workloads"][0]["turns"].as_array().expect("turns");
        assert_eq!(turns.iter().map(|turn| &turn["target"]).collect::<Vec<_>>(), ["a", "b", "b", "a"]);
        assert_eq!(turns[0]["durability"], "with fsync (ouzel.durability=disk)");
        let flags =
            format!("steady partitions backlog throughput max-rate --rounds 1 --rate-max 1000 --p99 1m {targets}");
        let report = parsed(&stdout_of(&run(&light_run(&format!("{flags} --batch-bytes 1KiB")))));
        for (workload, subscriptions) in report["workloads"].as_array().expect("workloads").iter().zip([2, 1, 1, 1, 1])
        {
            for turn in workload["turns"].as_array().expect("turns") {
                let count = |name: &str| turn[name].as_u64().expect("a count");
                assert_eq!(count("received"), count("acknowledged") * subscriptions, "{turn}");
                assert!(
                    turn["rate"].as_u64().is_none_or(|rate| rate / 5 == count("acknowledged") + count("unsent")),
                    "{turn}"
                );
            }
        }
        assert!(report["workloads"][2]["summaries"][1]["catch_up_mb_per_s"]["median"].is_number(), "{report}");
        assert_eq!(report["workloads"][4]["summaries"][1]["records_per_s"]["median"], 1000.0);
        assert_eq!(std::fs::read_to_string(page).expect("a page").matches("<h2>").count(), 5);
        assert!(topics(&broker.native).is_empty());
        broker.stop();
    }
}
