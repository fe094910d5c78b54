//! The commands that delete records, topics and groups: their patterns, and their question on a terminal.

use crate::common::{Broker, assert_refused, directory, ouzel, stderr_of, stdout_of, words};
use crate::terminal::Terminal;

#[test]
fn records_are_deleted_before_an_offset_or_a_time_or_all() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    broker.stdout(&words("topic create t -p 2"));
    stdout_of(&broker.produce(&words("t -p 0"), "a\nb\nc\n"));
    stdout_of(&broker.produce(&words("t -p 1 -f json"), "{\"value\":\"x\",\"timestamp\":5}\n{\"value\":\"y\"}\n"));
    let delete = |flags: &str| broker.run(&words(&format!("topic delete-records {flags}")));
    broker.stdout(&words("topic create table -c cleanup.policy=compact"));
    stdout_of(&broker.produce(&words("table -k k"), "v\n"));
    for (flags, reason) in [
        ("t", "--all"),
        ("t --before 1", "add --partition"),
        ("t -p 1 --before 3", "ends at 2"),
        ("t -p 2 --all", "no partition 2"),
        ("table --all", "is compacted"),
        ("__consumer_offsets --all", "internal"),
    ] {
        assert_refused(&delete(flags), &[reason]);
    }
    broker.stdout(&words("topic alter table --config cleanup.policy=compact,delete --config retention.ms=-1"));
    stdout_of(&delete("table --all"));
    for (flags, left) in
        [("--all --dry-run", "abcxy"), ("-p 0 --before 1", "bcxy"), ("--before -1d", "bcy"), ("--all", "")]
    {
        stdout_of(&delete(&format!("t {flags}")));
        let of = |partition| broker.stdout(&words(&format!("consume t -e -f %v -p {partition}")));
        assert_eq!(of(0) + &of(1), left, "{flags}");
    }
    assert_eq!(stdout_of(&broker.produce(&words("t -p 0 -v"), "d\n")), "t partition 0 offset 3\n");
}

#[test]
fn patterns_select_topics_and_groups_and_a_script_must_agree_to_their_deletion() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create test-a test-b orders"));
    for group in ["test-x", "test-y", "test-.*", "billing"] {
        broker.stdout(&words(&format!("group reset-offsets {group} -t orders --to-earliest --execute")));
    }
    let count = |line: &str| broker.stdout(&words(line)).lines().count();
    assert_eq!(count("topic describe test-.* orders --json"), 3);
    assert_eq!((count("group describe test-.* --json"), count("group describe -r test-.* --json")), (1, 3));
    assert_refused(&broker.run(&words("topic delete test-.*")), &["--yes", "2 topics", "test-a, test-b"]);
    assert_refused(&broker.run(&words("group delete -r test-.*")), &["--yes", "3 groups"]);
    assert_refused(&broker.run(&words("group delete -r test --yes")), &["no group matches"]);
    assert_eq!(count("group delete -r test-.* --yes"), 3);
    assert_refused(&broker.run(&words("group delete absent billing")), &["absent"]);
    assert_eq!(broker.json(&words("group list"))["groups"].as_array().map(Vec::len), Some(0));
    assert_eq!(count("topic delete .* --yes"), 3);
    assert!(broker.stdout(&words("topic list")).contains("__consumer_offsets"));
}

#[test]
fn a_terminal_is_asked_before_a_deletion() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create orders"));
    stdout_of(&broker.produce(&["orders"], "a\n"));
    for (line, keys, is_done) in
        [("delete-records orders --all", "\n", false), ("delete orders", "n\n", false), ("delete orders", "y\n", true)]
    {
        assert_eq!(broker.stdout(&words("consume orders -e")), "a\n");
        let mut terminal = Terminal::start(ouzel(&words(&format!("topic {line} -b {}", broker.native))));
        terminal.wait_for("orders? [y/N] ");
        terminal.press(keys);
        assert_eq!(terminal.status().success(), is_done, "{line}");
    }
    assert_refused(&broker.run(&words("topic describe orders")), &["does not exist"]);
}

#[test]
fn commands_that_remove_or_drain_name_the_cluster_and_ask_first() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("quota set --client-id slow --produce 1MiB"));
    let status = broker.json(&words("cluster status"));
    let cluster = format!("cluster {} at {}", status["cluster_id"].as_str().expect("an id"), broker.native);

    for line in [
        "cluster drain 0",
        "cluster remove 0",
        "cluster shrink --from-id 1",
        "cluster rescue --accept-loss --plan 1",
        "security enforce",
        "cluster maintenance 0",
        "topic delete orders",
        "group delete billing",
        "group delete-offsets billing --topic orders",
        "user delete alice",
        "user purge alice --execute",
        "acl delete --user alice",
        "quota delete --client-id slow",
    ] {
        let mut terminal = Terminal::start(ouzel(&words(&format!("{line} -b {}", broker.native))));
        assert!(terminal.wait_for("[y/N] ").contains(&cluster), "{line}");
        terminal.press("\n");
        terminal.wait_for("nothing was changed");

        let in_script = stderr_of(&broker.run(&words(line)));
        assert!(in_script.contains(&cluster) && !in_script.contains("[y/N]"), "{line}: {in_script}");
    }
}
