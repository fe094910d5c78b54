//! `ouzel debug bundle`: it has no secret, and it does not need all nodes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::read_to_string;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::read::GzDecoder;
use ouzel_security::Keyring;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::common::{Broker, RunningCommand, assert_refused, directory, ouzel, run, stdout_of, words};

/// Lines of a log. Each secret has the word PLANTED.
const LOG: &str = r#"a harmless line
cannot get https://alice:PLANTED@registry.lan/schemas
cannot get https://idp.lan/keys?code=PLANTED
ssl.keystore.password = two words PLANTED
KAFKA_CLIENT_PASSWORDS=one,PLANTED
{"message":"config","client_secret":"PLANTED"}
{"message":"sasl.jaas.config=Module required username=\"a\" password=\"PLANTED\";"}
  user_alice="PLANTED";
ran with --password PLANTED
ssl.key.password two PLANTED
| ssl.key.password | PLANTED |
<password>PLANTED</password>
machine registry.lan login alice password PLANTED
clientSecret: |2
  PLANTED

  PLANTED
passwords:
- PLANTED
a wrong password of a harmless user
- name: KAFKA_KEY_PASSWORD
  value: |
    PLANTED
{"name":"KAFKA_KEY_PASSWORD","type":"text","value":"PLANTED"}
{"value": "PLANTED", "name": "KAFKA_KEY_PASSWORD"}
Authorization: Basic PLANTED
a login with eyJhbGciOi.PLANTED.PLANTED failed
ouzel-token-1-PLANTED
-----BEGIN EC PRIVATE KEY-----
PLANTED
-----END EC PRIVATE KEY-----
alone: PLANTED-store PLANTED-jaas PLANTED-url PLANTED-file
the last harmless line
"#;
const VARIABLES: [(&str, &str); 4] = [
    ("KAFKA_SSL_KEYSTORE_PASSWORD", "PLANTED-store"),
    ("KAFKA_SASL_JAAS_CONFIG", r#"Module required username="admin" password="PLANTED-jaas";"#),
    ("KAFKA_SCHEMA_REGISTRY_URL", "http://bob:PLANTED-url@registry.lan"),
    ("KAFKA_OPTS", "-Dunrecognizable=PLANTED"),
];

/// Returns the files of an archive, without their common directory.
fn unpacked(path: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).expect("the bundle")));
    let files = archive.entries().expect("an archive").map(|entry| {
        let entry = entry.expect("an entry");
        let name = entry.path().expect("a path").to_string_lossy().split_once('/').expect("a directory").1.to_owned();
        (name, read_to_string(entry).expect("text"))
    });
    files.collect()
}

#[test]
fn a_bundle_has_no_secret_whether_its_node_runs_or_not() {
    let home = directory();
    let path = |name: &str| home.path().join(name);
    let token = stdout_of(&run(&["token", "create"]));
    std::fs::write(path("token"), &token).expect("written");
    let keyring = Keyring::read(&path("token")).expect("a token");
    let passwords = [keyring.newest().admin_password(), keyring.newest().node_password()];
    let secrets = [token.trim(), passwords[0].expose(), passwords[1].expose(), "PLANTED"];
    let colored = "\x1b[3mpassword\x1b[0m\x1b[2m=\x1b[0mPLANTED";
    std::fs::write(path("node.log"), format!("{LOG}{colored}\n{}\n", secrets[..3].join(" "))).expect("written");
    std::fs::write(path("ouzel.toml"), "ssl.key.password = \"PLANTED-file\"\n").expect("written");
    std::fs::write(path("alice.pass"), "PLANTED-alice").expect("written");
    let token_file = format!("--token-file={}", path("token").display());
    let provider = "--set sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:1/keys?code=PLANTED \
                    --set sasl.oauthbearer.expected.issuer=i --set sasl.oauthbearer.expected.audience=a --shards 1";
    let broker = Broker::start(&path("data"), &[words(provider), vec![&token_file]].concat());
    let password_file = format!("--new-password-file={}", path("alice.pass").display());
    broker.stdout(&["user", "create", "alice", &password_file, &token_file]);
    broker.stdout(&["topic", "create", "orders", &token_file]);
    stdout_of(&broker.produce(&["orders", "-k", "PLANTED", &token_file], "PLANTED\n"));

    let line =
        format!("debug bundle -o out --log node.log --data-dir data --config ouzel.toml --admin {}", broker.admin);
    let bundle = || {
        let mut command = ouzel(&words(&line));
        let output = command.arg(&token_file).envs(VARIABLES).current_dir(home.path()).output().expect("runs");
        let mut files = unpacked(&path("out"));
        files.insert("output".to_owned(), stdout_of(&output) + &String::from_utf8_lossy(&output.stderr));
        for (name, text) in &files {
            assert!(secrets.iter().all(|secret| !text.contains(secret)), "{name}: {text}");
        }
        assert!(
            ["a harmless line", "password of a harmless user", "the last harmless line"]
                .iter()
                .all(|line| files["logs/0-node.log"].contains(line))
        );
        assert!(files["host/variables.txt"].contains("KAFKA_OPTS\n") && files.contains_key("host/inspect.txt"));
        files
    };
    let files = bundle();
    assert!(files["node-0/topics.json"].contains("orders") && files["node-0/metrics.txt"].contains("ouzel_shard_up"));
    assert!(files["node-0/configuration.json"].contains("/keys?(hidden)"));
    assert!(files["node-0/history.json"].contains("samples") && files["cluster/groups.json"].contains("complete"));
    assert!(!files["problems.txt"].contains("node-0"), "{}", files["problems.txt"]);
    assert_eq!(path("out").metadata().expect("the bundle").permissions().mode() & 0o777, 0o600);
    broker.stop();
    assert!(bundle()["problems.txt"].contains("cannot reach the admin port"));
}

#[test]
fn the_running_nodes_give_a_bundle_and_change_their_log_level_while_one_is_down() {
    let home = directory();
    let mut trial = RunningCommand::start(&[
        "cluster",
        "try",
        "--json",
        "--restart-seconds=600",
        &format!("--data-dir={}", home.path().display()),
    ]);
    let ready: Value = serde_json::from_str(&trial.line()).expect("an object");
    let pid = ready["nodes"][1]["pid"].as_i64().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    kill_process(pid.expect("a process"), Signal::KILL).expect("it runs");
    let admin = ready["nodes"][0]["admin"].as_str().expect("an address");

    let changed = run(&["cluster", "log-level", "error", "--admin", admin]);
    assert_refused(&changed, &["node 1: cannot reach"]);
    let out = home.path().join("out");
    stdout_of(&run(&["debug", "bundle", "--admin", admin, "--output", out.to_str().expect("text")]));
    let files = unpacked(&out);
    assert!(files["problems.txt"].contains("no node-1: cannot reach"), "{}", files["problems.txt"]);
    for node in [0, 2] {
        assert!(files[&format!("node-{node}/log-level.json")].contains(r#""level": "error""#));
    }
}
