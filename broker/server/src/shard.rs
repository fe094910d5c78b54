//! The state that the tasks of one shard share, and the links between shards.

pub mod calls;
pub(crate) mod inspecting;
pub mod lanes;
pub mod leaders;
pub(crate) mod memory;
pub mod metadata_changes;
pub mod metadata_messages;
pub mod metadata_plane;
pub mod meter;
pub(crate) mod producer_ids;
pub(crate) mod spare_bodies;
pub mod state;
pub mod status;
pub mod topic_table;
