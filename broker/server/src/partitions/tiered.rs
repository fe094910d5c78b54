//! Reads of tiered records, on every shard that has a replica of their partition. `docs/rules/tiers.md` has the rules.

pub(crate) mod fetch;
pub(crate) mod lookups;
mod read_ahead;
pub(crate) mod reader;
pub(crate) mod upkeep;
