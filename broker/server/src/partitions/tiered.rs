//! Reads records from the bucket, on any shard that has a replica of their partition. Other code reaches this through
//! `PartitionLog`. The caches and limits are in `shard/bucket/`, and the rules are in `docs/rules/tiers.md`.

pub(crate) mod fetch;
pub(crate) mod lookups;
mod read_ahead;
pub(crate) mod reader;
pub(crate) mod upkeep;
