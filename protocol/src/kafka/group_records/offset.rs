//! OffsetCommit (kinds 0 and 1): the committed offset of a group in one partition. Owns its layout. Any core.
//!
//! Changes of the value by version: 1 an expiry time; 2 no expiry time any more; 3 leader epochs; 4 flexible, and the
//! topic id as a tagged field.

use super::{Value, Versions};
use crate::ids::TopicId;
use crate::kafka::table::structures;

structures! {
    /// The key of a committed offset.
    OffsetCommitKey<'a> {
        group: &'a str => 0..;
        topic: &'a str => 0..;
        partition: i32 => 0..;
    }

    /// A committed offset.
    OffsetCommitValue<'a> {
        /// Next offset to read.
        offset: i64 => 0..;
        /// Leader epoch of the last record that was read; -1 for none, or [`Self::COPIED_EPOCH`].
        leader_epoch: i32 => 3.., default -1, ignorable true;
        metadata: &'a str => 0..;
        /// Time of the commit, in ms of the wall clock.
        commit_timestamp: i64 => 0..;
        /// Expiry time; -1 if the offset expires with the others of its group.
        expire_timestamp: i64 => 1..=1, default -1, ignorable true;
        /// Id of the topic; all zeros if the client did not know it.
        topic_id: TopicId => 4.., tag 0, ignorable true;
    }
}

impl OffsetCommitValue<'_> {
    /// The leader epoch that marks an offset from a mirror's copier. Clients see it as -1, and cannot commit it.
    pub const COPIED_EPOCH: i32 = -2;
}

impl<'a> Value<'a> for OffsetCommitValue<'a> {
    const VERSIONS: Versions = Versions { last: 4, flexible_from: 4 };

    fn version(&self) -> i16 {
        match (self.expire_timestamp, self.topic_id) {
            (-1, TopicId(0)) => 3,
            (-1, _) => 4,
            _ => 1,
        }
    }
}
