//! Targets of the three schema languages, which they reach through the messages of the worker process.
//!
//! In a broker, a panic or a huge allocation here only kills that process. We still count both as failures, because the
//! user then gets no explanation, and the process has to load all of its schemas again.

use base64::prelude::{BASE64_STANDARD, Engine};
use ouzel_schemas::{Direction, Forms, Import, SchemaType, Sources, handle_worker_requests};
use serde_json::{Value, json};

use super::split_line;
use crate::oracle::{Heap, bounded};
use crate::seeds::example_schema;

/// Half of the worker's memory.
const WORKER: Heap = Heap { fixed: 64 << 20, times: 0 };
/// More than the worker has, because AddressSanitizer makes frames larger.
const STACK_BYTES: usize = 64 << 20;

/// Checks a schema in the first line. The second line may have an older version, and the third one a schema that both
/// can refer to under the name `other`.
pub(super) fn schema(schema_type: SchemaType, bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    let lines = Vec::from_iter(text.splitn(3, '\n'));
    let imports = Vec::from_iter(lines.get(2).map(|text| Import { name: "other".into(), text: (*text).into() }));
    let sources = |text: &str| Sources { schema_type, text: text.into(), imports: imports.clone() };

    let new = sources(lines[0]);
    for normalize in [false, true] {
        let Ok(forms) = prepare(&new, normalize) else { return false };
        // Clients send back the forms that we serve, and must then get the same id.
        for served in [Some(&forms.text), forms.descriptor.as_ref()].into_iter().flatten() {
            let again = prepare(&sources(served), normalize).unwrap_or_else(|why| panic!("{served} is invalid: {why}"));
            // A descriptor cannot hold options that have no definition, and their names are in parentheses.
            if *served == forms.text || !forms.text.contains('(') {
                assert_eq!(again.identity, forms.identity, "the served schema is another one");
            }
            let differences = compare(&new, &sources(served), &[Direction::Backward, Direction::Forward]);
            assert_eq!(differences, json!([]), "the schema is incompatible with itself");
        }
    }

    if let Some(old) = lines.get(1).map(|text| sources(text))
        && prepare(&old, false).is_ok()
    {
        let backward = compare(&new, &old, &[Direction::Backward]);
        let forward = compare(&old, &new, &[Direction::Forward]);
        assert!((backward == json!([])) == (forward == json!([])), "the same reader gets {backward} and {forward}");
    }
    true
}

/// Checks a record against the schema in the first line. The rest is tried both as JSON and as a payload. The line may
/// also be the number of a schema from the seeds, which keeps mutations from mostly breaking the schema.
pub(super) fn payload(schema_type: SchemaType, bytes: &[u8]) -> bool {
    let Some((schema, rest)) = split_line(bytes) else { return false };
    let example = schema.parse().ok().and_then(|index| example_schema(schema_type, index));
    let schema = example.as_deref().unwrap_or(schema);

    let encoded = str::from_utf8(rest).ok().and_then(|json| encode(schema_type, schema, json).ok());
    if let Some(payload) = &encoded {
        match decode(schema_type, schema, payload) {
            Ok(json) => check_decoded(schema_type, schema, &json),
            Err(why) => assert!(is_limit(&why), "we cannot decode our own payload {payload:02x?}: {why}"),
        }
    }

    let Ok(json) = decode(schema_type, schema, rest) else { return encoded.is_some() };
    // JSON Schema's payloads are shown as they are, even if they are invalid.
    if schema_type == SchemaType::Json {
        return encoded.is_some();
    }
    serde_json::from_str::<Value>(&json).unwrap_or_else(|error| panic!("{json}: {error}"));
    true
}

/// Checks that the JSON of a payload that we have encoded can be produced again, and then reads the same.
fn check_decoded(schema_type: SchemaType, schema: &str, json: &str) {
    let payload = encode(schema_type, schema, json).unwrap_or_else(|why| panic!("we cannot encode our {json}: {why}"));
    let again = decode(schema_type, schema, &payload).unwrap_or_else(|why| panic!("{json} cannot be read: {why}"));
    // The order of a map's entries may differ.
    let parse = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert!(parse(&again) == parse(json), "{json} came back as {again}");
}

/// Returns whether a payload was only rejected because it is too large or too deep to be shown.
fn is_limit(why: &str) -> bool {
    ["larger than", "more than", "recursion limit"].iter().any(|words| why.contains(words))
}

/// Sends raw lines to the worker. Each must get exactly one line back, or a response would go to another request.
pub(super) fn worker(bytes: &[u8]) -> bool {
    let Some(responses) = exchange(bytes) else { return false };
    assert_eq!(responses.len(), bytes.split_inclusive(|byte| *byte == b'\n').count());
    responses.iter().all(Result::is_ok)
}

/// Returns the payload for a JSON value.
pub(crate) fn encode(schema_type: SchemaType, schema: &str, json: &str) -> Result<Vec<u8>, String> {
    let payload = call_loaded(schema_type, schema, &json!({"Encode": {"id": 1, "json": json}}))?;
    Ok(BASE64_STANDARD.decode(payload).expect("a payload is in Base64"))
}

fn decode(schema_type: SchemaType, schema: &str, payload: &[u8]) -> Result<String, String> {
    call_loaded(schema_type, schema, &json!({"Decode": {"id": 1, "payload": BASE64_STANDARD.encode(payload)}}))
}

fn prepare(sources: &Sources, normalize: bool) -> Result<Forms, String> {
    let forms = call(&[&json!({"Prepare": {"sources": sources, "normalize": normalize}})])?;
    Ok(serde_json::from_value(forms).expect("the response has forms"))
}

fn compare(new: &Sources, old: &Sources, directions: &[Direction]) -> Value {
    call(&[&json!({"Compare": {"new": new, "old": old, "directions": directions}})]).expect("both schemas are valid")
}

/// Loads a schema under the id 1, and then sends a request whose result is a text.
fn call_loaded(schema_type: SchemaType, schema: &str, request: &Value) -> Result<String, String> {
    let sources = Sources { schema_type, text: schema.into(), imports: Vec::new() };
    // The registry only serves schemas that it has validated.
    let prepare = json!({"Prepare": {"sources": sources, "normalize": false}});
    call(&[&prepare])?;
    let text = call(&[&json!({"Load": {"id": 1, "sources": sources}}), request])?;
    Ok(serde_json::from_value(text).expect("the response is a text"))
}

/// Returns the response to the last request.
fn call(requests: &[&Value]) -> Result<Value, String> {
    let lines: String = requests.iter().map(|request| format!("{request}\n")).collect();
    exchange(lines.as_bytes()).and_then(|mut responses| responses.pop()).expect("the requests are well-formed")
}

/// Runs the worker's program on a large stack. Returns its responses, or `None` if a request is malformed.
fn exchange(input: &[u8]) -> Option<Vec<Result<Value, String>>> {
    let mut output = Vec::new();
    let run = || bounded(WORKER, input.len(), || handle_worker_requests(input, &mut output));
    let result = std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run).expect("a thread starts").join()
    });
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).ok()?;

    let output = String::from_utf8(output).expect("responses are UTF-8");
    Some(output.lines().map(|line| serde_json::from_str(line).expect("a response is one line of JSON")).collect())
}
