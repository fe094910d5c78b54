//! Brings a node's storage back at startup. Every start writes its own journals, so it first has to recover the
//! journals of the previous one.
//!
//! `node_state` says which start that was, and `recover` drives the work for each of its journals: `scan` finds the
//! valid commits, `replay` applies them to the last checkpoint, and `consistency` checks the result. Finally, `create`
//! builds each shard's new store from the recovered partitions.

mod consistency;
pub(crate) mod create;
pub(crate) mod history;
pub(crate) mod metadata;
pub(crate) mod node_state;
pub(crate) mod recover;
pub(crate) mod replay;
pub(crate) mod scan;
