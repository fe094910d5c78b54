//! Tests of the translation, from variables and files to settings and remarks.

use ouzel_broker_core::{KafkaKey, Treatment};
use ouzel_security::server::listener::ClientAuth;

use super::*;
use crate::config::args::SettingArgs;

const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../container/ouzel.toml");
const SECRET: &str = "hunter2";

/// Loads the settings of the image with variables that are separated by spaces.
fn load(variables: &str, properties: Option<&str>) -> Result<EffectiveSettings> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("server.properties");
    std::fs::write(&file, properties.unwrap_or_default())?;
    let arguments = SettingArgs { config: Some(properties.map_or(IMAGE.into(), |_| file)), ..SettingArgs::default() };
    let pairs = variables.split_whitespace().filter_map(|pair| pair.split_once('=')).chain([("OUZEL_CONFIG", IMAGE)]);
    let settings = EffectiveSettings::load(&arguments, pairs.map(|(name, text)| (name.into(), text.into())))?;
    settings.broker_config()?;
    Ok(settings)
}

fn remarks(settings: &EffectiveSettings) -> String {
    settings.remarks.lines().collect::<Vec<_>>().join("\n")
}

#[test]
fn variables_become_settings() {
    let two = "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,ADMIN:PLAINTEXT KAFKA_INTER_BROKER_LISTENER_NAME=in \
               KAFKA_ADVERTISED_LISTENERS=ADMIN://localhost:1,IN://a:2";
    let three = "KAFKA_NODE_ID=2 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093,3@c:9093 \
                 KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093";
    let dynamic = "KAFKA_NODE_ID=2 KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,b:9093 \
                   KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:9092";
    let pem = "OUZEL_TOKEN_FILE=t KAFKA_LISTENERS=SSL://:9093 KAFKA_SSL_KEYSTORE_TYPE=PEM \
               KAFKA_SSL_KEYSTORE_LOCATION=k KAFKA_SSL_TRUSTSTORE_TYPE=PEM KAFKA_SSL_TRUSTSTORE_LOCATION=c \
               KAFKA_SSL_CLIENT_AUTH=requested KAFKA_SUPER_USERS=User:a";
    for (variables, key, expected) in [
        ("KAFKA_LOG_RETENTION_HOURS=-1", "log.retention.ms", "-1"),
        ("KAFKA_LOG_RETENTION_HOURS=2", "log.retention.ms", "7200000"),
        ("KAFKA_LOG_RETENTION_HOURS=2 KAFKA_LOG_RETENTION_MINUTES=1", "log.retention.ms", "60000"),
        ("KAFKA_LOG_RETENTION_MS=5 KAFKA_CFG_LOG_RETENTION_MINUTES=1", "log.retention.ms", "5"),
        ("KAFKA_LOG_RETENTION_HOURS=2 OUZEL_LOG_RETENTION_MS=7", "log.retention.ms", "7"),
        ("KAFKA_NUM_PARTITIONS=2 KAFKA_CFG_NUM_PARTITIONS=3", "num.partitions", "3"),
        ("KAFKA_AUTO_CREATE_TOPICS_ENABLE=FALSE", "auto.create.topics.enable", "false"),
        ("KAFKA_MAX_CONNECTIONS=2147483647", "connections.max", "10000000"),
        ("KAFKA_LOG_DIRS=/a,/b KAFKA_LOG_DIR=/c", "data_dir", "/a"),
        ("KAFKA_DATA_DIR=/a", "data_dir", "/var/lib/ouzel"),
        ("KAFKA_BROKER_ID=4", "node.id", "4"),
        ("KAFKA_CREATE_TOPICS=a:2:1,b:1:1:compact", "topics", "a:2:1,b:1:1:compact"),
        ("KAFKA_PORT=tcp://10.0.0.1:9 KAFKA_SERVICE_PORT_SSL=9 KAFKA_SASL_PORT_9_TCP_PORT=9", "kafka", "0.0.0.0:9092"),
        ("KAFKA_ADVERTISED_HOST_NAME=a KAFKA_ADVERTISED_PORT=7", "advertise", "kafka=a:7"),
        ("KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:7", "kafka", "0.0.0.0:9092"),
        ("KAFKA_LISTENERS=PLAINTEXT://[::1]:7", "kafka", "[::1]:7"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,SSL:SSL", "token.file", "none"),
        ("KAFKA_CONFLUENT_SECURITY_EVENT_LOGGER_EXPORTER_KAFKA_TOPIC_REPLICAS=1", "token.file", "none"),
        ("ALLOW_PLAINTEXT_LISTENER=yes KAFKA_EXTRA_FLAGS=--override=num.io.threads=1", "token.file", "none"),
        ("OUZEL_PORT=tcp://10.0.0.1:9 OUZEL_SERVICE_HOST=a OUZEL_ADMIN_PORT_9_TCP=a", "admin", "0.0.0.0:9191"),
        ("KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 OUZEL_INSECURE=1", "token.file", "generated"),
        (two, "kafka", "0.0.0.0:2,admin-listener=0.0.0.0:1"),
        (two, "advertise", "kafka=a:2,admin-listener=localhost:1"),
        (&format!("{two} OUZEL_KAFKA=0.0.0.0:3"), "advertise", "kafka=a:2"),
        ("KAFKA_NODE_ID=1 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093", "join", "none"),
        (three, "join", "a:9093,b:9093,c:9093"),
        (three, "peer", "0.0.0.0:9093"),
        (three, "advertise", "b,peer=b:9093"),
        (dynamic, "advertise", "b,peer=b:9093,kafka=b:9092"),
        (pem, "tls.cert.file", "k"),
        (pem, "tls.client.ca.file", "c"),
        (pem, "super.users", "User:a"),
    ] {
        assert_eq!(load(variables, None).expect(variables).value(key).text, expected, "{variables}");
    }
}

#[test]
fn our_own_ports_only_bind_loopback_and_the_addresses_of_kafkas_listeners() {
    let private = "KAFKA_LISTENERS=PLAINTEXT://10.0.0.5:7";
    let two = "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:6,A://10.0.0.5:7,B://10.0.1.5:8 \
               KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,B:PLAINTEXT";
    for (variables, key, expected) in [
        ("KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:7,CONTROLLER://:8", "native", "127.0.0.1:9192"),
        ("KAFKA_LISTENERS=PLAINTEXT://[::1]:7", "admin", "127.0.0.1:9191 and [::1]:9191"),
        ("KAFKA_LISTENERS=PLAINTEXT://[::1]:7 OUZEL_ADMIN=0.0.0.0:1", "admin", "0.0.0.0:1"),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:7", "admin", "0.0.0.0:9191"),
        (private, "native", "10.0.0.5:9192 and 127.0.0.1:9192"),
        (two, "admin", "10.0.0.5:9191 and 10.0.1.5:9191 and 127.0.0.1:9191"),
        (&two.replace("10.0.1.5", ""), "admin", "0.0.0.0:9191"),
        (&format!("{private} OUZEL_JOIN=a OUZEL_NODE_ID=1"), "peer", "10.0.0.5:9492"),
        (&format!("{private} KAFKA_NODE_ID=4 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9,2@b:9"), "peer", "10.0.0.5:9492"),
    ] {
        let settings = load(variables, None).expect(variables);
        assert_eq!(settings.comes_to(key, &settings.broker_config().unwrap()), expected, "{variables}");
    }
}

#[test]
fn a_request_for_security_that_is_not_met_stops_the_start_and_shows_no_value() {
    let unmet = [
        "KAFKA_EXTRA_FLAGS=--override=listeners=SASL_SSL://:9092",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT",
        "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2",
        "KAFKA_SSL_CLIENT_AUTH=required",
        "KAFKA_SSL_CIPHER_SUITES=hunter2",
        "KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG=hunter2",
        "KAFKA_CLIENT_PASSWORDS=hunter2",
        "KAFKA_OPTS=-Djava.security.auth.login.config=hunter2",
        "KAFKA_EXTRA_ARGS=-Djava.security.auth.login.config=hunter2",
        "KAFKA_EXTRA_FLAGS=--override=authorizer.class.name=hunter2",
        "KAFKA_AUTHORIZER_CLASS_NAME=hunter2",
        "KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI",
    ];
    let met_by_a_token = [
        "KAFKA_ADVERTISED_LISTENERS=SSL://a:9093",
        "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer",
        "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=false",
        "KAFKA_SECURITY_INTER_BROKER_PROTOCOL=SSL",
        "KAFKA_ALLOW_PLAINTEXT_LISTENER=no",
    ];
    for variable in unmet.iter().chain(&met_by_a_token) {
        let name = variable.split('=').next().expect("a name");
        for more in ["", "OUZEL_INSECURE=1", "OUZEL_TOKEN_FILE=t OUZEL_SECURITY_MODE=permissive", "OUZEL_TOKEN_FILE=t"]
        {
            let outcome = load(&format!("{variable} {more}"), None).map(drop).map_err(|error| error.to_string());
            if more == "OUZEL_TOKEN_FILE=t" && met_by_a_token.contains(variable) {
                assert_eq!(outcome, Ok(()));
            } else {
                assert!(
                    outcome.is_err_and(|error| error.contains(name) && !error.contains(SECRET)),
                    "{variable} {more}"
                );
            }
        }
    }
}

#[test]
fn sasl_plaintext_stops_the_start_if_its_protection_would_have_a_gap() {
    for (more, words) in [
        ("OUZEL_TOKEN_FILE=t OUZEL_SECURITY_MODE=permissive", "lets anyone in"),
        ("KAFKA_NODE_ID=1 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "OUZEL_TOKEN_FILE"),
        ("KAFKA_CLIENT_USERS=ouzel-node KAFKA_CLIENT_PASSWORDS=hunter2", "reserved"),
        ("KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS=hunter2", "one password"),
        ("KAFKA_CLIENT_USERS=a,a KAFKA_CLIENT_PASSWORDS=hunter2,b", "two passwords"),
        ("KAFKA_LISTENER_NAME_SSL_PLAIN_SASL_SERVER_CALLBACK_HANDLER_CLASS=a", "does not support this"),
        ("KAFKA_AUTHORIZER_CLASS_NAME=a KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true", "does not support this"),
    ] {
        let error = load(&format!("KAFKA_LISTENERS=SASL_PLAINTEXT://:9092 {more}"), None).expect_err(more).to_string();
        assert!(error.contains(words) && !error.contains(SECRET), "{error}");
    }
}

/// An `SSL` listener, which ouzel calls `kafka`, and a `SASL_SSL` one.
const WITH_TLS: &str = "OUZEL_TOKEN_FILE=t KAFKA_LISTENERS=A_SSL://:1,B://:2,CONTROLLER://:3 \
                        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A_SSL:SSL,B:SASL_SSL KAFKA_SSL_KEYSTORE_LOCATION=k";

#[test]
fn client_certificates_are_required_on_the_same_listeners_as_in_kafka() {
    for (more, trusts_clients, required) in [
        ("", false, &[][..]),
        ("KAFKA_SSL_CLIENT_AUTH=requested", true, &[]),
        ("KAFKA_SSL_CLIENT_AUTH=required", true, &["kafka"]),
        ("KAFKA_TLS_CLIENT_AUTH=required", true, &["kafka"]),
        ("KAFKA_TLS_CLIENT_AUTH=none KAFKA_CFG_SSL_CLIENT_AUTH=required", true, &["kafka"]),
        ("KAFKA_TLS_A_SSL_CLIENT_AUTH=required", true, &["kafka"]),
        ("KAFKA_LISTENER_NAME_A_SSL_SSL_CLIENT_AUTH=REQUIRED", true, &["kafka"]),
        ("KAFKA_LISTENER_NAME_A__SSL_SSL_CLIENT_AUTH=none KAFKA_SSL_CLIENT_AUTH=required", false, &[]),
        ("KAFKA_LISTENER_NAME_CONTROLLER_SSL_CLIENT_AUTH=required", false, &[]),
        // Bitnami's image requires them by default.
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=A_SSL:SSL,B:SASL_SSL", true, &["kafka"]),
        ("KAFKA_CERTIFICATE_PASSWORD=p", true, &["kafka"]),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=A_SSL:SASL_SSL,B:SASL_SSL", false, &[]),
    ] {
        let settings = load(&format!("{WITH_TLS} KAFKA_SSL_TRUSTSTORE_FILENAME=c {more}"), None).expect(more);
        let security = settings.broker_config().expect(more).security;
        assert_eq!(security.client_ca_file, trusts_clients.then(|| "/etc/kafka/secrets/c".into()), "{more}");
        let with = |mode| security.client_auth.iter().filter(move |(_, own)| **own == mode).map(|(name, _)| name);
        assert_eq!(Vec::from_iter(with(ClientAuth::Required)), required, "{more}");
        assert_eq!(with(ClientAuth::None).any(|name| name == "b"), trusts_clients, "SASL_SSL never asks: {more}");
    }
}

#[test]
fn a_single_node_with_a_keystore_admits_the_same_clients_as_kafka_unless_it_is_given_a_token() {
    let unchanged = "KAFKA_LISTENERS=SSL://:1,PLAINTEXT://:2 KAFKA_SSL_KEYSTORE_FILENAME=k OUZEL_INSECURE=1";
    let required = "KAFKA_SSL_CLIENT_AUTH=required KAFKA_SSL_TRUSTSTORE_FILENAME=c";
    let authorizer = "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer";
    // Whether anonymous clients get in with TLS and without it, and whether a resource without ACLs is open.
    for (more, expected) in [
        ("", (true, true, true)),
        (required, (false, true, true)),
        (authorizer, (true, true, false)),
        ("KAFKA_ALLOW_PLAINTEXT_LISTENER=no", (true, false, true)),
        ("OUZEL_KAFKA=0.0.0.0:1", (false, false, true)),
        ("OUZEL_INSECURE=0 OUZEL_TOKEN_FILE=t", (false, false, false)),
    ] {
        let security = load(&format!("{unchanged} {more}"), None).expect(more).broker_config().expect(more).security;
        let listeners = security.concessions.listeners.values();
        let with_tls = listeners.clone().any(|rules| rules.is_anonymous_with_tls);
        let without_tls = listeners.clone().any(|rules| rules.without_tls == ouzel_broker::WithoutTls::Anonymous);
        assert!(security.token.is_some(), "{more}");
        assert_eq!((with_tls, without_tls, security.concessions.allows_without_acl), expected, "{more}");
    }
}

#[test]
fn a_generated_token_keeps_the_rules_of_a_sasl_listener() {
    let variables = WITH_TLS.replace("OUZEL_TOKEN_FILE=t", "KAFKA_SSL_CLIENT_AUTH=required")
        + " KAFKA_SSL_TRUSTSTORE_FILENAME=c KAFKA_LISTENER_NAME_B_SASL_ENABLED_MECHANISMS=SCRAM-SHA-512";
    let security = load(&variables, None).expect("possible").broker_config().expect("possible").security;
    assert_eq!(["b", "native", "http"].map(|name| security.client_auth[name]), [ClientAuth::None; 3]);
    assert_eq!(security.concessions.listeners["b"].mechanisms.as_ref().map(Vec::len), Some(1));
}

#[test]
fn harmless_tls_variables_do_not_stop_the_start() {
    for more in [
        "KAFKA_SECURITY_PROTOCOL=SSL",
        "KAFKA_SSL_PROTOCOL=TLS",
        "KAFKA_SSL_ENABLED_PROTOCOLS=TLSv1.2,TLSv1.1,TLSv1",
        "KAFKA_LISTENER_NAME_B_SASL_ENABLED_MECHANISMS=PLAIN",
    ] {
        load(&format!("{WITH_TLS} {more}"), None).expect(more);
    }
}

#[test]
fn store_passwords_reach_the_broker_and_are_never_shown() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "hunter2\n").expect("written");
    for more in [
        "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2",
        "KAFKA_SSL_KEYSTORE_PASSWORD=hunter2 OUZEL_TLS_CERT_FILE=other KAFKA_SSL_KEY_CREDENTIALS=missing",
        "KAFKA_LISTENER_NAME_B_SSL_KEYSTORE_PASSWORD=hunter2",
        "KAFKA_TLS_CLIENT_AUTH=none KAFKA_CERTIFICATE_PASSWORD=hunter2",
        &format!("KAFKA_TLS_CLIENT_AUTH=none KAFKA_CERTIFICATE_PASSWORD_FILE={}", file.path().display()),
    ] {
        let settings = load(&format!("{WITH_TLS} {more}"), None).expect(more);
        let config = settings.broker_config().expect(more);
        assert_eq!(config.security.store_passwords.keystore, Some(SECRET.into()), "{more}");
        assert!(!format!("{settings:?} {config:?}").contains(SECRET), "{more}");
    }
}

#[test]
fn a_store_setting_that_cannot_be_honoured_stops_the_start() {
    for (more, words) in [
        ("KAFKA_SSL_CLIENT_AUTH=required", "without a truststore"),
        ("KAFKA_CERTIFICATE_PASSWORD=hunter2", "without a truststore"),
        ("KAFKA_SSL_ENABLED_PROTOCOLS=TLSv1.3", "does not support"),
        ("KAFKA_SSL_CLIENT_AUTH=hunter2", "required, requested or none"),
        ("KAFKA_LISTENER_NAME_B_SSL_CLIENT_AUTH=required", "both a certificate and SASL"),
        ("KAFKA_LISTENER_NAME_B_SSL_KEYSTORE_LOCATION=other", "share one keystore"),
        ("KAFKA_SSL_KEYSTORE_TYPE=BCFKS", "JKS, PKCS12 and PEM"),
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS=hunter2", "password file in /etc/kafka/secrets"),
        ("KAFKA_SSL_KEYSTORE_KEY=hunter2", "KAFKA_SSL_KEYSTORE_KEY"),
    ] {
        let error = load(&format!("{WITH_TLS} {more}"), None).expect_err(more).to_string();
        assert!(error.contains(words) && !error.contains(SECRET), "{more}: {error}");
    }
}

#[test]
fn a_setting_that_protects_nothing_gets_a_warning() {
    let authorizer = "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer";
    for variables in [
        &*format!("{authorizer} KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true KAFKA_SUPER_USERS=User:a"),
        &format!("{authorizer} KAFKA_SUPER_USERS=User:a;User:ANONYMOUS"),
        "KAFKA_CONFLUENT_TELEMETRY_API_SECRET=hunter2",
        "KAFKA_LISTENERS=PLAINTEXT://:1 KAFKA_SSL_KEY_PASSWORD=hunter2 KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI",
        "KAFKA_LISTENERS=PLAINTEXT://:1 KAFKA_OPTS=-Djava.security.auth.login.config=hunter2",
        "KAFKA_LISTENERS=SASL_PLAINTEXT://:1 KAFKA_SSL_KEYSTORE_LOCATION=hunter2",
    ] {
        let said = remarks(&load(variables, None).expect(variables));
        assert!(said.contains("not applied as written") && !said.contains(SECRET), "{said}");
    }
}

#[test]
fn a_broker_with_a_zookeeper_and_signs_of_siblings_stops_with_the_line_to_add() {
    for (more, starts) in [
        ("KAFKA_ADVERTISED_HOST_NAME=10.0.0.2", true),
        ("KAFKA_BROKER_ID=1 KAFKA_ADVERTISED_HOST_NAME=kafka0", true),
        ("KAFKA_BROKER_ID=2 OUZEL_JOIN=none", true),
        ("KAFKA_BROKER_ID=2 KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9492,2@b:9492", true),
        ("KAFKA_BROKER_ID=2", false),
        ("KAFKA_BROKER_ID=0 KAFKA_ADVERTISED_HOST_NAME=kafka-0", false),
        ("KAFKA_ADVERTISED_HOST_NAME=kafka2.lan", false),
        ("KAFKA_BROKER_ID=1 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3", false),
        ("KAFKA_DEFAULT_REPLICATION_FACTOR=3", false),
    ] {
        let error = load(&format!("KAFKA_ZOOKEEPER_CONNECT=z:2181 {more}"), None).err().map(|error| error.to_string());
        assert_eq!(error.is_none(), starts, "{more}: {error:?}");
        assert!(error.is_none_or(|error| error.contains("add KAFKA_CONTROLLER_QUORUM_VOTERS=1@")));
    }
}

#[test]
fn every_variable_is_named_once_and_without_its_value() {
    let variables = "KAFKA_HEAP_OPTS=hunter2 KAFKA_ZOOKEEPER_PASSWORD=hunter2 KAFKA_LOG_CLEANER_ENABLE=false \
                     KAFKA_NUM_PARTITONS=3 KAFKA_BROKER_RACK= KAFKA_MESSAGE_MAX_BYTES=5 CLUSTER_ID=hunter2 \
                     KAFKA_SSL_CLIENT_AUTH=none KAFKA_LISTENERS=PLAINTEXT://a.invalid:1 OUZEL_KAFKA=127.0.0.1:2";
    let said = remarks(&load(variables, None).expect("possible"));
    for (name, _) in variables.split(' ').filter_map(|pair| pair.split_once('=')) {
        assert_eq!(said.matches(name).count(), 1, "{name}: {said}");
    }
    assert!(!said.contains(SECRET) && said.contains("did you mean `num.partitions`"), "{said}");
}

#[test]
fn differences_that_an_operator_may_notice_get_a_warning() {
    for (variable, advice) in [
        ("KAFKA_AUTO_LEADER_REBALANCE_ENABLE=false", "`balance.enable`"),
        ("KAFKA_PORT=9095", "`listeners`"),
        ("KAFKA_CONFLUENT_SCHEMA_REGISTRY_URL=https://a:8081", "http:// URL"),
        ("KAFKA_CONFLUENT_SCHEMA_REGISTRY_URL=http://bob:hunter2@a:8081", "without credentials"),
    ] {
        let said = remarks(&load(variable, None).expect("possible"));
        assert!(said.contains("not applied as written") && said.contains(advice) && !said.contains(SECRET), "{said}");
    }
}

#[test]
fn a_node_starts_with_each_harmless_key_at_both_ends_of_kafkas_range() {
    // These contradict the default of another setting, or would be unsafe to change into a value that we support.
    let impossible = [
        "default.replication.factor=-2147483648",
        "group.consumer.heartbeat.interval.ms=2147483647",
        "group.consumer.session.timeout.ms=1",
        "group.max.session.timeout.ms=-2147483648",
        "group.min.session.timeout.ms=2147483647",
        "group.share.heartbeat.interval.ms=2147483647",
        "group.share.session.timeout.ms=1",
        "max.connections=0",
        "max.connections.per.ip=0",
    ];
    for key in KafkaKey::of_brokers().iter().filter(|key| key.protects.is_none()) {
        for value in key.extremes() {
            let line = format!("{}={value}", key.name);
            let outcome = load("", Some(&line));
            assert_eq!(outcome.is_err(), impossible.contains(&&*line), "{line}: {:?}", outcome.as_ref().err());
            let Ok(settings) = outcome else { continue };

            assert!(!remarks(&settings).contains("does not recognize"), "{line}");
            if matches!(key.treatment, Treatment::NoEffect { .. }) {
                let declared = settings.broker_config().expect("possible").cluster_settings.declared();
                assert_eq!(declared.get(key.name), Some(&value), "{line}");
            }
        }
    }
}

#[test]
fn a_number_outside_our_range_becomes_the_nearest_one_with_a_warning() {
    for (variable, key, expected, is_applied) in [
        ("KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS=0", "group.min.session.timeout.ms", "0", true),
        ("KAFKA_GROUP_MAX_SIZE=2147483647", "group.max.size", "10000", true),
        ("KAFKA_GROUP_MAX_SIZE=20000", "group.max.size", "10000", false),
        ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=-1", "group.initial.rebalance.delay.ms", "0", false),
        ("KAFKA_DELETE_TOPIC_ENABLE=False", "delete.topic.enable", "false", true),
    ] {
        let settings = load(variable, None).expect(variable);
        assert_eq!(settings.value(key).text, expected);
        assert_eq!(remarks(&settings).starts_with("Kafka settings applied"), is_applied, "{variable}");
    }
    load("KAFKA_NUM_PARTITIONS=0", None).expect_err("Kafka rejects it too");
}

#[test]
fn kafkas_keys_are_judged_by_the_table_and_not_by_the_words_in_their_names() {
    load("KAFKA_CONNECTION_FAILED_AUTHENTICATION_DELAY_MS=5 KAFKA_DELEGATION_TOKEN_EXPIRY_TIME_MS=5", None)
        .expect("neither protects anything");
    load("KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME=a.B", None).expect_err("the policy would be bypassed");
    let said = remarks(&load("KAFKA_NUM_IO_THREADS_MAX=1", None).expect("possible"));
    assert!(said.contains("does not recognize"), "{said}");
}

#[test]
fn a_properties_file_is_between_the_toml_file_and_the_variables() {
    let file = "num.partitions=2\nlog.retention.hours=1\nshards=1\nnum.io.threads=8\nhunter2\nlog.dirs=/a";
    let settings = load("KAFKA_NUM_PARTITIONS=3", Some(file)).expect("possible");
    let values = ["num.partitions", "log.retention.ms", "shards", "data_dir", "admin"];
    assert_eq!(values.map(|key| &*settings.value(key).text), ["3", "3600000", "1", "/a", "0.0.0.0:9191"]);
    assert!(settings.value("log.retention.ms").source.ends_with("server.properties:2"));
    let said = remarks(&settings);
    assert!(said.contains("num.io.threads") && !said.contains(SECRET), "{said}");
}

#[test]
fn a_variable_cannot_undo_the_protection_in_a_file_of_bitnami() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(directory.path().join("bitnami")).expect("a directory");
    let files = [directory.path().join("bitnami/server.properties")];
    let mapped = "listeners=IN://:1\nlistener.security.protocol.map=IN:SASL_PLAINTEXT";
    for (file, name, text, starts) in [
        (mapped, "KAFKA_CFG_LISTENERS", "PLAINTEXT://:1", false),
        (mapped, "KAFKA_CFG_LISTENERS", "IN://:1", true),
        ("listener.security.protocol.map=SSL:SSL", "KAFKA_CFG_LISTENERS", "PLAINTEXT://:1", true),
        ("authorizer.class.name=a", "KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true", false),
    ] {
        std::fs::write(&files[0], file).expect("a file");
        let mut said = Remarks::default();
        sources::collect(&files, &BTreeMap::from([(name.into(), text.into())]), &mut said).expect("readable");
        assert_eq!(said.or_refusal().is_ok(), starts, "{file} with {name}={text}");
    }
}

#[test]
fn all_refusals_come_at_once() {
    let file = "num.partitions=many\nlog.roll.hours=x\nlisteners=9092\nprocess.roles=controller\nssl.key.password=p\n\
                controller.quorum.voters=a\nnode.id=1\nbroker.id=2\ncreate.topics=a/b";
    let error = load("", Some(file)).expect_err("impossible").to_string();
    for line in [1, 2, 3, 4, 5, 6, 8, 9] {
        assert!(error.contains(&format!("server.properties:{line})")), "{line}: {error}");
    }
}

#[test]
fn a_default_replication_factor_of_two_is_only_applied_with_more_than_two_voters() {
    for (voters, is_applied) in [("1@a:9093,2@b:9093", false), ("1@a:9093,2@b:9093,3@c:9093", true)] {
        let variables =
            format!("KAFKA_NODE_ID=1 KAFKA_CONTROLLER_QUORUM_VOTERS={voters} KAFKA_DEFAULT_REPLICATION_FACTOR=2");
        let remarks = remarks(&load(&variables, None).unwrap());
        let line = remarks.lines().find(|line| line.contains("KAFKA_DEFAULT_REPLICATION_FACTOR")).unwrap();
        assert_eq!(line.starts_with("Kafka settings applied"), is_applied, "{remarks}");
    }
}
