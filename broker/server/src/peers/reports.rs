//! The responses to queries. The fields have the order of the wire, and a new one goes at the end with a default.
//! A recent amount is that of the last whole window of [`RATE_WINDOW_S`](crate::api::admin::RATE_WINDOW_S).

use bytes::Bytes;
use ouzel_protocol::native::{Field, write_extensible};
use ouzel_protocol::{Offset, PartitionIndex, TopicId, structures};

use crate::services::reports::snapshots::PartitionCommit;

/// The kind of the query with a list of [`LogQuery`]. Its response has an optional [`PartitionLog`] for each row.
pub(crate) const LOGS_KIND: u8 = 0;
/// Largest number of rows in a list. Only the size of the message limits it.
const ROWS_MAX: usize = u32::MAX as usize;

/// The response to a query without arguments.
pub trait Report: Field + Send + 'static {
    /// The only byte of the query.
    const KIND: u8;
}

impl Report for RequestsReport {
    const KIND: u8 = 1;
}

impl Report for ClientsReport {
    const KIND: u8 = 2;
}

impl Report for TopicsReport {
    const KIND: u8 = 3;
}

impl Report for GroupsReport {
    const KIND: u8 = 4;
}

impl Report for QueuesReport {
    const KIND: u8 = 5;
}

impl Report for LocksReport {
    const KIND: u8 = 6;
}

structures! {
    /// A partition, and the offset of a group in it.
    LogQuery: extensible {
        topic_id: TopicId;
        partition: PartitionIndex;
        committed: Option<u64>;
    }

    /// The log of a partition. Times are in milliseconds since 1970.
    PartitionLog: extensible {
        log_start: Offset;
        high_watermark: Offset;
        last_stable: Offset;
        open_since_ms: Option<i64>;
        bytes: u64;
        segments: u64;
        oldest_ms: Option<i64>;
        newest_ms: Option<i64>;
        uncompacted_bytes: u64;
        state: String;
        /// The age of the first batch from the committed offset on; 0 without one, and `None` if it is unknown.
        lag_ms: Option<u64>;
    }

    /// The counters of a shard since its start.
    RequestsReport: extensible {
        uptime_ms: u64;
        received_bytes: u64;
        sent_bytes: u64;
        requests: u64;
        connections: u64;
        /// Each bound in microseconds, with the number of produce requests up to it.
        produce_buckets: Vec<(u64, u64)>;
        produce_count: u64;
    }

    /// The busiest clients of a shard.
    ClientsReport: extensible {
        clients: Vec<ClientTraffic>;
    }

    /// The connections with one client id from one host.
    #[derive(Default)]
    ClientTraffic: extensible, list ROWS_MAX {
        client_id: String;
        host: String;
        connections: u64;
        recent_bytes_in: u64;
        recent_bytes_out: u64;
    }

    /// The topics of which a shard leads a partition, or has recent traffic.
    TopicsReport: extensible {
        topics: Vec<TopicPart>;
    }

    /// The sums over the partitions of a topic that a shard leads, and the topic's traffic at that shard.
    #[derive(Default)]
    TopicPart: extensible, list ROWS_MAX {
        topic_id: TopicId;
        partitions: u64;
        records: u64;
        bytes: u64;
        recent_bytes_in: u64;
        recent_records_in: u64;
        recent_bytes_out: u64;
    }

    /// The groups of a shard.
    GroupsReport: extensible {
        /// The partitions of `__consumer_offsets` that the report covers.
        coordinators: Vec<PartitionIndex>;
        left_out: u64;
        groups: Vec<GroupLag>;
    }

    /// A group with the topics in which it has offsets or assigned partitions.
    GroupLag: extensible, list ROWS_MAX {
        group_id: String;
        kind: String;
        protocol_type: String;
        state: String;
        members: usize;
        offsets_left_out: u64;
        topics: Vec<TopicLag>;
    }

    /// The lag of a group in one topic.
    TopicLag: extensible, list ROWS_MAX {
        topic_id: TopicId;
        lag: Lag;
    }

    /// The lag in any number of partitions.
    #[derive(Copy, Default)]
    Lag: extensible {
        known_count: u64;
        /// Partitions whose end is unknown.
        unknown_count: u64;
        /// Partitions with a known end, but an unknown age of the first unread batch.
        untimed_count: u64;
        /// Assigned partitions without a committed offset. As in Kafka's tools, they have no lag.
        uncommitted_count: u64;
        known_records: u64;
        known_ms_max: u64;
    }

    /// The share groups that a shard coordinates.
    QueuesReport: extensible {
        groups: Vec<GroupJobs>;
    }

    /// The locks in the partitions that a shard leads. Only a leader knows `locked` and `key_blocked`, and it reports
    /// no other count.
    LocksReport: extensible {
        is_complete: bool;
        groups: Vec<GroupJobs>;
    }

    /// The jobs of a share group.
    GroupJobs: extensible, list ROWS_MAX {
        group_id: String;
        topics: Vec<TopicJobs>;
    }

    /// The jobs of a share group in one topic.
    TopicJobs: extensible, list ROWS_MAX {
        topic_id: TopicId;
        jobs: JobCounts;
    }

    /// The jobs in any number of share partitions.
    #[derive(Copy, Default)]
    JobCounts: extensible {
        /// Partitions whose log is unknown. `unfinished` and `expired` lack their part.
        unknown_partitions: u64;
        unfinished: u64;
        locked: u64;
        key_blocked: u64;
        retried: u64;
        dead: u64;
        expired: u64;
    }
}

/// Encodes a report whose last field is a list of rows that are already encoded, so that the caller can yield between
/// the rows and leave some out. `before_rows` is the encoding of the other fields and of the number of rows.
pub(crate) fn join_report(before_rows: &[u8], rows: &[Vec<u8>]) -> Bytes {
    let row_bytes: usize = rows.iter().map(Vec::len).sum();
    let mut report = Vec::with_capacity(size_of::<u32>() + before_rows.len() + row_bytes);
    write_extensible(&mut report, |out| {
        out.extend_from_slice(before_rows);
        for row in rows {
            out.extend_from_slice(row);
        }
    });
    report.into()
}

impl Lag {
    /// Returns the lag in one partition.
    pub fn of(commit: &PartitionCommit, log: Option<&PartitionLog>) -> Self {
        let Some(log) = log else { return Self { unknown_count: 1, ..Self::default() } };
        Self {
            known_count: 1,
            unknown_count: 0,
            untimed_count: log.lag_ms.is_none().into(),
            uncommitted_count: 0,
            known_records: match &commit.share {
                Some(share) => share.lag(&(log.log_start..log.high_watermark)),
                None => log.high_watermark.0.saturating_sub(commit.offset.0),
            },
            known_ms_max: log.lag_ms.unwrap_or(0),
        }
    }

    /// Returns the lag in the partitions of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            known_count: self.known_count.saturating_add(other.known_count),
            unknown_count: self.unknown_count.saturating_add(other.unknown_count),
            untimed_count: self.untimed_count.saturating_add(other.untimed_count),
            uncommitted_count: self.uncommitted_count.saturating_add(other.uncommitted_count),
            known_records: self.known_records.saturating_add(other.known_records),
            known_ms_max: self.known_ms_max.max(other.known_ms_max),
        }
    }

    /// Returns the unread records; `None` without offsets, or if an end is unknown.
    pub fn records(&self) -> Option<u64> {
        (self.known_count > 0 && self.unknown_count == 0).then_some(self.known_records)
    }

    /// Returns the age of the oldest unread batch. With untimed partitions it is a lower bound, but never 0.
    pub fn seconds(&self) -> Option<f64> {
        let is_known = self.records().is_some() && (self.untimed_count == 0 || self.known_ms_max > 0);
        is_known.then_some(self.known_ms_max as f64 / 1e3)
    }
}

impl GroupLag {
    /// Returns the lag in the topics that count.
    pub fn lag(&self, counts: impl Fn(TopicId) -> bool) -> Lag {
        let left_out = Lag { unknown_count: self.offsets_left_out, ..Lag::default() };
        self.topics.iter().filter(|topic| counts(topic.topic_id)).map(|topic| topic.lag).fold(left_out, Lag::plus)
    }
}

impl JobCounts {
    /// Adds the jobs of other partitions.
    pub fn add(&mut self, other: &Self) {
        self.unknown_partitions = self.unknown_partitions.saturating_add(other.unknown_partitions);
        self.unfinished = self.unfinished.saturating_add(other.unfinished);
        self.locked = self.locked.saturating_add(other.locked);
        self.key_blocked = self.key_blocked.saturating_add(other.key_blocked);
        self.retried = self.retried.saturating_add(other.retried);
        self.dead = self.dead.saturating_add(other.dead);
        self.expired = self.expired.saturating_add(other.expired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::reports::queries::encode;

    #[test]
    fn a_report_that_is_joined_from_rows_has_the_bytes_of_its_struct() {
        let topics = vec![TopicJobs { topic_id: TopicId(1), jobs: JobCounts::default() }];
        let group = GroupJobs { group_id: "mail".to_owned(), topics };
        let joined = join_report(&encode(&(true, 1_usize)), &[encode(&group)]);
        assert_eq!(joined, encode(&LocksReport { is_complete: true, groups: vec![group] }));
    }

    #[test]
    fn an_unknown_lag_is_never_zero() {
        let caught_up = Lag { known_count: 1, ..Lag::default() };
        let behind = Lag { known_records: 5, known_ms_max: 1_500, ..caught_up };
        let untimed = Lag { known_records: 2, untimed_count: 1, ..caught_up };
        let commit =
            PartitionCommit { topic: "a".into(), partition: PartitionIndex(0), offset: Offset(3), share: None };
        for (lag, expected) in [
            (Lag::default(), (None, None)),
            (caught_up, (Some(0), Some(0.0))),
            (behind.plus(behind), (Some(10), Some(1.5))),
            (behind.plus(Lag::of(&commit, None)), (None, None)),
            (behind.plus(untimed), (Some(7), Some(1.5))),
            (caught_up.plus(untimed), (Some(2), None)),
        ] {
            assert_eq!((lag.records(), lag.seconds()), expected, "{lag:?}");
        }
    }
}
