//! The start of a node: reads the journals of the last start, replays them, and creates the stores of the new one.

mod consistency;
pub(crate) mod create;
pub(crate) mod history;
pub(crate) mod metadata;
pub(crate) mod node_state;
pub(crate) mod recover;
pub(crate) mod replay;
pub(crate) mod scan;
