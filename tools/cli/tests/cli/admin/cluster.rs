//! `ouzel cluster try`, and the commands and admin ports on its three nodes.

use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::get_at;
use crate::common::{RunningCommand, directory, run, run_with_input, stdout_of, until};

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).expect("one JSON object")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

fn send(pid: impl Into<Value>, signal: Signal) {
    let pid = pid.into().as_i64().and_then(|pid| Pid::from_raw(pid as i32)).expect("a process");
    kill_process(pid, signal).expect("it runs");
}

fn has_metrics(admin: &str, lines: &[&str]) -> bool {
    let metrics = get_at(admin, "/metrics");
    lines.iter().all(|wanted| metrics.lines().any(|line| line == *wanted))
}

#[test]
fn every_node_shows_its_replicas_and_the_loss_of_another_node() {
    let mut trial = RunningCommand::start(&["cluster", "try", "--json", "--restart-seconds", "1000"]);
    let first = parsed(&trial.line());
    let admins = [0, 1, 2].map(|node| text(&first["nodes"][node]["admin"]));
    let ask = |words: &[&str]| {
        stdout_of(&run_with_input(&[words, &["--bootstrap", text(&first["native"])]].concat(), b"a\nb\n"))
    };
    let registries = Vec::from_iter(text(&first["schema_registry"]).split(','));
    assert_eq!(registries.len(), 3);
    assert_eq!(get_at(registries[0].strip_prefix("http://").expect("a URL"), "/subjects"), "[]");
    ask(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"]);
    ask(&["produce", "demo", "--partition", "0"]);
    let counted = ["ouzel_topic_records_in_total{topic=\"demo\"} 2"];
    assert_eq!(admins.iter().filter(|admin| has_metrics(admin, &counted)).count(), 1, "only the leader counts");
    for admin in admins {
        until(|| parsed(&get_at(admin, "/api/v1/topics/demo?replica=local"))["partitions"][0]["end_offset"] == 2);
        until(|| parsed(&get_at(admin, "/api/v1/cluster/topics"))["topics"][0]["records"] == 2);
        let records = || parsed(&get_at(admin, "/api/v1/topics/demo/partitions/0/records?from=earliest"));
        until(|| records()["records"][1]["offset"] == 1);
        until(|| {
            let mut printed = parsed(&ask(&["topic", "describe", "demo", "--json"]));
            printed["missing"] = Value::Null;
            parsed(&get_at(admin, "/api/v1/topics/demo")) == printed
        });
        until(|| get_at(admin, "/api/v1/topics/single").matches("\"state\":\"online\"").count() == 3);
    }

    let well = stdout_of(&run(&["cluster", "status", "--wait", "30", "--admin", admins[1]]));
    assert!(well.starts_with("3 of 3 nodes are up, and all replicas are in sync\n"), "{well}");
    assert!(well.contains("warning: topics with one replica: single\n") && well.contains("free disk"), "{well}");
    until(|| has_metrics(admins[0], &["ouzel_cluster_healthy 1", "ouzel_cluster_single_replica_partitions 3"]));
    let listed = || parsed(&ask(&["topic", "list", "--json"]))["topics"].clone();
    let states =
        |topics: Value| [0, 1].map(|row| format!("{} {}", topics[row]["replicas"], text(&topics[row]["health"])));
    until(|| states(listed()) == ["3 in sync", "1 one replica"]);
    let verified = stdout_of(&run(&["cluster", "verify", "--admin", admins[2]]));
    assert!(verified.starts_with("all replicas agree; partitions: 6 equal, 0 different"), "{verified}");

    send(first["nodes"][0]["pid"].clone(), Signal::KILL);
    let summary = "unhealthy: 2 of 3 nodes are up; partitions: 6 under-replicated, 1 leaderless";
    until(|| {
        let status = run(&["cluster", "status", "--admin", admins[1]]);
        let shown = String::from_utf8_lossy(&status.stdout);
        let is_named = shown.contains("node 0 is down") && shown.contains("leaderless partitions: single (1 of 3)");
        status.status.code() == Some(1) && shown.starts_with(summary) && is_named
    });
    until(|| states(listed()) == ["3 under-replicated", "1 leaderless"]);
    assert_eq!(parsed(&get_at(admins[2], "/api/v1/topics"))["topics"][0]["health"], "under-replicated");
    assert!(has_metrics(admins[2], &["ouzel_cluster_healthy 0"]));
    let sizes = parsed(&get_at(admins[2], "/api/v1/cluster/topics"));
    assert_eq!((&sizes["topics"][1]["bytes"], &sizes["missing"]["nodes"]), (&Value::Null, &json!([0])));
    let unverified = run(&["cluster", "verify", "demo", "--json", "--admin", admins[1]]);
    assert_eq!(unverified.status.code(), Some(1));
    assert_eq!(parsed(&String::from_utf8_lossy(&unverified.stdout))["not_compared"], 6);
    let top = || stdout_of(&run(&["top", "--interval-ms", "100", "--admin", admins[1]]));
    until(|| top().contains(&format!("warning: {summary}")));
    until(|| has_metrics(admins[2], &["ouzel_cluster_nodes_down 1", "ouzel_cluster_under_replicated_partitions 6"]));
    until(|| parsed(&trial.line())["summary"] == summary);
    ask(&["produce", "demo", "--partition", "0"]);
    let of_leaders = |name: &str| {
        let metrics = get_at(admins[1], "/metrics") + &get_at(admins[2], "/metrics");
        let series = metrics.lines().filter(|line| line.starts_with(&format!("ouzel_replica_set_{name}{{")));
        series.map(|line| line.rsplit(' ').next().expect("a value").parse().expect("a count")).collect::<Vec<u64>>()
    };
    until(|| of_leaders("partitions").iter().sum::<u64>() == 6 && of_leaders("lag_entries").iter().any(|lag| *lag > 0));
    until(|| of_leaders("replicas_out_of_sync").iter().max() == Some(&1));

    send(trial.pid(), Signal::INT);
    assert!(trial.rest().1.success() && !Path::new(text(&first["data_dir"])).exists());
}

#[test]
fn a_killed_node_returns_and_all_nodes_die_with_the_trial() {
    let directory = directory();
    let path = directory.path().to_str().expect("text");
    let mut trial = RunningCommand::start(&["cluster", "try", "--json", "--restart-seconds", "0", "--data-dir", path]);
    let first = parsed(&trial.line());
    let ask = |words: &[&str]| {
        stdout_of(&run_with_input(&[words, &["--bootstrap", text(&first["kafka"])]].concat(), b"a\nb\n"))
    };
    ask(&["topic", "create", "single", "--partitions", "3", "--replication-factor", "1"]);
    send(first["nodes"][1]["pid"].clone(), Signal::KILL);
    ask(&["produce", "demo", "--partition", "0"]);
    until(|| {
        let report = parsed(&trial.line());
        report["whole"] == true && report["nodes"][1]["pid"] != first["nodes"][1]["pid"]
    });
    let one_port = text(&first["kafka"]).split(',').next().expect("an address");
    assert_eq!(stdout_of(&run(&["consume", "demo", "single", "-e", "-b", one_port])), "a\nb\n");
    let inspect = |node| parsed(&stdout_of(&run(&["inspect", "--json", &format!("{path}/node-{node}")])));
    (0..3).for_each(|node| until(|| inspect(node)["partitions"][0]["end_offset"] == 2));

    drop(trial);
    for (node, incarnation) in [(0, 1), (1, 2), (2, 1)] {
        // A process that has ended has no executable, even before it is reaped.
        until(|| !Path::new(&format!("/proc/{}/exe", first["nodes"][node]["pid"])).exists());
        let found = parsed(&stdout_of(&run(&["inspect", "--verify", "--json", &format!("{path}/node-{node}")])));
        assert_eq!((&found["incarnation"], &found["damage"]), (&json!(incarnation), &json!([])));
        assert_eq!(found["partitions"].as_array().map(Vec::len), Some(6 + 1));
    }
}
