//! Records of share groups, kinds 1000 and above. Kafka has other records, in two topics. Owns their layouts. Any core.

use super::consumer::only_version;
use super::{Value, Versions};
use crate::ids::{LeaderEpoch, Offset, TopicId};
use crate::kafka::array::Array;
use crate::kafka::table::structures;
use crate::share::{DeadCause, ShareSequence, ShareState, ShareTicket, ShareTotals, StoredShare, UnfinishedRun};

structures! {
    /// The state of a share group.
    ShareGroupMetadataValue {
        /// Number of changes of the group's members, subscriptions and assignments.
        epoch: i32 => 0..;
    }

    /// The subscription of a member. Its partitions are not stored.
    ShareMemberValue<'a> {
        rack_id: Option<&'a str> => 0..;
        client_id: &'a str => 0..;
        client_host: &'a str => 0..;
        subscribed_topic_names: Array<'a, &'a str> => 0..;
    }

    /// The key of a topic that a share group reads.
    ShareTopicKey<'a> {
        group_id: &'a str => 0..;
        topic_id: TopicId => 0..;
    }

    /// The topic at the time when the group began to read it.
    ShareTopicValue {
        /// Later partitions start at their beginning (rule S6).
        partition_count: i32 => 0..;
    }

    /// The key of a share partition.
    SharePartitionKey<'a> {
        group_id: &'a str => 0..;
        topic_id: TopicId => 0..;
        partition: i32 => 0..;
    }

    /// The fields of a [`StoredShare`].
    SharePartitionValue<'a> {
        ticket: i64 => 0..;
        sequence: i64 => 0..;
        loader_epoch: i32 => 0..;
        leader_epoch: i32 => 0..;
        next_offset: i64 => 0..;
        unfinished: Array<'a, UnfinishedRunValue> => 0..;
        dead_count: i64 => 0.., tag 0;
        expired_count: i64 => 0.., tag 1;
        expired_at_ms: i64 => 0.., tag 2;
    }

    /// The fields of an [`UnfinishedRun`].
    UnfinishedRunValue {
        first_offset: i64 => 0..;
        record_count: i32 => 0..;
        delivery_count: u16 => 0..;
        due_ms: i64 => 0.., tag 0;
        /// 1 for rejected records and 2 for exhausted ones, while they wait for their dead letters. Otherwise 0.
        archiving: i8 => 0.., tag 1;
    }
}

only_version! {
    ShareGroupMetadataValue,
    ShareMemberValue<'a>,
    ShareTopicValue,
    SharePartitionValue<'a>,
}

impl SharePartitionValue<'_> {
    /// Returns the share partition; `None` if the fields contradict each other.
    #[must_use]
    pub fn to_stored(&self) -> Option<StoredShare> {
        let state = ShareState {
            leader_epoch: LeaderEpoch(self.leader_epoch.cast_unsigned()),
            next_offset: Offset(self.next_offset.try_into().ok()?),
            unfinished: self.unfinished.iter().map(|run| run.to_run()).collect::<Option<_>>()?,
            totals: ShareTotals {
                dead_count: self.dead_count.cast_unsigned(),
                expired_count: self.expired_count.cast_unsigned(),
                expired_at_ms: self.expired_at_ms,
            },
        };
        state.is_sound().then_some(StoredShare {
            ticket: ShareTicket(self.ticket.cast_unsigned()),
            sequence: ShareSequence(self.sequence.cast_unsigned()),
            loader_epoch: LeaderEpoch(self.loader_epoch.cast_unsigned()),
            state,
        })
    }
}

impl From<&StoredShare> for SharePartitionValue<'_> {
    fn from(StoredShare { ticket, sequence, loader_epoch, state }: &StoredShare) -> Self {
        Self {
            ticket: ticket.0.cast_signed(),
            sequence: sequence.0.cast_signed(),
            loader_epoch: loader_epoch.0.cast_signed(),
            leader_epoch: state.leader_epoch.0.cast_signed(),
            next_offset: state.next_offset.0.cast_signed(),
            unfinished: state.unfinished.iter().map(UnfinishedRunValue::of).collect(),
            dead_count: state.totals.dead_count.cast_signed(),
            expired_count: state.totals.expired_count.cast_signed(),
            expired_at_ms: state.totals.expired_at_ms,
        }
    }
}

impl UnfinishedRunValue {
    fn of(run: &UnfinishedRun) -> Self {
        Self {
            first_offset: run.first_offset.0.cast_signed(),
            record_count: run.record_count.cast_signed(),
            delivery_count: run.delivery_count,
            due_ms: run.due_ms,
            archiving: match run.archiving {
                None => 0,
                Some(DeadCause::Rejected) => 1,
                Some(DeadCause::Exhausted) => 2,
            },
        }
    }

    fn to_run(&self) -> Option<UnfinishedRun> {
        Some(UnfinishedRun {
            first_offset: Offset(self.first_offset.try_into().ok()?),
            record_count: self.record_count.cast_unsigned(),
            delivery_count: self.delivery_count,
            due_ms: self.due_ms,
            archiving: match self.archiving {
                0 => None,
                1 => Some(DeadCause::Rejected),
                2 => Some(DeadCause::Exhausted),
                _ => return None,
            },
        })
    }
}
