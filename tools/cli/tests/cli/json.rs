//! `--json` of every command: one JSON object, or one object for each line if the output continues. Every
//! command runs against one node and against three.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::common::{Broker, RunningCommand, SMALL, commands, directory, run, run_with_input, stderr_of, stdout_of};
use crate::security::SECURE_COMMANDS;

fn object(line: &str) -> Value {
    let value: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    assert!(value.is_object(), "{line}");
    value
}

/// The node that the commands ask.
struct Target<'a> {
    bootstrap: &'a str,
    kafka: &'a str,
    admin: &'a str,
    data_dir: &'a str,
}

/// Returns one run of every command that ends by itself: the words that name the command, and its arguments. In this
/// order, each command finds the topics, records and groups that it needs. `admin.rs` tests `cluster try --json`,
/// and `round_trip.rs` the commands that change profiles. Those that take nodes away have a test of their own.
/// `ci/tests/test_backup_commands.py` has the commands that need a bucket.
fn runs(Target { bootstrap, kafka, admin, data_dir }: &Target<'_>, scratch: &str) -> Vec<(&'static str, Vec<String>)> {
    let ask = ["--bootstrap", bootstrap];
    let apart = [&["--data-dir", scratch, "--shards", "1"], SMALL].concat();
    let schema = format!("{scratch}.avsc");
    std::fs::write(&schema, "\"int\"").expect("written");
    let of = |name: &'static str, words: &[&str], more: &[&str]| {
        (name, [words, more].concat().into_iter().map(str::to_string).collect())
    };
    vec![
        of("topic create", &["orders", "--partitions", "2"], &ask),
        of("topic alter", &["orders", "--config", "ouzel.durability=written"], &ask),
        of("topic list", &[], &ask),
        of("topic describe", &["orders"], &ask),
        of("produce", &["orders", "--transactional-id", "shop"], &ask),
        of("consume", &["orders", "--from", "earliest", "--count", "2", "--group", "billing"], &ask),
        of("transaction list", &[], &ask),
        of("transaction describe", &["shop"], &ask),
        of("transaction abort", &["shop"], &ask),
        of("group list", &[], &ask),
        of("group describe", &["billing"], &ask),
        of("group alter", &["billing", "-c", "consumer.session.timeout.ms=60000"], &ask),
        of("group settings", &["billing"], &ask),
        of("group remove-members", &["billing", "--all"], &ask),
        of("group reset-offsets", &["billing", "--to-earliest"], &ask),
        of("group delete-offsets", &["billing", "--topic", "orders:0"], &ask),
        of("group delete", &["billing"], &ask),
        of("queue create", &["orders"], &ask),
        of("queue list", &["--admin", admin], &[]),
        of("queue describe", &["orders"], &ask),
        of("queue work", &["orders", "--count", "1"], &ask),
        of("queue redrive", &["orders"], &ask),
        of("queue delete", &["orders", "--keep-topics"], &ask),
        of("topic delete-records", &["orders", "--all"], &ask),
        of("topic delete", &["orders"], &ask),
        of("cluster config", &[], &ask),
        of("cluster status", &["--admin", admin, "--wait", "30"], &[]),
        of("cluster verify", &["--admin", admin], &[]),
        of("cluster log-level", &["--admin", admin, "--reset"], &[]),
        of("debug bundle", &["--admin", admin, "--output", &format!("{scratch}.tar.gz")], &[]),
        of("version", &[], &[]),
        of("cluster usage", &["--admin", admin], &[]),
        of("cluster lag", &["--admin", admin], &[]),
        of("cluster moves", &["--admin", admin], &[]),
        of("cluster balance", &["--admin", admin, "--dry-run"], &[]),
        of("cluster rescue", &["--admin", admin], &[]),
        of("cluster upgrade", &["--admin", admin], &[]),
        of("health", &["--admin", admin, "--cluster", "--wait", "30"], &[]),
        of("top", &["--admin", admin, "--interval-ms", "100"], &[]),
        of("bench", &["fixed-rate", "--rate=100", "--rounds=1", "--warmup=0", "--seconds=0.1"], &["-b", kafka]),
        of("bench produce", &["--records", "100"], &ask),
        of("bench consume", &["--records", "100"], &ask),
        of("bench e2e", &["--records", "100"], &ask),
        of("bench hold", &["--kind", "idle", "--connections", "1", "--seconds", "0.1"], &ask),
        of("bench verify", &["--rounds", "1", "--shards", "1", "--data-dir", scratch], &[]),
        of("quota set", &["--client-id", "slow", "--produce", "1MiB"], &ask),
        of("quota list", &[], &ask),
        of("quota delete", &["--client-id", "slow"], &ask),
        of("security status", &["--admin", admin], &[]),
        of("token create", &[], &[]),
        of("profile export", &["--for", "java", "--admin", admin], &ask),
        of("profile list", &[], &[]),
        of("inspect", &[data_dir], &[]),
        of("config", &[], &apart),
        of("doctor", &[], &apart),
        of("completions", &["bash"], &[]),
        of("man", &[scratch], &[]),
        of("mirror status", &[], &ask),
        of("schema register", &["counts-value", &schema], &ask),
        of("schema list", &["--admin", admin], &[]),
        of("schema get", &["counts-value"], &ask),
        of("schema check", &["counts-value", &schema], &ask),
        of("schema config", &["counts-value", "--compatibility", "full"], &ask),
        of("schema copy", &["--from", &format!("http://{admin}/api/v1/registry")], &ask),
        of("schema delete", &["counts-value", "--permanent"], &ask),
    ]
}

/// Runs every command with these flags. Returns the name and the output of each.
fn run_every_command(target: &Target<'_>, flags: &[&str]) -> Vec<(&'static str, String)> {
    let directory = directory();
    let scratch = directory.path().join("place");
    std::fs::create_dir(&scratch).expect("made");
    let runs = runs(target, scratch.to_str().expect("text"));

    let mut tried: Vec<&str> = runs.iter().map(|(name, _)| *name).chain(["serve", "cluster try"]).collect();
    tried.extend([
        "profile set",
        "profile use",
        "profile delete",
        "cluster drain",
        "cluster maintenance",
        "topic reassign",
        "cluster remove",
        "cluster shrink",
        "cluster recover",
        "security replace-ca",
        "migration check",
        "mirror run",
        "mirror promote",
        "backup create",
        "backup delete",
        "backup list",
        "backup restore",
        "backup verify",
    ]);
    tried.extend(SECURE_COMMANDS.map(|(name, _)| name));
    tried.sort_unstable();
    let all: Vec<String> = commands().iter().map(|words| words.join(" ")).collect();
    // `ouzel bench` also runs without a subcommand.
    let is_leaf = |name: &&String| *name == "bench" || !all.iter().any(|other| other.starts_with(&format!("{name} ")));
    assert_eq!(tried, all.iter().filter(is_leaf).collect::<Vec<_>>());

    let run = |(name, more): (&'static str, Vec<String>)| {
        let words: Vec<&str> = name.split(' ').chain(more.iter().map(String::as_str)).collect();
        (name, stdout_of(&run_with_input(&[&words, flags].concat(), b"a\nb\n")))
    };
    runs.into_iter().map(run).collect()
}

fn assert_every_command_prints_objects(target: &Target<'_>) {
    for (name, stdout) in run_every_command(target, &["--json"]) {
        let objects: Vec<Value> = stdout.lines().map(object).collect();
        assert_eq!(objects.len(), if name == "consume" { 2 } else { 1 }, "{name}: {stdout}");
    }
}

#[test]
#[ignore = "slow: runs every command"]
fn every_command_takes_json_and_prints_objects() {
    let directory = directory();
    let data_dir = directory.path().to_str().expect("text");
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    assert_every_command_prints_objects(&Target {
        bootstrap: &broker.native,
        kafka: &broker.kafka,
        admin: &broker.admin,
        data_dir,
    });
    broker.stop();
}

#[test]
#[ignore = "slow: runs every command several times"]
fn every_command_works_against_three_nodes() {
    let directory = directory();
    let path = directory.path().to_str().expect("text");
    let mut trial = RunningCommand::start(&["cluster", "try", "--json", "--data-dir", path]);
    let ready = object(&trial.line());
    let data_dirs = [0, 2].map(|node| format!("{path}/node-{node}"));
    let target = |node: usize, data_dir| Target {
        bootstrap: ready["native"].as_str().and_then(|all| all.split(',').nth(node)).expect("an address"),
        kafka: ready["kafka"].as_str().expect("addresses"),
        admin: ready["nodes"][node]["admin"].as_str().expect("an address"),
        data_dir,
    };
    assert_every_command_prints_objects(&target(0, &data_dirs[0]));
    let outputs = run_every_command(&target(2, &data_dirs[1]), &[]);
    assert!(outputs.iter().any(|(name, text)| *name == "top" && text.contains("node 2 (one of 3)")), "{outputs:?}");
}

#[test]
fn the_commands_that_take_nodes_away_print_objects() {
    let directory = directory();
    let path = directory.path().to_str().expect("text");
    let mut trial = RunningCommand::start(&["cluster", "try", "--json", "--data-dir", path]);
    let ready = object(&trial.line());
    let admin = ready["nodes"][0]["admin"].as_str().expect("an address");
    let bootstrap = ready["native"].as_str().expect("addresses");
    let reassign = ["topic", "reassign", "demo", "-p", "0", "--nodes", "1,0,2", "-b", bootstrap, "--json"];
    assert_eq!(object(&stdout_of(&run(&reassign)))["replicas"], Value::from([1, 0, 2]));
    let maintenance = ["cluster", "maintenance", "2", "--no-wait", "--admin", admin, "--json"];
    assert_eq!(object(&stdout_of(&run(&maintenance)))["maintenance"], true);

    stdout_of(&run(&["topic", "alter", "demo", "--replication-factor", "1", "--bootstrap", bootstrap]));
    for command in ["drain", "remove"] {
        object(&stdout_of(&run(&["cluster", command, "2", "--admin", admin, "--json"])));
    }
    let shrink = |id| run(&["cluster", "shrink", "--from-id", id, "--admin", admin, "--json"]);
    assert_eq!(object(&stdout_of(&shrink("2")))["removed"], Value::Array(Vec::new()));
    assert!(stderr_of(&shrink("0")).contains("would be removed too"));
    let data_dir = format!("{path}/node-0");
    let recover = ["cluster", "recover", "--data-dir", &data_dir, "--json", "--accept-loss"];
    assert!(stderr_of(&run(&recover)).contains("in use"));
    let pid = i32::try_from(trial.pid()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::TERM).expect("it runs");
    trial.rest();

    assert_eq!(run(&recover[..5]).status.code(), Some(1));
    let objects: Vec<_> = stdout_of(&run(&recover)).lines().map(object).collect();
    assert_eq!((&objects[0]["other_nodes"], &objects[1]["recovered"]), (&[1].into(), &true.into()));
}

#[test]
fn the_ready_line_of_a_broker_is_an_object_with_its_addresses() {
    let directory = directory();
    let words = ["serve", "--json", "--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let data_dir = ["--shards", "2", "--data-dir", directory.path().to_str().expect("text")];
    let mut broker = RunningCommand::start(&[&words[..], &data_dir, SMALL].concat());
    let ready = object(&broker.line());
    assert_eq!(ready["shards"], 2);
    for listener in ["kafka", "native", "admin"] {
        let address = ready[listener].as_str().expect("an address");
        std::net::TcpStream::connect(address).expect("it listens there");
    }
    let pid = i32::try_from(broker.pid()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::TERM).expect("it runs");
    let (rest, status) = broker.rest();
    assert!(status.success() && rest.is_empty(), "{rest}");
}
