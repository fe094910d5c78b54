//! Schemas that make a decoder panic, loop or allocate without end. Each costs one value, and the broker goes on.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::get;
use crate::common::{Broker, assert_refused, directory, stderr_of, stdout_of, words};

/// The descriptor of `message M { repeated E f = 1; message E { option map_entry = true; } }`, as Base64.
const MAP_WITHOUT_FIELDS: &str = "Ih0KAU0SDwoBZhgBIAMoCzIELk0uRRoHCgFFOgI4AWIGcHJvdG8z";

/// Returns the URL of a registry with these schemas. Their ids begin at 1.
fn registry(schemas: Vec<Value>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let id: usize = head[0].split(['/', '?', ' ']).find_map(|word| word.parse().ok()).expect("an id");
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", schemas[id - 1]).expect("the broker reads");
        }
    });
    url
}

fn avro(schema: &Value) -> Value {
    json!({ "schema": schema.to_string() })
}

/// Returns a record type whose default value has 2 to the power of `levels` leaves.
fn doubling(levels: u32) -> Value {
    let field = |name: &str, kind: Value| json!({ "name": name, "type": kind, "default": {} });
    let fields = match levels {
        0 => json!([]),
        _ => json!([field("a", doubling(levels - 1)), field("b", format!("R{}", levels - 1).into())]),
    };
    json!({ "type": "record", "name": format!("R{levels}"), "fields": fields })
}

fn start(data_dir: &Path, schemas: Vec<Value>) -> Broker {
    let setting = format!("schema.registry.url={}", registry(schemas));
    let broker = Broker::start(data_dir, &["--shards", "1", "--set", &setting]);
    broker.stdout(&["topic", "create", "t", "--partitions", "1"]);
    broker
}

/// Stores a value, and returns it as the console gets it.
fn shown(broker: &Broker, id: u8, payload: &str) -> Value {
    stdout_of(&broker.produce(&["t"], &format!("\0\0\0\0{}{payload}\n", char::from(id))));
    let offset =
        super::json(broker, "/api/v1/topics/t")["partitions"][0]["end_offset"].as_u64().expect("an offset") - 1;
    super::json(broker, &format!("/api/v1/topics/t/partitions/0/records?offset={offset}"))["records"][0]["value"].take()
}

/// Returns the children of the broker.
fn decoders(broker: &Broker) -> Vec<Pid> {
    let is_child = |pid: &i32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.contains(&format!("\nPPid:\t{}\n", broker.pid()))
    };
    let names = std::fs::read_dir("/proc").expect("processes").flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.parse().ok()).filter(is_child).filter_map(Pid::from_raw).collect()
}

#[test]
fn a_hostile_schema_costs_only_the_values_that_use_it() {
    let hostile =
        [(json!({ "schemaType": "PROTOBUF", "schema": MAP_WITHOUT_FIELDS }), "\0"), (avro(&doubling(30)), "")];
    let directory = directory();
    let schemas = [avro(&json!("int"))].into_iter().chain(hostile.iter().map(|(schema, _)| schema.clone()));
    let broker = start(directory.path(), schemas.collect());
    for (id, (schema, payload)) in (2..).zip(&hostile) {
        let value = shown(&broker, id, payload);
        assert!(value["schema"]["error"].is_string(), "{schema}: {value}");
        assert_eq!(shown(&broker, 1, "\x0e")["text"], "7");
    }
    assert_eq!(decoders(&broker).len(), 1);
    broker.stop();
}

#[test]
fn consume_decodes_keys_and_values_and_outlives_a_hostile_schema() {
    let order = json!({ "type": "record", "name": "Order", "fields": [{ "name": "item", "type": "string" }] });
    let hostile = json!({ "schemaType": "PROTOBUF", "schema": MAP_WITHOUT_FIELDS });
    let url = registry(vec![avro(&json!("int")), avro(&order), hostile]);
    let directory = directory();
    let broker = Broker::start(directory.path(), &["--shards", "1"]);
    broker.stdout(&words("topic create t copy"));
    let lines = "\0\0\0\0\x01\x0e=\0\0\0\0\x02\x06tea\na=plain\nb=\0\0\0\0\x03\0\nc=\0\0\0\0\x01\x10\n";
    stdout_of(&broker.produce(&words("t -K ="), lines));
    let consume = |flags: &str| broker.run(&words(&format!("consume t -e --schema-registry {url} {flags}")));

    let all = consume("-K =");
    assert_refused(&all, &["1 value could not be decoded"]);
    assert!(stderr_of(&all).contains("offset 2: the value with schema 3"), "{}", stderr_of(&all));
    assert_eq!(all.stdout, b"7={\"item\":\"tea\"}\na=plain\nb=\0\0\0\0\x03\0\nc=8\n");

    let line = stdout_of(&consume("-n 1 -f json"));
    let record: Value = serde_json::from_str(&line).expect("an object");
    assert_eq!((&record["key_decoded"], &record["value_decoded"]), (&json!(7), &json!({ "item": "tea" })));
    stdout_of(&broker.produce(&words("copy -f json"), &line));
    assert_eq!(broker.stdout(&words("consume copy -e")), "\0\0\0\0\x02\x06tea\n");

    let secret = broker.run(&words("consume t --schema-registry http://a:hunter2/x@registry"));
    assert_refused(&secret, &["--schema-registry"]);
    assert!(!stderr_of(&secret).contains("hunter2"));
}

#[test]
fn a_decoder_that_hangs_is_replaced_and_holds_up_neither_health_nor_the_stop() {
    let directory = directory();
    let broker = start(directory.path(), vec![avro(&json!("int"))]);
    let stop_decoder = || {
        assert_eq!(shown(&broker, 1, "\x0e")["text"], "7");
        let [decoder] = decoders(&broker)[..] else { panic!("the broker has not exactly one child") };
        kill_process(decoder, Signal::STOP).expect("it runs");
    };
    stop_decoder();
    assert_eq!(shown(&broker, 1, "\x0e")["schema"]["error"], "the parser took more than 2s");
    stop_decoder();
    get(&broker, "/health");
    broker.stop();
}

#[test]
fn a_decoder_has_a_limit_on_its_memory_and_is_within_it() {
    let directory = directory();
    let broker = start(directory.path(), vec![avro(&json!("int"))]);
    assert_eq!(shown(&broker, 1, "\x0e")["text"], "7");
    let number = |file: &str, label: &str| -> u64 {
        let text =
            std::fs::read_to_string(format!("/proc/{}/{file}", decoders(&broker)[0].as_raw_pid())).expect("text");
        let rest = text.split_once(label).expect("the label").1;
        rest.split_whitespace().next().and_then(|word| word.parse().ok()).expect("a number")
    };
    // The limit applies only to new mappings. An allocator that has mapped more before would evade it.
    assert_eq!(number("limits", "Max data size"), 128 << 20);
    assert!(number("status", "VmData:") << 10 < 128 << 20);
}
