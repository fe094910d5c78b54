//! FindCoordinator (key 10): the broker that coordinates a group or a transactional id. Owns its layout. Any core.
//!
//! Changes by version: 1 transactional ids, throttling, messages; 3 flexible; 4 several keys at once (KIP-699); 6 share
//! groups.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

/// Types of keys that have a coordinator (`FindCoordinatorRequest.CoordinatorType`).
pub mod coordinator_type {
    /// A group, by id.
    pub const GROUP: i8 = 0;
    /// A transactional id.
    pub const TRANSACTION: i8 = 1;
    /// A partition of a share group.
    pub const SHARE: i8 = 2;
}

structures! {
    /// The keys whose coordinators to find.
    FindCoordinatorRequest<'a> {
        /// The group or transactional id.
        key: &'a str => 0..=3;
        /// Type of the keys, see [`coordinator_type`].
        key_type: i8 => 1..;
        /// The groups or transactional ids.
        coordinator_keys: Array<'a, &'a str> => 4..;
    }

    /// The coordinators.
    FindCoordinatorResponse<'a> {
        throttle_time_ms: i32 => 1.., ignorable true;
        error_code: KafkaError => 0..=3;
        error_message: Option<&'a str> => 1..=3, default Some(""), ignorable true;
        node_id: i32 => 0..=3;
        host: &'a str => 0..=3;
        port: i32 => 0..=3;
        coordinators: Array<'a, Coordinator<'a>> => 4..;
    }

    /// The coordinator of one key.
    Coordinator<'a> {
        /// The group or transactional id.
        key: &'a str => 4..;
        /// Node id of the coordinator; -1 after an error.
        node_id: i32 => 4..;
        host: &'a str => 4..;
        port: i32 => 4..;
        error_code: KafkaError => 4..;
        error_message: Option<&'a str> => 4.., default Some(""), ignorable true;
    }
}
