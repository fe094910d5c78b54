//! Tests of the admin server of a real broker: health, readiness and the JSON API. Requests to the admin server must
//! not disturb producers and consumers.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use ouzel_admin::AdminServer;
use ouzel_broker::{Broker, BrokerConfig, ClientLimits, DeclaredTopic, RunningBroker};
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::kafka::{
    FindCoordinatorRequest, FindCoordinatorResponse, JoinGroupRequest, JoinGroupResponse, JoinProtocol, KafkaError,
    SyncAssignment, SyncGroupRequest, SyncGroupResponse,
};

use crate::support::http::{self, Metrics};
use crate::support::kafka::KafkaClient;
use crate::support::{self, Client, directory, numbered};

/// More connections than the admin server keeps open at once.
const IDLE_COUNT: usize = 1000;

fn with_admin(data_dir: &Path) -> BrokerConfig {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut config = BrokerConfig { admin: Some(any), kafka: Some(any), ..support::config(data_dir, 2) };
    config.cluster_settings.set_number(ClusterKey::RebalanceDelayMs, 0);
    config
}

fn start(data_dir: &Path) -> (RunningBroker, SocketAddr) {
    let broker = support::try_start(with_admin(data_dir)).expect("the broker starts");
    let admin = broker.addresses().admin.expect("it has an admin server");
    (broker, admin)
}

#[test]
fn the_broker_is_ready_only_between_its_recovery_and_its_stop() {
    let directory = directory();
    // Recovery begins after this closure has returned.
    let started = Broker::start(with_admin(directory.path()), |sockets, config, handle| {
        let admin = sockets.admin[0].local_addr()?;
        let server = AdminServer::start(sockets, config, handle)?;
        let first = http::get(admin, "/ready");
        assert_eq!(first.status, 503, "{}", first.body);
        assert!(first.json()["why"].as_str().is_some_and(|why| why.contains("is recovering")), "{}", first.body);
        Ok(server)
    });

    let broker = started.expect("the broker starts");
    let admin = broker.addresses().admin.expect("it has an admin server");
    assert_eq!(http::get(admin, "/ready").status, 200);
    assert_eq!(http::get(admin, "/health").status, 200);
    assert_eq!(Metrics::scrape(admin).sum("ouzel_ready", &[]), Some(1.0));
    broker.stop().expect("a clean stop");
    assert!(http::try_request(admin, "GET", "/ready").is_none(), "the server ends with the broker");
}

#[test]
fn a_declared_topic_that_is_refused_keeps_the_node_from_being_ready() {
    let directory = directory();
    let topics = DeclaredTopic::parse_list("wide:10000,narrow:2").expect("valid");
    // This memory holds about 8,000 partitions.
    let config = BrokerConfig { topics, memory_bytes_max: 32 << 20, ..with_admin(directory.path()) };
    let broker = support::try_start(config).expect("it starts");
    let admin = broker.addresses().admin.expect("it has an admin server");
    let ready = http::get(admin, "/ready");
    assert!(ready.status == 503 && ready.body.contains("declared topics"), "{}", ready.body);
    assert_eq!(["wide", "narrow"].map(|name| http::get(admin, &format!("/api/v1/topics/{name}")).status), [404, 200]);
}

#[test]
fn an_ended_shard_is_reported_and_the_other_one_is_still_shown() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let before = Metrics::scrape(admin);
    assert_eq!(before.sum("ouzel_shard_up", &[]), Some(2.0));
    broker.fail_shard(1);
    while http::get(admin, "/ready").status == 200 {}
    let ready = http::get(admin, "/ready");
    assert_eq!((ready.status, ready.json()["why"].clone()), (503, "shard 1 is not running".into()));
    let health = http::get(admin, "/health");
    assert_eq!((health.status, health.json()["shards"][1]["state"].clone()), (503, "silent".into()));
    let after = Metrics::scrape(admin);
    assert_eq!(after.sum("ouzel_shard_up", &[("shard", "0")]), Some(1.0));
    assert_eq!(after.sum("ouzel_shard_up", &[("shard", "1")]), Some(0.0));
    assert_eq!(after.sum("ouzel_ready", &[]), Some(0.0), "as /ready says");
    assert!(after.sum("ouzel_partitions", &[("shard", "0")]).is_some());
    assert_eq!(after.sum("ouzel_partitions", &[("shard", "1")]), None);
    let commits = |metrics: &Metrics| metrics.count("ouzel_journal_write_seconds", &[]);
    assert!(commits(&after) >= commits(&before), "what is summed over shards does not fall");
}

#[test]
fn the_health_check_fails_while_clients_wait_for_memory() {
    let directory = directory();
    // These timeouts are never reached, so the shortage lasts until the greedy clients end.
    let never_ms = 3_600_000;
    let clients = ClientLimits { shortage_ms: never_ms, wait_ms: never_ms, ..ClientLimits::default() };
    let broker = support::try_start(BrokerConfig { clients, shards: 1, ..with_admin(directory.path()) });
    let broker = broker.expect("the broker starts");
    let admin = broker.addresses().admin.expect("it has an admin server");
    assert_eq!(http::get(admin, "/health").status, 200);
    let request = FindCoordinatorRequest { coordinator_keys: ["g"; 1_000].into_iter().collect(), ..Default::default() };
    // One address alone would leave a reserve.
    let mut greedy: Vec<KafkaClient> = (1..=24).map(|host| KafkaClient::connect_from(&broker, host)).collect();
    for client in &mut greedy {
        for _ in 0..60 {
            client.send(4, &request);
        }
    }
    // The unread responses use up the memory of small requests, so that other clients have to wait for it. Three
    // failed checks in a row rule out that the shard was only busy.
    while (0..3).any(|_| http::get(admin, "/health").status == 200) {}
    let health = http::get(admin, "/health");
    assert_eq!((health.status, health.json()["shards"][0]["state"].clone()), (503, "silent".into()));
    assert_eq!(http::get(admin, "/ready").status, 200, "it runs, and its listeners are open");
    drop(greedy);
    while http::get(admin, "/health").status != 200 {}
    broker.stop().expect("a clean stop");
}

#[test]
fn the_json_api_agrees_with_the_native_protocol_on_topics_shards_and_connections() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let (mut client, _) = Client::hello(broker.addresses().native);
    let topic_id = client.created("orders", 4, &[("segment.bytes", "2097152")]);
    client.produced(topic_id, 3, &["a", "b", "c"]);

    let topics = http::json(admin, "/api/v1/topics");
    assert_eq!(topics["topics"][0]["topic"], "orders");
    assert_eq!((&topics["topics"][0]["partitions"], &topics["left_out"]), (&4.into(), &0.into()));
    let shown = http::json(admin, "/api/v1/topics/orders");
    let described = client.describe("orders");
    assert_eq!(
        (&shown["topic_id"], &shown["configs"]["segment.bytes"]),
        (&topic_id.to_string().into(), &"2097152".into())
    );
    for (shown, described) in shown["partitions"].as_array().expect("rows").iter().zip(&described.partitions) {
        assert_eq!(shown["partition"], described.index.0);
        assert_eq!(shown["shard"], described.shard.0);
        assert_eq!(shown["leader_epoch"], described.leader_epoch.0);
        assert_eq!(shown["end_offset"], described.end_offset.0);
        assert_eq!(shown["bytes"], described.bytes);
        assert_eq!(shown["state"], described.state.as_str());
    }
    assert_eq!(shown["partitions"][3]["end_offset"], 3);

    let cluster = http::json(admin, "/api/v1/cluster");
    assert_eq!(cluster["partitions"], 4);
    assert_eq!(cluster["nodes"][0]["addresses"]["admin"], admin.to_string());
    let listeners = cluster["nodes"][0]["listeners"].as_array().expect("a list");
    let listener = listeners.iter().find(|listener| listener["listener"] == "admin").expect("the admin listener");
    assert_eq!((&listener["bound"], &listener["port"]), (&admin.to_string().into(), &admin.port().into()));

    let shards = http::json(admin, "/api/v1/shards");
    assert_eq!(shards["shards"][1]["queues"]["produce"], 0);
    assert!(shards["shards"][0]["journal"]["bytes_max"].as_u64().is_some_and(|bytes| bytes > 0));

    let connections = http::json(admin, "/api/v1/connections");
    let rows = connections["connections"].as_array().expect("rows");
    let own = client.stream().local_addr().expect("connected").to_string();
    let row = rows.iter().find(|row| row["peer"] == own).expect("the client's connection is there");
    assert_eq!((&row["protocol"], &row["client"]), (&"native".into(), &"test".into()));
}

/// Creates a classic group with one member. The member is its own leader and assigns itself these bytes.
fn join_with(client: &mut KafkaClient, group_id: &str, assignment: &[u8]) {
    let request = FindCoordinatorRequest {
        coordinator_keys: [group_id].into_iter().collect(),
        ..FindCoordinatorRequest::default()
    };
    let response = client.ask(4, &request);
    let found = response.decode::<FindCoordinatorResponse<'_>>().coordinators;
    assert!(found.iter().all(|result| result.error_code == KafkaError::NONE));
    let mut member_id = String::new();
    let mut generation_id = -1;
    // The response to the first join is an error with the member id for the second join.
    for error in [KafkaError::MEMBER_ID_REQUIRED, KafkaError::NONE] {
        let request = JoinGroupRequest {
            group_id,
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            member_id: &member_id,
            protocol_type: "consumer",
            protocols: [JoinProtocol { name: "range", metadata: b"\0\0\0\0\0\0" }].into_iter().collect(),
            ..JoinGroupRequest::default()
        };
        let response = client.ask(9, &request);
        let response: JoinGroupResponse<'_> = response.decode();
        assert_eq!(response.error_code, error);
        (member_id, generation_id) = (response.member_id.to_owned(), response.generation_id);
    }
    let request = SyncGroupRequest {
        group_id,
        generation_id,
        member_id: &member_id,
        protocol_type: Some("consumer"),
        protocol_name: Some("range"),
        assignments: [SyncAssignment { member_id: &member_id, assignment }].into_iter().collect(),
        ..SyncGroupRequest::default()
    };
    let response = client.ask(5, &request);
    assert_eq!(response.decode::<SyncGroupResponse<'_>>().error_code, KafkaError::NONE);
}

#[test]
fn a_member_with_very_many_partitions_is_shown_truncated_and_delays_no_request() {
    const TOPICS: u16 = 4;
    const PARTITIONS: u32 = 65_536;
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut assignment = [&0_u16.to_be_bytes()[..], &u32::from(TOPICS).to_be_bytes()].concat();
    for topic in 0..TOPICS {
        assignment.extend([&2_u16.to_be_bytes()[..], format!("{topic:02}").as_bytes()].concat());
        assignment.extend(PARTITIONS.to_be_bytes());
        assignment.extend((0..PARTITIONS).flat_map(u32::to_be_bytes));
    }
    let mut client = KafkaClient::connect(&broker);
    join_with(&mut client, "greedy", &assignment);
    let group = http::json(admin, "/api/v1/groups/greedy");
    let rows = group["offsets"].as_array().expect("rows");
    assert_eq!((rows.len(), &group["left_out"]), (10_000, &0.into()));
    assert!(rows.iter().all(|row| row["member"] == group["members"][0]["member"] && row["topic"] == "00"));
    let assigned = &group["members"][0]["assignment"];
    assert_eq!(assigned.as_array().map(Vec::len), Some(1));
    assert_eq!(assigned[0]["partitions"].as_array().map(Vec::len), Some(10_000));
    assert_eq!(group["members_left_out"], u32::from(TOPICS) * PARTITIONS - 10_000);
}

#[test]
fn a_request_for_a_missing_thing_is_refused_with_its_name_and_a_reason() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    for (method, path, status) in [
        ("GET", "/api/v1/topics/nothing", 404),
        ("GET", "/api/v1/groups/nobody%20here", 404),
        ("GET", "/api/v1/groups/%FF", 400),
        ("GET", "/api/v1/topics/%FF", 400),
        ("GET", "/api/v1/topics/orders/partitions/abc/records", 400),
        ("GET", "/api/v1/topics/orders/partitions/-1/records", 400),
        ("GET", "/api/v2", 404),
        ("GET", "/metrics/more", 404),
        ("POST", "/metrics", 405),
        ("PUT", "/api/v1/groups/nobody", 405),
        ("DELETE", "/api/v1/groups/nobody", 403),
        ("DELETE", "/api/v1/topics/nothing", 403),
    ] {
        let response = http::try_request(admin, method, path).expect("a response");
        assert_eq!(response.status, status, "{method} {path}");
        let refusal = response.json();
        for part in ["what", "why"] {
            assert!(refusal[part].as_str().is_some_and(|text| !text.is_empty()), "{method} {path}: {}", response.body);
        }
    }
}

#[test]
fn a_body_that_breaks_off_is_not_called_too_large() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    for body in ["Content-Length: 100\r\n\r\n{", "Transfer-Encoding: chunked\r\n\r\nno length\r\n"] {
        let mut stream = http::connect(admin);
        write!(stream, "POST /api/v1/topics HTTP/1.1\r\nHost: {admin}\r\n{body}").expect("it reads");
        stream.shutdown(std::net::Shutdown::Write).expect("a socket");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.contains("\"what\":\"the request body is incomplete\""),
            "{response}"
        );
    }
}

#[test]
fn garbage_ends_its_connection_and_nothing_else() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let endless = [b"GET / HTTP/1.1\r\nX: ".to_vec(), vec![b'x'; 64 * 1024]].concat();
    let many = [b"GET / HTTP/1.1\r\n".to_vec(), b"A: b\r\n".repeat(2000), b"\r\n".to_vec()].concat();
    let cases: [&[u8]; 6] = [
        b"\0\xff\xfe not http\r\n\r\n",
        b"GET /metrics HTTP/7.3\r\n\r\n",
        b"\r\n\r\n\r\n\r\n",
        b"GET",
        &endless,
        &many,
    ];
    for garbage in cases {
        let mut stream = http::connect(admin);
        // The server may close the connection before it has read everything.
        let _ = stream.write_all(garbage);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response).into_owned();
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 4"), "{response}");
    }
    assert_eq!(http::get(admin, "/health").status, 200);
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 1, &[]);
    assert_eq!(client.produced(topic_id, 0, &["a"]), 0);
}

#[test]
fn a_thousand_idle_connections_block_neither_data_nor_scrapes() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 2, &[]);
    let mut idle: Vec<_> = (0..IDLE_COUNT).map(|_| http::connect(admin)).collect();
    let values: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    for (offset, value) in (0..).zip(&values) {
        assert_eq!(client.produced(topic_id, 1, &[value]), offset);
    }
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    assert_eq!(client.read_all(topic_id, 1, 0), numbered(0, &values));
    let metrics = Metrics::scrape(admin);
    assert_eq!(metrics.sum("ouzel_topic_records_in_total", &[("topic", "orders")]), Some(100.0));
    assert!(metrics.sum("ouzel_connections", &[]).is_some_and(|open| open < 10.0), "they are not the clients'");
    // The server accepted all of these connections before the scrape, so it has already closed those beyond its limit.
    let is_open = |stream: &mut TcpStream| {
        stream.set_nonblocking(true).expect("a socket");
        matches!(stream.read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
    };
    let open_count = idle.iter_mut().map(is_open).filter(|is_open| *is_open).count();
    assert!(open_count < IDLE_COUNT / 2, "{open_count} of {IDLE_COUNT} that ask nothing are open");
}

#[test]
fn a_start_reports_that_the_admin_port_is_in_use() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    let other = support::directory();
    let config = BrokerConfig { admin: Some(admin), ..with_admin(other.path()) };
    let refusal = support::try_start(config).expect_err("the port is taken").to_string();
    assert!(refusal.starts_with(&format!("admin address {admin} is in use")), "{refusal}");
}
