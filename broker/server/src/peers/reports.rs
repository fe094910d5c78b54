//! The bodies of the calls that ask for reports (see `calls.rs`), and the arithmetic for adding them up.
//!
//! The fields are in wire order, and a new one goes at the end with a default. A `recent_` field holds the amount in
//! the last complete window of [`RATE_WINDOW_S`](crate::shard::meter::RATE_WINDOW_S) seconds.

use ouzel_broker_core::MetadataImage;
use ouzel_broker_core::tables::TableReport;
use ouzel_protocol::native::{DecodeError, Finding, Reader};
use ouzel_protocol::peer::{NodeReport, SecurityDetails, SecurityReport};
use ouzel_protocol::{Offset, PartitionIndex, TopicId, structures};

use crate::peers::encoded::Encoded;

/// The limit for lists that only the size of the message restricts.
const ROWS_MAX: usize = u32::MAX as usize;

/// A node's health report, with its warnings and the usage of its tables.
pub(crate) struct FullReport {
    pub(crate) report: NodeReport,
    pub(crate) warnings: Vec<Finding>,
    pub(crate) tables: Vec<TableReport>,
}

structures! {
    impl FullReport: extensible { report, warnings, tables }
}

structures! {
    /// Everything that a node reports about its security.
    FullSecurityReport: extensible {
        report: SecurityReport;
        details: SecurityDetails;
    }

    /// A partition whose log is wanted. With a committed offset, the response also includes the lag in time.
    LogQuery: extensible, list ROWS_MAX {
        topic_id: TopicId;
        partition: PartitionIndex;
        committed: Option<u64>;
    }

    /// The log for each [`LogQuery`] of a request, or `None` if the shard does not store that partition.
    LogsReport: extensible {
        logs: Vec<Option<PartitionLog>>;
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

    /// A shard's request counters since it started.
    RequestsReport: extensible {
        uptime_ms: u64;
        received_bytes: u64;
        sent_bytes: u64;
        requests: u64;
        connections: u64;
        /// The cumulative histogram of produce latency: each upper bound in microseconds, with its count.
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

    /// The topics in which a shard leads a partition or has seen recent traffic.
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
        /// Partitions whose log is unknown. `unfinished` and `expired` do not include them.
        unknown_partitions: u64;
        unfinished: u64;
        locked: u64;
        key_blocked: u64;
        retried: u64;
        dead: u64;
        expired: u64;
    }
}

impl LogQuery {
    /// Creates a query from a topic's name. If the topic does not exist, the query finds no log.
    pub fn named(image: &MetadataImage, topic: &str, partition: PartitionIndex, committed: Option<Offset>) -> Self {
        let topic_id = image.topic_named(topic).map(|topic| topic.topic_id).unwrap_or_default();
        Self { topic_id, partition, committed: committed.map(|offset| offset.0) }
    }
}

impl Encoded<LogsReport> {
    /// Decodes the logs one at a time, so that a shard can yield between them. Stops at the first malformed one.
    pub(crate) fn logs(&self) -> Result<impl Iterator<Item = Option<PartitionLog>>, DecodeError> {
        let mut fields = Reader::new("logs report", self.bytes()).extensible("body")?;
        let count: usize = fields.read("logs")?;
        Ok((0..count).map_while(move |_| fields.read("log").ok()))
    }
}

impl Lag {
    /// The lag in one partition whose end offset is unknown.
    pub(crate) const UNKNOWN: Self = Self {
        known_count: 0,
        unknown_count: 1,
        untimed_count: 0,
        uncommitted_count: 0,
        known_records: 0,
        known_ms_max: 0,
    };

    /// Adds the lag in other partitions.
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

    /// Returns the number of unread records, or `None` if there are no offsets or an end offset is unknown.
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
    /// Returns the total lag in the topics that `counts` selects.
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
    use crate::peers::encoded::{encode_row, join_report};

    #[test]
    fn a_report_that_is_joined_from_rows_has_the_bytes_of_its_struct() {
        let topics = vec![TopicJobs { topic_id: TopicId(1), jobs: JobCounts::default() }];
        let group = GroupJobs { group_id: "mail".to_owned(), topics };
        let joined: Encoded<LocksReport> = join_report(&(true, 1_usize), &[encode_row(&group)]);

        let report = LocksReport { is_complete: true, groups: vec![group] };
        assert_eq!(joined.bytes(), encode_row(&report));
        assert_eq!(joined.read(), Ok(report));
    }

    #[test]
    fn logs_can_be_read_one_at_a_time_even_if_the_report_has_gained_a_field() {
        let unknown_log = encode_row(&None::<PartitionLog>);
        let new_field = vec![0];
        let report: Encoded<LogsReport> = join_report(&2_usize, &[unknown_log.clone(), unknown_log, new_field]);

        assert_eq!(report.logs().map(Vec::from_iter), Ok(vec![None, None]));
        assert_eq!(report.read(), Ok(LogsReport { logs: vec![None, None] }));
    }

    #[test]
    fn an_unknown_lag_is_never_zero() {
        let caught_up = Lag { known_count: 1, ..Lag::default() };
        let behind = Lag { known_records: 5, known_ms_max: 1_500, ..caught_up };
        let untimed = Lag { known_records: 2, untimed_count: 1, ..caught_up };
        for (lag, expected) in [
            (Lag::default(), (None, None)),
            (caught_up, (Some(0), Some(0.0))),
            (behind.plus(behind), (Some(10), Some(1.5))),
            (behind.plus(Lag::UNKNOWN), (None, None)),
            (behind.plus(untimed), (Some(7), Some(1.5))),
            (caught_up.plus(untimed), (Some(2), None)),
        ] {
            assert_eq!((lag.records(), lag.seconds()), expected, "{lag:?}");
        }
    }
}
