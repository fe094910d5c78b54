//! ouzel-admin-api: the types and the client of the admin API. This crate knows nothing of the inside of a broker.
//!
//! The comments of the types appear in the OpenAPI document. A field of a response has a default only if a node may
//! omit it. `left_out` counts the rows that a list omits.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "the names of most fields suffice")]

mod access;
mod bucket;
pub mod client;
mod cluster;
mod error;
mod groups;
mod maintenance;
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
