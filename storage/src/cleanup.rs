//! Removes what a log no longer needs: old records, overwritten keys, dropped partitions and stray files. Lives on the
//! owner shard.

pub(crate) mod compaction;
pub(crate) mod delete;
pub(crate) mod erasure;
pub(crate) mod retention;
pub(crate) mod strays;
