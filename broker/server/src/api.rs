//! The three ways into the broker: Kafka's protocol, the native protocol, and the calls of the admin server.
//!
//! These folders decode requests and encode responses. The work itself is done by `partitions` and `services`, so that
//! all three share it.

pub mod admin;
pub(crate) mod kafka;
pub(crate) mod native;
