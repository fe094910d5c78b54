use serde_json::{Value, json};

use super::*;
use crate::{Import, SchemaType};

fn parse_text(text: &str, imports: &[Value]) -> Result<Schema, Reason> {
    let imports = imports.iter().map(|json| Import { name: "other".to_owned(), text: json.to_string() }).collect();
    Schema::parse(&Sources { schema_type: SchemaType::Avro, text: text.to_owned(), imports })
}

fn schema(json: &Value) -> Schema {
    parse_text(&json.to_string(), &[]).unwrap_or_else(|why| panic!("{json}: {why}"))
}

fn record(name: &str, fields: Value) -> Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

/// Returns a record `Order` whose only field is `a`.
fn order(kind: Value) -> Value {
    record("Order", json!([{ "name": "a", "type": kind }]))
}

fn enumeration(name: &str, symbols: &[&str]) -> Value {
    json!({ "type": "enum", "name": name, "symbols": symbols })
}

fn fixed(name: &str, size: u32) -> Value {
    json!({ "type": "fixed", "name": name, "size": size })
}

fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

fn logical(kind: &str, logical_type: &str) -> Value {
    json!({ "type": kind, "logicalType": logical_type })
}

/// Adds a decimal with 2 of its 19 digits after the point to a type.
fn decimal(kind: Value) -> Value {
    with(with(with(kind, "logicalType", json!("decimal")), "precision", json!(19)), "scale", json!(2))
}

fn with(mut object: Value, key: &str, value: Value) -> Value {
    object[key] = value;
    object
}

fn messages(old: &Value, new: &Value, direction: Direction) -> Vec<String> {
    schema(new).differences(&schema(old), direction).iter().map(ToString::to_string).collect()
}

#[test]
fn schemas_that_java_accepts_are_valid() {
    let cases = [
        json!("string"),
        json!({ "type": "string", "avro.java.string": "String" }),
        json!([]),
        json!({ "type": "error", "name": "Failure", "fields": [] }),
        record("Order", json!([{ "name": "a", "type": "string", "default": null }])),
        record("Order", json!([{ "name": "a", "type": ["null", "int"], "default": 1, "doc": 7, "order": "IGNORE" }])),
        record("Order", json!([{ "name": "a", "type": "int", "aliases": ["b"] }, { "name": "b", "type": "int" }])),
        record("my-db.1.Größe", json!([{ "name": "名前", "type": ["null", { "type": "Größe" }] }])),
        record("record", json!([{ "name": "a", "type": ["null", "record"] }])),
        json!([order(array(enumeration("E", &["A"]))), array(order(array(enumeration("E", &["A"]))))]),
        with(enumeration("E", &["A"]), "default", Value::Null),
        with(array(json!("int")), "logicalType", json!("decimal")),
        with(logical("bytes", "decimal"), "precision", json!(-1)),
        json!({ "type": "int", "logicalType": 5 }),
        logical("string", "date"),
    ];
    for json in cases {
        schema(&json);
    }
}

#[test]
fn an_invalid_schema_is_rejected_with_the_field_and_the_reason() {
    let twice = json!([{ "name": "a", "type": "int" }, { "name": "a", "type": "int" }]);
    let cases = [
        (json!(5), "a type must be a name, an object or an array"),
        (json!({ "type": { "type": "int" } }), r#""type" must be a string"#),
        (json!({ "type": "record", "fields": [] }), r#""name" is missing"#),
        (json!({ "type": "record", "name": "Order" }), r#"Order: "fields" is missing"#),
        (record("int", json!([])), r#""int" is a primitive type"#),
        (record("Order", twice), "Order: the record has two fields named a"),
        (record("Order", json!([{ "name": "a-b", "type": "int" }])), r#"Order: "a-b" is not a valid name"#),
        (record("Order", json!([{ "name": "a", "type": "int", "order": "up" }])), r#"Order.a: "order" must be"#),
        (order(record("B", json!([{ "name": "b", "type": "C" }]))), r#"Order.a.b: the type "C" is unknown"#),
        (order(json!("array")), r#"Order.a: the type "array" is unknown; write {"type": "array", ...}"#),
        (order(order(json!("int"))), "Order.a: Order already has a different definition"),
        (json!([order(json!("int")), array(order(json!("long")))]), "Order: Order already has a different"),
        (order(json!(["int", logical("int", "date")])), "Order.a: Unions cannot contain duplicate types"),
        (order(json!(["int", ["null"]])), "Order.a: Unions may not directly contain a union"),
        (json!([fixed("F", 1), array(fixed("F", 2))]), "F: F already has a different definition"),
        (with(fixed("F", 1), "size", json!("1")), r#"F: "size" must be a number"#),
        (with(fixed("F", 1), "aliases", json!("G")), r#""aliases" must be an array of strings"#),
        (enumeration("E", &["A", "A"]), "E: the enum has the symbol A twice"),
        (enumeration("E", &["1"]), r#"E: "1" is not a valid name"#),
        (with(enumeration("E", &["A"]), "default", json!("B")), r#"E: the enum's default "B" is not"#),
    ];
    for (json, expected) in cases {
        let why = parse_text(&json.to_string(), &[]).err().expect(expected).to_string();
        assert!(why.starts_with(expected), "{json}: {why}");
    }
}

#[test]
fn imports_define_the_names_that_a_schema_uses() {
    let unit = enumeration("shop.Unit", &["USD", "EUR"]);
    let money = record("shop.Money", json!([{ "name": "unit", "type": "Unit" }]));
    let imports = [unit, json!([money, fixed("Hash", 1)]), money];
    let union = parse_text(r#"["Hash", "shop.Money"]"#, &imports).expect("all names are defined");
    assert_eq!(union.decode(&[2, 2]).expect("a payload"), r#"{"unit":"EUR"}"#);

    let why = parse_text(r#""int""#, &imports[1..]).err().expect("Unit comes too late").to_string();
    assert!(why.starts_with(r#"in the reference other: Money.unit: the type "Unit" is unknown"#), "{why}");
}

#[test]
fn the_text_stays_as_it_was_written_unless_it_is_normalized() {
    let text = r#"/* A "header". */ {"namespace": "shop", "name": "Order", "aliases": ["Sale"], "type": "record",
        "fields": [{"doc": "http://a", "name": "a", "type": [{"type": "int"}, "Order", // More follows.
                    {"size": 1, "name": "F", "namespace": "", "type": "fixed"}]}]}"#;
    let compact = concat!(
        r#"{"namespace":"shop","name":"Order","aliases":["Sale"],"type":"record","fields":[{"doc":"http://a","#,
        r#""name":"a","type":[{"type":"int"},"Order",{"size":1,"name":"F","namespace":"","type":"fixed"}]}]}"#,
    );
    let normalized = concat!(
        r#"{"type":"record","name":"shop.Order","aliases":["shop.Sale"],"fields":[{"type":["int","shop.Order","#,
        r#"{"type":"fixed","name":"F","namespace":"","size":1}],"name":"a","doc":"http://a"}]}"#,
    );
    for (input, normalize, expected) in
        [(text, false, compact), (text, true, normalized), (normalized, true, normalized)]
    {
        let forms = parse_text(input, &[]).and_then(|schema| schema.forms(normalize)).expect("a schema");
        assert_eq!((forms.text.as_str(), forms.identity.as_str()), (expected, normalized));
    }
}

#[test]
fn docs_defaults_and_the_order_of_fields_are_part_of_the_identity() {
    let a = json!({ "name": "a", "type": "int" });
    let b = json!({ "name": "b", "type": "int" });
    let variants = [
        json!([a, b]),
        json!([b, a]),
        json!([a, with(b.clone(), "doc", json!("text"))]),
        json!([a, with(b.clone(), "default", json!(1))]),
        json!([a, with(b.clone(), "default", json!({ "type": "int" }))]),
        json!([a, with(b.clone(), "default", json!("int"))]),
    ];
    let identities = variants.map(|fields| schema(&record("Order", fields)).forms(true).expect("forms").identity);
    assert_eq!(std::collections::HashSet::<_>::from_iter(&identities).len(), identities.len());
}

#[test]
fn the_resolution_rules_decide_each_direction() {
    let empty = record("Order", json!([]));
    let list = |kind| record("L", json!([{ "name": "next", "type": ["null", "L"] }, { "name": "a", "type": kind }]));
    let renamed = record("Order", json!([{ "name": "b", "type": "int", "aliases": ["a"] }]));
    // The old schema, the new one, and whether they are backward and forward compatible.
    let cases = [
        (json!("int"), json!("double"), true, false),
        (json!("float"), json!("long"), false, true),
        (json!("string"), json!("bytes"), true, true),
        (json!("long"), logical("long", "timestamp-millis"), true, true),
        (decimal(json!({ "type": "bytes" })), json!("string"), true, true),
        (json!("int"), json!(["null", "long"]), true, false),
        (json!(["int", "null"]), json!(["null", "int"]), true, true),
        (json!(["int", "long"]), json!("long"), true, true),
        (array(json!("int")), array(json!("long")), true, false),
        (array(json!("int")), json!({ "type": "map", "values": "int" }), false, false),
        (fixed("F", 1), fixed("F", 2), false, false),
        (fixed("a.F", 9), decimal(fixed("b.F", 9)), true, true),
        (fixed("a.F", 1), with(fixed("a.G", 1), "aliases", json!(["F"])), true, false),
        (fixed("a.F", 1), with(fixed("b.G", 1), "aliases", json!(["F"])), false, false),
        (fixed("F", 1), with(fixed("b.G", 1), "aliases", json!([".F"])), true, false),
        (enumeration("E", &["A"]), enumeration("E", &["B", "A"]), true, false),
        (enumeration("E", &["A", "B"]), with(enumeration("E", &["A"]), "default", json!("A")), true, true),
        (empty.clone(), order(json!(["null", "int"])), false, true),
        (empty.clone(), record("Order", json!([{ "name": "a", "type": "int", "default": null }])), true, true),
        (empty.clone(), with(empty, "type", json!("error")), true, true),
        (order(json!("int")), renamed, true, false),
        (list("int"), list("long"), true, false),
        (json!([fixed("a.F", 1)]), json!([fixed("b.F", 2), fixed("c.F", 1)]), true, false),
    ];
    for (old, new, backward, forward) in cases {
        let results = [Direction::Backward, Direction::Forward].map(|way| messages(&old, &new, way).is_empty());
        assert_eq!(results, [backward, forward], "from {old} to {new}");
    }
}

#[test]
fn a_difference_names_the_field_and_has_a_remedy_for_its_direction() {
    let customer = |fields| order(json!(["null", array(record("Customer", fields))]));
    // A writer, a reader, and the messages if the reader is the new schema and if it is the old one.
    let cases = [
        (
            customer(json!([])),
            customer(json!([{ "name": "email", "type": "string" }])),
            "Order.a[].email: the field is new and has no default, so the new schema cannot read old records; \
             give it a default",
            "Order.a[].email: the field was removed, but the old schema has no default for it and so cannot read new \
             records; keep the field, or first register a version that gives it a default",
        ),
        (
            json!("long"),
            json!(["null", "int"]),
            "schema: the old schema can write long, but the new schema expects null or int; \
             keep long, either on its own or in a union",
            "schema: the new schema can write long, but the old schema expects null or int; \
             keep the old type, and use a new field for long",
        ),
        (
            order(fixed("a.F", 1)),
            order(fixed("a.G", 1)),
            "Order.a: the old schema can write fixed a.F, but the new schema expects fixed a.G; \
             keep fixed a.F, or add \"a.F\" to the aliases of the type that replaces it",
            "Order.a: the new schema can write fixed a.F, but the old schema expects fixed a.G; \
             use only the type names that the old schema has here",
        ),
        (
            fixed("F", 1),
            fixed("F", 2),
            "F: the size is 1 in the old schema, but 2 in the new schema; keep the size at 1",
            "F: the size is 2 in the old schema, but 1 in the new schema; keep the size at 2",
        ),
        (
            enumeration("E", &["A", "B", "C"]),
            enumeration("E", &["B"]),
            "E: the new schema's enum has no default, so it cannot read the removed symbols (A, C); \
             keep the symbols, or give the enum a default",
            "E: the old schema's enum has no default, so it cannot read the new symbols (A, C); \
             leave them out, or first register a version that gives the enum a default",
        ),
    ];
    for (writer, reader, backward, forward) in cases {
        assert_eq!(messages(&writer, &reader, Direction::Backward), [backward]);
        assert_eq!(messages(&reader, &writer, Direction::Forward), [forward]);
    }
}

#[test]
fn a_type_that_doubles_at_each_level_is_compared_once() {
    let doubling = |leaf: &str| {
        let levels = (1..60).map(|level| {
            let below = format!("R{}", level - 1);
            record(&format!("R{level}"), json!([{ "name": "a", "type": below }, { "name": "b", "type": below }]))
        });
        let imports = Vec::from_iter([with(order(json!(leaf)), "name", json!("R0"))].into_iter().chain(levels));
        parse_text(r#""R59""#, &imports).expect("a schema")
    };
    assert_eq!(doubling("long").differences(&doubling("int"), Direction::Backward).len(), 0);
    assert_eq!(doubling("long").differences(&doubling("int"), Direction::Forward).len(), 1);
}

#[test]
fn a_pair_that_relied_on_an_incompatible_one_is_compared_again() {
    let inner = record("x.Inner", json!([{ "name": "back", "type": ["null", "x.Outer"] }]));
    let outer = |kind| record("x.Outer", json!([{ "name": "inner", "type": inner }, { "name": "n", "type": kind }]));
    let root = |first| record("Root", json!([{ "name": "a", "type": first }, { "name": "b", "type": "x.Inner" }]));
    // The second branch can read the field `a`, but nothing can read `b.back.n`.
    let new = root(json!([outer("int"), record("y.Outer", json!([]))]));
    assert_eq!(messages(&root(outer("long")), &new, Direction::Backward).len(), 1);
}

#[test]
fn values_have_the_specified_bytes_and_survive_a_round_trip() {
    let uuid = r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#;
    let duration = with(fixed("F", 12), "logicalType", json!("duration"));
    let outside = with(record("In", json!([{ "name": "b", "type": ["null", "In"] }])), "namespace", json!(""));
    let cases: [(Value, &str, &[u8]); _] = [
        (json!("null"), "null", b""),
        (json!("boolean"), "true", b"\x01"),
        (json!("int"), "-65", b"\x81\x01"),
        (json!("long"), "-9223372036854775808", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        (json!("float"), "0.1", &0.1_f32.to_le_bytes()),
        (json!("float"), r#""-inf""#, &f32::NEG_INFINITY.to_le_bytes()),
        (json!("double"), "0.21291890726713458", &0.212_918_907_267_134_58_f64.to_le_bytes()),
        (json!("string"), r#""é""#, b"\x04\xc3\xa9"),
        (json!("bytes"), r#""/w==""#, b"\xff"),
        (order(json!("bytes")), r#"{"a":"/w=="}"#, b"\x02\xff"),
        (fixed("F", 1), r#""/w==""#, b"\xff"),
        (enumeration("E", &["A", "B"]), r#""B""#, b"\x02"),
        (array(array(json!("int"))), "[[],[1]]", b"\x04\x00\x02\x02\x00\x00"),
        (json!({ "type": "map", "values": "int" }), r#"{"k":1}"#, b"\x02\x02k\x02\x00"),
        (json!(["bytes", "string"]), r#""abcd""#, b"\x02\x08abcd"),
        (json!(["double", "long"]), "1", b"\x02\x02"),
        (json!(["string", { "type": "map", "values": "string" }]), r#"{"string":""}"#, b"\x02\x02\x0cstring\0\0"),
        (json!([order(json!("int")), with(order(json!("string")), "name", json!("B"))]), r#"{"a":""}"#, b"\x02\0"),
        (with(order(outside), "namespace", json!("my-db")), r#"{"a":{"b":{"b":null}}}"#, b"\x02\0"),
        (logical("int", "date"), "1", b"\x02"),
        (logical("bytes", "uuid"), r#""/w==""#, b"\xff"),
        (logical("string", "uuid"), uuid, b"\x4800010203-0405-0607-0809-0a0b0c0d0e0f"),
        (with(fixed("F", 16), "logicalType", json!("uuid")), uuid, &Vec::from_iter(0..16)),
        (duration, "[0,1,2,3,4,5,6,7,8,9,10,11]", &Vec::from_iter(0..12)),
        (decimal(json!({ "type": "bytes" })), r#""1.28""#, b"\x04\x00\x80"),
        (decimal(fixed("F", 8)), r#""-0.02""#, b"\xff\xff\xff\xff\xff\xff\xff\xfe"),
        (logical("bytes", "big-decimal"), r#""1.5""#, b"\x06\x02\x0f\x02"),
    ];
    for (json, value, payload) in cases {
        let schema = schema(&json);
        assert_eq!(schema.encode(value, None).expect(value), payload, "{json}");
        assert_eq!(schema.decode(payload).expect(value), value, "{json}");
    }
}

#[test]
fn encoding_accepts_other_spellings_and_fills_in_defaults() {
    let money = decimal(json!({ "type": "bytes" }));
    let defaulted = |kind, default| record("Order", json!([{ "name": "a", "type": kind, "default": default }]));
    let nullable = json!(["null", record("shop.Empty", json!([]))]);
    let cases = [
        (json!(["null", "string"]), r#"{"string": "x"}"#, r#""x""#),
        (nullable.clone(), r#"{"shop.Empty": {}}"#, "{}"),
        (nullable, r#"{"Empty": {}}"#, "{}"),
        (json!("double"), "1", "1.0"),
        (money.clone(), "19.9", r#""19.90""#),
        (money.clone(), "9007199254740993", r#""9007199254740993.00""#),
        (defaulted(json!(["null", "int"]), json!(7)), "{}", r#"{"a":7}"#),
        (defaulted(json!("bytes"), json!("ÿ")), "{}", r#"{"a":"/w=="}"#),
        (defaulted(money, json!("\u{1}")), "{}", r#"{"a":"0.01"}"#),
    ];
    for (json, value, expected) in cases {
        let schema = schema(&json);
        assert_eq!(schema.decode(&schema.encode(value, None).expect(value)).expect(value), expected);
    }
}

#[test]
fn a_value_that_does_not_fit_is_rejected_with_its_field() {
    let money = decimal(json!({ "type": "bytes" }));
    let line = record("Line", json!([{ "name": "n", "type": "int" }]));
    let cases = [
        (json!("int"), "2147483648", "Order.a: expected int, but got 2147483648"),
        (json!("long"), "1.5", "Order.a: expected long, but got 1.5"),
        (json!("float"), "1e39", "Order.a: expected float"),
        (json!("double"), r#""1""#, r#"Order.a: expected double, but got "1""#),
        (json!("bytes"), r#""?""#, "Order.a: expected bytes in Base64"),
        (fixed("F", 2), r#""/w==""#, "Order.a: expected 2 bytes, but got 1"),
        (enumeration("E", &["A"]), r#""B""#, r#"Order.a: enum E has no symbol "B""#),
        (logical("string", "uuid"), r#""1""#, "Order.a: expected a UUID"),
        (money.clone(), "0.001", "Order.a: expected at most 2 digits after the point"),
        (money.clone(), r#""1e17""#, "Order.a: expected at most 19 digits"),
        (money.clone(), r#""1e999999999""#, "Order.a: the decimal has too many digits"),
        (money, "10000000000000000.01", "Order.a: a JSON number cannot hold all digits"),
        (json!(["null", "int", "string"]), "[]", "Order.a: expected null or int or string, but got an array"),
        (json!(["null", "int"]), r#"{"int": true}"#, "Order.a: expected int, but got true"),
        (json!(["string", array(line.clone())]), r#"[{"n": 1}, {"n": ""}]"#, "Order.a[1].n: expected int"),
        (line.clone(), r#"{"n": 1, "m": 1}"#, "Order.a.m: the schema has no such field"),
        (line, "{}", "Order.a.n: the field is missing and has no default"),
        (
            record("Loop", json!([{ "name": "b", "type": "Loop", "default": {} }])),
            "{}",
            "Order.a.b: the field is missing, and its default does not match its type",
        ),
    ];
    for (kind, value, expected) in cases {
        let why = schema(&order(kind)).encode(&format!(r#"{{"a": {value}}}"#), None).expect_err(expected).to_string();
        assert!(why.starts_with(expected), "{value}: {why}");
    }
}
