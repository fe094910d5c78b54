//! Records of share groups, kinds 1000 and above. Kafka has other records, in two topics. Owns their layouts. Any core.

use super::consumer::only_version;
use super::{Value, Versions};
use crate::ids::{LeaderEpoch, Offset, TopicId};
use crate::kafka::array::Array;
use crate::kafka::table::structures;
use crate::share::{
    DeadCause, DeliveryHistory, PageIndex, ShareSequence, ShareState, ShareTicket, ShareTotals, StoredShare,
    UnfinishedRun, end_of_runs,
};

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
        /// Whether a mirror's copier may replace the start offsets. Only mirrors set it, so it needs feature level 13.
        is_copied: bool => 0.., tag 0;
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
        is_open: bool => 0.., tag 3;
        page_numbers: Array<'a, i64> => 0.., tag 4;
        page_checksum: i64 => 0.., tag 5;
        page_start_offset: i64 => 0.., tag 6;
    }

    /// The key of a page of a share partition.
    SharePageKey<'a> {
        group_id: &'a str => 0..;
        topic_id: TopicId => 0..;
        partition: i32 => 0..;
        number: u16 => 0..;
    }

    /// The runs of a page.
    SharePageValue<'a> {
        unfinished: Array<'a, UnfinishedRunValue> => 0..;
    }

    /// The fields of an [`UnfinishedRun`].
    UnfinishedRunValue {
        first_offset: i64 => 0..;
        record_count: i32 => 0..;
        failure_count: u16 => 0..;
        due_ms: i64 => 0.., tag 0;
        /// 1 for rejected records and 2 for exhausted ones, while they wait for their dead letters. Otherwise 0.
        archiving: i8 => 0.., tag 1;
        return_count: u16 => 0.., tag 2;
        was_abandoned: bool => 0.., tag 3;
    }
}

only_version! {
    ShareGroupMetadataValue,
    ShareMemberValue<'a>,
    ShareTopicValue,
    SharePartitionValue<'a>,
    SharePageValue<'a>,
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
        let pages = PageIndex {
            numbers: self.page_numbers.iter().map(i64::cast_unsigned).collect(),
            checksum: self.page_checksum.cast_unsigned(),
            start_offset: Offset(self.page_start_offset.try_into().ok()?),
        };
        state.is_valid().then_some(StoredShare {
            ticket: ShareTicket(self.ticket.cast_unsigned()),
            sequence: ShareSequence(self.sequence.cast_unsigned()),
            loader_epoch: LeaderEpoch(self.loader_epoch.cast_unsigned()),
            is_open: self.is_open,
            state,
            pages,
        })
    }
}

impl From<&StoredShare> for SharePartitionValue<'_> {
    fn from(StoredShare { ticket, sequence, loader_epoch, is_open, state, pages }: &StoredShare) -> Self {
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
            is_open: *is_open,
            page_numbers: pages.numbers.iter().map(|word| word.cast_signed()).collect(),
            page_checksum: pages.checksum.cast_signed(),
            page_start_offset: pages.start_offset.0.cast_signed(),
        }
    }
}

impl SharePageValue<'_> {
    /// Returns the runs; `None` if there are none, or if they are not in order.
    #[must_use]
    pub fn to_runs(&self) -> Option<Vec<UnfinishedRun>> {
        let runs: Vec<_> = self.unfinished.iter().map(|run| run.to_run()).collect::<Option<_>>()?;
        (!runs.is_empty() && end_of_runs(&runs)? <= Offset::MAX).then_some(runs)
    }
}

impl From<&[UnfinishedRun]> for SharePageValue<'_> {
    fn from(runs: &[UnfinishedRun]) -> Self {
        Self { unfinished: runs.iter().map(UnfinishedRunValue::of).collect() }
    }
}

impl UnfinishedRunValue {
    fn of(run: &UnfinishedRun) -> Self {
        Self {
            first_offset: run.first_offset.0.cast_signed(),
            record_count: run.record_count.cast_signed(),
            failure_count: run.history.failure_count,
            return_count: run.history.return_count.into(),
            was_abandoned: run.history.was_abandoned,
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
            history: DeliveryHistory {
                failure_count: self.failure_count,
                return_count: self.return_count.try_into().ok()?,
                was_abandoned: self.was_abandoned,
            },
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
