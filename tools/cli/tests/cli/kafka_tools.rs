//! Kafka's tools, as health checks and init containers call them. The expected output is that of Kafka 4.4.

use std::net::TcpListener;
use std::process::Output;

use crate::common::{
    Broker, RunningCommand, assert_refused, directory, run_with_input, stderr_of, stdout_of, until, words,
};

fn tool(address: &str, line: &str, input: &str) -> Output {
    run_with_input(&words(&format!("kafka-tool {line} --bootstrap-server {address}")), input.as_bytes())
}

#[test]
fn an_init_container_creates_lists_describes_and_deletes_topics() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let topics = |line: &str| tool(&broker.kafka, &format!("kafka-topics {line}"), "");
    for (line, code, expected) in [
        ("--list", 0, "\n"),
        ("--create --topic b --partition 2 --replication-factor -1", 0, "Created topic b.\n"),
        ("--create --if-not-exists --topic=a --partitions 1 --config retention.ms=100000", 0, "Created topic a.\n"),
        ("--create --if-not-exists --topic a", 0, ""),
        ("--create --topic a", 1, "Error while executing topic command : Topic 'a' already exists.\n"),
        ("--list || exit 1", 0, "a\nb\n"),
        ("--list --topic b,c", 0, "b\n"),
        ("-create -if-not-exists -topic=a -partition 1 -replication-factor -1", 0, ""),
        ("--describe --under-replicated-partitions --unavailable-partitions", 0, ""),
        ("--delete --topic b.*", 0, ""),
        ("--delete --topic b --if-exists", 0, ""),
        ("--describe --topic b", 1, "Error while executing topic command : Topic 'b' does not exist as expected\n"),
    ] {
        let output = topics(line);
        assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stdout)), (Some(code), expected), "{line}");
    }

    let described = stdout_of(&topics("--describe"));
    assert_eq!(
        &described.strip_prefix("Topic: a\tTopicId: ").expect("a header")[22..],
        "\tPartitionCount: 1\tReplicationFactor: 1\tConfigs: retention.ms=100000\n\
         \tTopic: a\tPartition: 0\tLeader: 0\tReplicas: 0\tIsr: 0\tElr: \tLastKnownElr: \n"
    );
}

#[test]
fn kafka_configs_reads_back_the_settings_and_quotas_that_it_sets() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create a"));
    let configs = |line: &str| tool(&broker.kafka, &format!("kafka-configs {line}"), "");
    for (entity, setting, done, described) in [
        (
            "--entity-type topics --entity-name a",
            "cleanup.policy=[compact,delete]",
            "config for topic a",
            "  cleanup.policy=compact,delete sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:cleanup.policy=",
        ),
        (
            "--broker-defaults",
            "log.retention.ms=5000",
            "default config for brokers in the cluster",
            "  log.retention.ms=5000 ",
        ),
        ("-group g", "consumer.session.timeout.ms=50000", "config for group g", "  consumer.session.timeout.ms=50000 "),
        (
            "--entity-type users --entity-default --entity-type clients --entity-name c",
            "consumer_byte_rate=1024",
            "default config for users in the cluster",
            "Quota configs for the default user-principal, client-id 'c' are consumer_byte_rate=1024.0\n",
        ),
    ] {
        let altered = stdout_of(&configs(&format!("--alter {entity} --add-config {setting}")));
        assert_eq!(altered, format!("Completed updating {done}.\n"));
        let describe = || stdout_of(&configs(&format!("--describe {entity}")));
        assert!(describe().contains(described), "{}", describe());

        let key = setting.split('=').next().expect("a key");
        stdout_of(&configs(&format!("--alter {entity} --delete-config {key}")));
        assert!(!describe().contains(key), "{}", describe());
    }

    assert_eq!(stdout_of(&configs("--describe --entity-type topics")), "Dynamic configs for topic a are:\n");
    assert!(stdout_of(&configs("--describe --all --broker 0")).contains("  log.retention.ms="));
    assert_refused(&configs("--describe --broker 7"), &["broker 7"]);
    assert_refused(&configs("--alter --topic b --add-config retention.ms=1"), &["does not exist"]);
    assert_refused(&configs("--alter --entity-type brokers --entity-name= --add-config a=1"), &["--entity-name"]);
}

#[test]
fn health_checks_succeed_only_with_enough_brokers() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    let kafka = &broker.kafka;
    let versions = stdout_of(&tool(&format!("127.0.0.1:1,PLAINTEXT://{kafka}"), "kafka-broker-api-versions", ""));
    assert!(versions.starts_with(&format!("{kafka} (id: 0 rack: null isFenced: false) -> (\n\tProduce(0): 0 to")));
    let id = stdout_of(&tool(kafka.trim_start_matches("127.0.0.1"), "kafka-cluster cluster-id", ""));
    assert_eq!(id.trim_end().strip_prefix("Cluster ID: ").map(str::len), Some(22));
    stdout_of(&tool(kafka, "cub kafka-ready 1 30", ""));
    assert_refused(&tool(kafka, "cub kafka-ready 2 1", ""), &["timed out"]);

    assert_refused(&tool("127.0.0.1:1", "kafka-broker-api-versions", ""), &["127.0.0.1:1"]);
    let list = "kafka-topics --list --command-property default.api.timeout.ms=50";
    assert_refused(&tool("127.0.0.1:1", list, ""), &["timed out", "--bootstrap-server"]);
}

#[test]
fn a_tool_tries_again_while_its_broker_is_not_up() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let _tool = RunningCommand::start(&words(&format!("kafka-tool kafka-topics --list --bootstrap-server {address}")));
    listener.set_nonblocking(true).expect("a socket");
    for _ in 0..3 {
        until(|| listener.accept().is_ok());
    }
}

#[test]
fn the_console_clients_create_their_topic_and_have_the_formats_of_kafka() {
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1", "--set", "auto.create.topics.enable=true"]);
    let produce = "kafka-console-producer --topic a --property parse.key=true --property key.separator=:";
    stdout_of(&tool(&broker.kafka, produce, "k:1\n"));
    stdout_of(&broker.produce(&["a", "-p", "0", "-H", "h=x"], "2\n"));

    for (line, expected) in [
        ("--topic a --from-beginning --max-messages 1 --group g", "1\n"),
        ("--topic a --from-beginning --max-messages 1 --consumer-property group.id=g", "2\n"),
        ("--topic a --partition 0 --offset 1 --max-messages 1 --property print.offset=true", "Offset:1\t2\n"),
        ("--topic a --max-messages 1 --timeout-ms 100", ""),
        (
            "--include a.* --from-beginning --max-messages 2 --property print.key=true --property print.headers=true \
             --property key.separator=%",
            "NO_HEADERS%k%1\nh:x%null%2\n",
        ),
    ] {
        let output = tool(&broker.kafka, &format!("kafka-console-consumer {line}"), "");
        assert_eq!(stdout_of(&output), expected, "{line}");
        assert_eq!(stderr_of(&output), format!("Processed a total of {} messages\n", expected.lines().count()));
    }
    stdout_of(&tool(&broker.kafka, "kafka-topics --delete --topic .*", ""));
    assert_eq!(stdout_of(&tool(&broker.kafka, "kafka-topics --list", "")), "__consumer_offsets\n");
}

#[test]
fn an_unknown_option_is_an_error_that_names_the_command_of_ouzel() {
    for (line, named) in [
        ("kafka-topics --list --zookeeper z:2181", ["--zookeeper", "`ouzel topic`"]),
        ("kafka-broker-api-versions --all", ["--all", "`ouzel health`"]),
        ("kafka-cluster unregister", ["unregister", "`ouzel cluster`"]),
        ("cub zk-ready", ["zk-ready", "`ouzel health`"]),
        ("kafka-console-producer --topic a --property parse.headers=true", ["parse.headers", "`ouzel produce`"]),
        ("kafka-console-consumer --topic a --value-deserializer D", ["--value-deserializer", "`ouzel consume`"]),
    ] {
        let output = tool("127.0.0.1:1", line, "");
        assert_refused(&output, &named);
        assert_eq!(output.status.code(), Some(1));
    }
}
