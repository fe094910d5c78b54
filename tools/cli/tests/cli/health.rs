//! `/ready` and `cluster status --wait` across a restart of all nodes, and the log of administrative changes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::common::{RunningCommand, SMALL, directory, ouzel, run, run_with_input, stdout_of};

/// A node that ends with the test.
struct Node(Child);

impl Node {
    fn start(data_dir: &str, words: &[&str]) -> Self {
        let mut command = ouzel(&["serve", "--stop-with-stdin", "--shards", "1", "--data-dir", data_dir]);
        command.args(SMALL).args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(command.spawn().expect("the broker starts"))
    }

    /// Stops the node, and returns its log.
    fn stop(mut self) -> String {
        drop(self.0.stdin.take());
        std::io::read_to_string(self.0.stderr.take().expect("stderr")).expect("the log is text")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the whole response, or nothing if the port is closed.
fn http(admin: &str, request: &str, body: &str) -> String {
    let Ok(mut stream) = TcpStream::connect(admin) else { return String::new() };
    let headers = "Connection: close\r\nUser-Agent: script\r\nX-Ouzel-Console: 1\r\nContent-Type: application/json";
    let length = body.len();
    write!(stream, "{request} HTTP/1.1\r\nHost: {admin}\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}")
        .expect("the server reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[track_caller]
fn until_ok(admin: &str, request: &str) {
    let begun = Instant::now();
    while !http(admin, request, "").starts_with("HTTP/1.1 200") {
        assert!(begun.elapsed() < Duration::from_secs(60), "{}", http(admin, request, ""));
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Gives a trial ports at the end of its range. Other trials take the lowest free ports, also those of a stopped trial.
fn assign_high_ports(directory: &Path) {
    let candidates = (19_090..20_000).step_by(10).rev();
    let free = candidates.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    for (node, port) in free.take(3).enumerate() {
        std::fs::write(directory.join(format!("node-{node}.port")), port.to_string()).expect("written");
    }
}

#[test]
fn a_node_without_a_majority_has_started_but_is_not_ready() {
    let directory = directory();
    assign_high_ports(directory.path());
    let path = directory.path().to_str().expect("text");
    let words = ["cluster", "try", "--json", "--restart-seconds", "1000", "--data-dir", path];
    let mut trial = RunningCommand::start(&words);
    let first: Value = serde_json::from_str(&trial.line()).expect("one JSON object");
    let admins = [0, 1, 2].map(|node| first["nodes"][node]["admin"].as_str().expect("an address"));
    admins.iter().for_each(|admin| until_ok(admin, "GET /ready"));
    let pids = [0, 1, 2].map(|node| first["nodes"][node]["pid"].as_i64().expect("a process") as i32);
    let kill = |pid| kill_process(Pid::from_raw(pid).expect("a process"), Signal::KILL).expect("it runs");
    let command_line = std::fs::read_to_string(format!("/proc/{}/cmdline", pids[0])).expect("it runs");

    pids[1..].iter().copied().for_each(kill);
    let status = run(&["cluster", "status", "--json", "--wait", "0", "--admin", admins[0]]);
    assert_eq!((status.status.code(), &status.stderr[..]), (Some(1), &b""[..]));
    assert!(http(admins[0], "GET /ready", "").starts_with("HTTP/1.1 200"), "a ready node stays ready");

    kill_process(Pid::from_raw(trial.pid() as i32).expect("a process"), Signal::INT).expect("it runs");
    assert!(trial.rest().1.success());
    let waiting = ouzel(&["cluster", "status", "--wait", "60", "--admin", admins[1]]).stdout(Stdio::piped()).spawn();
    let words_of_node: Vec<_> = command_line.split('\0').skip(1).take_while(|word| *word != "--die-with").collect();
    let alone = Node(ouzel(&words_of_node).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"));
    until_ok(admins[0], "GET /ready?local");
    let ready = http(admins[0], "GET /ready", "");
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("waiting for a majority"), "{ready}");
    drop(alone);

    let _trial = RunningCommand::start(&words);
    let waited = stdout_of(&waiting.and_then(Child::wait_with_output).expect("the command runs"));
    assert!(waited.starts_with("3 of 3 nodes are up, and all replicas are in sync\n"), "{waited}");
    admins.iter().for_each(|admin| until_ok(admin, "GET /ready"));
}

#[test]
fn the_log_names_the_subject_and_the_client_of_each_change() {
    let directory = directory();
    let free = "127.0.0.1:0";
    let words = ["--json", "--log-level", "info", "--native", free, "--kafka", free, "--admin", free];
    let mut node = Node::start(directory.path().to_str().expect("text"), &words);
    let stdout = node.0.stdout.take().expect("stdout");
    let ready: Value = serde_json::Deserializer::from_reader(stdout).into_iter().next().expect("a line").expect("JSON");
    let [native, admin] = ["native", "admin"].map(|listener| ready[listener].as_str().expect("an address"));
    let command = |line: &str| run_with_input(&line.split(' ').chain(["-b", native]).collect::<Vec<_>>(), b"a\n");
    for line in [
        "topic create orders --partitions 2 --config retention.ms=60000",
        "topic alter orders --partitions 3 --config retention.ms=",
        "produce orders",
        "group reset-offsets billing --topic orders --to-latest --execute",
    ] {
        stdout_of(&command(line));
    }
    assert!(!command("topic create refused --config no.such=1").status.success());
    for (request, body) in [
        ("PATCH /api/v1/topics/orders", r#"{"configs": {"segment.bytes": "2097152"}}"#),
        ("DELETE /api/v1/groups/billing", ""),
    ] {
        let response = http(admin, request, body);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
    stdout_of(&command("topic delete orders"));

    let log = node.stop();
    let changes: Vec<_> = log.lines().filter_map(|line| Some(line.split_once("administrative change: ")?.1)).collect();
    let expected = [
        ("create topic orders, 2 partitions, retention.ms=60000", "native client=\"ouzel"),
        ("alter topic orders, retention.ms reset", "native client=\"ouzel"),
        ("alter topic orders, 3 partitions", "native client=\"ouzel"),
        ("set offsets of group billing in topic orders", "native client=\"ouzel"),
        ("alter topic orders, segment.bytes=2097152", "http client=\"script\""),
        ("delete group billing", "native client=\"ouzel-console for 127.0.0.1:"),
        ("delete topic orders", "native client=\"ouzel"),
    ];
    assert_eq!(changes.len(), expected.len(), "{log}");
    for (line, (change, client)) in changes.into_iter().zip(expected) {
        assert!(line.starts_with(&format!("{change} address=127.0.0.1:")) && line.contains(client), "{line}");
    }
}
