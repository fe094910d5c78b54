//! The log of a node as JSON, and a level that changes while the node runs.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::common::{SMALL, assert_refused, directory, ouzel, run, stdout_of, words};

#[test]
fn the_level_of_a_json_log_changes_while_the_node_runs() {
    let directory = directory();
    let free = "--native 127.0.0.1:0 --kafka 127.0.0.1:0 --admin 127.0.0.1:0";
    let mut serve = ouzel(&words(&format!("serve {free} --shards 1 --log-level warn --stop-with-stdin --data-dir")));
    serve.arg(directory.path()).args(SMALL).env("OUZEL_LOG_FORMAT", "json");
    let mut node = serve.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    let mut ready = String::new();
    BufReader::new(node.stdout.take().expect("stdout")).read_line(&mut ready).expect("a line");
    let ready: Value = serde_json::from_str(&ready).expect("an object");
    let ask = |line: &str| {
        let address = |name: &str| ready[name].as_str().expect("an address");
        let variables = [("OUZEL_ADMIN", address("admin")), ("OUZEL_BOOTSTRAP", address("native"))];
        ouzel(&words(line)).envs(variables).output().expect("runs")
    };
    for line in [
        "topic create before",
        "cluster log-level info",
        "topic create during",
        "cluster log-level --reset --node 0",
        "topic create after",
    ] {
        stdout_of(&ask(line));
    }
    assert_refused(&ask("cluster log-level loud"), &["not a log level"]);
    assert_refused(&ask("cluster log-level info --node 7"), &["node 7 is not in the cluster"]);
    assert!(stdout_of(&ask("cluster log-level --json")).contains(r#""level":"warn""#));

    let log = String::from_utf8(node.wait_with_output().expect("ends with stdin").stderr).expect("text");
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let is_creation = |event: &&Value| event["message"].as_str().is_some_and(|text| text.contains("create topic"));
    let [event] = events.iter().filter(is_creation).collect::<Vec<_>>()[..] else { panic!("{log}") };
    assert!(event["message"].as_str().is_some_and(|text| text.contains("during")), "{event}");
    assert!(event["level"] == "INFO" && event["timestamp"].is_string() && event["address"].is_string(), "{event}");
}

#[test]
fn a_refused_start_is_json_too() {
    let output = run(&words("serve --log-format json --shards many"));
    serde_json::from_slice::<Value>(&output.stderr).expect("an object");
    assert_refused(&output, &["shards"]);
}
