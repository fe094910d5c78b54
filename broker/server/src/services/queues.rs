//! Share groups at the leaders of partitions. `ouzel_groups::queue` decides, and these files read, call and wait.
//!
//! A ShareFetch passes through `acknowledge` and then `fetch`, on the connection's shard. `fetch` asks the owners to
//! `acquire`, and is parked there by `waiting` if they have no records. Each share partition has one task, its
//! `keeper`, which loads and stores the state.

pub(crate) mod acknowledge;
pub(crate) mod acquire;
pub(crate) mod batches;
pub(crate) mod dead_letters;
mod excerpting;
mod excerpts;
pub(crate) mod fetch;
mod keeper;
pub(crate) mod share_partitions;
mod waiting;
pub(crate) mod worker;
