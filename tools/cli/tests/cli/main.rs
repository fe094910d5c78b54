//! Tests that run the binary. They are modules of one program, because each program takes seconds to build.

mod common;
mod terminal;

mod admin;
mod bench;
mod debug;
mod deletions;
mod doctor;
mod groups;
mod health;
mod inspect;
mod json;
mod kafka_tools;
mod logs;
mod migration;
mod notify;
mod produce;
mod refusals;
mod replay;
mod retries;
mod round_trip;
mod rust_client;
mod schemas;
mod security;
mod stop;
mod tables;
mod top;
mod transactions;
mod unpacking;
mod waits;
mod warnings;
mod words;
mod worker;
