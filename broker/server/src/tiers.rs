//! Fills and empties the tiers of partitions (`docs/rules/tiers.md`).
//!
//! | File | Job |
//! |---|---|
//! | `uploader` | Turns the records of the partitions that a shard leads into chunks in the bucket. |
//! | `expiry` | Applies retention to the records that only the bucket has. |
//! | `audit` | Finds missing chunks, and has their tiers uploaded anew. |
//! | `reporter` | Tells the metadata about the work of all shards, with one command. |

pub(crate) mod audit;
mod expiry;
pub(crate) mod reporter;
pub(crate) mod uploader;
