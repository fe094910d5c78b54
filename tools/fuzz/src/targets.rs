//! The table of targets, with one parser each. The directories of the corpus have the same names.
//!
//! A new target needs a row here and seeds in `src/seeds.rs`. Then everything that runs targets runs the new one too.
//! The APIs of Kafka's protocol need no rows. Runs on any thread.

mod backups;
mod batches;
pub(crate) mod calls;
mod chunks;
mod groups;
mod http;
mod kafka;
mod logins;
mod messages;
mod metadata;
mod mirror;
mod peers;
mod registry;
pub mod request_memory;
mod schemas;
mod searches;
mod store;
mod transactions;

use std::sync::LazyLock;

use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::peer::{
    CompactedRequest, CopyRequest, DigestResponse, ListRequest, Manifest, NodeReport, SchemaLogPart,
};
use ouzel_protocol::{Codec, Magic};
use ouzel_schemas::SchemaType;
pub(crate) use schemas::encode;
pub(crate) use store::{INCARNATION, SEGMENT};
pub(crate) use transactions::write_record;

use crate::reseal::{self, CHECKPOINT, COMMIT, METADATA, both};

/// One parser under test.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target and of its corpus directory.
    pub name: &'static str,
    /// Parses the bytes, and panics if a promise is broken. Returns whether the parser accepted the bytes.
    pub run: fn(&[u8]) -> bool,
    /// Number of mutations in one campaign on stable. A target that simulates a disk has fewer.
    pub rounds: u32,
}

/// Rounds of a target that only parses.
const PARSE: u32 = 5_000;
/// Rounds of a target that decompresses, hashes a password, or parses a schema.
const INFLATE: u32 = 1_500;
/// Rounds of a target that recovers a simulated disk.
const RECOVER: u32 = 120;
/// Rounds of a target that starts a simulated broker.
const SERVE: u32 = 8;

/// All targets.
pub static TARGETS: LazyLock<Vec<Target>> = LazyLock::new(|| {
    let kafka = ApiKey::ALL.iter().flat_map(|key| {
        let name = |direction| format!("kafka-{}-{direction}", words(key.api().name)).leak();
        [target(name("request"), kafka::request, PARSE), target(name("response"), kafka::response, PARSE)]
    });
    OTHERS.iter().copied().chain(kafka).collect()
});

const fn target(name: &'static str, run: fn(&[u8]) -> bool, rounds: u32) -> Target {
    Target { name, run, rounds }
}

/// The targets other than requests and responses of Kafka's protocol.
const OTHERS: &[Target] = &[
    target("frame", messages::frame, PARSE),
    target("hello-request", messages::hello_request, PARSE),
    target("hello-response", messages::hello_response, PARSE),
    target("metadata-request", messages::metadata_request, PARSE),
    target("metadata-response", messages::metadata_response, PARSE),
    target("produce-request", messages::produce_request, PARSE),
    target("produce-response", messages::produce_response, PARSE),
    target("fetch-request", messages::fetch_request, PARSE),
    target("fetch-response", messages::fetch_response, PARSE),
    target("describe-topic-request", messages::describe_topic_request, PARSE),
    target("describe-topic-response", messages::describe_topic_response, PARSE),
    target("health-request", messages::health_request, PARSE),
    target("health-response", messages::health_response, PARSE),
    target("purge-request", messages::purge_request, PARSE),
    target("purge-response", messages::purge_response, PARSE),
    target("import-request", messages::import_request, PARSE),
    target("import-response", messages::import_response, PARSE),
    target("begin-restore-request", messages::begin_restore_request, PARSE),
    target("begin-restore-response", messages::begin_restore_response, PARSE),
    target("restore-group-request", messages::restore_group_request, PARSE),
    target("restore-group-response", messages::restore_group_response, PARSE),
    target("finish-restore-request", messages::finish_restore_request, PARSE),
    target("describe-mirrors-response", messages::describe_mirrors_response, PARSE),
    target("alter-mirrors-request", messages::alter_mirrors_request, PARSE),
    target("mirror-group-request", messages::mirror_group_request, PARSE),
    target("mirror-group-response", messages::mirror_group_response, PARSE),
    target("import-many-request", messages::import_many_request, PARSE),
    target("import-many-response", messages::import_many_response, PARSE),
    target("error-response", messages::error_response, PARSE),
    target("peer-frame", |bytes| both(peers::frame, bytes, &reseal::peer_frame(bytes)), PARSE),
    target("peer-compacted-request", peers::body::<CompactedRequest>, PARSE),
    target("peer-digests", peers::body::<DigestResponse>, PARSE),
    target("peer-operations", peers::operations, PARSE),
    target("peer-commands", peers::commands, PARSE),
    target("peer-manifest", peers::body::<Manifest>, PARSE),
    target("peer-list-request", peers::body::<ListRequest>, PARSE),
    target("peer-copy-request", peers::body::<CopyRequest>, PARSE),
    target("peer-report", peers::body::<NodeReport>, PARSE),
    target("peer-transaction-calls", peers::body::<calls::TransactionCalls>, PARSE),
    target("peer-transaction-responses", peers::body::<calls::TransactionResponses>, PARSE),
    target("peer-share-calls", peers::body::<calls::ShareCalls>, PARSE),
    target("peer-share-responses", peers::body::<calls::ShareResponses>, PARSE),
    target("login", logins::login, INFLATE),
    target("client-certificate", logins::client_certificate, PARSE),
    target("kafka-records", kafka::records, PARSE),
    target("request-memory", request_memory::run, SERVE),
    target("group-assignment", groups::assignment, PARSE),
    target("group-record", groups::record, PARSE),
    target("transaction-record", transactions::record, PARSE),
    target("producer-snapshot", transactions::producer_snapshot, PARSE),
    target("batch-header", batches::header, PARSE),
    target("batch-kafka2", |bytes| both(batches::batch, bytes, &reseal::batch(bytes, Magic::Kafka2 as u8)), INFLATE),
    target("batch-native", |bytes| both(batches::batch, bytes, &reseal::batch(bytes, Magic::Native as u8)), INFLATE),
    target("batch-inspected", batches::inspected, INFLATE),
    target("codec-gzip", |bytes| batches::codec(Codec::Gzip, bytes), INFLATE),
    target("codec-snappy", |bytes| batches::codec(Codec::Snappy, bytes), INFLATE),
    target("codec-lz4", |bytes| batches::codec(Codec::Lz4, bytes), INFLATE),
    target("codec-zstd", |bytes| batches::codec(Codec::Zstd, bytes), INFLATE),
    target("journal-commit", |bytes| both(store::commit, bytes, &COMMIT.finish(bytes)), PARSE),
    target("journal", store::journal, RECOVER),
    target("checkpoint", |bytes| both(store::checkpoint, bytes, &CHECKPOINT.finish(bytes)), PARSE),
    target("node-state", |bytes| both(store::node_state, bytes, &reseal::node_state(bytes)), PARSE),
    target("segment-check", store::check_file, PARSE),
    target("segment-index", store::index_file, PARSE),
    target("chunk", |bytes| both(chunks::chunk, bytes, &reseal::chunk(bytes)), PARSE),
    target("metadata-entry", |bytes| both(store::metadata_entry, bytes, &METADATA.finish(bytes)), PARSE),
    target("metadata-log", |bytes| both(store::metadata_log, bytes, &METADATA.finish_chain(bytes)), RECOVER),
    target("metadata-record", metadata::record, PARSE),
    target("metadata-snapshot", metadata::snapshot, PARSE),
    target("backup", backups::backup, PARSE),
    target("metadata-history", metadata::history, PARSE),
    target("metadata-command", metadata::command, PARSE),
    target("schema-avro", |bytes| schemas::schema(SchemaType::Avro, bytes), INFLATE),
    target("schema-json", |bytes| schemas::schema(SchemaType::Json, bytes), INFLATE),
    target("schema-protobuf", |bytes| schemas::schema(SchemaType::Protobuf, bytes), INFLATE),
    target("payload-avro", |bytes| schemas::payload(SchemaType::Avro, bytes), INFLATE),
    target("payload-json", |bytes| schemas::payload(SchemaType::Json, bytes), INFLATE),
    target("payload-protobuf", |bytes| schemas::payload(SchemaType::Protobuf, bytes), INFLATE),
    target("schema-worker", schemas::worker, INFLATE),
    target("registry-log", registry::log, PARSE),
    target("registry-request", registry::request, PARSE),
    target("peer-schema-log", peers::body::<SchemaLogPart>, PARSE),
    target("http-produce", http::produce, PARSE),
    target("http-webhook", http::webhook, PARSE),
    target("record-filter", searches::filter, PARSE),
    target("record-search", searches::search, PARSE),
    target("mirror-batches", |bytes| both(mirror::fetched, bytes, &reseal::batch_list(bytes)), PARSE),
];

/// Splits an input into its first line and the rest. Returns `None` unless that line is UTF-8.
fn split_line(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (line, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')?);
    Some((str::from_utf8(line).ok()?, &rest[1..]))
}

/// Returns the target with this name.
pub fn find(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// Converts the name of an API to that of its targets: `ListTopics` to `list-topics`.
pub fn words(name: &str) -> String {
    name.chars().fold(String::new(), |mut words, letter| {
        if letter.is_uppercase() && !words.is_empty() {
            words.push('-');
        }
        words.push(letter.to_ascii_lowercase());
        words
    })
}
