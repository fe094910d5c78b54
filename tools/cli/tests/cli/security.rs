//! The commands against a broker that enforces security: logins, users, ACLs, exported settings, and the rotation of
//! the token.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Broker, RunningCommand, assert_refused, directory, ouzel, run, stderr_of, stdout_of};

/// The commands that need a token or a secure broker, with their arguments, in an order in which each succeeds.
pub(crate) const SECURE_COMMANDS: [(&str, &str); 11] = [
    ("user create", "alice"),
    ("user password", "alice"),
    ("user list", ""),
    ("acl add", "--user alice --preset consumer --topic-prefix shop. --group billing"),
    ("acl list", "--topic shop.orders"),
    ("acl delete", "--user User:alice"),
    ("user delete", "alice"),
    ("user purge", "alice --execute"),
    ("security enforce", ""),
    ("token authority", "token"),
    ("token rotate", "token"),
];

/// A broker with a token, and a directory in which the commands run.
struct Secured {
    broker: Broker,
    home: TempDir,
}

impl Secured {
    /// Starts the broker, and leaves its token and its CA in the files `token` and `ca.pem`.
    fn start() -> Secured {
        let home = directory();
        let token = home.path().join("token");
        std::fs::write(&token, stdout_of(&run(&["token", "create"]))).expect("written");
        let flags = ["--shards", "1", "--token-file", token.to_str().expect("text")];
        let secured = Secured { broker: Broker::start(&home.path().join("data"), &flags), home };
        secured.save("ca.pem", "token authority token");
        secured
    }

    /// Runs a command with the addresses of the broker, and with these variables.
    fn run_with(&self, line: &str, variables: &[(&str, &str)]) -> Output {
        self.command(line).envs(variables.iter().copied()).output().expect("the binary runs")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = ouzel(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.home.path()).env("XDG_CONFIG_HOME", self.home.path());
        command.env("OUZEL_BOOTSTRAP", &self.broker.native);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.run_with(line, &[])
    }

    fn run_with_token(&self, line: &str) -> Output {
        self.run_with(line, &[("OUZEL_TOKEN_FILE", "token")])
    }

    /// Writes the stdout of a command into a file, and returns it.
    fn save(&self, file: &str, line: &str) -> String {
        let stdout = stdout_of(&self.run_with_token(line));
        std::fs::write(self.home.path().join(file), &stdout).expect("written");
        stdout
    }
}

#[test]
fn the_commands_of_a_secure_cluster_print_objects() {
    let secured = Secured::start();
    for (name, arguments) in SECURE_COMMANDS {
        let stdout = stdout_of(&secured.run_with_token(&format!("{name} {arguments} --json")));
        assert!(serde_json::from_str::<Value>(&stdout).is_ok_and(|value| value.is_object()), "{name}: {stdout}");
    }
}

#[test]
fn commands_for_users_and_acls_say_that_security_is_off() {
    let home = directory();
    let broker = Broker::start(home.path(), &["--shards", "1"]);
    for line in ["user list", "user create alice", "user password alice", "user delete alice", "acl list"] {
        assert_refused(&broker.run(&line.split(' ').collect::<Vec<_>>()), &["security is disabled", "--secure"]);
    }
}

#[test]
fn the_deletion_of_a_quota_names_it() {
    let secured = Secured::start();
    stdout_of(&secured.run_with_token("quota set --user alice --produce 1MiB"));
    let said = stdout_of(&secured.run_with_token("quota delete --user alice"));
    assert!(said.starts_with("deleted producer_byte_rate for") && said.contains("alice"), "{said}");
}

#[test]
fn only_an_administrator_changes_the_log_level() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    let as_alice =
        |line: &str| secured.run(&format!("{line} --user alice --password-file alice.pass --ca-file ca.pem"));
    stdout_of(&secured.run_with_token("acl add --user alice --preset reader --topic orders"));
    assert_refused(&secured.run("cluster log-level debug"), &["--token-file"]);
    assert_refused(&as_alice("cluster log-level debug"), &["denied access", "alter"]);
    assert!(!stdout_of(&as_alice("cluster log-level")).contains("debug"));
    assert!(stdout_of(&secured.run_with_token("cluster log-level warn")).contains("warn"));
}

#[test]
fn a_refusal_names_the_flag_or_the_command_that_helps() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    for (line, words) in [
        ("topic list", &["TLS", "--token-file"][..]),
        ("cluster status", &["--token-file"]),
        ("cluster status --admin 127.0.0.1:1", &["--admin", "-b "]),
        ("security status --admin 127.0.0.1:1", &["--admin", "-b "]),
        ("topic list --ca-file ca.pem", &["--user"]),
        ("topic list --user alice --ca-file ca.pem", &["--password-file"]),
        ("topic list --user alice --password-file alice.pass", &["--ca-file"]),
        ("topic list --user alice --password-file token --ca-file ca.pem", &["password", "alice"]),
        ("topic list --user alice --password hunter2", &["--password-file"]),
        ("topic create orders --user alice --password-file alice.pass --ca-file ca.pem", &["ouzel acl add"]),
        ("user create alice --token-file token", &["already exists", "ouzel user password alice"]),
        ("user password bob --token-file token", &["does not exist", "ouzel user create bob"]),
        ("acl delete --token-file token", &["all ACLs", "--user"]),
        ("acl add --user alice --operation write --group billing", &["--operation", "read"]),
        ("profile export --for java --as alice --token-file token", &["--as-password-file"]),
        ("profile export --for java --as alice --as-password-file token --token-file token", &["would fail"]),
        ("token rotate token --finish", &["only one token"]),
    ] {
        assert_refused(&secured.run(line), words);
    }
}

#[test]
fn a_benchmark_logs_in_at_the_kafka_port() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    let flags = "fixed-rate reads --rounds 1 --warmup 0 --seconds 0.2 --rate 100 --partitions 2 --stored-bytes 2MiB";
    let bench = |login: &str| secured.run(&format!("bench {flags} -b {} {login}", secured.broker.kafka));
    let alice = "--user alice --password-file alice.pass --ca-file ca.pem";
    assert_refused(&bench(""), &["--ca-file"]);
    assert_refused(&bench("--ca-file ca.pem"), &["--user"]);
    assert_refused(&bench("--user alice --password-file token --ca-file ca.pem"), &["alice", "--password-file"]);
    assert_refused(&bench(alice), &["prefix bench-"]);
    stdout_of(&secured.run_with_token("acl add --user alice --operation all --topic-prefix bench-"));
    assert!(stdout_of(&bench(alice)).contains("SASL_SSL"));
}

#[test]
fn a_refused_abort_fails_although_the_user_sees_no_topic_of_the_transaction() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    for line in ["topic create orders", "acl add --user alice --operation describe --transactional-id shop"] {
        stdout_of(&secured.run_with_token(line));
    }
    let mut command = secured.command("produce orders --transactional-id shop -v --token-file token");
    let mut producer = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("runs");
    producer.stdin.as_mut().expect("stdin").write_all(b"open\n").expect("it reads");
    BufReader::new(producer.stdout.as_mut().expect("stdout")).read_line(&mut String::new()).expect("an offset");
    let abort = secured.run("transaction abort shop --user alice --password-file alice.pass --ca-file ca.pem");
    assert_refused(&abort, &["alter on the cluster"]);
    stdout_of(&producer.wait_with_output().expect("it ends"));
}

#[test]
fn the_preset_of_a_producer_allows_transactions_with_the_named_ids() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    let ids = "--transactional-id shop --transactional-id-prefix till-";
    for line in ["topic create orders", &format!("acl add --user alice --preset producer --topic orders {ids}")] {
        stdout_of(&secured.run_with_token(line));
    }
    let as_alice =
        |line: &str| secured.run(&format!("{line} --user alice --password-file alice.pass --ca-file ca.pem"));
    let produce = |id| format!("produce orders --key k --tombstone --transactional-id {id}");
    stdout_of(&as_alice(&produce("shop")));
    stdout_of(&as_alice(&produce("till-1")));
    assert_refused(&as_alice(&produce("bank")), &["bank", "write", "ouzel acl add"]);
    stdout_of(&secured.run_with_token(&produce("bank")));
    let listed = stdout_of(&as_alice("transaction list"));
    assert!(listed.contains("shop") && !listed.contains("bank"), "{listed}");
    assert_refused(&as_alice("transaction describe bank"), &["bank", "allows describe"]);
    stdout_of(&secured.run_with_token("acl add --user alice --preset reader --transactional-id bank"));
    stdout_of(&as_alice("transaction describe bank"));
    let acls = stdout_of(&secured.run_with_token("acl list --transactional-id bank"));
    assert!(acls.contains("bank") && !acls.contains("write"), "{acls}");
}

#[test]
fn a_star_within_a_name_gets_a_warning() {
    let secured = Secured::start();
    for (resource, is_warned) in [("--topic shop.*", true), ("--group-prefix *", true), ("--topic *", false)] {
        let output = secured.run_with_token(&format!("acl add --user alice --deny --operation read {resource}"));
        stdout_of(&output);
        assert_eq!(stderr_of(&output).contains("is not a wildcard"), is_warned, "{resource}");
    }
}

#[test]
fn a_user_of_an_imported_profile_sees_only_its_topics() {
    let secured = Secured::start();
    let password = secured.save("alice.pass", "user create alice");
    for line in ["topic create orders secrets", "acl add --user alice --preset producer --topic orders"] {
        stdout_of(&secured.run_with_token(line));
    }
    secured.save("alice.toml", "profile export --for cli --as alice --as-password-file alice.pass");
    let shown = stdout_of(&secured.run("profile set shop --import alice.toml --json"));
    assert!(shown.contains("alice") && !shown.contains(password.trim()), "{shown}");
    let file = std::fs::metadata(secured.home.path().join("ouzel/profiles.toml")).expect("the profiles");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);

    // The named profile wins over the token in the environment.
    let topics = stdout_of(&secured.run_with_token("topic list --profile shop"));
    assert!(topics.contains("orders") && !topics.contains("secrets"), "{topics}");
    stdout_of(&secured.run("topic describe orders --profile shop"));
    assert_refused(&secured.run("acl list --profile shop"), &["ouzel acl add"]);

    // The login of the profile in use does not go to the address in the environment.
    stdout_of(&secured.run("profile use shop"));
    assert_refused(&secured.run("topic list"), &["--token-file"]);
}

#[test]
fn the_export_for_librdkafka_has_the_kafka_port_and_the_path_of_the_ca() {
    let secured = Secured::start();
    let output = secured.run_with_token("profile export --for librdkafka");
    let settings = stdout_of(&output);
    let value = |key: &str| settings.lines().find_map(|line| line.strip_prefix(key)).expect(key);
    assert!(secured.broker.ready.contains(&format!("kafka={}", value("bootstrap.servers="))), "{settings}");
    assert_eq!((value("security.protocol="), value("sasl.username=")), ("SASL_SSL", "admin"));
    let authority = value("ssl.ca.location=");
    assert!(authority.starts_with('/'), "{authority}");
    assert!(!stderr_of(&output).contains(value("sasl.password=")));
    let login = [("OUZEL_USER", "admin"), ("OUZEL_PASSWORD", value("sasl.password=")), ("OUZEL_CA_FILE", authority)];
    assert!(stdout_of(&secured.run_with("security status", &login)).contains("enforcing"));
}

#[test]
fn a_rotation_keeps_the_old_ca_until_that_is_replaced() {
    let secured = Secured::start();
    let tokens = || {
        let object: Value =
            serde_json::from_str(&stdout_of(&secured.run("token authority token --json"))).expect("JSON");
        let tokens = object["tokens"].as_array().expect("fingerprints").clone();
        assert_eq!(object["authority"].as_str().expect("PEM").matches("BEGIN CERTIFICATE").count(), tokens.len());
        tokens
    };
    let old = tokens();
    let advice = stdout_of(&secured.run("token rotate token"));
    assert!(advice.split_once("--finish").is_some_and(|(before, _)| before.contains("profile export")), "{advice}");
    let both = tokens();
    stdout_of(&secured.run_with_token("topic list"));
    assert_refused(&secured.run("token rotate token"), &["--finish"]);
    assert_refused(&secured.run("security replace-ca token"), &["--finish"]);
    assert!(stdout_of(&secured.run("token rotate token --finish")).contains("Keep a copy"));
    assert_eq!(stdout_of(&secured.run("token authority token")).matches("BEGIN CERTIFICATE").count(), 2);
    let replaced = stdout_of(&secured.run("security replace-ca token --force --json"));
    assert_eq!(serde_json::from_str::<Value>(&replaced).expect("JSON")["replaced"], true);
    assert_refused(&secured.run("security replace-ca token"), &["no old CA"]);
    assert_eq!([old, tokens()].concat(), both);
}

#[test]
fn a_secure_trial_admits_only_clients_that_log_in() {
    let directory = directory();
    let path = directory.path().to_str().expect("text");
    let mut trial = RunningCommand::start(&["cluster", "try", "--secure", "--json", "--data-dir", path]);
    let ready: Value = serde_json::from_str(&trial.line()).expect("an object");
    let text = |key: &str| ready[key].as_str().expect(key);
    let describe = ["topic", "describe", "demo", "--bootstrap", text("native")];
    assert_refused(&run(&describe), &["--token-file"]);
    stdout_of(&run(&[&describe[..], &["--token-file", text("token_file")]].concat()));
    let settings = std::fs::read_to_string(directory.path().join("kcat.conf")).expect("the settings of kcat");
    assert!(settings.contains(text("kafka")), "{settings}");
    assert!(text("schema_registry").starts_with("https://127.0.0.1:"), "{ready}");
}

#[test]
fn kafka_tools_authenticate_with_the_properties_of_a_java_client() {
    let secured = Secured::start();
    secured.save("alice.pass", "user create alice");
    secured.save("client.properties", "profile export --for java --as alice --as-password-file alice.pass");
    let list = "kafka-tool kafka-topics --list --command-config client.properties";
    stdout_of(&secured.run(list));
    stdout_of(&secured.run(&format!("{list} --command-property sasl.mechanism=PLAIN")));

    for (property, named) in [
        ("sasl.jaas.config=Module required username='alice' password=wrong;", "password is wrong"),
        ("sasl.mechanism=GSSAPI", "SCRAM-SHA-256"),
        ("ssl.keystore.location=client.jks", "cannot read client.jks"),
    ] {
        let output = secured.command(list).args(["--command-property", property]).output().expect("the binary runs");
        assert_refused(&output, &[named]);
    }
}

#[test]
fn kafka_configs_creates_describes_and_deletes_a_scram_user() {
    let secured = Secured::start();
    let configs = |line: &str| {
        secured.run_with_token(&format!("kafka-tool kafka-configs --bootstrap-server {} {line}", secured.broker.kafka))
    };
    let login = [("OUZEL_USER", "alice"), ("OUZEL_PASSWORD", "a,b=secret"), ("OUZEL_CA_FILE", "ca.pem")];

    let both = "SCRAM-SHA-256=[iterations=8192,password=a,b=secret],SCRAM-SHA-512=[password=other-secret]";
    let created = configs(&format!("--alter --entity-type users --entity-name alice --add-config {both}"));
    assert_eq!(stdout_of(&created), "Completed updating config for user alice.\n");
    stdout_of(&secured.run_with("topic list", &login));
    stdout_of(&configs("--alter --user alice --add-config producer_byte_rate=10485760"));
    assert_eq!(
        stdout_of(&configs("--describe --entity-type users")),
        "Quota configs for user-principal 'alice' are producer_byte_rate=1.048576E7\n\
         SCRAM credential configs for user-principal 'alice' are SCRAM-SHA-256=iterations=8192, \
         SCRAM-SHA-512=iterations=4096\n"
    );

    for (value, named) in [
        ("SCRAM-SHA-256=[iterations=1,password=secret]", "4096"),
        ("SCRAM-SHA-256=[secret]", "password=SECRET"),
        ("SCRAM-SHA-256=[password=secret", "--add-config"),
        ("SCRAM-SHA-256=[password=secret],producer_byte_rate=1", "separate command"),
    ] {
        let output = configs(&format!("--alter --user alice --add-config {value}"));
        assert_refused(&output, &[named]);
        assert!(!stderr_of(&output).contains("secret"), "{value}");
    }

    stdout_of(&configs("--alter --user alice --delete-config SCRAM-SHA-256,SCRAM-SHA-512"));
    stdout_of(&configs("--alter --user alice --delete-config producer_byte_rate"));
    assert_eq!(stdout_of(&configs("--describe --user alice")), "");
    assert_refused(&secured.run_with("topic list", &login), &["password is wrong"]);
}

#[test]
fn a_listener_with_java_keystores_only_admits_clients_with_a_certificate() {
    let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/testdata");
    let home = directory();
    let file = home.path().join("server.properties");
    let properties = format!(
        "ssl.keystore.location={stores}/broker.jks\nssl.keystore.password=store-secret\nssl.key.password=key-sécret\n\
         ssl.truststore.location={stores}/trust.p12\nssl.truststore.password=trust-secret\nssl.client.auth=required\n"
    );
    std::fs::write(&file, properties).expect("written");
    let flags = ["--shards", "1", "--secure", "--config", file.to_str().expect("text")];
    let broker = Broker::start(&home.path().join("data"), &flags);
    let shown = run(&[&["config"][..], &flags].concat());
    assert!(stdout_of(&shown).contains("broker.jks"));
    assert!(!format!("{}{}", stdout_of(&shown), stderr_of(&shown)).contains("store-secret"));

    let cluster_id = |more: &[&str]| {
        let mut command = ouzel(&["kafka-tool", "kafka-cluster", "cluster-id", "--bootstrap-server", &broker.kafka]);
        let truststore = format!("ssl.truststore.location={stores}/trust.jks");
        for property in [truststore.as_str(), "default.api.timeout.ms=2000"].iter().chain(more) {
            command.args(["--command-property", property]);
        }
        command.output().expect("the binary runs")
    };
    let keystore = format!("ssl.keystore.location={stores}/client.p12");
    stdout_of(&cluster_id(&["security.protocol=SSL", &keystore, "ssl.keystore.password=store-secret"]));
    assert_refused(&cluster_id(&["security.protocol=SSL", &keystore]), &["set ssl.keystore.password"]);

    let keyring = ouzel_security::Keyring::read(&home.path().join("data/token")).expect("a token");
    let password = keyring.oldest().admin_password();
    let jaas = format!("sasl.jaas.config=Module required username='admin' password='{}';", password.expose());
    assert_refused(&cluster_id(&["security.protocol=SASL_SSL", "sasl.mechanism=PLAIN", &jaas]), &[]);
}
