//! How a command finds its broker, and how a shell finds the names in that broker.

use std::process::Command;

use crate::common::{Broker, OUZEL, assert_refused, commands, directory, ouzel, run, stdout_of, words};

#[test]
fn flags_win_over_variables_and_variables_over_the_profile_in_use() {
    let home = directory();
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "2"]);
    let kafka = broker.ready.split(' ').find_map(|word| word.strip_prefix("kafka=")).expect("an address");
    let run = |line: &str, variables: &[(&str, &str)]| {
        let mut command = ouzel(&line.split(' ').collect::<Vec<_>>());
        command.env_remove("XDG_CONFIG_HOME").env("HOME", home.path()).envs(variables.to_vec()).output().expect("runs")
    };
    let profile = |line: &str| -> serde_json::Value {
        serde_json::from_str(&stdout_of(&run(&format!("profile {line} --json"), &[]))).expect("one object")
    };
    profile(&format!("set here -b {kafka}"));
    profile(&format!("set here --admin {}", broker.admin));
    profile("set away -b 127.0.0.1:1");
    assert_eq!(profile("use away")["current"], "away");
    assert!(home.path().join(".config/ouzel/profiles.toml").exists());

    assert_refused(&run("topic list", &[]), &["127.0.0.1:1", "profile away"]);
    assert_refused(&run("cluster status", &[]), &["127.0.0.1:1", "profile away"]);
    assert_refused(&run("profile use typo", &[]), &["typo"]);
    stdout_of(&run("topic list", &[("OUZEL_PROFILE", "here")]));
    stdout_of(&run("topic list", &[("OUZEL_PROFILE", "away"), ("OUZEL_BOOTSTRAP", kafka)]));
    for command in ["group list", "cluster status", "bench e2e --records 10"] {
        stdout_of(&run(&format!("--profile here {command}"), &[("OUZEL_BOOTSTRAP", "127.0.0.1:1")]));
    }
    assert!(profile("delete away")["current"].is_null());
    broker.stop();
}

#[test]
fn no_mix_of_settings_sends_commands_to_two_clusters() {
    let [home, prod_dir, test_dir] = [directory(), directory(), directory()];
    let prod = Broker::start(prod_dir.path(), &["--shards", "1", "--node-id", "1"]);
    let test = Broker::start(test_dir.path(), &["--shards", "1", "--node-id", "2"]);
    prod.stdout(&words("topic create on-node-1"));
    test.stdout(&words("topic create on-node-2"));
    let run = |line: &str, variables: &[(&str, &String)]| {
        let mut command = ouzel(&words(line.trim_end()));
        command.env("XDG_CONFIG_HOME", home.path()).envs(variables.to_vec()).output().expect("runs")
    };
    stdout_of(&run(&format!("profile set prod -b {} --admin {}", prod.kafka, prod.admin), &[]));
    stdout_of(&run(&format!("profile set moved -b {} --admin {}", prod.kafka, prod.admin), &[]));
    stdout_of(&run(&format!("profile set moved -b {}", test.kafka), &[]));
    stdout_of(&run("profile use prod", &[]));

    let test_flag = format!("-b {}", test.native);
    for (flags, variables, node) in [
        ("", vec![], 1),
        ("", vec![("OUZEL_BOOTSTRAP", &test.kafka)], 2),
        (&test_flag, vec![("OUZEL_BOOTSTRAP", &prod.kafka), ("OUZEL_ADMIN", &prod.admin)], 2),
        ("--profile prod", vec![("OUZEL_BOOTSTRAP", &test.kafka), ("OUZEL_ADMIN", &test.admin)], 1),
        ("--profile moved", vec![], 2),
    ] {
        let topics = stdout_of(&run(&format!("topic list {flags}"), &variables));
        assert!(topics.contains(&format!("on-node-{node}")), "{flags} {variables:?}: {topics}");
        stdout_of(&run(&format!("cluster log-level --node {node} {flags}"), &variables));
    }

    let conflicting = [("OUZEL_BOOTSTRAP", &test.kafka), ("OUZEL_ADMIN", &prod.admin)];
    for command in ["cluster status", "cluster upgrade", "health"] {
        assert_refused(&run(command, &conflicting), &["different cluster", "OUZEL_ADMIN"]);
    }
    let stopped = [("OUZEL_BOOTSTRAP", &"127.0.0.1:1".to_owned()), ("OUZEL_ADMIN", &prod.admin)];
    assert_refused(&run("cluster drain 1", &stopped), &["cannot check", &prod.admin]);
    assert_refused(&run("topic list", &[("OUZEL_ADMIN", &test.admin)]), &["OUZEL_ADMIN", "profile prod"]);
}

#[test]
fn an_advertised_admin_port_that_leads_to_another_cluster_is_not_used() {
    let [other_dir, own_dir] = [directory(), directory()];
    let other = Broker::start(other_dir.path(), &["--shards", "1"]);
    let own = Broker::start(own_dir.path(), &["--shards", "1", "--advertise", &format!("admin={}", other.admin)]);

    assert_refused(&own.run(&words("cluster upgrade")), &[&other.admin, "different cluster", "--admin"]);
    own.stdout(&["cluster", "upgrade", "--admin", &own.admin]);
}

#[test]
#[ignore = "slow: prints the help of every command"]
fn every_command_that_takes_a_profile_takes_a_bootstrap_address() {
    for command in commands() {
        let help = stdout_of(&run(&words(&format!("{} -h", command.join(" ")))));
        assert!(!help.contains("--profile <") || help.contains("-b, --bootstrap"), "{command:?}");
    }
}

#[test]
fn bash_completes_topics_and_groups_but_never_a_command_in_a_name() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.let_billing_read_four_of_six_orders();
    broker.stdout(&["group", "reset-offsets", "$(echo bad)", "-t", "orders", "--to-time", "-1h", "--execute"]);
    let script = r#"source <("$0" completions bash); COMP_LINE="ouzel $1$2"; COMP_POINT=${#COMP_LINE}
        COMP_WORDS=("$0" $1 "$2"); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _ouzel "$0" "$2"; echo "${COMPREPLY[*]}""#;
    for (command, before, word, expected) in [
        ("consume", "first --last 5 ", "or", "orders"),
        ("produce", "-t ", "or", "orders"),
        ("topic describe", "", "or", "orders"),
        ("group describe", "", "", "billing"),
        ("consume", "--group=", "b", "billing"),
        ("consume", "", "--unt", "--until"),
    ] {
        let line = format!("{command} -b {} {before}", broker.native);
        let output = Command::new("bash").args(["-c", script, OUZEL, &line, word]).output().expect("bash");
        assert_eq!(stdout_of(&output).trim(), expected, "{line}");
    }
    broker.stop();
}
