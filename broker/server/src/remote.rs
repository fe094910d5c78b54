//! A shard's access to the bucket. Knows no log and no request of a client.

pub(crate) mod cache;
pub(crate) mod reads;
pub(crate) mod shard_bucket;
pub(crate) mod status;
