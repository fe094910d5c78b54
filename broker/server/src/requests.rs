//! The definitions about requests that all layers share: the APIs, their error codes, and the data that shards
//! exchange.

pub(crate) mod api_table;
pub(crate) mod batch_walk;
pub(crate) mod change_log;
pub(crate) mod error_map;
pub(crate) mod paced;
pub(crate) mod partition_requests;
pub(crate) mod read_limit;
pub(crate) mod wire_protocol;
