//! Reading and producing records.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A page of records from one partition. The next page starts at `next_offset`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Records {
    pub topic: String,
    pub partition: u32,
    pub log_start_offset: u64,
    pub end_offset: u64,
    pub last_stable_offset: Option<u64>,
    pub first_offset: u64,
    pub next_offset: u64,
    pub scanned: u64,
    /// The timestamps of the first and last records that were scanned.
    pub scanned_ms: Option<[i64; 2]>,
    pub records: Vec<RecordRow>,
}

/// A record, or the reason why a batch cannot be decoded or why a filter cannot check a record.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum RecordRow {
    Record {
        offset: u64,
        timestamp: i64,
        key: Option<Field>,
        value: Option<Field>,
        headers: Vec<Header>,
        headers_left_out: usize,
        /// The JSON Pointers of up to 32 fields of the value that satisfied the `filter`. Absent without a filter.
        #[serde(skip_serializing_if = "Option::is_none")]
        matches: Option<Vec<String>>,
    },
    Unreadable {
        offset: u64,
        last_offset: u64,
        unreadable: String,
    },
}

/// A header of a record.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Header {
    pub key: Option<Field>,
    pub value: Option<Field>,
}

/// A key or a value. `bytes` is its full size, even if `cut` says that the content was truncated.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Field {
    pub bytes: usize,
    #[serde(flatten)]
    pub content: Content,
    pub cut: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<FieldSchema>,
}

/// A field's content, as text if it is UTF-8 without invisible characters, and otherwise as hex.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    Text(String),
    Hex(String),
}

/// The schema that a field refers to.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum FieldSchema {
    Decoded { id: u32, format: &'static str },
    Failed { id: u32, error: String },
}

/// A record to produce.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["value"]))]
pub struct NewRecord {
    /// If null, the key selects the partition.
    pub partition: Option<u32>,
    pub key: Option<String>,
    /// The field is required, so that only an explicit null makes a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    pub value: Option<String>,
    /// Names and values, in order.
    #[serde(default)]
    pub headers: Vec<(String, String)>,
}

/// The partition and offset that a record was written to.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RecordProduced {
    pub topic: String,
    pub partition: u32,
    pub offset: u64,
}
