use serde_json::{Value, json};

use super::super::{Direction, Language};
use super::Schema;
use crate::{Import, Reason, SchemaType, Sources};

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

pub(super) fn schema(document: &Value) -> Schema {
    parse(&document.to_string(), &[]).unwrap_or_else(|why| panic!("{document}: {why}"))
}

fn parse(text: &str, imports: &[(&str, Value)]) -> Result<Schema, Reason> {
    let imports = imports.iter().map(|(name, text)| Import { name: (*name).to_owned(), text: text.to_string() });
    Schema::parse(&Sources { schema_type: SchemaType::Json, text: text.to_owned(), imports: imports.collect() })
}

fn messages(old: &Value, new: &Value, direction: Direction) -> Vec<String> {
    schema(new).differences(&schema(old), direction).iter().map(ToString::to_string).collect()
}

/// Returns whether going from `old` to `new` is backward compatible, and whether it is forward compatible.
fn compatibility(old: &Value, new: &Value) -> [bool; 2] {
    [Direction::Backward, Direction::Forward].map(|direction| messages(old, new, direction).is_empty())
}

fn open(properties: Value) -> Value {
    json!({"type": "object", "properties": properties})
}

fn closed(properties: Value) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

fn tagged(tag: &str, amount: &str) -> Value {
    json!({"type": "object", "required": ["tag"], "properties": {"tag": {"const": tag}, "amount": {"type": amount}}})
}

fn tree(label: &str) -> Value {
    open(json!({"label": {"type": label}, "children": {"items": {"$ref": "#"}}}))
}

#[test]
fn schemas_from_the_real_world_are_accepted_and_compatible_with_themselves() {
    for document in [
        json!(true),
        json!({"$schema": "https://json-schema.org/draft-07/schema", "connect.index": 1, "javaType": {"type": 7}}),
        json!({"$schema": "http://example.org/own-dialect#", "required": ["a", "a"], "items": [], "title": null}),
        json!({"pattern": "^(?!x)(a)\\1\\p{Alpha}++$", "patternProperties": {"(?<=a)b": {"type": "string"}}}),
        json!({"$schema": DRAFT_4, "minimum": 0, "exclusiveMinimum": true, "maxLength": 2.0}),
        json!({"$ref": "#/components/a~1b%20c", "components": {"a/b c": {"if": {"$ref": "#/components/a~1b c"}}}}),
        json!({"$schema": DRAFT_4, "not": {"$ref": "#leaf"}, "definitions": {"a": {"id": "#leaf"}}}),
        json!({"$schema": DRAFT_2020, "items": {"$dynamicRef": "#node"}, "$dynamicAnchor": "node"}),
        json!({"$id": "http://a.test/b/c", "not": {"$ref": "../d#e"}, "$defs": {"d": {"$id": "/d", "$anchor": "e"}}}),
        json!({"items": {"$id": "/items", "items": {"$ref": "#/definitions/a"}}, "definitions": {"a": {}}}),
        json!({"properties": {"$ref": {"type": "string"}, "type": {"const": {"$ref": "nowhere"}}}}),
    ] {
        assert_eq!(compatibility(&document, &document), [true, true], "{document}");
    }
}

#[test]
fn what_is_not_a_schema_is_rejected_with_its_location() {
    for (text, expected) in [
        ("{", "the schema is not JSON"),
        ("\"string\"", "#: a schema must be an object or a boolean"),
        (r#"{"type": "record"}"#, "#: `type` must be string, number"),
        (r#"{"properties": {"a": "string"}}"#, "#/properties/a: a schema must be an object or a boolean"),
        (r#"{"properties": []}"#, "#: `properties` must be an object"),
        (r#"{"items": {"required": true}}"#, "#/items: `required` must be a list"),
        (r#"{"anyOf": [{"maxLength": -1}]}"#, "#/anyOf/0: `maxLength` must be an integer"),
        (r#"{"minimum": "1"}"#, "#: `minimum` must be a number"),
        (r#"{"multipleOf": 0}"#, "#: `multipleOf` must be a number above 0"),
        (r##"{"definitions": {"a": {"$ref": "#/b"}}}"##, "#/definitions/a: cannot resolve \"#/b\""),
        (r#"{"$ref": "http://localhost/a.json"}"#, "URLs are never loaded"),
        (r#"{"$ref": "file:///etc/hostname"}"#, "URLs are never loaded"),
    ] {
        let why = parse(text, &[]).err().expect(text).to_string();
        assert!(why.contains(expected), "{text}: {why}");
    }
}

#[test]
fn a_reference_finds_an_import_by_its_name_or_its_id() {
    let money = json!({"$id": "https://shop.example/types/money", "$ref": "#/$defs/cents", "$defs": {
        "cents": {"$ref": "count.json"},
    }});
    let imports = [("count.json", json!({"type": "integer"})), ("money.json", money)];
    for reference in ["money.json", "./money.json#/$defs/cents", "types/money", "https://shop.example/types/money#"] {
        let order = json!({"$id": "https://shop.example/order", "items": {"$ref": reference}});
        let order = parse(&order.to_string(), &imports).unwrap();
        assert!(order.encode("[1]", None).is_ok() && order.encode("[1.5]", None).is_err(), "{reference}");
    }
}

#[test]
fn a_change_in_an_import_is_a_change_of_the_schema() {
    let text = open(json!({"price": {"$ref": "money"}})).to_string();
    let [old, new] = ["number", "integer"].map(|name| parse(&text, &[("money", json!({"type": name}))]).unwrap());
    assert_eq!(new.differences(&old, Direction::Backward)[0].path, "price");
}

#[test]
fn normalizing_sorts_keys_and_required_names_but_no_data() {
    let text = r#"{ "required": ["b", "a"], "properties": {"enum": {"required": ["d", "c"]}},
                    "const": {"required": ["f", "e"]} }"#;
    let [plain, normalized] = [false, true].map(|normalize| parse(text, &[]).unwrap().forms(normalize).unwrap());
    assert_eq!(plain.text, text.replace([' ', '\n'], ""));
    assert_eq!(
        normalized.text,
        r#"{"const":{"required":["f","e"]},"properties":{"enum":{"required":["c","d"]}},"required":["a","b"]}"#
    );

    let reordered = schema(&serde_json::from_str(text).unwrap());
    assert_eq!(reordered.forms(false).unwrap().identity, plain.identity);
    assert_ne!(normalized.identity, plain.identity);
}

#[test]
fn a_wider_schema_is_only_backward_compatible() {
    let string = json!({"type": "string"});
    for (narrow, wide) in [
        (json!(false), json!(true)),
        (json!({"type": "integer"}), json!({"type": "number"})),
        (string.clone(), json!({"type": ["string", "null"]})),
        (json!({"const": 1.0}), json!({"enum": [1, 2]})),
        (json!({"enum": ["ab", "ac"]}), json!({"type": "string", "pattern": "^a", "maxLength": 2})),
        (json!({"exclusiveMaximum": 0.5}), json!({"maximum": 0.5})),
        (json!({"maximum": i64::MAX - 1}), json!({"maximum": i64::MAX})),
        (json!({"minLength": 2, "maxItems": 1}), json!({"minLength": 1, "maxItems": 2})),
        (json!({"multipleOf": 0.3}), json!({"multipleOf": 0.1})),
        (json!({"pattern": "(?=a)", "uniqueItems": true}), json!({"pattern": "(?=a)"})),
        (json!({"required": ["a", "b"]}), json!({"required": ["b"]})),
        (open(json!({"a": string})), open(json!({}))),
        (closed(json!({})), closed(json!({"a": string}))),
        (closed(json!({"a": string})), open(json!({"a": string, "b": string}))),
        (closed(json!({"x1": string})), json!({"patternProperties": {"^x": string}, "additionalProperties": false})),
        (json!({"additionalProperties": string}), json!({"properties": {"a": string}})),
        (json!({"items": [string], "additionalItems": false}), json!({"items": string})),
        (json!({"items": [string, string]}), json!({"$schema": DRAFT_2020, "prefixItems": [string]})),
        (json!({"dependencies": {"a": ["b", "c"]}}), json!({"$schema": DRAFT_2020, "dependentRequired": {"a": ["b"]}})),
        (json!({"not": {"type": "number"}}), json!({"not": {"type": "integer"}})),
        (json!({"allOf": [tagged("a", "integer"), {"required": ["b"]}]}), tagged("a", "number")),
        (tree("integer"), tree("number")),
        (tagged("a", "number"), json!({"oneOf": [{"type": "null"}, tagged("a", "number")]})),
        (
            json!({"oneOf": [tagged("a", "integer"), tagged("b", "string")]}),
            json!({"oneOf": [tagged("c", "null"), tagged("b", "string"), tagged("a", "number")]}),
        ),
        (
            json!({"oneOf": [{"required": ["a"]}, {"required": ["b"]}], "type": "object"}),
            json!({"oneOf": [{"required": ["b"]}, {"required": ["a"]}]}),
        ),
        (
            json!({"if": string, "then": {"minLength": 1}, "maximum": 1}),
            json!({"if": string, "then": {"minLength": 1}}),
        ),
    ] {
        assert_eq!(compatibility(&narrow, &wide), [true, false], "{narrow} to {wide}");
    }
}

#[test]
fn another_way_to_say_the_same_is_fully_compatible() {
    let string = json!({"type": "string"});
    for (old, new) in [
        (json!({"title": "A", "default": 1, "format": "date"}), json!({"title": "B", "format": "email", "x-tag": 1})),
        (json!({"type": ["string", "null"]}), json!({"oneOf": [{"type": "null"}, string]})),
        (json!({"type": "boolean"}), json!({"enum": [true, false]})),
        (json!({"type": "integer", "minimum": 1}), json!({"type": "integer", "exclusiveMinimum": 0})),
        (json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true}), json!({"exclusiveMinimum": 1})),
        (json!({"contains": string}), json!({"contains": {"$ref": "#/$defs/a"}, "$defs": {"a": string}})),
        (string.clone(), json!({"$ref": "#/$defs/a", "maxLength": 1, "$defs": {"a": string}})),
        (open(json!({})), open(json!({"a": {"description": "anything"}}))),
    ] {
        assert_eq!(compatibility(&old, &new), [true, true], "{old} to {new}");
    }
}

#[test]
fn a_change_that_we_cannot_judge_is_incompatible_in_both_directions() {
    let strict =
        |name: &str| json!({"$schema": DRAFT_2020, "properties": {name: true}, "unevaluatedProperties": false});
    let contains = |name| json!({"contains": {"$ref": "#/$defs/a"}, "$defs": {"a": {"type": name}}});
    for (old, new, keyword) in [
        (json!({"pattern": "a"}), json!({"pattern": "a|b"}), "`pattern`"),
        (json!({"if": {"const": 1}, "then": false}), json!({"if": {"const": 1}, "else": false}), "`if`"),
        (contains("string"), contains("null"), "`contains`"),
        (strict("a"), strict("b"), "`unevaluatedProperties`"),
    ] {
        for direction in [Direction::Backward, Direction::Forward] {
            let messages = messages(&old, &new, direction).concat();
            assert!(messages.contains(keyword) && messages.contains("counts as incompatible"), "{new}: {messages}");
        }
    }
}

#[test]
fn a_message_has_the_path_and_a_remedy_for_its_direction() {
    let email = json!({"email": {"type": "string"}});
    let nested = |customer| open(json!({"orders": {"items": open(json!({"customer": customer}))}}));
    let nullable = |schema| json!({"anyOf": [{"type": "null"}, schema]});
    for (writer, reader, backward, forward) in [
        (
            nested(open(json!({}))),
            nested(open(email.clone())),
            "orders[].customer.email: the new schema adds this property, but the old schema allows additional",
            "the old schema rejects; keep the property, or set `additionalProperties: false`",
        ),
        (
            closed(email.clone()),
            closed(json!({})),
            "email: the new schema removes this property, and the new schema has `additionalProperties: false`",
            "email: the new schema adds this property, and the old schema has `additionalProperties: false`",
        ),
        (open(email.clone()), closed(email), "(root): the new schema has", "; keep `additionalProperties: false`"),
        (json!({}), json!({"required": ["id"]}), "; remove it from `required`", "; keep it in `required`"),
        (
            nullable(tagged("a", "string")),
            nullable(tagged("a", "number")),
            "amount: the old schema allows string, but the new schema only allows number; keep allowing",
            "amount: the new schema allows string, but the old schema only allows number; allow only",
        ),
        (json!({"enum": [1, "a"]}), json!({"const": 1}), "old schema allows: \"a\"", "new schema allows: \"a\""),
        (json!({"maximum": 9}), json!({"maximum": 5}), "5 in the new schema, but 9", "5 in the old schema, but 9"),
        (tree("null"), json!({"oneOf": [tree("null"), {"required": ["a"]}]}), "; use `anyOf`", "; keep `oneOf`"),
    ] {
        let found = [messages(&writer, &reader, Direction::Backward), messages(&reader, &writer, Direction::Forward)];
        for (messages, expected) in found.iter().zip([backward, forward]) {
            assert!(messages.iter().any(|message| message.contains(expected)), "{expected}: {messages:?}");
        }
    }
}

#[test]
fn the_remedy_for_an_open_object_is_short_enough_to_be_shown_whole() {
    let new = schema(&open(json!({"email": {"type": "string"}})));
    let [difference] = &new.differences(&schema(&open(json!({}))), Direction::Backward)[..] else { panic!() };
    assert!(difference.remedy.contains("`additionalProperties: false`"));
    assert_eq!(crate::reason::shortened(&difference.remedy), difference.remedy);
}

#[test]
fn shared_and_recursive_definitions_do_not_take_exponential_time() {
    let ladder = |leaf| {
        let mut levels = Vec::from_iter((1..=40).map(|level| {
            let next = json!({"$ref": format!("#/levels/{level}")});
            open(json!({"left": next, "right": {"anyOf": [{"type": "null"}, next]}, "top": {"$ref": "#"}}))
        }));
        levels.push(json!({"type": leaf}));
        json!({"$ref": "#/levels/0", "levels": levels})
    };
    assert_eq!(compatibility(&ladder("integer"), &ladder("number")), [true, false]);
}

#[test]
fn a_result_that_rested_on_a_wrong_assumption_is_not_reused() {
    // While `a` is assumed to pass, so does `b`. The second branch hides the failure of `a`, but `z` still needs `b`.
    let cycle = |leaf| {
        let [a, b] = ["#/$defs/a", "#/$defs/b"].map(|target| json!({"$ref": target}));
        json!({"properties": {"first": {"anyOf": [a, true]}, "z": b}, "$defs": {
            "a": open(json!({"b": b, "leaf": {"type": leaf}})),
            "b": open(json!({"a": a})),
        }})
    };
    let messages = messages(&cycle("number"), &cycle("integer"), Direction::Backward);
    assert!(matches!(&messages[..], [message] if message.starts_with("z.a.leaf: ")), "{messages:?}");
}

#[test]
fn encoding_validates_the_value_and_names_the_field() {
    let order = schema(&closed(json!({"lines": {"items": {"oneOf": [{"type": "null"}, tagged("a", "integer")]}}})));
    let line = r#"{ "lines": [null, {"tag": "a", "amount": 2}] }"#;
    assert_eq!(order.decode(&order.encode(line, None).unwrap()).unwrap(), line);
    assert!(order.decode(b"\xff").is_err());

    for (line, expected) in [
        (r#"{"lines": [null, {"tag": "a", "amount": "2"}]}"#, "lines[1].amount: want integer, but got string"),
        (r#"{"note": 1}"#, "'note'"),
        ("{", "the value is not JSON"),
    ] {
        let why = order.encode(line, None).unwrap_err().to_string();
        assert!(why.contains(expected), "{line}: {why}");
    }
}

#[test]
fn a_pattern_that_the_library_cannot_compile_only_prevents_encoding() {
    let [old, new] = [json!(["a"]), json!(["a", "b"])]
        .map(|values| open(json!({"code": {"pattern": "^(?!x)"}, "kind": {"enum": values}})));
    assert_eq!(compatibility(&old, &new), [true, false]);

    let why = schema(&new).encode("{}", None).unwrap_err().to_string();
    assert!(why.starts_with("cannot validate values with this schema") && why.contains("^(?!x)"), "{why}");
}
