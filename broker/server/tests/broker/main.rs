//! Tests of a real broker through its ports. They are modules of one program, because each program takes seconds to
//! build. A test that counts the log lines or the allocations of its whole process needs a program of its own.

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
mod sizes;
mod state_memory;
mod topics;
