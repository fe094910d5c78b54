//! The one way to inspect, unpack and compress the records of a batch (`docs/design/memory.md`).

pub(crate) mod memory;
pub(crate) mod runner;
pub(crate) mod workspace;
