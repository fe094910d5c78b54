//! The broker's settings, and the configuration of each shard that follows from them.

pub(crate) mod advertise;
pub(crate) mod broker;
pub(crate) mod cluster_values;
pub(crate) mod declared_topics;
pub(crate) mod descriptors;
pub(crate) mod host_size;
pub(crate) mod remote;
pub(crate) mod settings;
pub(crate) mod setup;
