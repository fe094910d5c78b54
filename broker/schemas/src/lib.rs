//! Everything that ouzel knows about schemas: the registry's state machine, and the three schema languages.
//!
//! | Module | What it does |
//! |---|---|
//! | [`registry`] | Holds the schemas in memory, and decides each request. It does no I/O and parses no schema. |
//! | [`api`] | The request and response bodies of Confluent's HTTP API. |
//! | [`lookup`] | Collects a schema and its references from any registry with that API. |
//! | `decoder` | Turns keys and values in Confluent's wire format into JSON. |
//! | `worker` | The child process that does all parsing, with its limits on memory and time. |
//! | `languages` | Avro, Protobuf and JSON Schema. This code only ever runs in the child process. |
//!
//! `broker/admin` connects the state machine to its log and to HTTP. See `docs/design/schema-registry.md`.
#![forbid(unsafe_code)]

pub mod api;
mod decoder;
mod languages;
pub mod lookup;
mod reason;
pub mod registry;
mod schema;
mod settings;
mod worker;

pub use decoder::{DecodedPayload, Decoder, split_payload};
pub use languages::{Difference, Direction, Forms};
pub use reason::Reason;
pub use schema::{Import, Reference, SchemaId, SchemaType, Sources, Version, compact_json};
pub use settings::{Compatibility, Mode};
pub use worker::{SCHEMA_WORKER_COMMAND, Worker, WorkerError, handle_worker_requests, run_schema_worker};
