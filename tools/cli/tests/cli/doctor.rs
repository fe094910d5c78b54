//! `ouzel doctor` on real directories: one that a broker can use, one that does not exist yet, one in memory, and
//! unusable ones.

use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::common::{self, Broker, assert_refused, directory, ouzel, run, stderr_of};
use crate::terminal::Terminal;

/// Settings that fit on every disk and every number of cores that the tests run on.
const SMALL: &[&str] = &["--shards", "1", "--set", "journal.bytes.max=32MiB", "--set", "memory.bytes.max=64MiB"];

fn doctor(data_dir: &Path) -> (Output, Value) {
    let output = run(&[&["doctor", "--json", "--data-dir", data_dir.to_str().expect("text")], SMALL].concat());
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("JSON, not {}", stderr_of(&output)));
    (output, report)
}

fn finding<'a>(report: &'a Value, check: &str) -> &'a Value {
    let findings = report["findings"].as_array().expect("a list");
    findings.iter().find(|finding| finding["check"] == check).unwrap_or_else(|| panic!("no {check} in {report}"))
}

#[test]
fn a_missing_directory_is_measured_in_its_nearest_ancestor_and_not_created() {
    let root = directory();
    let data_dir = root.path().join("a/b");
    let (output, report) = doctor(&data_dir);
    assert!(output.status.success(), "{report}");
    assert_eq!(report["starts"], true);
    assert_eq!(report["measured_in"], root.path().to_str().expect("text"));
    for check in ["file system", "direct I/O", "fsync latency", "durability", "free space", "kernel", "io_uring"] {
        assert_ne!(finding(&report, check)["state"], "blocking");
    }
    for check in ["privacy", "security", "locked memory", "open files", "cores", "clock"] {
        finding(&report, check);
    }
    assert!(report["measured"]["commits"].as_u64().expect("a count") > 0);
    assert!(report["result"].as_str().expect("a sentence").contains("Acknowledged records will survive"));
    for finding in report["findings"].as_array().expect("a list") {
        assert_eq!(finding["state"] == "good", finding["remedy"].is_null(), "{finding}");
    }
    assert_eq!(std::fs::read_dir(root.path()).expect("readable").count(), 0, "nothing is made or left behind");
}

#[test]
fn doctor_and_config_name_the_limits_that_small_settings_cause() {
    let root = directory();
    let (_, report) = doctor(root.path());
    let sizes = finding(&report, "request size");
    assert_eq!(sizes["state"], "warning");
    for text in [sizes.to_string(), common::stdout_of(&run(&[&["config"], SMALL].concat()))] {
        for words in ["request is 17.0 MiB", "batch is 8.0 MiB", "memory.bytes.max to 384MiB", "MESSAGE_TOO_LARGE"] {
            assert!(text.contains(words), "{text}");
        }
    }
    let text = common::stdout_of(&run(&["config", "--shards", "64"]));
    assert!(text.contains("request is 100.0 MiB") && !text.contains("MESSAGE_TOO_LARGE"), "{text}");
}

#[test]
fn a_directory_that_a_broker_uses_can_be_examined() {
    let root = directory();
    let broker = Broker::start(root.path(), &["--shards", "1"]);
    let (output, report) = doctor(root.path());
    assert!(output.status.success(), "{report}");
    broker.stdout(&["topic", "create", "orders"]);
    broker.stop();
}

#[test]
fn a_broker_on_epoll_keeps_records_over_a_kill_and_the_doctor_warns_of_epoll() {
    let root = directory();
    let epoll = ["--executor", "epoll"];
    let words = [epoll, ["--shards", "2"]].concat();
    let broker = Broker::start(root.path(), &words);
    broker.stdout(&["topic", "create", "orders"]);
    assert!(broker.produce(&["orders"], "kept\n").status.success());
    let broker = broker.kill_and_restart(&words);
    assert_eq!(broker.stdout(&["consume", "orders", "--from", "earliest", "--count", "1"]), "kept\n");
    broker.stop();
    let output = run(&[&["doctor", "--data-dir", root.path().to_str().expect("text")], SMALL, &epoll].concat());
    let text = common::stdout_of(&output);
    assert!(text.contains("uses epoll") && text.contains("docs/getting-started/docker.md"), "{text}");
}

#[test]
fn the_text_output_is_a_table_and_a_result() {
    let root = directory();
    let output = run(&[&["doctor", "--data-dir", root.path().to_str().expect("text")], SMALL].concat());
    let text = common::stdout_of(&output);
    assert!(text.contains("check") && text.contains("fsync latency") && text.contains("io_uring"), "{text}");
    assert!(text.trim_end().lines().last().expect("a line").starts_with("Acknowledged records will survive"), "{text}");
    assert_eq!(stderr_of(&output), "", "nothing is drawn where nobody looks");
}

#[test]
fn the_long_measurement_counts_down_on_a_terminal() {
    let root = directory();
    let data_dir = root.path().to_str().expect("text");
    let mut terminal = Terminal::start(ouzel(&[&["doctor", "--long", "--data-dir", data_dir], SMALL].concat()));
    terminal.wait_for("writing a test file");
    terminal.wait_for("measuring small writes");
    terminal.wait_for(" s left");
}

#[test]
fn a_directory_in_memory_is_detected() {
    let shm = Path::new("/dev/shm");
    let is_tmpfs = std::fs::read_to_string("/proc/self/mounts")
        .is_ok_and(|mounts| mounts.lines().any(|line| line.contains(" /dev/shm tmpfs ")));
    assert!(is_tmpfs, "this test needs a tmpfs at /dev/shm");
    let root = tempfile::tempdir_in(shm).expect("a temporary directory");
    let (_, report) = doctor(root.path());
    assert_eq!(finding(&report, "file system")["state"], "warning");
    assert_eq!(report["survives_power_loss"], false);
    // A start warns as well, whether this kernel supports direct I/O there or not. The broker ends because its stdin is
    // closed.
    let data_dir = root.path().to_str().expect("text");
    let words = ["serve", "--data-dir", data_dir, "--stop-with-stdin"];
    let addresses = ["--kafka", "127.0.0.1:0", "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let said = stderr_of(&run(&[&words[..], &addresses, SMALL].concat()));
    assert!(said.contains("the data directory is in memory"), "{said}");
}

#[test]
fn a_blocking_problem_is_named_and_the_command_fails() {
    let root = directory();
    let file = root.path().join("file");
    std::fs::write(&file, "not a directory").expect("file");
    // Not even root can create anything in `/proc`.
    for data_dir in [file.as_path(), &file.join("below"), Path::new("/proc/ouzel")] {
        let (output, report) = doctor(data_dir);
        assert_refused(&output, &["a broker cannot start here"]);
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(report["starts"], false, "{report}");
        assert!(report["measured"].is_null());
        let findings = report["findings"].as_array().expect("a list");
        let blocking = findings.iter().find(|finding| finding["state"] == "blocking").expect("something");
        assert!(blocking["remedy"].is_string(), "{blocking}");
    }
    let words = ["doctor", "--json", "--data-dir", root.path().to_str().expect("text"), "--shards", "1"];
    let output = run(&[&words[..], &["--set", "journal.bytes.max=4096TiB"]].concat());
    assert_refused(&output, &["the blocking problem above"]);
    assert_refused(
        &run(&["serve", "--data-dir", "/proc/ouzel", "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"]),
        &["ouzel doctor --data-dir /proc/ouzel"],
    );
}
