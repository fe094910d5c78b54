//! All metrics: their names, types, labels and meaning. `docs/reference/metrics.md` has the same table. Tests compare
//! that document, the dashboard and the alerts with this one. Names have the unit last. Times are in seconds, sizes in
//! bytes.

/// The type of a metric's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A value that only grows, from 0 at the start of the broker.
    Counter,
    Gauge,
    /// A histogram of times in seconds. The shards record its buckets in microseconds and its sum in nanoseconds.
    SecondsHistogram,
    /// A histogram of numbers without a unit.
    CountHistogram,
}

impl Kind {
    /// Returns Prometheus' name of the type.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::SecondsHistogram | Self::CountHistogram => "histogram",
        }
    }
}

/// The description of one metric.
#[derive(Debug)]
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

macro_rules! metrics {
    ($($name:ident = $kind:ident $text:literal [$($label:literal),*] $help:literal;)*) => {
        $(
            pub(super) static $name: Metric =
                Metric { name: $text, kind: Kind::$kind, labels: &[$($label),*], help: $help };
        )*

        /// All metrics, for the tests of the documents.
        #[cfg(test)]
        pub(super) static ALL: &[&Metric] = &[$(&$name),*];
    };
}

metrics! {
    BUILD_INFO = Gauge "ouzel_build_info" ["version"] "Always 1; labeled with the running version.";
    NODE_INFO = Gauge "ouzel_node_info" ["cluster_id", "node"] "Always 1; labeled with the node and its cluster.";
    READY = Gauge "ouzel_ready" [] "Whether the node serves clients and has caught up: 1 or 0, as /ready reports.";
    TOPICS = Gauge "ouzel_cluster_topics" [] "Topics of the cluster.";
    CLUSTER_PARTITIONS = Gauge "ouzel_cluster_partitions" [] "Partitions of all topics of the cluster.";

    HEALTHY = Gauge "ouzel_cluster_healthy" [] "The verdict of `ouzel cluster status`: 1 if the cluster is healthy, else 0.";
    NODES = Gauge "ouzel_cluster_nodes" [] "Nodes of the cluster, running or not.";
    NODES_DOWN = Gauge "ouzel_cluster_nodes_down" [] "Nodes that this node does not reach, not even through a third one.";
    MAINTENANCE = Gauge "ouzel_node_maintenance" []
        "1 while this node is in maintenance, and leads only where no other node can.";
    UNDER_REPLICATED = Gauge "ouzel_cluster_under_replicated_partitions" []
        "Partitions with a replica that is down, behind, unable to write or not made yet, as this node sees them.";
    LEADERLESS = Gauge "ouzel_cluster_leaderless_partitions" []
        "Partitions that can be neither written nor read, as this node sees the cluster.";
    CLUSTER_DAMAGED = Gauge "ouzel_cluster_damaged_partitions" []
        "Partitions with a replica on any node whose damage is not repaired yet.";
    ONE_REPLICA = Gauge "ouzel_cluster_single_replica_partitions" [] "Partitions of the topics in which a partition has one replica.";
    SETS_LEADERLESS = Gauge "ouzel_cluster_leaderless_replica_sets" []
        "Replica sets without a leader, including that of the metadata, as this node sees the cluster.";
    MOVES = Gauge "ouzel_cluster_moves" [] "Partitions whose reassignment runs or waits.";
    MOVES_BLOCKED = Gauge "ouzel_cluster_moves_blocked" [] "Reassignments that cannot go on. Absent without reassignments.";
    MOVES_LACKING = Gauge "ouzel_cluster_moves_remaining_bytes" []
        "Bytes that the running reassignments must still copy. Absent without reassignments.";
    MOVES_LEFT = Gauge "ouzel_cluster_moves_remaining_seconds" []
        "Estimated time until all reassignments have ended. Absent without progress in the last half minute.";
    LEVEL = Gauge "ouzel_cluster_feature_level" [] "The feature level of the cluster.";
    SET_PARTITIONS = Gauge "ouzel_replica_set_partitions" ["set"]
        "Partitions of a replica set. Only the leader has the series of a set. Set 0 has the metadata.";
    SET_TERM = Gauge "ouzel_replica_set_term" ["set"] "Term of the set's leader; it rises with every election.";
    SET_BEHIND = Gauge "ouzel_replica_set_replicas_out_of_sync" ["set"] "Replicas of the set that are not among its in-sync replicas (ISR): down or behind.";
    SET_LAG = Gauge "ouzel_replica_set_lag_entries" ["set"]
        "Committed entries that the slowest replica of the set lacks. An entry has one batch or many.";

    DISK_FREE = Gauge "ouzel_disk_free_bytes" [] "Space that can still be written in the data directory's file system.";
    DISK_TOTAL = Gauge "ouzel_disk_size_bytes" [] "Size of the data directory's file system.";

    FAILED_LOGINS = Counter "ouzel_failed_authentications_total" [] "Authentications and TLS handshakes that have failed, on all listeners.";
    DENIALS = Counter "ouzel_access_denials_total" [] "Operations that no ACL allows. A permissive node lets them pass.";
    THROTTLED = Counter "ouzel_quota_throttled_seconds_total" [] "Sum of the pauses that quotas have imposed on clients.";
    CERTIFICATE_EXPIRY = Gauge "ouzel_certificate_expiry_time_seconds" []
        "When the first certificate of the node expires, in seconds since 1970. Absent without a token.";
    OLD_CA = Gauge "ouzel_old_ca_kept" [] "1 from a rotation of the token until `ouzel security replace-ca`.";

    PROCESS_CPU = Counter "process_cpu_seconds_total" [] "CPU time of the process, user and system.";
    PROCESS_RESIDENT = Gauge "process_resident_memory_bytes" [] "Resident memory of the process.";
    PROCESS_START = Gauge "process_start_time_seconds" [] "When the broker started, in seconds since 1970.";
    PROCESS_OPEN_FDS = Gauge "process_open_fds" [] "Open file descriptors.";
    PROCESS_MAX_FDS = Gauge "process_max_fds" [] "File descriptors that the process may have open.";
    THREAD_CPU = Counter "ouzel_thread_cpu_seconds_total" ["thread"]
        "CPU time of a thread. A shard is one thread, so a rate of 1 means that the shard is saturated. Threads with \
         the same name are summed; kernel workers count only in process_cpu_seconds_total.";
    STATE_MEMORY = Gauge "ouzel_state_memory_bytes" ["kind"] "Memory of the state that stays: groups with their offsets, members, transactional ids, or topics with their partitions.";
    STATE_MEMORY_LIMIT = Gauge "ouzel_state_memory_limit_bytes" ["kind"] "Limit of that memory. New groups and new members are refused at three quarters of it.";
    STATE_REFUSALS = Counter "ouzel_state_refusals_total" ["kind"] "Requests and assignments that were refused because that memory is used up.";

    TABLE_USED = Gauge "ouzel_table_used" ["table"] "Use of a bounded table of docs/reference/limits.md, without dead entries that make room on demand. In bytes for a memory, else in entries.";
    TABLE_LIMIT = Gauge "ouzel_table_limit" ["table"] "Use at which the table refuses its largest holder.";
    TABLE_HELD = Gauge "ouzel_table_held" ["table", "holder"] "Part of ouzel_table_used that one principal holds, or one address without authentication. Only for the ten largest holders.";
    TABLE_REFUSALS = Counter "ouzel_table_refusals_total" ["table"] "Refusals because the table was full. Absent for the tables of the whole cluster.";

    SHARD_UP = Gauge "ouzel_shard_up" ["shard"] "Whether the shard responded to this scrape in time: 1 or 0. If it \
         did not, its own series are missing, and sums over shards use its last response.";
    SHARD_UPTIME = Gauge "ouzel_shard_uptime_seconds" ["shard"] "Time since the shard started serving.";
    LOG_STATE = Gauge "ouzel_log_state" ["shard", "state"] "1 for the state that the shard's log is in, 0 for the \
         others: online, disk-full (appends are refused), poisoned (a write or fsync failed; nothing is acknowledged \
         until a restart).";
    PARTITIONS = Gauge "ouzel_partitions" ["shard"] "Partitions that the shard stores, as leader or follower.";
    CONNECTIONS = Gauge "ouzel_connections" ["shard", "protocol"] "Open client connections.";
    CONNECTIONS_OPENED = Counter "ouzel_connections_opened_total" ["shard", "protocol"] "Connections that were accepted.";
    CONNECTIONS_REFUSED = Counter "ouzel_connections_refused_total" ["shard"] "Connections that were refused because a connection limit was reached.";
    REQUESTS_IN_FLIGHT = Gauge "ouzel_requests_in_flight" ["shard"] "Requests that have no response yet, including long polls.";
    QUEUE_LENGTH = Gauge "ouzel_queue_length" ["shard", "lane"] "Queued messages from other shards and from the admin server.";
    STALLS = Counter "ouzel_shard_stalls_total" ["shard"] "Turns in which one task used over 10 ms of CPU time, while all other tasks of the shard waited.";
    STALL_TIME = Counter "ouzel_shard_stall_seconds_total" ["shard"] "CPU time of the turns that stalled the shard.";
    LONGEST_TURN = Gauge "ouzel_shard_longest_turn_seconds" ["shard"] "CPU time of the longest turn of a task since the start.";
    HOPS = Counter "ouzel_shard_hops_total" ["shard"] "Parts of produce and fetch requests forwarded to another shard, counted at the connection's shard.";
    RECEIVED_BYTES = Counter "ouzel_network_received_bytes_total" ["shard", "protocol"] "Bytes of requests.";
    SENT_BYTES = Counter "ouzel_network_sent_bytes_total" ["shard", "protocol"] "Bytes of responses passed to the kernel.";
    CONNECTION_MEMORY = Gauge "ouzel_connection_memory_bytes" ["shard"] "Memory of requests, responses, fetch sessions and codecs.";

    REQUESTS = Counter "ouzel_requests_total" ["protocol", "api"] "Requests taken.";
    REQUEST_TIME = SecondsHistogram "ouzel_request_seconds" ["protocol", "api"] "Time from the first byte of a \
         request until its response was passed to the kernel; includes the wait of long polls.";
    PRODUCE_STAGE = SecondsHistogram "ouzel_produce_stage_seconds" ["stage"] "Acknowledgement latency by stage, for \
         the slowest batch of each produce request: receive (reading the request), queue (waiting for the owner; hop \
         if the owner is another shard), append (until the order was fixed), commit (until the durability level was \
         reached), reply (until the response was passed to the kernel).";
    PRODUCE_REFUSED = Counter "ouzel_produce_batches_refused_total" ["error"] "Batches that were not acknowledged, by the native protocol's name of the error.";

    PAYLOAD_BYTES = Counter "ouzel_payload_bytes_total" ["shard"] "Bytes of batches that became durable.";
    JOURNAL_BYTES = Counter "ouzel_journal_written_bytes_total" ["shard"] "Bytes written into the journal, padding included.";
    JOURNAL_COMMITS = Counter "ouzel_journal_commits_total" ["shard"] "Commits written.";
    COMMIT_LIMIT = Gauge "ouzel_device_commit_limit" ["shard"] "Commits a second at which the device throttles, for all shards together; 0 while no limit is confirmed. Commits are paced below it.";
    COMMIT_BATCHES = CountHistogram "ouzel_journal_commit_batches" [] "Batches that one commit made durable together.";
    JOURNAL_WRITE = SecondsHistogram "ouzel_journal_write_seconds" [] "Time to build and write one commit. Most writes include their sync.";
    JOURNAL_SYNCS = Counter "ouzel_journal_syncs_total" ["shard"] "Syncs of the journal.";
    JOURNAL_SYNC = SecondsHistogram "ouzel_journal_sync_seconds" [] "Duration of one sync of the journal: a write that syncs itself, or an fdatasync.";
    JOURNAL_USED = Gauge "ouzel_journal_used_bytes" ["shard"] "Bytes of the journal that a recovery would read.";
    JOURNAL_LIMIT = Gauge "ouzel_journal_limit_bytes" ["shard"] "Capacity of the journal in bytes.";
    JOURNAL_OCCUPANCY = Gauge "ouzel_journal_occupancy_ratio" ["shard"] "Share of the journal in use, from 0 to 1; producers are slowed down before it is full.";
    JOURNAL_WRAPS = Counter "ouzel_journal_wraps_total" ["shard"] "Times the journal wrapped around.";
    CARRIES = Counter "ouzel_journal_carries_total" ["shard"] "Small remainders that were carried forward in the journal.";
    CARRY_BYTES = Counter "ouzel_journal_carried_bytes_total" ["shard"] "Bytes that were carried forward in the journal.";
    PADDING = Counter "ouzel_segment_padded_blocks_total" ["shard"] "Blocks of segments that were written before they were full, because very many partitions have records.";
    CHECKPOINTS = Counter "ouzel_checkpoints_total" ["shard"] "Checkpoints written.";
    SEGMENT_BYTES = Counter "ouzel_segment_written_bytes_total" ["shard"] "Bytes written into segment files.";
    SEGMENT_SYNCS = Counter "ouzel_segment_syncs_total" ["shard"] "fdatasyncs of segments and their side files.";
    DIRTY_BYTES = Gauge "ouzel_dirty_bytes" ["shard"] "Appended bytes that no segment holds yet.";
    COMPARED_BYTES = Counter "ouzel_compared_bytes_total" ["shard"] "Stored bytes that were read to compare replicas.";
    DIFFERING_PARTITIONS = Gauge "ouzel_differing_partitions" ["shard"] "Partitions whose replica here differs from the other replicas.";
    COMPACTIONS = Counter "ouzel_compactions_total" ["shard"] "Completed compactions of partitions.";
    COMPACTED_BYTES = Counter "ouzel_compacted_bytes_total" ["shard"] "Bytes of segments that compaction has rewritten.";
    COMPACTION_REMOVED = Counter "ouzel_compaction_removed_bytes_total" ["shard"] "Bytes that compaction has removed.";
    SCRUBBED_BYTES = Counter "ouzel_scrubbed_bytes_total" ["shard"] "Stored bytes that the background scrub has read and checked.";
    DAMAGES_FOUND = Counter "ouzel_damaged_places_total" ["shard"] "Damaged ranges found in stored records. The broker's log lists them.";
    SET_ASIDE_BYTES = Gauge "ouzel_set_aside_bytes" ["shard"] "Size of the unused files that may have the last copy of a record.";
    DAMAGED_SEGMENTS = Gauge "ouzel_damaged_segments" ["shard"] "Segments with known damage that is neither repaired nor deleted.";
    SEGMENTS_REPAIRED = Counter "ouzel_repaired_segments_total" ["shard"] "Damaged segments that were rewritten, with the records of other replicas where needed.";
    CACHE_BYTES = Gauge "ouzel_cache_bytes" ["shard"] "Memory of the tail cache and the read cache.";
    CACHE_HITS = Counter "ouzel_cache_hits_total" ["shard"] "Partition reads served from memory.";
    CACHE_MISSES = Counter "ouzel_cache_misses_total" ["shard"] "Partition reads served from disk or page cache.";
    PRODUCERS = Gauge "ouzel_idempotent_producers" ["shard"] "Idempotent producers with state, counted once for each partition.";
    PRODUCERS_FORGOTTEN = Counter "ouzel_idempotent_producers_forgotten_early_total" ["shard"] "Idempotent producers \
         whose state was evicted for lack of memory although they might still retry. If such a producer resends a \
         batch, the batch is stored twice.";
    RESERVE_BYTES = Gauge "ouzel_reserve_bytes" ["shard"] "Disk space reserved so that the shard can finish its work on a full disk.";

    TOPIC_PARTITIONS = Gauge "ouzel_topic_partitions" ["topic"] "Partitions of the topic that this node leads.";
    TOPIC_RECORDS = Gauge "ouzel_topic_records" ["topic"] "Offsets from the log start to the high watermark, in the partitions that this node leads.";
    TOPIC_SIZE = Gauge "ouzel_topic_size_bytes" ["topic"] "Bytes of the partitions that this node leads. The sum over the nodes is one copy of the topic.";
    TOPIC_BYTES_IN = Counter "ouzel_topic_bytes_in_total" ["topic"] "Bytes of batches that this node has accepted as the leader. A batch that is sent again counts again.";
    TOPIC_RECORDS_IN = Counter "ouzel_topic_records_in_total" ["topic"] "Records that this node has accepted as the leader.";
    TOPIC_BYTES_OUT = Counter "ouzel_topic_bytes_out_total" ["topic"] "Bytes of records in responses to fetches, as they are stored.";
    TOPIC_STORED = Gauge "ouzel_topic_stored_bytes" ["topic"] "Bytes stored on this node, as leader or follower.";
    TOPIC_SEGMENTS = Gauge "ouzel_topic_segments" ["topic"] "Segments of the topic's partitions.";
    TOPIC_UNCOMPACTED = Gauge "ouzel_topic_uncompacted_bytes" ["topic"] "Bytes appended since the last compaction of their partition; all bytes if there was none.";
    TOPIC_REMOTE = Gauge "ouzel_topic_remote_bytes" ["topic"] "Bytes in the bucket, of the partitions that this node leads. Absent if there are none.";

    BUCKET_UP = Gauge "ouzel_bucket_up" [] "1 if the bucket works and this node may write to it. Absent without a bucket.";
    BUCKET_REQUESTS = Counter "ouzel_bucket_requests_total" ["request"] "Requests to the bucket, without their retries: put, get, copy, list or delete.";
    BUCKET_FAILURES = Counter "ouzel_bucket_failures_total" ["request"] "Requests that the bucket has not served.";
    BUCKET_BYTES = Counter "ouzel_bucket_bytes_total" ["request"] "Bytes written to the bucket (put) and read from it (get).";
    BUCKET_UNREADABLE = Gauge "ouzel_bucket_unreadable_partitions" [] "Partitions in which a read has met a missing or damaged chunk.";
    UNTIERED = Gauge "ouzel_untiered_bytes" [] "An estimate of the bytes that this node has yet to upload as chunks.";
    BACKUP_AGE = Gauge "ouzel_backup_age_seconds" [] "Age of the cluster's newest backup. If this node knows none, the time since 1970.";
    BACKUP_INTERVAL = Gauge "ouzel_backup_interval_seconds" [] "Time between two scheduled backups; 0 without a schedule.";

    GROUPS = Gauge "ouzel_consumergroups" [] "Consumer groups that this node coordinates.";
    GROUP_LOGS_UNREAD = Gauge "ouzel_consumergroup_logs_unread" [] "Partitions of __consumer_offsets whose groups are \
         not loaded, because the log is still being read or is unreadable.";
    GROUP_STATE = Gauge "ouzel_consumergroup_state" ["consumergroup", "state"] "Always 1; Kafka's name of the state that the group is in.";
    GROUP_MEMBERS = Gauge "ouzel_consumergroup_members" ["consumergroup"] "Members of the group.";
    GROUP_OFFSET = Gauge "ouzel_consumergroup_current_offset" ["consumergroup", "topic", "partition"] "Offset that the group has committed.";
    GROUP_LAG = Gauge "ouzel_consumergroup_lag" ["consumergroup", "topic", "partition"] "Records between the group's committed offset and the high watermark; absent if the leader does not respond. Only the coordinator has the series of a group.";
    GROUP_LAG_SUM = Gauge "ouzel_consumergroup_lag_sum" ["consumergroup"] "Sum of the lag over all partitions of the group; absent if the lag of one is unknown.";
    GROUP_LAG_SECONDS = Gauge "ouzel_consumergroup_lag_seconds" ["consumergroup"] "Age of the oldest batch that the group has not committed, by its timestamp; 0 without one, absent if unknown.";
    GROUP_UNKNOWN = Gauge "ouzel_consumergroup_unknown_partitions" ["consumergroup"] "Partitions in which the lag of the group is unknown.";
    GROUP_UNTIMED = Gauge "ouzel_consumergroup_untimed_partitions" ["consumergroup"] "Partitions that ouzel_consumergroup_lag_seconds does not cover. With any of them, it is a lower bound.";
    GROUP_UNCOMMITTED = Gauge "ouzel_consumergroup_uncommitted_partitions" ["consumergroup"] "Assigned partitions without a committed offset. The lag does not cover them.";

    QUEUE_WAITING = Gauge "ouzel_queue_waiting_jobs" ["consumergroup"] "Unfinished jobs of a share group that no worker has.";
    QUEUE_LOCKED = Gauge "ouzel_queue_locked_jobs" ["consumergroup"] "Jobs that a worker has.";
    QUEUE_RETRIED = Gauge "ouzel_queue_retried_jobs" ["consumergroup"] "Unfinished jobs with a failed delivery.";
    QUEUE_KEY_BLOCKED = Gauge "ouzel_queue_key_blocked_jobs" ["consumergroup"] "Waiting jobs behind an earlier job of their key.";
    QUEUE_DEAD = Counter "ouzel_queue_dead_jobs_total" ["consumergroup"] "Jobs that were rejected or have used up their deliveries. Survives restarts.";
    QUEUE_EXPIRED = Counter "ouzel_queue_expired_jobs_total" ["consumergroup"] "Jobs that were deleted unfinished. Survives restarts.";

    LAST_STABLE_AGE = Gauge "ouzel_last_stable_offset_age_seconds" ["shard"]
        "Time for which the oldest open transaction in a partition of the shard has held back consumers; 0 without one.";
    TRANSACTIONAL_IDS = Gauge "ouzel_transactional_ids" ["shard"]
        "Transactional ids that the shard coordinates.";
    TRANSACTIONS_OPEN = Gauge "ouzel_transactions_open" ["shard"]
        "Open transactions that the shard coordinates.";
    TRANSACTIONS_ENDING = Gauge "ouzel_transactions_ending" ["shard"]
        "Decided transactions whose markers are not all durable yet.";
    TRANSACTIONS_COMMITTED = Counter "ouzel_transactions_committed_total" ["shard"]
        "Transactions that were committed.";
    TRANSACTIONS_ABORTED = Counter "ouzel_transactions_aborted_total" ["shard"]
        "Transactions that were aborted, for any reason.";
    TRANSACTIONS_TIMED_OUT = Counter "ouzel_transactions_timed_out_total" ["shard"]
        "Transactions that the coordinator aborted at their timeout.";
    TRANSACTION_ORPHANS = Counter "ouzel_transaction_orphans_total" ["shard"]
        "Ongoing transactions in partitions that were aborted because no coordinator claimed them.";
    ABORTED_SCAN = Counter "ouzel_aborted_scan_bytes_total" ["shard"]
        "Bytes of the log that were read to find aborted transactions that are not listed in memory any more.";

    LEFT_OUT = Gauge "ouzel_series_left_out" ["kind"] "Topics, groups and partitions of groups that have no series of their own because there are too many.";
}
