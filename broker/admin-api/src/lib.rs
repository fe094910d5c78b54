//! ouzel-admin-api: the client of the admin API. This crate knows nothing of the inside of a broker.
#![forbid(unsafe_code)]

pub mod client;
