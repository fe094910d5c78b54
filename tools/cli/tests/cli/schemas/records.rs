//! Records that `produce` encodes and `consume` decodes.

use serde_json::Value;

use super::fixture::{ADDRESS, COUNT_WITH_DEFAULT, FakeRegistry, Node, PARCEL, order};
use crate::common::{assert_refused, stdout_of, words};
use crate::terminal::Terminal;

const TEA: &str = "{\"item\":\"tea\"}\n";
/// The same in the wire format, with schema 1.
const RAW_TEA: &str = "\0\0\0\0\x01\x06tea\n";

/// Starts a node with the topics `orders` and `other`, and with schema 1 for the values of `orders`.
fn start() -> Node {
    let node = Node::start();
    node.stdout("topic create orders other --partitions 1");
    node.register("orders-value", &order(""));
    node
}

fn produce(node: &Node, line: &str, input: &str) {
    stdout_of(&node.broker.produce(&words(line), input));
}

/// Returns what a successful command shows on a terminal, up to a last record with the value `end`.
fn on_terminal(mut terminal: Terminal) -> String {
    let shown = terminal.wait_for("end\r\n");
    assert!(terminal.status().success(), "{shown}");
    shown.replace("\r\n", "\n")
}

#[test]
fn a_terminal_decodes_only_the_schemas_of_the_topics_own_subject() {
    let node = start();
    node.register("other-key", "\"int\"");
    node.stdout("schema delete orders-value");
    // These have another subject's id, an unknown id, and a payload that does not fit.
    let strangers = "\0\0\0\0\x02\x0e\n\0\0\0\0\x63x\n\0\0\0\0\x01\x01\nend\n";
    produce(&node, "orders", &[RAW_TEA, strangers].concat());
    let shown = |flags: &str| on_terminal(Terminal::start(node.command(&format!("consume orders -e -q {flags}"))));

    assert_eq!(shown(""), [TEA, strangers].concat());
    assert_eq!(shown("--raw"), [RAW_TEA, strangers].concat());
}

#[test]
fn a_terminal_is_told_once_that_there_is_no_registry_and_only_if_a_record_needs_it() {
    let node = start();
    let old_admin_port = FakeRegistry::start(Vec::new());
    produce(&node, "other", "plain\nend\n");
    produce(&node, "orders", &[RAW_TEA, "\0\0\0\0\x02x\nend\n"].concat());
    let shown = |topic: &str| {
        let mut command = node.command(&format!("consume {topic} -e -q"));
        command.env("OUZEL_ADMIN", old_admin_port.url.trim_start_matches("http://"));
        on_terminal(Terminal::start(command))
    };

    assert_eq!(shown("other"), "plain\nend\n");
    assert_eq!(old_admin_port.take_requests(), "");
    let orders = shown("orders");
    assert!(orders.contains(RAW_TEA) && orders.matches("warning: ").count() == 1, "{orders}");
}

#[test]
fn a_pipe_gets_raw_bytes_unless_the_user_asks() {
    let node = start();
    produce(&node, "orders --encode", TEA);
    produce(&node, &format!("other --encode --subject orders-value --schema-registry {}", node.url), TEA);

    for topic in ["orders", "other"] {
        assert_eq!(node.stdout(&format!("consume {topic} -e")), RAW_TEA);
        assert_eq!(node.stdout(&format!("consume {topic} -e --decode")), TEA);
        assert_eq!(node.stdout(&format!("consume {topic} -e --schema-registry {}", node.url)), TEA);
    }
    produce(&node, "orders", "\0\0\0\0\x63x\n");
    assert_refused(&node.run("consume orders -e --decode"), &["1 value could not be decoded"]);
}

#[test]
fn keys_are_encoded_tombstones_stay_and_a_line_that_does_not_fit_stops_the_input() {
    let node = start();
    node.register("orders-key", "\"int\"");
    let input = "7={\"item\":\"tea\"}\n8=\n9={\"item\":5}\n10={\"item\":\"jam\"}\n";
    let output = node.broker.produce(&words("orders --encode --encode-key -K = -Z"), input);
    assert_refused(&output, &["line 3", "orders-value", "item", "the 2 records before it were sent"]);
    assert_eq!(node.stdout("consume orders -e --decode -K = --null none"), "7={\"item\":\"tea\"}\n8=none\n");

    for (line, reason) in [
        ("other --encode", "subject other-value does not exist"),
        ("orders --encode --schema-version 2", "no version 2"),
        ("orders --encode --message Order", "only Protobuf"),
        ("orders --encode-key", "needs keys"),
        ("orders --encode-key --key alice", "double quotes; nothing was sent"),
        ("orders --subject orders-value", "--encode"),
    ] {
        assert_refused(&node.broker.produce(&words(line), TEA), &[reason]);
    }
}

#[test]
fn json_records_are_encoded_from_their_decoded_form_or_from_an_object() {
    let node = start();
    node.register("other-value", &order(COUNT_WITH_DEFAULT));
    produce(&node, "orders --key alice --encode", TEA);
    let replay = node.stdout("consume orders -e --decode --format json");
    produce(&node, "other --format json --encode", &(replay + "{\"value\":{\"item\":\"jam\"}}\n{\"value\":null}\n"));

    let expected = "alice={\"item\":\"tea\",\"count\":1}\n-={\"item\":\"jam\",\"count\":1}\n-=-\n";
    assert_eq!(node.stdout("consume other -e --decode -K = --null=-"), expected);
}

#[test]
fn any_message_of_a_protobuf_schema_with_references_can_be_encoded() {
    let node = start();
    node.write("address.proto", ADDRESS);
    node.write("parcel.proto", PARCEL);
    node.stdout("schema register address address.proto");
    node.stdout("schema register other-value parcel.proto --reference address.proto=address");
    let lines = [r#"{"to":{"city":"Osaka"}}"#, r#"{"text":"fragile"}"#];
    produce(&node, "other --encode", lines[0]);
    produce(&node, "other --encode --message Label", lines[1]);

    let parse = |line: &str| serde_json::from_str::<Value>(line).expect("JSON");
    assert_eq!(Vec::from_iter(node.stdout("consume other -e --decode").lines().map(parse)), lines.map(parse));
}
