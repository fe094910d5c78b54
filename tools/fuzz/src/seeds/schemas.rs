//! Seeds of the schema registry: schemas that use most of each language, records for them, and the registry's log. Each
//! schema is a single line, because the targets split their inputs into lines.

use ouzel_protocol::native::Field;
use ouzel_protocol::peer::{BatchBytes, SchemaLogPart, SchemaLogPosition};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};
use ouzel_schemas::SchemaType;
use serde_json::json;

use crate::targets::encode;

/// A schema, and a value that it accepts. The corpus refers to examples by their position, so add new ones at the end.
type Example = (&'static str, &'static str);

const AVRO: [Example; 4] = [
    (
        r#"{"type":"record","name":"Order","namespace":"shop","aliases":["Old"],"doc":"d","fields":[
        {"name":"id","type":"long","aliases":["key"]},{"name":"note","type":["null","string","int"],"default":null},
        {"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"],"default":"NEW"},"default":"NEW"},
        {"name":"next","type":["null","Order"],"default":null}]}"#,
        r#"{"id":1,"note":"a","state":"PAID","next":{"id":-2,"note":{"int":3}}}"#,
    ),
    (
        r#"{"type":"record","name":"a.Mixed","fields":[
        {"name":"tags","type":{"type":"array","items":"boolean"},"default":[true]},
        {"name":"sums","type":{"type":"map","values":["float","double"]},"default":{"a":1.5}},
        {"name":"hash","type":{"type":"fixed","name":"Hash","size":2},"default":"\u00ffa"},
        {"name":"raw","type":"bytes","order":"ignore"}]}"#,
        r#"{"tags":[true,false],"sums":{"a":0.1,"b":1e30},"hash":"YWI=","raw":"YQ=="}"#,
    ),
    (
        r#"{"type":"record","name":"Logical","fields":[
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
        {"name":"cost","type":{"type":"fixed","name":"Cost","size":4,"logicalType":"decimal","precision":6}},
        {"name":"big","type":{"type":"bytes","logicalType":"big-decimal"}},
        {"name":"uuid","type":{"type":"string","logicalType":"uuid"}},
        {"name":"day","type":{"type":"int","logicalType":"date"}},
        {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#,
        r#"{"price":"-12.50","cost":7,"big":"1.25","uuid":"550e8400-e29b-41d4-a716-446655440000","day":3,"at":9}"#,
    ),
    (r#"["null","string",{"type":"array","items":"long"}]"#, "[1,2]"),
];

const JSON: [Example; 4] = [
    (
        r#"{"type":"object","required":["id","note"],"additionalProperties":false,"minProperties":1,"properties":{
        "id":{"type":"integer","minimum":0,"exclusiveMaximum":100,"multipleOf":2},
        "note":{"type":["string","null"],"maxLength":9,"pattern":"^a+$"},"state":{"enum":["NEW",1,null]}},
        "patternProperties":{"^x":{"const":{"a":[1]}}},"dependencies":{"state":["id"]}}"#,
        r#"{"id":2,"note":"aa","state":"NEW","x1":{"a":[1]}}"#,
    ),
    (
        r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"https://a/b","$ref":"#/$defs/list",
        "$defs":{"list":{"type":"array","prefixItems":[{"type":"number"}],"items":{"$ref":"#item"},"uniqueItems":true,
        "contains":{"type":"number"},"maxItems":5},
        "item":{"$anchor":"item","anyOf":[{"$ref":"#"},{"type":"boolean"}]}}}"##,
        "[1.5,[2],true]",
    ),
    (
        r#"{"oneOf":[{"type":"string","minLength":1},{"type":"object","propertyNames":{"maxLength":3}}],
        "allOf":[{"not":{"type":"null"}}],"if":{"required":["a"]},"then":{"maxProperties":2},"else":true}"#,
        r#"{"a":1}"#,
    ),
    (
        r##"{"$schema":"http://json-schema.org/draft-04/schema#","items":[{"maximum":1.5,"exclusiveMaximum":true}],
        "additionalItems":{"$ref":"#/definitions/a"},"definitions":{"a":{"type":"string","format":"date"}}}"##,
        r#"[1,"a"]"#,
    ),
];

const PROTOBUF: [Example; 3] = [
    (
        r#"syntax = "proto3"; package shop; option java_package = "a.b"; message Order { int64 id = 1;
        optional string note = 2 [json_name = "n", deprecated = true]; repeated sint32 counts = 3;
        map<string, Item> items = 4; oneof pay { bytes card = 5; double cash = 6; } State state = 7;
        reserved 8 to 9, 20; reserved "old"; message Item { fixed32 sku = 1; Order parent = 2; } }
        enum State { NEW = 0; PAID = 1; } service Shop { rpc Buy(Order) returns (stream Order); }"#,
        r#"{"id":1,"n":"a","counts":[-1,2],"items":{"a":{"sku":3,"parent":{}}},"cash":0.5,"state":"PAID"}"#,
    ),
    (
        r#"syntax = "proto2"; message Old { required uint32 id = 1; optional float ratio = 2 [default = -1.5];
        optional bytes raw = 3 [default = "\001a"]; repeated bool flags = 4 [packed = true];
        optional group Part = 5 { optional string name = 1; } extensions 100 to 199; }
        extend Old { optional int32 extra = 100; }"#,
        r#"{"id":1,"ratio":2.5,"raw":"YQ==","flags":[true],"part":{"name":"a"}}"#,
    ),
    (
        r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
        import "google/protobuf/any.proto"; message Event { option (custom).a = { b: 1 };
        google.protobuf.Timestamp at = 1; google.protobuf.Value data = 2; google.protobuf.Any inner = 3; }"#,
        r#"{"at":"2026-01-02T03:04:05.6Z","data":{"a":[1,null]},"inner":{"@type":"type.googleapis.com/Event"}}"#,
    ),
];

/// For each language, a schema that refers to another one, and that other one.
const IMPORTS: [(&str, &str); 3] = [
    (r#"{"type":"array","items":"other"}"#, r#"{"type":"enum","name":"other","symbols":["A","B"]}"#),
    (r#"{"properties":{"a":{"$ref":"other"}}}"#, r#"{"type":"integer","minimum":1}"#),
    (
        r#"syntax = "proto3"; import "other"; message A { B b = 1; }"#,
        r#"syntax = "proto3"; message B { string name = 1; }"#,
    ),
];

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    Some(match target {
        "schema-avro" => schemas(&AVRO, IMPORTS[0]),
        "schema-json" => schemas(&JSON, IMPORTS[1]),
        "schema-protobuf" => schemas(&PROTOBUF, IMPORTS[2]),
        "payload-avro" => payloads(SchemaType::Avro),
        "payload-json" => payloads(SchemaType::Json),
        "payload-protobuf" => payloads(SchemaType::Protobuf),
        "schema-worker" => vec![requests().into_bytes()],
        "registry-log" => vec![log().into_bytes()],
        "registry-request" => {
            let references = json!([{"name": "a", "subject": "orders", "version": -1}]);
            let body = json!({"schema": "\"int\"", "schemaType": "AVRO", "references": references, "metadata": {}});
            vec![format!("{body}\n{}", log()).into_bytes()]
        }
        "peer-schema-log" => {
            let next = SchemaLogPosition { partition: PartitionId(3), leader_epoch: LeaderEpoch(4), offset: Offset(9) };
            let batches = BatchBytes(super::store::stored(20));
            let mut bytes = Vec::new();
            SchemaLogPart { starts_over: true, batches, next, is_end: false, follows_loss: true }.write(&mut bytes);
            vec![bytes]
        }
        _ => return None,
    })
}

/// Returns each schema as its own older version, so that a mutation of either is a small change between the two.
fn schemas(examples: &[Example], (importing, imported): (&str, &str)) -> Vec<Vec<u8>> {
    let pairs = examples.iter().map(|(schema, _)| format!("{0}\n{0}", one_line(schema)));
    pairs.chain([format!("{importing}\n{importing}\n{imported}")]).map(String::into_bytes).collect()
}

/// Returns each value as JSON after its schema, and then as JSON and as a payload after that schema's number.
fn payloads(schema_type: SchemaType) -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (index, (schema, value)) in examples(schema_type).iter().enumerate() {
        let schema = one_line(schema);
        let payload = encode(schema_type, &schema, value).unwrap_or_else(|why| panic!("{value}: {why}"));
        seeds.push(format!("{schema}\n{value}").into_bytes());
        seeds.extend([value.as_bytes(), &payload].map(|rest| [format!("{index}\n").as_bytes(), rest].concat()));
    }
    // A payload of JSON Schema is the JSON itself.
    seeds.dedup();
    seeds
}

/// Returns the schema that the inputs of the payload targets refer to by this number.
pub(crate) fn example_schema(schema_type: SchemaType, index: usize) -> Option<String> {
    examples(schema_type).get(index).map(|(schema, _)| one_line(schema))
}

fn examples(schema_type: SchemaType) -> &'static [Example] {
    match schema_type {
        SchemaType::Avro => &AVRO,
        SchemaType::Json => &JSON,
        SchemaType::Protobuf => &PROTOBUF,
    }
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect()
}

/// Returns one request of each kind for the worker.
fn requests() -> String {
    let sources = json!({"schema_type": "AVRO", "text": "\"int\"", "imports": []});
    let requests = [
        json!({"Prepare": {"sources": sources, "normalize": true}}),
        json!({"Compare": {"new": sources, "old": sources, "directions": ["Backward", "Forward"]}}),
        json!({"Load": {"id": 1, "sources": sources}}),
        json!({"Decode": {"id": 1, "payload": "Ag=="}}),
        json!({"Encode": {"id": 1, "json": "1", "message": null}}),
    ];
    requests.map(|request| request.to_string()).join("\n")
}

/// Returns a log with every kind of record, in which some replace others.
fn log() -> String {
    let hash = format!("{}=", "A".repeat(43));
    let schema = |id, schema| {
        json!({"schema": {
            "id": id, "fingerprint": hash, "spelling": hash, "is_imported": id == 2, "schema": schema, "holder": "alice"
        }})
    };
    let version = |subject, id, status| {
        let fields = json!({"subject": subject, "version": 1, "id": id, "status": status, "holder": "bob"});
        json!({"version": fields})
    };
    let references = json!([{"name": "b", "subject": "items", "version": 1}]);
    let settings = json!({"compatibility": "FULL", "mode": "IMPORT", "normalize": true});
    let records = [
        schema(1, json!({"type": "AVRO", "text": "\"int\""})),
        version("items", 1, "live"),
        schema(2, json!({"type": "AVRO", "text": "\"int\"", "references": references})),
        version("orders", 2, "live"),
        version("items", 1, "soft_deleted"),
        schema(3, json!(null)),
        version("gone", 3, "purged"),
        json!({"settings": {"subject": "orders", "settings": settings, "holder": "bob"}}),
        json!({"loss": {}}),
        json!({"skipped": {"start": 4, "end": 9}}),
    ];
    records.map(|record| record.to_string()).join("\n")
}
