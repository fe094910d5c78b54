//! Fills and empties the tiers of partitions (`docs/rules/tiers.md`).
//!
//! | File | Job |
//! |---|---|
//! | `uploader` | Turns the records of the partitions that a shard leads into chunks in the bucket. |
//! | `expiry` | Applies retention to the records that only the bucket has. |
//! | `audit` | Finds missing chunks, and has their tiers uploaded anew. |
//! | `discard` | Gives a tier up once every replica has its records on disk. |
//! | `switch_off` | Makes the same check before a client switches tiered storage off. |
//! | `proposer` | Tells the metadata about the work of all shards, with one command. |

pub(crate) mod audit;
mod discard;
mod expiry;
pub(crate) mod proposer;
pub(crate) mod stuck;
pub(crate) mod switch_off;
pub(crate) mod uploader;
