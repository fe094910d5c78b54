//! The request and response types of ouzel's admin API, and an HTTP client for it. This crate does not depend on the
//! broker's internals.
//!
//! The doc comments on these types also appear in the OpenAPI document. A response field only has a default if a node
//! may omit it, and a `left_out` field counts the rows that were cut from a long list. States and kinds are enums with
//! an `Unrecognized` variant, so that a tool can read the responses of a newer cluster.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "the names of most fields suffice")]

mod access;
mod bucket;
pub mod client;
mod cluster;
mod error;
mod groups;
mod maintenance;
mod mirrors;
mod missing;
mod moves;
mod node;
mod open_enum;
mod quotas;
mod records;
mod security;
mod states;
mod topics;
mod transactions;
mod usage;
mod verifications;

pub use access::*;
pub use bucket::*;
pub use cluster::*;
pub use error::*;
pub use groups::*;
pub use maintenance::*;
pub use mirrors::*;
pub use missing::*;
pub use moves::*;
pub use node::*;
pub use quotas::*;
pub use records::*;
pub use security::*;
pub use states::*;
pub use topics::*;
pub use transactions::*;
pub use usage::*;
pub use verifications::*;
