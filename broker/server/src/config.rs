//! The broker's settings, and everything that is derived from them: the listeners to bind, the default sizes, and each
//! shard's share of memory, journal space and file descriptors.

pub(crate) mod advertise;
pub(crate) mod broker;
pub(crate) mod cluster_values;
pub(crate) mod declared_topics;
pub(crate) mod descriptors;
pub(crate) mod host_size;
pub(crate) mod remote;
pub(crate) mod settings;
pub(crate) mod setup;
