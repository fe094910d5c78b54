//! Integration tests that talk to a real broker over its ports. They are all modules of one test binary, because every
//! additional binary takes seconds to build. A test only needs its own binary if it measures something process-wide,
//! such as log lines or allocations.

#[path = "../support/mod.rs"]
mod support;

mod admin;
mod client_transactions;
mod cluster_id;
mod console;
mod faults;
mod group_consumer;
mod guarantees;
mod idempotence;
mod identity;
mod internal_topics;
mod kafka;
mod kafka_admin;
mod kafka_configs;
mod kafka_describe;
mod kafka_groups;
mod kafka_record_errors;
mod kafka_sessions;
mod kafka_times;
mod kafka_versions;
mod listeners;
mod many_topics;
mod metrics;
mod native_groups;
mod node_status;
mod produce_fetch;
mod restart;
mod retention;
mod secure_client;
mod security;
mod shard_hops;
mod sizes;
mod state_memory;
mod topics;
