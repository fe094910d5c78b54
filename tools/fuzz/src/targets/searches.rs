//! Targets of the console's filters and searches. Both read JSON with their own tokenizer, so we compare them with
//! serde_json. The first line of an input is the filter or the text to search for, and the rest is a record's value.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use ouzel_admin::fuzzing;
use serde_json::Value;

use super::split_line;
use crate::oracle::{Heap, bounded};

/// Neither may build a tree. A filter has a fixed state for each level, and a search has a window of lower-case text.
const SCAN: Heap = Heap { fixed: 128 << 10, times: 24 };
/// The number of a value's strings that we search for.
const STRING_COUNT_MAX: usize = 8;

/// Applies a filter. Its result must name existing fields, and must not depend on how the JSON was written.
pub(super) fn filter(bytes: &[u8]) -> bool {
    let Some((filter, value)) = split_line(bytes) else { return false };
    let Ok(outcome) = bounded(SCAN, bytes.len(), || run(fuzzing::filter(filter, value))) else { return false };

    if let Some(tree) = tree_of(value) {
        assert!(outcome.is_some(), "valid JSON was rejected");
        let apply = |text: String| run(fuzzing::filter(filter, text.as_bytes())).expect("the filter is valid");
        // The tree has lost repeated keys and some digits, so we cannot compare it with the original.
        let pointers = apply(tree.to_string());
        assert_eq!(pointers, apply(escaped(&tree)), "escapes or whitespace change the result for {tree}");
        for pointer in pointers.expect("valid JSON") {
            assert!(tree.pointer(&pointer).is_some(), "{tree} has no {pointer}");
        }
    }
    outcome.is_some()
}

/// Searches a value. We must find a text that it literally has, and each of its strings however that is escaped.
pub(super) fn search(bytes: &[u8]) -> bool {
    let Some((text, value)) = split_line(bytes) else { return false };
    let is_found = bounded(SCAN, bytes.len(), || run(fuzzing::search(text, value)));
    assert!(is_found || !String::from_utf8_lossy(value).contains(text), "the literal text was not found");

    if let Some(tree) = tree_of(value) {
        let escaped = escaped(&tree);
        for string in strings(&tree).into_iter().take(STRING_COUNT_MAX) {
            for written in [value, escaped.as_bytes()] {
                assert!(run(fuzzing::search(string, written)), "{string:?} was not found in {escaped}");
            }
        }
        assert!(run(fuzzing::search(&tree.to_string(), escaped.as_bytes())), "{tree} was not found in {escaped}");
    }
    is_found
}

/// Parses a value if it is an object, an array or a string, which are the ones that count as JSON.
fn tree_of(value: &[u8]) -> Option<Value> {
    let tree: Value = serde_json::from_slice(value).ok()?;
    matches!(tree, Value::Object(_) | Value::Array(_) | Value::String(_)).then_some(tree)
}

/// Returns indented JSON in which every character outside of ASCII is escaped.
fn escaped(tree: &Value) -> String {
    let escape = |unit| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    format!("{tree:#}").encode_utf16().map(escape).collect()
}

/// Returns the keys and the strings of a tree.
fn strings(tree: &Value) -> Vec<&str> {
    match tree {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => {
            fields.iter().flat_map(|(key, value)| [vec![&**key], strings(value)].concat()).collect()
        }
        _ => Vec::new(),
    }
}

/// Runs a future that yields, but waits for nothing.
fn run<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}
