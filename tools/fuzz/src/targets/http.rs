//! Targets of the HTTP listener's produce calls.

use base64::prelude::{BASE64_STANDARD, Engine};
use ouzel_admin::fuzzing::{self, ParsedRecord};
use serde_json::Value;

use crate::oracle::{Heap, bounded};

/// The shortest record is `{},`, and the list of records doubles as it grows.
const RECORDS: Heap = Heap { fixed: 4096, times: 160 };

/// Parses the body of REST Proxy's produce call in both formats. The records must be those that serde_json finds.
pub(super) fn produce(body: &[u8]) -> bool {
    let parse =
        |content_type| bounded(RECORDS, body.len(), || fuzzing::records(&[("content-type", content_type)], body));
    let json = parse("application/vnd.kafka.json.v2+json");
    let binary = parse("application/vnd.kafka.binary.v2+json");
    assert!(json.is_some() || binary.is_none(), "a string in Base64 is also a JSON value");

    // We also accept numbers and depths that a tree cannot hold.
    if let Ok(tree) = serde_json::from_slice::<Value>(body) {
        if let Some(records) = &json {
            check(records, &tree, |bytes, sent| serde_json::from_slice::<Value>(bytes).is_ok_and(|json| json == *sent));
        }
        if let Some(records) = &binary {
            check(records, &tree, |bytes, sent| *sent == BASE64_STANDARD.encode(bytes));
        }
    }
    json.is_some()
}

fn check(records: &[ParsedRecord], tree: &Value, is_same: fn(&[u8], &Value) -> bool) {
    let sent = tree["records"].as_array().expect("an accepted body has a list");
    assert_eq!(records.len(), sent.len());
    for (record, sent) in records.iter().zip(sent) {
        assert_eq!(record.partition.map(u64::from), sent["partition"].as_u64());
        for (stored, name) in [(&record.key, "key"), (&record.value, "value")] {
            let is_intact = stored.as_ref().map_or(sent[name].is_null(), |bytes| is_same(bytes, &sent[name]));
            assert!(is_intact, "{sent} has become {record:?}");
        }
    }
}

/// Parses the query of a plain POST. No query may change the value, store credentials, or repeat a header.
pub(super) fn webhook(bytes: &[u8]) -> bool {
    const HEADERS: [(&str, &str); 5] = [
        ("content-type", "text/plain"),
        ("x-event", "push"),
        ("authorization", "secret"),
        ("proxy-authorization", "secret"),
        ("cookie", "secret"),
    ];
    let Ok(query) = str::from_utf8(bytes) else { return false };
    let heap = Heap { fixed: 4096, times: 16 };
    let Some(record) = bounded(heap, query.len(), || fuzzing::webhook(query, &HEADERS, b"body")) else { return false };

    assert_eq!(record.value.as_deref(), Some(&b"body"[..]));
    let values = Vec::from_iter(record.headers.iter().map(|(_, value)| &value[..]));
    assert!(matches!(values[..], [b"text/plain"] | [b"text/plain", b"push"]), "{record:?}");
    true
}
