//! `ouzel consume --group` and `ouzel group`: committed offsets survive, move and are shown. Each test has a broker of
//! its own.

use std::io::Read;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::signal::unix;

use crate::common::{Broker, RunningCommand, assert_refused, directory, ouzel, run, stdout_of, words};

/// Starts a broker with a topic of two partitions, and six records in each of them.
fn with_records(directory: &tempfile::TempDir) -> Broker {
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "2"]);
    for partition in ["0", "1"] {
        stdout_of(&broker.produce(&["orders", "--partition", partition], "1\n2\n3\n4\n5\n6\n"));
    }
    broker
}

fn consume(broker: &Broker, group: &str, count: &str) -> usize {
    let words =
        ["consume", "orders", "--group", group, "--from", "earliest", "--timeout-ms", "30000", "--count", count];
    broker.stdout(&words).lines().count()
}

/// Returns the committed offset and the lag of each partition.
fn offsets(broker: &Broker, group: &str) -> Vec<(Value, Value)> {
    let described = broker.json(&["group", "describe", group]);
    let rows = described["offsets"].as_array().expect("rows").clone();
    rows.into_iter().map(|row| (row["committed_offset"].clone(), row["lag"].clone())).collect()
}

fn total_lag(broker: &Broker, group: &str) -> u64 {
    offsets(broker, group).iter().map(|(_, lag)| lag.as_u64().expect("a lag")).sum()
}

#[test]
fn a_group_continues_at_its_offsets_even_after_a_crash_of_the_broker() {
    let directory = directory();
    let broker = with_records(&directory);
    assert_eq!(consume(&broker, "billing", "5"), 5);
    assert_eq!(total_lag(&broker, "billing"), 7, "what was printed is committed, and no more");
    let broker = broker.kill_and_restart(&["--shards", "2"]);
    assert_eq!(total_lag(&broker, "billing"), 7);
    assert_eq!(consume(&broker, "billing", "7"), 7);
    assert_eq!(offsets(&broker, "billing"), [(json!(6), json!(0)), (json!(6), json!(0))]);
    let output = broker.run(&["consume", "orders", "--group", "billing", "--count", "1", "--timeout-ms", "300"]);
    assert_refused(&output, &["received 0 of 1 record"]);
    broker.stop();
}

#[test]
fn a_group_is_listed_described_reset_and_deleted() {
    let directory = directory();
    let broker = with_records(&directory);
    assert_eq!(broker.json(&["group", "list"]), json!({ "groups": [] }));
    assert_eq!(consume(&broker, "billing", "12"), 12);
    let listed = broker.json(&["group", "list"]);
    assert_eq!((&listed["groups"][0]["group"], &listed["groups"][0]["state"]), (&json!("billing"), &json!("Empty")));
    assert_eq!(broker.json(&["group", "list", "--state", "stable"]), json!({ "groups": [] }));
    assert!(broker.stdout(&["group", "list", "--state", "empty"]).contains("billing"));

    // A reset is only shown, unless its execution is requested.
    let planned = broker.json(&["group", "reset-offsets", "billing", "--to-offset", "2"]);
    assert_eq!(
        (&planned["executed"], &planned["offsets"][1]["from"], &planned["offsets"][1]["to"]),
        (&json!(false), &json!(6), &json!(2))
    );
    assert_eq!(total_lag(&broker, "billing"), 0);
    assert!(broker.stdout(&["group", "reset-offsets", "billing", "--to-earliest"]).contains("--execute"));
    for (words, lag) in [
        (&["--to-offset", "2"][..], 8),
        (&["--shift-by", "-1", "--topic", "orders"], 10),
        (&["--to-offset", "1000"], 0),
        (&["--to-earliest"], 12),
        (&["--to-time", "2100-01-01T00:00:00Z"], 0),
        (&["--shift-by=-100"], 12),
        (&["--to-latest"], 0),
        (&["--to-time", "2000-01-01T00:00:00Z"], 12),
    ] {
        broker.stdout(&[&["group", "reset-offsets", "billing", "--execute"], words].concat());
        assert_eq!(total_lag(&broker, "billing"), lag, "{words:?}");
    }
    assert_eq!(consume(&broker, "billing", "12"), 12, "everything again");

    broker.stdout(&["group", "reset-offsets", "new", "--topic", "orders", "--to-latest", "--execute"]);
    assert_eq!(total_lag(&broker, "new"), 0, "a group may begin with a reset");
    assert!(broker.stdout(&["group", "delete", "billing"]).contains("billing"));
    assert_refused(&broker.run(&["group", "describe", "billing"]), &["billing", "no such group"]);
    assert_refused(&broker.run(&["group", "delete", "billing"]), &["billing", "no such group"]);
    assert_refused(&broker.run(&["group", "reset-offsets", "billing", "--to-latest"]), &["billing", "no such group"]);
    let unknown = ["group", "reset-offsets", "billing", "--to-latest", "--topic", "none"];
    assert_refused(&broker.run(&unknown), &["topic none does not exist"]);
    broker.stop();
}

#[test]
fn one_partition_is_reset_and_a_member_reads_to_the_end() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders -p 3"));
    let to_end = || broker.stdout(&words("consume orders -g billing -e"));
    assert_eq!(to_end(), "");
    stdout_of(&broker.produce(&words("orders -p 0"), "a\nb\n"));
    // The last offset of this partition is a marker.
    stdout_of(&broker.produce(&words("orders -p 1 --transactional-id shop"), "c\nd\n"));
    assert_eq!(broker.stdout(&words("consume orders -g billing -n 4")).len(), 8);
    assert_eq!(to_end(), "");

    let reset = |flags: &str| broker.run(&words(&format!("group reset-offsets billing --execute {flags}")));
    stdout_of(&reset("-t orders -p 1 --to-offset 1"));
    assert_eq!(to_end(), "d\n");
    stdout_of(&reset("-t orders:0,2 --to-earliest"));
    assert_eq!(to_end(), "a\nb\n");
    assert_refused(&reset("-t orders -p 3 --to-earliest"), &["no partition 3"]);
    assert_refused(&reset("-t orders:x --to-earliest"), &["orders:0,1"]);
    assert_refused(&reset("-p 0 --to-earliest"), &["--topic"]);
}

#[test]
fn one_partition_is_reset_while_another_is_offline() {
    let home = directory();
    let line = format!("cluster try --json --restart-seconds=600 --data-dir={}", home.path().display());
    let mut trial = RunningCommand::start(&words(&line));
    let ready: Value = serde_json::from_str(&trial.line()).expect("an object");
    let native = ready["native"].as_str().expect("addresses");
    let json = |line: &str| {
        let text = stdout_of(&run(&words(&format!("{line} --json --bootstrap {native}"))));
        serde_json::from_str::<Value>(&text).expect("an object")
    };
    json("topic create orders --partitions 3 --replication-factor 1");
    json("group reset-offsets billing --topic orders --to-earliest --execute");
    let described = json("topic describe orders");
    let led_by = |node: u32| described["partitions"].as_array()?.iter().position(|one| one["leader"] == node);
    let (Some(online), Some(_)) = (led_by(0), led_by(1)) else { panic!("a node has no partition: {described}") };
    let pid = ready["nodes"][1]["pid"].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    kill_process(pid.expect("a process"), Signal::KILL).expect("it runs");
    let reset = json(&format!("group reset-offsets billing --topic orders:{online} --to-latest --execute"));
    assert_eq!((&reset["executed"], &reset["offsets"][0]["partition"]), (&json!(true), &json!(online)));
}

#[test]
fn a_member_that_stops_at_the_end_leaves_later_records_to_the_next_one() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders -p 1"));
    // More than a pipe holds, so the member is still printing when the later records arrive.
    let early = format!("{}\n", "x".repeat(9_999)).repeat(1_000);
    stdout_of(&broker.produce(&["orders"], &early));
    let mut member = RunningCommand::start(&words(&format!("consume orders -g billing -e -b {}", broker.native)));
    member.line();
    stdout_of(&broker.produce(&["orders"], "late\n"));
    let (rest, status) = member.rest();
    assert!(status.success() && rest.lines().count() == 999 && !rest.contains("late"));
    assert_eq!(broker.stdout(&words("consume orders -g billing -e")), "late\n");
}

#[test]
fn a_group_with_members_is_shown_with_them_and_neither_reset_nor_deleted() {
    let directory = directory();
    let broker = with_records(&directory);
    let words = ["consume", "orders", "--group", "billing", "--from", "earliest", "--bootstrap", &broker.native];
    let mut member = RunningCommand::start(&words);
    for _ in 0..12 {
        member.line();
    }
    let described = broker.json(&["group", "describe", "billing"]);
    assert_eq!(described["members"].as_array().expect("members").len(), 1);
    let assigned = &described["members"][0]["assignment"][0];
    assert_eq!((&assigned["topic"], &assigned["partitions"]), (&json!("orders"), &json!([0, 1])));
    assert_eq!(described["offsets"][0]["member"], described["members"][0]["member"]);
    assert!(broker.stdout(&["group", "describe", "billing"]).contains("orders:0,1"));
    let reset = ["group", "reset-offsets", "billing", "--to-latest", "--execute"];
    assert_refused(&broker.run(&reset), &["billing", "members (1)", "stop them first"]);
    assert_refused(&broker.run(&["group", "delete", "billing"]), &["billing", "has members"]);
    kill_process(Pid::from_raw(member.pid() as i32).expect("a process"), Signal::TERM).expect("it runs");
    assert!(member.rest().1.success());
    broker.stdout(&["group", "delete", "billing"]);
    broker.stop();
}

#[test]
fn an_operator_removes_a_member_that_has_crashed() {
    let directory = directory();
    let broker = with_records(&directory);
    let mut member =
        RunningCommand::start(&words(&format!("consume orders -g billing --from earliest -b {}", broker.native)));
    member.line();
    kill_process(Pid::from_raw(member.pid() as i32).expect("a process"), Signal::KILL).expect("it runs");
    member.rest();
    let described = broker.json(&words("group describe billing"));
    let id = described["members"][0]["member"].as_str().expect("its session has not expired");

    assert_refused(&broker.run(&words("group remove-members billing nobody")), &["no member nobody"]);
    let removed = broker.json(&["group", "remove-members", "billing", "--all"]);
    assert_eq!(removed, json!({ "group": "billing", "removed": [id] }));
    broker.stdout(&words("group delete billing"));
}

#[test]
fn a_member_leaves_its_group_on_each_signal_and_when_its_reader_has_gone() {
    // Under nohup, the member would ignore SIGHUP like we do. Children don't inherit a handler, so we install one.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("a runtime");
    let _hangup = runtime.block_on(async { unix::signal(unix::SignalKind::hangup()) }).expect("a handler");

    let directory = directory();
    let broker = with_records(&directory);
    for signal in [Some(Signal::INT), Some(Signal::TERM), Some(Signal::HUP), None] {
        let words = ["consume", "orders", "--group", "billing", "--from", "earliest", "--bootstrap", &broker.native];
        let mut member = ouzel(&words).stdout(Stdio::piped()).spawn().expect("the binary runs");
        let mut stdout = member.stdout.take().expect("stdout");
        stdout.read_exact(&mut [0; 24]).expect("twelve records");
        match signal {
            Some(signal) => kill_process(Pid::from_child(&member), signal).expect("it runs"),
            None => {
                drop(stdout);
                stdout_of(&broker.produce(&["orders"], "unread\n"));
            }
        }
        assert_eq!(member.wait().expect("ended").code(), Some(if signal.is_some() { 0 } else { 1 }), "{signal:?}");
        assert_eq!(broker.json(&["group", "describe", "billing"])["members"], json!([]), "{signal:?}");
        if signal.is_some() {
            broker.stdout(&["group", "delete", "billing"]);
        }
    }
    assert_eq!(consume(&broker, "billing", "1"), 1, "the record that nobody read is not committed");
    broker.stop();
}

#[test]
fn a_member_that_is_behind_stops_at_a_signal_and_commits_exactly_its_output() {
    let directory = directory();
    let broker = with_records(&directory);
    broker.stdout(&["topic", "create", "long"]);
    stdout_of(&broker.produce(&["long"], &format!("{}\n", "x".repeat(100)).repeat(50_000)));
    let mut member = RunningCommand::start(&[
        "consume",
        "long",
        "--group",
        "g",
        "--from",
        "earliest",
        "--bootstrap",
        &broker.native,
    ]);
    member.line();
    for _ in 0..2 {
        kill_process(Pid::from_raw(member.pid() as i32).expect("a process"), Signal::TERM).expect("it runs");
    }
    let (rest, status) = member.rest();
    let printed = 1 + rest.lines().count();
    assert!(status.success() && printed < 50_000, "{status} after {printed} records");
    assert_eq!(offsets(&broker, "g"), [(json!(printed), json!(50_000 - printed))]);
    broker.stop();
}

#[test]
fn a_signal_ends_a_consumer_whose_stdout_blocks() {
    let directory = directory();
    let broker = with_records(&directory);
    broker.stdout(&["topic", "create", "long"]);
    stdout_of(&broker.produce(&["long"], &format!("{}\n", "x".repeat(500_000))));
    let words = ["consume", "long", "--from", "earliest", "--bootstrap", &broker.native];
    let mut consumer = ouzel(&words).stdout(Stdio::piped()).spawn().expect("the binary runs");
    // The rest of the record does not fit into the pipe.
    consumer.stdout.as_mut().expect("stdout").read_exact(&mut [0]).expect("a byte");
    kill_process(Pid::from_child(&consumer), Signal::INT).expect("it runs");
    assert_eq!(consumer.wait().expect("ended").code(), Some(130));
    broker.stop();
}

#[test]
fn options_that_do_not_fit_a_group_are_refused_without_a_broker() {
    let nowhere = ["--bootstrap", "127.0.0.1:1"];
    for (words, said) in [
        (&["consume", "t", "--group", "g", "--from", "4711"][..], "reset-offsets"),
        (&["consume", "t", "--group", "g", "--from", "2026-01-01T00:00:00Z"], "reset-offsets"),
        (&["consume", "t", "--group", "g", "--partition", "0"], "--partition"),
        (&["group", "reset-offsets", "g"], "--to-earliest"),
    ] {
        assert_refused(&run(&[words, &nowhere].concat()), &[said]);
    }
}

#[test]
fn the_name_of_a_group_cannot_control_the_terminal() {
    let directory = directory();
    let broker = with_records(&directory);
    let name = "bill\u{1b}[2J\u{202e}ing";
    consume(&broker, name, "4");
    for words in [&["group", "list"][..], &["group", "describe", name]] {
        let shown = broker.stdout(words);
        assert!(shown.contains(r"bill\u001b[2J\u202eing"), "{}", shown.escape_debug());
        assert!(!shown.contains(['\u{1b}', '\u{202e}']), "{}", shown.escape_debug());
    }
    assert_eq!(broker.json(&["group", "list"])["groups"][0]["group"], name, "programs get the name as it is");
    broker.stop();
}
