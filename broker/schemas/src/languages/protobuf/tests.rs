use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::*;
use crate::{Import, SchemaType};

/// A file in our own layout that uses every feature of proto2.
const PROTO2: &str = r#"syntax = "proto2";
package shop;

import public "google/protobuf/descriptor.proto";
import weak "google/type/date.proto";

option (.shop.owners) = "b";
option (.shop.owners) = "a";
option java_package = "shop \"ü\"\012";
option optimize_for = CODE_SIZE;

extend .google.protobuf.FileOptions {
  repeated string owners = 50000;
}
extend .google.protobuf.FieldOptions {
  optional .shop.Rule rule = 50000;
}
message Rule {
  extensions 100 to 199, 500 to max;
  optional double min = 1 [default = -inf];
  repeated .shop.Size sizes = 2 [packed = true];
  map<int32, .shop.Rule> by_age = 3;
  optional group Note = 4 {
    optional bytes text = 1 [default = "\000\377\\"];
  }
}
message Order {
  option deprecated = true;
  reserved 9, 20 to 29;
  reserved "old", "older";
  required sint64 id = 2 [default = -7, json_name = "ID"];
  optional .shop.Size size = 1 [(.shop.rule) = { min: -1.5, sizes: [BIG, SMALL], Note: { text: "\377" } }];
  optional float weight = 3 [default = 1e20, (.shop.rule) = { by_age: [{ key: 1, value: { [shop.Order.x]: 1 } }] }];
  message First {
  }
  oneof payment {
    group Card = 4 {
      optional string number = 1 [default = "none"];
    }
    bool cash = 5;
  }
  extend .shop.Rule {
    optional int32 x = 100;
  }
  message Last {
  }
}
enum Size {
  option allow_alias = true;
  reserved -3 to -2, 10 to max;
  SMALL = 1;
  BIG = 0 [deprecated = true];
  LARGE = 0;
}
service Shop {
  rpc Watch(.shop.Order) returns (stream .shop.Order) {
    option idempotency_level = NO_SIDE_EFFECTS;
  }
}
"#;

/// The same for proto3.
const PROTO3: &str = r#"syntax = "proto3";

import "confluent/meta.proto";

message Order {
  optional string note = 3 [(.confluent.field_meta) = { params: [{ key: "a", value: "" }, { key: "b", value: "1" }] }];
  message Before {
  }
  map<string, .Order.After> line_items = 1;
  repeated int32 counts = 2;
  message After {
  }
}
"#;

fn try_parse(text: &str, imports: &[(&str, &str)]) -> Result<Schema, Reason> {
    let imports = imports.iter().map(|&(name, text)| Import { name: name.into(), text: text.into() }).collect();
    Schema::parse(&Sources { schema_type: SchemaType::Protobuf, text: text.to_owned(), imports })
}

/// Completes a file, as proto2 if it has a required field or a declaration named `proto2`.
fn file(body: &str) -> String {
    let is_proto2 = body.contains("required") || body.contains("proto2");
    format!("syntax = \"proto{}\"; package shop; {body}", if is_proto2 { 2 } else { 3 })
}

fn parse(body: &str) -> Schema {
    try_parse(&file(body), &[]).unwrap_or_else(|why| panic!("{body}: {why}"))
}

fn forms(text: &str, normalize: bool) -> Forms {
    try_parse(text, &[]).and_then(|schema| schema.forms(normalize)).unwrap_or_else(|why| panic!("{text}: {why}"))
}

/// Returns the descriptor of a file with a change that no compiler would make.
fn forged(body: &str, change: fn(&mut FileDescriptorProto)) -> String {
    let mut descriptor = parse(body).file.file_descriptor_proto().clone();
    change(&mut descriptor);
    BASE64_STANDARD.encode(descriptor.encode_to_vec())
}

#[test]
fn a_descriptor_is_printed_as_the_text_that_it_was_made_from() {
    for text in [PROTO2, PROTO3] {
        let descriptor = forms(text, false).descriptor.expect("a descriptor");
        let printed = forms(&descriptor, false);
        assert_eq!(printed.text, text);
        assert_eq!(printed.identity, text);
        assert_eq!(forms(&printed.descriptor.expect("a descriptor"), false).identity, text);

        let normalized = forms(text, true);
        assert_eq!(forms(&normalized.text, false).identity, normalized.identity);
    }
}

#[test]
fn a_text_is_served_as_we_print_it_and_only_normalizing_sorts_its_fields() {
    let text = file("/* Hello. */ message M { int32 b = 2 [(unknown).x = { y: 1 }]; int32 a = 1; }");
    let served = forms(&text, false).text;
    assert!(!served.contains("Hello") && served.find("int32 b") < served.find("int32 a"), "{served}");
    let normalized = "message M {\n  int32 a = 1;\n  int32 b = 2 [(unknown).x = { y : 1 }];\n}\n";
    assert_eq!(forms(&text, true).text, format!("syntax = \"proto3\";\npackage shop;\n\n{normalized}"));
}

#[test]
fn schemas_share_an_identity_if_they_differ_in_nothing_that_has_a_meaning() {
    const ALWAYS: [bool; 2] = [true, true];
    const IF_NORMALIZED: [bool; 2] = [false, true];
    const NEVER: [bool; 2] = [false, false];
    let meta = |options: &str| format!("import 'confluent/meta.proto'; message M {{ int32 a = 1 [{options}]; }}");
    let cases: &[(&str, &str, [bool; 2])] = &[
        ("message M { M a_b = 1; } // Hello.", "message M { .shop.M a_b = 1 [json_name = 'aB']; }", ALWAYS),
        (
            "option go_package = 'a'; option deprecated = true;",
            "option deprecated = true; option go_package = 'a';",
            ALWAYS,
        ),
        (
            "import 'google/type/date.proto'; import 'google/type/money.proto';",
            "import 'google/type/money.proto'; import 'google/type/date.proto';",
            ALWAYS,
        ),
        (
            "message M { map<string, bool> a = 1; }",
            "message M { repeated AEntry a = 1;
                message AEntry { option map_entry = true; string key = 1; bool value = 2; } }",
            ALWAYS,
        ),
        (&meta("(confluent.field_meta).tags = 'PII'"), &meta("(.confluent.field_meta) = { tags: ['PII'] }"), ALWAYS),
        (&meta("(confluent.field_meta).tags = 'PII'"), &meta("(confluent.field_meta).tags = 'OPEN'"), NEVER),
        (&meta("(undefined) = 1"), &meta("(undefined) = 2"), NEVER),
        ("enum E { A = 0 [(undefined) = 'a']; }", "enum E { A = 0; }", NEVER),
        ("message M { int32 a = 1; int32 b = 2; }", "message M { int32 b = 2; int32 a = 1; }", IF_NORMALIZED),
        (
            "message M { map<bool, M> a = 1; map<bool, M> b = 2; message N {} }",
            "message M { map<bool, M> b = 2; map<bool, M> a = 1; message N {} }",
            IF_NORMALIZED,
        ),
        ("enum E { A = 0; B = 1; C = 2; }", "enum E { A = 0; C = 2; B = 1; }", IF_NORMALIZED),
        (
            "message M { reserved 1, 3; reserved 'a', 'b'; }",
            "message M { reserved 3, 1; reserved 'b', 'a'; }",
            IF_NORMALIZED,
        ),
        ("enum proto2 { A = 0; B = 1; }", "enum proto2 { B = 1; A = 0; }", NEVER),
        ("message M {} message N {}", "message N {} message M {}", NEVER),
        ("message M { map<bool, M> a = 1; message N {} }", "message M { message N {} map<bool, M> a = 1; }", NEVER),
        ("message M { int32 a = 1; }", "message M { optional int32 a = 1; }", NEVER),
    ];
    for (left, right, expected) in cases {
        let is_same = |normalize| forms(&file(left), normalize).identity == forms(&file(right), normalize).identity;
        assert_eq!([false, true].map(is_same), *expected, "{left} and {right}");
    }
}

#[test]
fn built_in_files_need_no_reference_but_a_reference_replaces_them() {
    let google_types = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng \
        localized_text money month phone_number postal_address quaternion timeofday";
    let others = ["confluent/meta", "confluent/type/decimal", "confluent/types/decimal", "google/protobuf/api"];
    let names = google_types.split(' ').map(|name| format!("google/type/{name}")).chain(others.map(String::from));
    let imports: String = names.map(|name| format!("import '{name}.proto';")).collect();
    let text = file(&format!("{imports} message M {{ google.type.Date due = 1; confluent.type.Decimal sum = 2; }}"));

    let decoded = |imports| try_parse(&text, imports).and_then(|it| it.decode(b"\0\x0a\x02\x18\x03")).expect("JSON");
    assert_eq!(decoded(&[]), r#"{"due":{"year":0,"month":0,"day":3}}"#);
    let own = forms("syntax = 'proto3'; package google.type; message Date { int32 own = 3; }", false);
    let own = [("google/type/date.proto", own.descriptor.as_deref().expect("a descriptor"))];
    assert_eq!(decoded(&own), r#"{"due":{"own":3}}"#);

    // Serializers can be told to register these files too.
    forms(&built_in::source("google/protobuf/descriptor.proto").expect("a file"), false);
}

#[test]
fn an_invalid_schema_is_rejected_with_the_reason() {
    let imports = [("loop.proto", "import 'loop.proto';"), ("broken.proto", "\nmessage {}")];
    let cases = [
        (" ".to_owned(), "the schema is empty"),
        ("nonsense".to_owned(), "neither .proto text nor a file descriptor"),
        (file("\n\nmessage M { int32 a; }"), "line 3: expected '='"),
        (file("message M {\nMissing a = 1; }"), "line 2: name 'Missing' is not defined"),
        (file("import 'other.proto';"), "the import other.proto is missing; register it, and add a reference"),
        (file("import 'loop.proto';"), "loop.proto imports itself"),
        (file("import 'broken.proto';"), "broken.proto: line 2: "),
        ("// Hello.\nedition = '2023';".to_owned(), "editions are not supported"),
        (forged("", |file| file.syntax = Some("editions".into())), "editions are not supported"),
        (file("message M { repeated E e = 1; message E { option map_entry = true; } }"), "only a key and a value"),
        (forged("message M {}", |file| file.message_type[0].name = Some("a-b".into())), "cannot be written as .proto"),
        (
            forged("message M {}", |file| file.message_type[0].name = Some("M {} message N".into())),
            "without changing the order of its messages",
        ),
    ];
    for (text, expected) in cases {
        let why = try_parse(&text, &imports).and_then(|schema| schema.forms(false)).expect_err(&text).to_string();
        assert!(why.contains(expected), "{text}: {why}");
    }
}

#[test]
fn each_incompatible_change_is_reported_in_the_direction_that_it_breaks() {
    // The old and the new body of a message, and the members that are reported backward and forward.
    let cases = [
        ("int32 a = 1; string b = 2;", "uint64 renamed = 1; bool c = 3;", "", ""),
        ("int32 a = 1;", "E a = 1; enum E { A = 0; }", "", ""),
        ("string a = 1; M b = 2;", "repeated bytes a = 1; repeated M b = 2;", "", ""),
        ("int32 a = 1;", "optional int32 a = 1;", "", ""),
        ("int32 a = 1; fixed32 b = 2; float c = 3;", "sint32 a = 1; fixed64 b = 2; double c = 3;", "a b c", "a b c"),
        ("bytes a = 1;", "M a = 1;", "a", "a"),
        ("M a = 1; message N {}", "N a = 1; message N {}", "a", "a"),
        ("int32 a = 1;", "repeated int32 a = 1;", "a", "a"),
        ("map<int32, M> a = 1;", "map<int64, M> renamed = 1;", "", ""),
        ("map<int32, M> a = 1; map<bool, M> b = 2;", "map<int32, bool> a = 1; repeated M b = 2;", "a b", "a b"),
        ("message N { int32 a = 1; }", "message N { string a = 1; }", "N.a", "N.a"),
        ("message N {}", "", "N", ""),
        ("", "message N {}", "", "N"),
        ("message N {} message O {}", "message O {} message N {}", "", ""),
        ("required int32 a = 1;", "required int32 b = 2;", "b a", "b a"),
        ("optional int32 a = 1; required M b = 2;", "required int32 a = 1; optional M b = 2;", "a", "b"),
        ("required group G = 1 {}", "required G g = 1; message G {}", "g", "g"),
        ("oneof o { M a = 1; M b = 2; }", "oneof o { M a = 1; M c = 3; }", "b", "c"),
        ("oneof o { M a = 1; M b = 2; }", "oneof renamed { M a = 1; M b = 2; }", "", ""),
        ("M a = 1;", "oneof o { M a = 1; M b = 2; }", "", ""),
        ("M a = 1; M b = 2;", "oneof o { M a = 1; M b = 2; }", "o", ""),
        ("oneof o { M a = 1; } M b = 2;", "oneof o { M a = 1; M b = 2; }", "o", "b"),
        ("oneof o { M a = 1; M b = 2; }", "M a = 1; M b = 2;", "", "o"),
    ];
    for (old, new, backward, forward) in cases {
        let [old_schema, new_schema] = [old, new].map(|body| parse(&format!("message M {{ {body} }}")));
        for (direction, expected) in [(Direction::Backward, backward), (Direction::Forward, forward)] {
            let paths = new_schema.differences(&old_schema, direction).into_iter().map(|difference| difference.path);
            let expected = expected.split_whitespace().map(|member| format!("shop.M.{member}"));
            assert_eq!(Vec::from_iter(paths), Vec::from_iter(expected), "{direction:?} from {old} to {new}");
        }
    }
}

#[test]
fn changes_to_the_package_and_to_imported_messages_are_explained() {
    let order = |package: &str, amount: &str| {
        let text = format!("package {package}; import 'money.proto'; message M {{ map<bool, .shop.Money> a = 1; }}");
        let money = file(&format!("message Money {{ {amount} amount = 1; }} message Unused {{ {amount} a = 1; }}"));
        try_parse(&text, &[("money.proto", &money)]).expect("a schema")
    };
    let cases = [
        (
            order("a", "string"),
            "shop.Money.amount: the type is int64 in the old schema but string in the new schema; \
            keep the type, and add a field with a new number for the other one",
        ),
        (
            order("b", "int64"),
            "package: the package is 'a' in the old schema but 'b' in the new schema; \
            keep the package, or use another subject",
        ),
    ];
    for (new, expected) in cases {
        for direction in [Direction::Backward, Direction::Forward] {
            let differences = new.differences(&order("a", "int64"), direction);
            assert_eq!(Vec::from_iter(differences.iter().map(ToString::to_string)), [expected]);
        }
    }
}

#[test]
fn json_is_encoded_after_the_indexes_of_its_message() {
    let schema = parse(
        "message Order { optional int64 item_id = 1; repeated Line lines = 2; message Line { required bool a = 1; } }
        message Bill { map<bool, bool> flags = 1; message Line {} }",
    );
    let accepted: [(Option<&str>, &str, &[u8]); 4] = [
        (None, r#"{"item_id":5,"lines":[{"a":true}]}"#, b"\0\x08\x05\x12\x02\x08\x01"),
        (Some("Bill"), r#"{"flags":{}}"#, b"\x02\x02"),
        (Some("Order.Line"), r#"{"a":false}"#, b"\x04\0\0\x08\0"),
        (Some("shop.Bill.Line"), "{}", b"\x04\x02\x02"),
    ];
    for (message, json, payload) in accepted {
        assert_eq!(schema.encode(json, message).expect(json), payload);
        assert_eq!(schema.decode(payload).expect(json), json);
    }
    assert_eq!(schema.encode(r#"{"itemId": "5"}"#, None).expect("the standard mapping"), b"\0\x08\x05");

    let rejected = [
        (None, r#"{"colour":1}"#, "unrecognized field name 'colour'"),
        (None, "{} {}", "trailing characters"),
        (None, r#"{"lines":[{}]}"#, "the required field shop.Order.Line.a is missing"),
        (Some("Line"), "{}", "use one of: shop.Order.Line, shop.Bill.Line"),
        (Some("ill"), "{}", "no message ill; its messages are: shop.Order, "),
    ];
    for (message, json, expected) in rejected {
        let why = schema.encode(json, message).expect_err(json).to_string();
        assert!(why.contains(expected), "{json}: {why}");
    }
}
