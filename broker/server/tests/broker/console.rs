//! Tests the web console's HTTP endpoints on a real broker: how its files are served, that other sites cannot use it to
//! change topics or read records, and how records are shown and searched. The tests that need a browser are in
//! `ci/tests/console`.

use std::net::SocketAddr;
use std::path::Path;

use ouzel_broker::{BrokerConfig, RunningBroker, ShownSetting};
use ouzel_protocol::{BatchBuilder, Codec, Dialect, ErrorCode, TopicId};
use serde_json::{Value, json};

use crate::support::http::{self, HttpResponse};
use crate::support::{self, Client, directory};

const MIB: usize = 1024 * 1024;

fn start(data_dir: &Path) -> (RunningBroker, SocketAddr) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let setting = ShownSetting {
        key: "shards".to_owned(),
        value: "auto".to_owned(),
        effective: "2".to_owned(),
        source: "default".to_owned(),
        default: "auto".to_owned(),
        range: "1 to 128".to_owned(),
        explain: "how many".to_owned(),
        why: "one a core".to_owned(),
        warning: None,
    };
    let config = BrokerConfig { admin: Some(any), settings: vec![setting], ..support::config(data_dir, 2) };
    let broker = support::try_start(config).expect("the broker starts");
    let admin = broker.addresses().admin.expect("it has an admin server");
    (broker, admin)
}

fn records(admin: SocketAddr, location: &str, query: &str) -> HttpResponse {
    let path = format!("/api/v1/topics/{}/records?{query}", location.replace(' ', "/partitions/"));
    http::own_page(admin, "GET", &path, "")
}

fn shown(admin: SocketAddr, location: &str, query: &str) -> Value {
    let response = records(admin, location, query);
    assert_eq!(response.status, 200, "{location}?{query}: {}", response.body);
    response.json()
}

fn offsets(shown: &Value) -> Vec<u64> {
    shown["records"].as_array().expect("rows").iter().map(|row| row["offset"].as_u64().expect("an offset")).collect()
}

fn text(text: &str) -> Value {
    json!({ "bytes": text.len(), "text": text, "cut": false })
}

#[test]
fn a_setting_that_is_not_obeyed_has_a_warning_in_every_response() {
    let dir = directory();
    let (_broker, admin) = start(dir.path());
    let body = r#"{"topic": "orders", "configs": {"preallocate": "true"}}"#;
    let warnings = http::own_page(admin, "POST", "/api/v1/topics", body).json()["warnings"].clone();
    assert!(warnings["preallocate"].as_str().is_some_and(|text| text.starts_with("preallocate has no effect: ")));
    let changed = http::own_page(admin, "PATCH", "/api/v1/topics/orders", r#"{"partitions": 2}"#);
    assert_eq!(changed.json()["warnings"], warnings);
    assert_eq!(http::json(admin, "/api/v1/topics/orders")["warnings"], warnings);
    let settings = http::json(admin, "/api/v1/topics/orders/settings");
    for setting in settings["settings"].as_array().expect("a list") {
        assert_eq!(setting["warning"], warnings[setting["key"].as_str().expect("a key")]);
    }
}

#[test]
fn files_are_served_with_their_type_a_strict_policy_and_a_tag() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    let page = http::get(admin, "/");
    let linked = page.body.split('"').filter(|word| word.starts_with("/console/"));
    let types = [(".css", "text/css"), (".js", "text/javascript"), (".svg", "image/svg+xml")];
    let mut count = 0;
    for (path, content_type) in linked.map(|path| (path, types.iter().find(|(end, _)| path.ends_with(end)))) {
        let (_, content_type) = content_type.unwrap_or_else(|| panic!("{path} is of no known kind"));
        let file = http::get(admin, path);
        assert_eq!(file.status, 200, "{path}");
        assert!(file.head.contains(&format!("content-type: {content_type}")), "{path}: {}", file.head);
        count += 1;
    }
    assert!(count >= 3 && page.head.contains("content-type: text/html"), "{}", page.body);
    for part in
        ["content-security-policy: default-src 'self';", "frame-ancestors 'none'", "x-content-type-options: nosniff"]
    {
        assert!(page.head.contains(part), "{}", page.head);
    }
    assert!(!page.head.contains("unsafe-inline") && !page.body.contains("style="), "nothing is inline");
    let tag = page.head.split("etag: ").nth(1).and_then(|rest| rest.lines().next()).expect("a tag");
    let again =
        http::try_send(admin, "GET", "/", &[("Host", "ouzel"), ("If-None-Match", tag)], "").expect("a response");
    assert_eq!((again.status, again.body.as_str()), (304, ""));
    assert!(http::get(admin, "/api/v1/topics").head.contains("nosniff"));
}

#[test]
fn a_topic_is_created_and_deleted_as_with_the_native_protocol() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let body = r#"{"topic":"orders","partitions":3,"configs":{"segment.bytes":"2097152"}}"#;
    let created = http::own_page(admin, "POST", "/api/v1/topics", body);
    assert_eq!((created.status, &created.json()["created"]), (201, &true.into()), "{}", created.body);
    let described = client.describe("orders");
    assert_eq!(
        (described.partitions.len(), described.topic_id.to_string()),
        (3, created.json()["topic_id"].as_str().expect("an id").to_owned())
    );
    assert!(described.configs.iter().any(|(key, value, _)| key == "segment.bytes" && value == "2097152"));
    for (method, path, body, status, word) in [
        ("POST", "/api/v1/topics", body, 409, "orders"),
        ("POST", "/api/v1/topics", r#"{"topic":"no good"}"#, 400, "was not created"),
        ("POST", "/api/v1/topics", r#"{"topic":"a","configs":{"segment.bites":"1"}}"#, 400, "segment.bites"),
        ("POST", "/api/v1/topics", r#"{"topic":"a","replicas":1}"#, 400, "replicas"),
        ("POST", "/api/v1/topics", "topic=a", 400, "is invalid"),
        ("POST", "/api/v1/topics", "", 400, "is invalid"),
        ("DELETE", "/api/v1/topics/order", "{}", 404, "order"),
    ] {
        let refused = http::own_page(admin, method, path, body);
        assert_eq!(refused.status, status, "{method} {path} {body}: {}", refused.body);
        assert!(refused.body.contains(word) && refused.json()["why"].is_string(), "{}", refused.body);
    }
    let large = format!(r#"{{"topic":"{}"}}"#, "x".repeat(128 * 1024));
    // The server may respond before it has read the whole body, and the response may be lost with the connection.
    let headers = [("Host", "localhost"), ("X-Ouzel-Console", "1"), ("Content-Type", "application/json")];
    let response = http::try_send(admin, "POST", "/api/v1/topics", &headers, &large);
    assert!(response.is_none_or(|response| response.status == 413), "a body has a limit");
    assert_eq!(http::own_page(admin, "DELETE", "/api/v1/topics/orders", "{}").status, 200);
    assert_eq!(client.describe("orders").error, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(http::json(admin, "/api/v1/topics")["topics"], json!([]));
}

#[test]
fn pages_of_other_sites_change_nothing_and_see_no_record() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    client.created("orders", 1, &[]);
    let host = admin.to_string();
    let own = [("Host", host.as_str()), ("X-Ouzel-Console", "1"), ("Content-Type", "application/json")];
    let rebound = [("Host", "evil.example"), own[1], own[2]];
    let other_origin = [own[0], own[1], own[2], ("Origin", "http://evil.example")];
    let form = [own[0], ("Content-Type", "text/plain"), ("Origin", "http://evil.example")];
    for headers in [&rebound[..], &other_origin, &form, &own[..2], &[own[0], own[2]]] {
        for (method, path) in [
            ("DELETE", "/api/v1/topics/orders"),
            ("POST", "/api/v1/topics"),
            ("PATCH", "/api/v1/topics/orders"),
            ("POST", "/api/v1/topics/orders/records"),
            ("POST", "/api/v1/groups/readers/reset"),
            ("DELETE", "/api/v1/groups/readers"),
        ] {
            let outcome = http::try_send(admin, method, path, headers, r#"{"topic":"evil"}"#).expect("a response");
            assert_eq!(outcome.status, 403, "{method} with {headers:?}: {}", outcome.body);
        }
    }
    let send_with =
        |path: &str, headers: &[(&str, &str)]| http::try_send(admin, "GET", path, headers, "").expect("a response");
    let from_other_site = [own[0], ("Sec-Fetch-Site", "cross-site")];
    for path in [
        "cluster",
        "counters",
        "shards",
        "topics",
        "topics/orders",
        "topics/orders/partitions/0/records",
        "groups/readers",
        "cluster/groups",
        "cluster/history",
        "topics/orders/settings",
        "topics/orders/groups",
        "connections",
        "configuration",
    ] {
        let path = format!("/api/v1/{path}");
        for headers in [&rebound[..1], &other_origin, &from_other_site] {
            let outcome = send_with(&path, headers);
            assert_eq!(outcome.status, 403, "{path} with {headers:?}: {}", outcome.body);
        }
        assert!([200, 404].contains(&send_with(&path, &own[..1]).status), "{path}");
    }
    // Programs that only watch the broker may use any host name for it, but pages of other sites are refused.
    for path in ["/metrics", "/health", "/ready"] {
        let named = ("Host", "broker-1.example:9191");
        assert_eq!(send_with(path, &[named]).status, 200, "{path}");
        for page in [("Origin", "http://evil.example"), ("Sec-Fetch-Site", "cross-site")] {
            assert_eq!(send_with(path, &[named, page]).status, 403, "{path} with {page:?}");
        }
    }
    let preflight = http::try_send(admin, "OPTIONS", "/api/v1/topics/orders", &other_origin, "").expect("a response");
    assert!(!preflight.head.contains("access-control-allow"), "{}", preflight.head);
    assert_eq!(http::json(admin, "/api/v1/topics")["topics"].as_array().map(Vec::len), Some(1));
}

#[test]
fn records_of_both_dialects_and_all_codecs_are_shown_with_key_headers_and_time() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 1, &[]);
    let mut expected = Vec::new();
    for dialect in [Dialect::Kafka2, Dialect::Native] {
        for codec in Codec::ALL {
            let mut builder = BatchBuilder::new(dialect, codec, None);
            let headers: [(&str, Option<&[u8]>); 3] = [("trace", Some(b"1")), ("trace", Some(b"2")), ("none", None)];
            builder.push(1_764_000_000_000, Some(b"k"), Some("<script>ü</script>".as_bytes()), &headers);
            builder.push(1_764_000_000_001, None, Some(b"\x00\xff"), &[]);
            builder.push(1_764_000_000_002, Some(b""), None, &[]);
            let Ok(batch) = builder.build() else {
                assert_eq!(dialect, Dialect::Native, "{codec:?}");
                continue;
            };
            let result = client.produce(-1, &[(topic_id, 0, &batch)]).remove(0);
            if result.error == ErrorCode::None {
                expected.push(result.base_offset.0);
            }
        }
    }
    assert!(expected.len() >= 7, "five codecs of one dialect and two of the other: {expected:?}");
    let shown = shown(admin, "orders 0", "limit=100");
    let rows = shown["records"].as_array().expect("rows");
    assert_eq!(rows.len(), 3 * expected.len());
    for (batch, first) in rows.chunks(3).zip(expected) {
        assert_eq!(batch[0]["offset"], first);
        assert_eq!(batch[0]["timestamp"], 1_764_000_000_000_i64);
        assert_eq!((&batch[0]["key"], &batch[0]["value"]), (&text("k"), &text("<script>ü</script>")));
        let headers = json!([
            { "key": text("trace"), "value": text("1") },
            { "key": text("trace"), "value": text("2") },
            { "key": text("none"), "value": null },
        ]);
        assert_eq!((&batch[0]["headers"], &batch[0]["headers_left_out"]), (&headers, &0.into()));
        assert_eq!((&batch[1]["key"], &batch[1]["value"]["hex"]), (&Value::Null, &"00ff".into()));
        assert_eq!((&batch[2]["key"], &batch[2]["value"]), (&text(""), &Value::Null));
    }
}

#[test]
fn records_are_read_from_an_offset_or_a_time_and_page_by_page() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 2, &[]);
    for part in 0..10 {
        let values: Vec<String> = (0..10).map(|number| (part * 10 + number).to_string()).collect();
        client.produced(topic_id, 1, &values.iter().map(String::as_str).collect::<Vec<_>>());
    }
    let all = shown(admin, "orders 1", "limit=500");
    assert_eq!(offsets(&all), (0..100).collect::<Vec<_>>());
    let marks = |shown: &Value| {
        ["log_start_offset", "end_offset", "next_offset"].map(|name| shown[name].as_u64().expect("an offset"))
    };
    assert_eq!(marks(&all), [0, 100, 100]);
    assert_eq!(offsets(&shown(admin, "orders 1", "from=latest&limit=7")), (93..100).collect::<Vec<_>>());
    assert_eq!(offsets(&shown(admin, "orders 1", "from=latest&limit=500")).len(), 100);
    // The timestamps of each batch are 1000 to 1009.
    assert_eq!(offsets(&shown(admin, "orders 1", "timestamp=1003&limit=2")), [3, 4]);
    assert_eq!(offsets(&shown(admin, "orders 1", "timestamp=5000")), [0_u64; 0]);
    let mut at = 0;
    let mut seen = Vec::new();
    while at < 100 {
        let part = shown(admin, "orders 1", &format!("offset={at}&limit=13"));
        seen.extend(offsets(&part));
        at = part["next_offset"].as_u64().expect("an offset");
    }
    assert_eq!(seen, (0..100).collect::<Vec<_>>());
    let end = shown(admin, "orders 1", "offset=100");
    assert_eq!((offsets(&end), marks(&end)), (vec![], [0, 100, 100]));
    assert_eq!(marks(&shown(admin, "orders 0", "from=latest")), [0, 0, 0]);
    for (location, query, status) in [
        ("orders 1", "offset=101", 400),
        ("orders 1", "offset=-1", 400),
        ("orders 1", "limit=501", 400),
        ("orders 1", "form=latest", 400),
        ("orders 1", "from=latest&offset=1", 400),
        ("orders 2", "", 404),
        ("nothing 0", "", 404),
    ] {
        let refused = records(admin, location, query);
        assert_eq!(refused.status, status, "{location}?{query}: {}", refused.body);
        assert!(refused.json()["what"].is_string() && refused.json()["why"].is_string(), "{}", refused.body);
    }
}

#[test]
fn a_search_ignores_case_and_scans_a_bounded_part_for_each_response() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 1, &[]);
    client.produced(topic_id, 0, &["Grüne Äpfel", "a+b", "grüne äpfel", "pears"]);
    for (query, expected) in [
        ("search=NE+%C3%84", &[0, 2][..]),
        ("search=%2B", &[1]),
        ("search=pfel&end=2", &[0]),
        ("since=1001&until=1002", &[1, 2]),
        ("end=0", &[]),
    ] {
        assert_eq!(offsets(&shown(admin, "orders 0", query)), expected, "{query}");
    }
    for _ in 0..8 {
        client.produced(topic_id, 0, &[&"x".repeat(MIB / 2)]);
    }
    let part = shown(admin, "orders 0", "search=nowhere");
    assert!(part["scanned"] == part["next_offset"] && part["scanned"].as_u64() < Some(12), "{part}");
}

#[test]
fn a_search_finds_the_names_and_values_of_headers() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 1, &[]);
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    for header in [("trace", Some(&b"4BF9"[..])), ("trace", None), ("tenant", Some(&b"4bf9"[..]))] {
        builder.push(1000, None, None, &[("first", None), header]);
    }
    let batch = builder.build().expect("a legal batch");
    assert_eq!(client.produce(-1, &[(topic_id, 0, &batch)]).remove(0).error, ErrorCode::None);
    for (search, expected) in [("trace", &[0, 1][..]), ("4bf9", &[0, 2]), ("trace%3D4bf", &[0]), ("other", &[])] {
        assert_eq!(offsets(&shown(admin, "orders 0", &format!("search={search}"))), expected, "{search}");
    }
}

#[test]
fn a_reset_of_a_partition_needs_its_topic() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    let body = r#"{"partition": 0, "to": "earliest", "dry_run": true}"#;
    let response = http::own_page(admin, "POST", "/api/v1/groups/readers/reset", body);
    assert_eq!((response.status, &response.json()["what"]), (400, &json!("a partition was specified without a topic")));
}

fn produce(client: &mut Client, topic_id: TopicId, codec: Codec, values: &[&[u8]]) {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, codec, None);
    values.iter().for_each(|value| builder.push(1000, None, Some(value), &[]));
    let batch = builder.build().expect("a legal batch");
    let result = client.produce(-1, &[(topic_id, 0, &batch)]).remove(0);
    assert_eq!(result.error, ErrorCode::None);
}

#[test]
fn a_response_is_bounded_even_for_large_and_highly_compressed_records() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("large", 1, &[("max.message.bytes", "8388608")]);
    // JSON needs two characters for each quote.
    let quotes = vec![b'"'; 300 * 1024];
    produce(&mut client, topic_id, Codec::None, &[&quotes[..]; 8]);
    // Some random bytes, because the broker refuses records that are compressed too well.
    let mut bomb = vec![0; 20 * MIB];
    bomb.iter_mut().step_by(256).for_each(|byte| *byte = rand::random());
    produce(&mut client, topic_id, Codec::Zstd, &[&bomb]);
    produce(&mut client, topic_id, Codec::None, &[b"behind it"]);
    let short = shown(admin, "large 0", "limit=8");
    assert_eq!(offsets(&short), (0..8).collect::<Vec<_>>());
    assert_eq!(
        (&short["records"][0]["value"]["cut"], &short["records"][0]["value"]["bytes"]),
        (&true.into(), &quotes.len().into())
    );
    let mut at = 0;
    let mut seen = 0;
    while at < 8 {
        let response = records(admin, "large 0", &format!("offset={at}&limit=500&record_bytes=458752"));
        assert!(response.body.len() < MIB + 1024, "{} bytes", response.body.len());
        let part = response.json();
        seen += part["records"]
            .as_array()
            .expect("rows")
            .iter()
            .filter(|row| row["value"]["bytes"] == quotes.len())
            .count();
        at = part["next_offset"].as_u64().expect("an offset");
    }
    assert_eq!(seen, 8);
    let bomb = shown(admin, "large 0", "offset=8");
    assert!(bomb["records"][0]["unreadable"].is_string() && bomb["records"][0]["offset"] == 8, "{bomb}");
    assert_eq!(bomb["records"][1]["value"], text("behind it"));
}

#[test]
fn the_memory_of_shown_records_is_released() {
    let directory = directory();
    let (broker, admin) = start(directory.path());
    let mut client = Client::connect(broker.addresses().native);
    let topic_id = client.created("orders", 1, &[]);
    let value = "x".repeat(512 * 1024);
    for _ in 0..4 {
        client.produced(topic_id, 0, &[&value]);
    }
    // If the memory were not released, these records would exceed the shard's memory for records in responses.
    for _ in 0..40 {
        assert_eq!(offsets(&shown(admin, "orders 0", "limit=2")), [0, 1]);
    }
    let memory_bytes = |shards: &Value| {
        shards["shards"]
            .as_array()
            .map(|shards| shards.iter().filter_map(|shard| shard["memory"]["connection_bytes"].as_u64()).sum::<u64>())
    };
    while memory_bytes(&http::json(admin, "/api/v1/shards")).is_none_or(|bytes| bytes >= value.len() as u64) {}
}

#[test]
fn settings_are_shown_with_their_value_and_source() {
    let directory = directory();
    let (_broker, admin) = start(directory.path());
    let shown = http::own_page(admin, "GET", "/api/v1/configuration", "").json();
    let setting = &shown["settings"][0];
    assert_eq!(
        (&setting["key"], &setting["value"], &setting["effective"], &setting["source"]),
        (&"shards".into(), &"auto".into(), &"2".into(), &"default".into())
    );
}
