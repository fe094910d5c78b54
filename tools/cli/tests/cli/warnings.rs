//! No setting is ignored in silence: a value that ouzel does not obey gets a warning wherever it is given or shown.

use std::io::Read;
use std::process::Stdio;

use crate::common::{Broker, assert_refused, directory, ouzel, run, stderr_of, stdout_of};

#[test]
fn topic_commands_warn_of_a_value_that_is_not_obeyed() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let warning = "max.message.bytes is above ouzel's own limit";
    for words in [
        &["topic", "create", "state", "--config", "max.message.bytes=1GiB"][..],
        &["topic", "alter", "state", "--config", "cleanup.policy=[]"],
        &["topic", "describe", "state"],
    ] {
        let output = broker.run(words);
        stdout_of(&output);
        assert!(stderr_of(&output).starts_with(&format!("warning: topic state: {warning}")), "{output:?}");
    }
    let described = broker.json(&["topic", "describe", "state"]);
    assert_eq!(described["configs"]["max.message.bytes"], "1073741824");
    assert_eq!(described["configs"]["cleanup.policy"], "");
    assert!(described["warnings"]["max.message.bytes"].as_str().is_some_and(|text| text.starts_with(warning)));
    assert_eq!(stderr_of(&broker.run(&["topic", "alter", "state", "--config", "max.message.bytes="])), "");
}

#[test]
fn a_start_logs_the_settings_of_the_node_and_of_topics_that_are_not_obeyed() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&["topic", "create", "tiered", "--config", "remote.storage.enable=true"]);
    broker.stop();
    let settings = ["--shards", "1", "--rack", "east", "--set", "log.preallocate=true"];
    let mut serve = ouzel(&["serve", "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    serve.args(settings).args(crate::common::SMALL).arg("--stop-with-stdin").arg("--data-dir").arg(directory.path());
    let mut child = serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the broker starts");
    let mut log = String::new();
    child.stderr.take().expect("stderr").read_to_string(&mut log).expect("text");
    assert!(child.wait().expect("it ends").success(), "{log}");
    let checked = stderr_of(&run(&[&["config"], &settings[..]].concat()));
    for warning in ["rack has no effect", "log.preallocate has no effect"] {
        assert!(log.contains(warning) && checked.contains(warning), "{warning}: {log}{checked}");
    }
    assert!(log.contains("remote.storage.enable has no effect"), "{log}");
}

#[test]
fn a_value_that_the_cluster_hides_is_reported_while_the_node_runs_and_before_its_next_start() {
    let directory = directory();
    let own = ["--shards", "1", "--set", "num.partitions=2"];
    let broker = Broker::start(directory.path(), &own);
    let warning = "warning: num.partitions=2 on this node has no effect: the cluster uses 6";
    assert!(stderr_of(&broker.run(&["cluster", "config", "num.partitions=6"])).starts_with(warning));
    assert_eq!(broker.json(&["cluster", "config"])["num.partitions"]["value"], "6");
    assert_refused(&broker.run(&["cluster", "config", "group.max.size=5"]), &["cannot be set"]);
    broker.stop();
    let data_dir = directory.path().to_str().expect("text");
    assert!(stderr_of(&run(&[&["config", "--data-dir", data_dir], &own[..]].concat())).contains(warning));
}

#[test]
fn a_misspelled_variable_or_log_level_is_reported() {
    let output = ouzel(&["profile", "list"]).env("OUZEL_BOOTSTRAPS", "a:1").output().expect("the binary runs");
    assert!(stderr_of(&output).contains("OUZEL_BOOTSTRAPS has no effect, did you mean `OUZEL_BOOTSTRAP`?"));
    assert_refused(&run(&["config", "--log-level", "warning"]), &["not a log level"]);
}
