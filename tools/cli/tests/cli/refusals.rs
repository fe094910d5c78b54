//! All errors of the binary: one line on stderr that names the problem, the place and a remedy, and an exit code that
//! is not 0.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;

use crate::common::{self, Broker, assert_refused, directory, run, run_with_input};

#[test]
fn invalid_arguments_are_refused_with_a_hint() {
    for (words, expected) in [
        (&["serve", "--bogus"][..], "--bogus"),
        (&["serve", "--mutation", "bogus"], "--mutation"),
        (&["nonsense"], "nonsense"),
        (&["topic", "create"], "<TOPIC>"),
        (&["topic", "create", "orders", "--partitions", "0"], "--partitions"),
        (&["consume", "orders", "--from", "yesterday"], "RFC 3339"),
        (&["consume", "orders", "--format", "%x"], "`%x` is not a field"),
        (&["consume", "orders", "--format", "yaml"], "key-value"),
        (&["consume", "orders", "--group", "g", "--last", "1"], "--timeout-ms"),
        (&["consume", "*"], "regular expression"),
        (&["bench", "produce", "--rate", "0"], "--rate"),
        (&["top", "--bootstrap", "127.0.0.1:9192"], "--bootstrap"),
        (&["topic", "delete", "__consumer_offsets"], "`ouzel topic delete __consumer_offsets --force`"),
        (&["serve", "--advertise", "0.0.0.0"], "no client can connect to 0.0.0.0"),
        (&["serve", "--advertise", "external=broker.example"], "there is no listener `external`"),
        (&["bench", "produce", "--shards", "2"], "--embedded"),
    ] {
        assert_refused(&run(words), &[expected]);
    }
}

#[test]
fn illegal_topic_names_are_refused_without_a_broker() {
    let long = "x".repeat(250);
    for name in ["", ".", "..", "a/b", "a b", "ä", long.as_str()] {
        for words in [&["topic", "create"][..], &["produce"], &["consume"]] {
            assert_refused(&run(&[words, &["--", name]].concat()), &[]);
        }
    }
}

#[test]
fn unknown_configuration_is_refused_in_every_source() {
    let directory = directory();
    let file = directory.path().join("ouzel.toml");
    std::fs::write(&file, "shard = 2\n").expect("file");
    let file = file.to_str().expect("path");
    assert_refused(&run(&["serve", "--config", file]), &["shard", "did you mean `shards`"]);
    assert_refused(&run(&["config", "--set", "journal.max=1"]), &["journal.max"]);
    assert_refused(&run(&["serve", "--native", "nowhere"]), &["native", "host:port"]);
    let too_rare = ["serve", "--set", "group.consumer.heartbeat.interval.ms=45000"];
    assert_refused(&run(&too_rare), &["group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms"]);
    let output = common::ouzel(&["serve"]).env("OUZEL_SHARD", "2").output().expect("runs");
    assert_refused(&output, &["OUZEL_SHARD"]);
    let no_text = std::ffi::OsStr::from_bytes(b"data-\xff");
    let output = common::ouzel(&["serve"]).env("OUZEL_DATA_DIR", no_text).output().expect("runs");
    assert_refused(&output, &["OUZEL_DATA_DIR", "not UTF-8"]);
    for command in ["serve", "config", "doctor"] {
        let output = common::ouzel(&[command, "--data-dir"]).arg(no_text).output().expect("runs");
        assert_refused(&output, &["--data-dir", "not UTF-8"]);
    }
}

#[test]
fn a_listener_for_other_hosts_needs_a_token_or_consent() {
    let directory = directory();
    let flags = ["--advertise", "broker.example", "--data-dir", directory.path().to_str().expect("path")];
    for command in ["serve", "config"] {
        assert_refused(&run(&[&[command][..], &flags].concat()), &["other hosts", "--secure", "--insecure"]);
    }
    for consent in ["--secure", "--insecure"] {
        assert!(run(&[&["config", consent][..], &flags].concat()).status.success(), "{consent}");
    }
}

#[test]
fn an_unreachable_broker_is_named() {
    // Port 1 is privileged and nobody listens there.
    for words in [&["topic", "list"][..], &["produce", "orders"], &["consume", "orders"], &["bench", "produce"]] {
        assert_refused(&run(&[words, &["--bootstrap", "127.0.0.1:1"]].concat()), &["127.0.0.1:1"]);
    }
}

#[test]
fn errors_are_objects_with_json() {
    for (flag, code) in [("--bogus", 2), ("--bootstrap=127.0.0.1:1", 1)] {
        let output = run(&["topic", "list", flag, "--json"]);
        let error: serde_json::Value = serde_json::from_slice(&output.stderr).expect("one object");
        assert!(error["error"].is_string() && output.stdout.is_empty(), "{error}");
        assert_eq!(output.status.code(), Some(code));
    }
}

#[test]
fn a_second_broker_on_the_same_directory_or_port_is_refused() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let data_dir = directory.path().to_str().expect("path");
    assert_refused(
        &run(&["serve", "--data-dir", data_dir, "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"]),
        &[data_dir, "in use"],
    );

    let other = common::directory();
    let other = other.path().to_str().expect("path");
    assert_refused(
        &run(&["serve", "--data-dir", other, "--native", &broker.native, "--admin", "127.0.0.1:0"]),
        &[&broker.native, "in use"],
    );
    broker.stop();
}

#[test]
fn a_directory_that_cannot_be_used_is_refused() {
    let directory = directory();
    let file = directory.path().join("file");
    std::fs::write(&file, "not a directory").expect("file");
    let file = file.to_str().expect("path");
    assert_refused(&run(&["serve", "--data-dir", file, "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"]), &[file]);
    // Not even root can create anything there.
    assert_refused(
        &run(&["serve", "--data-dir", "/proc/ouzel", "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"]),
        &["/proc/ouzel"],
    );
}

#[test]
fn too_little_space_for_the_journal_is_refused() {
    let directory = directory();
    let data_dir = directory.path().to_str().expect("path");
    let words = ["serve", "--data-dir", data_dir, "--native", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let words = [&words[..], &["--set", "journal.bytes.max=4096TiB"]].concat();
    assert_refused(&run(&words), &[data_dir, "space"]);
}

#[test]
fn unknown_names_and_values_are_refused_with_a_hint() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    for words in [&["topic", "describe", "nothing"][..], &["topic", "delete", "nothing"], &["consume", "nothing"]] {
        assert_refused(&broker.run(words), &["nothing"]);
    }
    assert_refused(&broker.produce(&["nothing"], "a\n"), &["nothing", "ouzel topic create"]);
    broker.stdout(&["topic", "create", "orders", "--partitions", "2"]);
    let again = broker.run(&["topic", "create", "orders", "more", "-c", "segment.bytes=64MiB"]);
    assert_refused(&again, &["error: topic orders already exists; ", "--if-not-exists"]);
    assert_eq!(broker.json(&["topic", "describe", "more"])["configs"]["segment.bytes"], "67108864");
    assert_refused(&broker.run(&["consume", "orders", "--from", "17"]), &["17", "ends at 0", "--from earliest"]);
    assert_refused(&broker.run(&["consume", "ord*"]), &["no topic matches `ord*`"]);
    assert_refused(&broker.run(&["group", "describe", "nobody"]), &["nobody", "`ouzel group list`"]);
    assert_refused(&broker.run(&["topic", "create", "t", "--config", "retention.weeks=1"]), &["retention.weeks"]);
    assert_refused(&broker.run(&["topic", "create", "t", "--config", "ouzel.durability=maybe"]), &["maybe"]);
    assert_refused(
        &broker.run(&["topic", "alter", "orders", "--partitions", "1"]),
        &["error: topic orders currently has 2"],
    );
    assert_refused(&broker.run(&["consume", "orders", "--partition", "7"]), &["partition 7"]);
    assert_refused(&broker.produce(&["orders", "--partition", "7"], "a\n"), &["partition 7"]);
    assert_refused(&broker.produce(&["orders", "--key-separator", ":"], "a:b\nc\n"), &["line 2", "`:`"]);
    broker.stop();
}

#[test]
fn garbage_closes_its_connection_and_the_broker_continues() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    // The header of a frame of 2 GiB.
    let mut huge = [0; 24];
    huge[..4].copy_from_slice(&(2u32 << 30).to_le_bytes());
    let garbage: Vec<u8> = (0..1_000_000u32).map(|index| (index.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    for bytes in [&huge[..], &garbage] {
        let mut stream = TcpStream::connect(&broker.native).expect("connected");
        // The broker may close the connection before everything is written.
        let _ = stream.write_all(bytes);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let mut response = Vec::new();
        // The connection is reset if the broker has left bytes unread.
        let _ = stream.read_to_end(&mut response);
    }
    assert_eq!(broker.json(&["topic", "list"]), serde_json::json!({ "topics": [] }));
    broker.stop();
}

#[test]
fn bad_input_to_bench_and_inspect_is_refused() {
    assert_refused(&run(&["inspect", "/nonexistent"]), &["/nonexistent"]);
    let directory = directory();
    let path = directory.path().to_str().expect("path");
    assert_refused(&run(&["inspect", path]), &[path, "data directory"]);
    assert_refused(&run(&["bench", "e2e", "--embedded", "--record-bytes", "8", "--dir", path]), &["16"]);
    assert_refused(&run_with_input(&["produce", "orders", "--compression", "rar"], b""), &["rar"]);
}
