//! The one way to inspect, unpack and compress the records of a batch (decision 64).

pub(crate) mod memory;
pub(crate) mod runner;
pub(crate) mod workspace;
