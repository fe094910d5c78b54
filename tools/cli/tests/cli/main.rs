//! Tests that run the binary. They are modules of one program, because each program takes seconds to build.

mod common;
mod terminal;

mod admin;
mod bench;
mod doctor;
mod groups;
mod health;
mod inspect;
mod json;
mod notify;
mod produce;
mod refusals;
mod retries;
mod round_trip;
mod security;
mod stop;
mod tables;
mod top;
mod transactions;
mod unpacking;
mod warnings;
mod words;
