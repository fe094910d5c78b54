//! The work that shards do for the admin server.

pub(crate) mod reading;
pub(crate) mod snapshots;
pub(crate) mod view;
