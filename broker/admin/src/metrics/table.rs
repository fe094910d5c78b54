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
    READY = Gauge "ouzel_ready" []
        "1 if the node has caught up and is serving clients, as reported by /ready; otherwise 0.";
    TOPICS = Gauge "ouzel_cluster_topics" [] "Topics in the cluster.";
    RESTORING_TOPICS = Gauge "ouzel_cluster_restoring_topics" []
        "Topics that clients cannot use yet, because they are being restored from a backup.";
    CLUSTER_PARTITIONS = Gauge "ouzel_cluster_partitions" [] "Partitions across all topics in the cluster.";

    HEALTHY = Gauge "ouzel_cluster_healthy" []
        "1 if `ouzel cluster status` reports the cluster as healthy; otherwise 0.";
    NODES = Gauge "ouzel_cluster_nodes" [] "Nodes in the cluster, including those that are down.";
    NODES_DOWN = Gauge "ouzel_cluster_nodes_down" []
        "Nodes that this node cannot reach, either directly or through another node.";
    MAINTENANCE = Gauge "ouzel_node_maintenance" []
        "1 while this node is in maintenance, during which it leads only the partitions that no other node can.";
    UNDER_REPLICATED = Gauge "ouzel_cluster_under_replicated_partitions" []
        "Partitions with a replica that is down, lagging, unable to write or not yet created, as seen by this node.";
    LEADERLESS = Gauge "ouzel_cluster_leaderless_partitions" []
        "Partitions that are unavailable for reads and writes, as seen by this node.";
    CLUSTER_DAMAGED = Gauge "ouzel_cluster_damaged_partitions" []
        "Partitions with a damaged replica, on any node, that has not been repaired yet.";
    ONE_REPLICA = Gauge "ouzel_cluster_single_replica_partitions" []
        "Partitions in topics that have at least one unreplicated partition.";
    SETS_LEADERLESS = Gauge "ouzel_cluster_leaderless_replica_sets" []
        "Replica sets without a leader, including the metadata set, as seen by this node.";
    MOVES = Gauge "ouzel_cluster_moves" [] "Partitions with a running or queued reassignment.";
    MOVES_BLOCKED = Gauge "ouzel_cluster_moves_blocked" []
        "Blocked reassignments. Absent when there are no reassignments.";
    MOVES_LACKING = Gauge "ouzel_cluster_moves_remaining_bytes" []
        "Bytes left to copy for the running reassignments. Absent when there are no reassignments.";
    MOVES_LEFT = Gauge "ouzel_cluster_moves_remaining_seconds" []
        "Estimated time until all reassignments finish. Absent if there was no progress in the last 30 seconds.";
    LEVEL = Gauge "ouzel_cluster_feature_level" [] "The feature level of the cluster.";
    SET_PARTITIONS = Gauge "ouzel_replica_set_partitions" ["set"]
        "Partitions in the replica set. Only a set's leader reports its series. Set 0 holds the metadata.";
    SET_TERM = Gauge "ouzel_replica_set_term" ["set"]
        "The replica set's current term, which increases with every election.";
    SET_BEHIND = Gauge "ouzel_replica_set_replicas_out_of_sync" ["set"]
        "Replicas in the set that are out of the ISR because they are down or lagging.";
    SET_LAG = Gauge "ouzel_replica_set_lag_entries" ["set"]
        "How far the set's slowest replica is behind, in committed entries. An entry holds one or more batches.";

    DISK_FREE = Gauge "ouzel_disk_free_bytes" [] "Available space on the data directory's file system.";
    DISK_TOTAL = Gauge "ouzel_disk_size_bytes" [] "Size of the data directory's file system.";

    FAILED_LOGINS = Counter "ouzel_failed_authentications_total" []
        "Failed authentications and TLS handshakes, across all listeners.";
    DENIALS = Counter "ouzel_access_denials_total" []
        "Operations that failed the ACL check. A node in permissive mode still allows them.";
    THROTTLED = Counter "ouzel_quota_throttled_seconds_total" [] "Total time that clients were throttled by quotas.";
    CERTIFICATE_EXPIRY = Gauge "ouzel_certificate_expiry_time_seconds" []
        "Earliest expiry of the node's certificates, as a Unix timestamp. Absent without a token.";
    OLD_CA = Gauge "ouzel_old_ca_kept" [] "1 after a token rotation, until you run `ouzel security replace-ca`.";

    PROCESS_CPU = Counter "process_cpu_seconds_total" [] "CPU time of the process, user and system.";
    PROCESS_RESIDENT = Gauge "process_resident_memory_bytes" [] "Resident memory of the process.";
    HEAP_LIVE = Gauge "ouzel_heap_live_bytes" []
        "Heap memory that is allocated and not yet freed, including the caches. Unlike resident memory, it leaves \
         out the free memory that the allocator keeps.";
    PROCESS_START = Gauge "process_start_time_seconds" [] "When the broker started, as a Unix timestamp.";
    PROCESS_OPEN_FDS = Gauge "process_open_fds" [] "Open file descriptors.";
    PROCESS_MAX_FDS = Gauge "process_max_fds" [] "Maximum number of open file descriptors.";
    THREAD_CPU = Counter "ouzel_thread_cpu_seconds_total" ["thread"]
        "CPU time of a thread. A shard is one thread, so a rate of 1 means that the shard is saturated. Threads with \
         the same name are summed; kernel workers count only in process_cpu_seconds_total.";
    STATE_MEMORY = Gauge "ouzel_state_memory_bytes" ["kind"]
        "Memory used by long-lived state: groups and their offsets, members, transactional ids, or topics and their \
         partitions.";
    STATE_MEMORY_LIMIT = Gauge "ouzel_state_memory_limit_bytes" ["kind"]
        "Memory limit for long-lived state. New groups and new members are rejected at 75% of it.";
    STATE_REFUSALS = Counter "ouzel_state_refusals_total" ["kind"]
        "Requests and assignments rejected because the memory for long-lived state ran out.";

    TABLE_USED = Gauge "ouzel_table_used" ["table"]
        "Usage of a bounded table (see docs/reference/limits.md), excluding entries that can be reclaimed on demand. \
         In bytes for memory limits, otherwise in entries.";
    TABLE_LIMIT = Gauge "ouzel_table_limit" ["table"]
        "The table's limit. When it is reached, the client holding the most is rejected first.";
    TABLE_HELD = Gauge "ouzel_table_held" ["table", "holder"]
        "Share of ouzel_table_used held by one principal, or by one address if unauthenticated. Reported for the top \
         ten only.";
    TABLE_REFUSALS = Counter "ouzel_table_refusals_total" ["table"]
        "Rejections because the table was full. Absent for cluster-wide tables.";

    SHARD_UP = Gauge "ouzel_shard_up" ["shard"] "Whether the shard responded to this scrape in time: 1 or 0. If it \
         did not, its own series are missing, and sums over shards use its last response.";
    SHARD_UPTIME = Gauge "ouzel_shard_uptime_seconds" ["shard"] "Time since the shard started serving.";
    LOG_STATE = Gauge "ouzel_log_state" ["shard", "state"]
        "1 for the current state of the shard's log, 0 for the others: online, disk-full (writes are rejected), \
         poisoned (a write or fsync failed; nothing is acknowledged until a restart).";
    PARTITIONS = Gauge "ouzel_partitions" ["shard"] "Partitions that the shard stores, as leader or follower.";
    CONNECTIONS = Gauge "ouzel_connections" ["shard", "protocol"] "Open client connections.";
    CONNECTIONS_OPENED = Counter "ouzel_connections_opened_total" ["shard", "protocol"] "Connections that were accepted.";
    CONNECTIONS_REFUSED = Counter "ouzel_connections_refused_total" ["shard"] "Connections that were refused because a connection limit was reached.";
    REQUESTS_IN_FLIGHT = Gauge "ouzel_requests_in_flight" ["shard"] "Requests in flight, including long polls.";
    QUEUE_LENGTH = Gauge "ouzel_queue_length" ["shard", "lane"] "Queued messages from other shards and from the admin server.";
    STALLS = Counter "ouzel_shard_stalls_total" ["shard"]
        "Times a task used over 10 ms of CPU time without yielding, which blocks all other tasks on the shard.";
    STALL_TIME = Counter "ouzel_shard_stall_seconds_total" ["shard"] "CPU time spent in stalls.";
    LONGEST_TURN = Gauge "ouzel_shard_longest_turn_seconds" ["shard"]
        "Longest CPU time that a task has used without yielding since startup.";
    HOPS = Counter "ouzel_shard_hops_total" ["shard"] "Parts of produce and fetch requests forwarded to another shard, counted at the connection's shard.";
    COALESCED_REQUESTS = Counter "ouzel_coalesced_requests_total" ["shard"] "Produce requests on busy connections that were being read only once per millisecond, so that requests share commits. The latency metrics leave out that delay.";
    EARLY_ACKS = Counter "ouzel_early_acks_total" ["shard"]
        "Batches that were acknowledged before their fsync because every replica had them in memory (ouzel.durability=replicated), counted at the connection's shard.";
    RECEIVED_BYTES = Counter "ouzel_network_received_bytes_total" ["shard", "protocol"] "Request bytes received.";
    SENT_BYTES = Counter "ouzel_network_sent_bytes_total" ["shard", "protocol"] "Response bytes passed to the kernel.";
    CONNECTION_MEMORY = Gauge "ouzel_connection_memory_bytes" ["shard"]
        "Memory used by requests, responses, fetch sessions and codecs.";
    FETCH_MEMORY_WAIT = Counter "ouzel_fetch_memory_wait_seconds_total" ["shard"]
        "Time that fetches have waited for memory, which slow consumers hold until they have read their responses. \
         Its rate is the average number of waiting fetches.";
    SLOW_CONNECTIONS_CLOSED = Counter "ouzel_slow_connections_closed_total" ["shard"]
        "Connections that were closed because they were too slow while other requests waited for their memory.";

    REQUESTS = Counter "ouzel_requests_total" ["protocol", "api"] "Requests received.";
    REQUEST_TIME = SecondsHistogram "ouzel_request_seconds" ["protocol", "api"]
        "Time from the first byte of a request until its response was passed to the kernel; includes time spent \
         waiting in long polls.";
    PRODUCE_STAGE = SecondsHistogram "ouzel_produce_stage_seconds" ["stage"] "Acknowledgement latency by stage, for \
         the slowest batch of each produce request: receive (reading the request), queue (waiting for the owner; hop \
         if the owner is another shard), append (until the order was fixed), commit (until the durability level was \
         reached), reply (until the response was passed to the kernel).";
    PRODUCE_REFUSED = Counter "ouzel_produce_batches_refused_total" ["error"]
        "Batches that were not acknowledged, by native protocol error name.";

    PAYLOAD_BYTES = Counter "ouzel_payload_bytes_total" ["shard"] "Bytes of batches that became durable.";
    JOURNAL_BYTES = Counter "ouzel_journal_written_bytes_total" ["shard"] "Bytes written into the journal, padding included.";
    JOURNAL_COMMITS = Counter "ouzel_journal_commits_total" ["shard"] "Commits written.";
    COMMIT_LIMIT = Gauge "ouzel_device_commit_limit" ["shard"]
        "Commits per second, across all shards, at which the device starts throttling; 0 if no limit has been \
         detected. The broker paces commits to stay below it.";
    COMMIT_BATCHES = CountHistogram "ouzel_journal_commit_batches" [] "Batches per journal commit.";
    JOURNAL_WRITE = SecondsHistogram "ouzel_journal_write_seconds" [] "Time to build and write one commit. Most writes include their sync.";
    JOURNAL_SYNCS = Counter "ouzel_journal_syncs_total" ["shard"] "Journal syncs.";
    JOURNAL_SYNC = SecondsHistogram "ouzel_journal_sync_seconds" []
        "Journal sync latency, for either a synchronous write or an fdatasync.";
    JOURNAL_USED = Gauge "ouzel_journal_used_bytes" ["shard"] "Journal bytes that crash recovery would have to read.";
    JOURNAL_LIMIT = Gauge "ouzel_journal_limit_bytes" ["shard"] "Capacity of the journal in bytes.";
    JOURNAL_OCCUPANCY = Gauge "ouzel_journal_occupancy_ratio" ["shard"] "Share of the journal in use, from 0 to 1; producers are slowed down before it is full.";
    JOURNAL_WRAPS = Counter "ouzel_journal_wraps_total" ["shard"] "Times the journal wrapped around.";
    CARRIES = Counter "ouzel_journal_carries_total" ["shard"]
        "Small partition tails copied forward in the journal so that older journal files could be reused.";
    CARRY_BYTES = Counter "ouzel_journal_carried_bytes_total" ["shard"] "Bytes that were carried forward in the journal.";
    PADDING = Counter "ouzel_segment_padded_blocks_total" ["shard"]
        "Segment blocks written before they were full, because too many partitions had buffered records.";
    CHECKPOINTS = Counter "ouzel_checkpoints_total" ["shard"] "Checkpoints written.";
    SEGMENT_BYTES = Counter "ouzel_segment_written_bytes_total" ["shard"] "Bytes written into segment files.";
    SEGMENT_SYNCS = Counter "ouzel_segment_syncs_total" ["shard"] "fdatasyncs of segments and their side files.";
    DIRTY_BYTES = Gauge "ouzel_dirty_bytes" ["shard"] "Appended bytes not yet written to a segment.";
    COMPARED_BYTES = Counter "ouzel_compared_bytes_total" ["shard"] "Stored bytes that were read to compare replicas.";
    PARTITIONS_WITH_LOSSES = Gauge "ouzel_partitions_with_lost_records" ["shard"]
        "Partitions in which a producer's sequence has shown, within the last day, that a crash lost acknowledged \
         records (ouzel.durability=replicated or written).";
    DIFFERING_PARTITIONS = Gauge "ouzel_differing_partitions" ["shard"]
        "Partitions whose replica on this node differs from the other replicas.";
    COMPACTIONS = Counter "ouzel_compactions_total" ["shard"] "Completed partition compactions.";
    COMPACTED_BYTES = Counter "ouzel_compacted_bytes_total" ["shard"] "Segment bytes rewritten by compaction.";
    COMPACTION_REMOVED = Counter "ouzel_compaction_removed_bytes_total" ["shard"] "Bytes removed by compaction.";
    SCRUBBED_BYTES = Counter "ouzel_scrubbed_bytes_total" ["shard"] "Stored bytes that the background scrub has read and checked.";
    DAMAGES_FOUND = Counter "ouzel_damaged_places_total" ["shard"] "Damaged ranges found in stored records. The broker's log lists them.";
    SET_ASIDE_BYTES = Gauge "ouzel_set_aside_bytes" ["shard"]
        "Size of unused files that are kept because they may hold the last copy of a record.";
    DAMAGED_SEGMENTS = Gauge "ouzel_damaged_segments" ["shard"]
        "Damaged segments that have not been repaired or deleted yet.";
    SEGMENTS_REPAIRED = Counter "ouzel_repaired_segments_total" ["shard"]
        "Damaged segments that were rewritten, using records from other replicas where needed.";
    CACHE_BYTES = Gauge "ouzel_cache_bytes" ["shard"] "Memory used by the tail cache and the read cache.";
    CACHE_OVERHEAD = Gauge "ouzel_cache_overhead_bytes" ["shard"]
        "Memory used by the tail cache's index of batches, and by free buffers that the caches keep for reuse.";
    CACHE_HITS = Counter "ouzel_cache_hits_total" ["shard"] "Partition reads served from memory.";
    CACHE_MISSES = Counter "ouzel_cache_misses_total" ["shard"] "Partition reads served from disk or page cache.";
    PRODUCERS = Gauge "ouzel_idempotent_producers" ["shard"] "Idempotent producers with state, counted once for each partition.";
    PRODUCERS_FORGOTTEN = Counter "ouzel_idempotent_producers_forgotten_early_total" ["shard"]
        "Idempotent producers whose state was evicted to free memory while they might still retry. If such a \
         producer resends a batch, the batch is stored twice.";
    RESERVE_BYTES = Gauge "ouzel_reserve_bytes" ["shard"] "Disk space reserved so that the shard can finish its work on a full disk.";

    TOPIC_PARTITIONS = Gauge "ouzel_topic_partitions" ["topic"] "Partitions of the topic that this node leads.";
    TOPIC_RECORDS = Gauge "ouzel_topic_records" ["topic"] "Offsets from the log start to the high watermark, without the gaps of restores, in the partitions that this node leads.";
    TOPIC_SIZE = Gauge "ouzel_topic_size_bytes" ["topic"]
        "Size of the partitions that this node leads. Sum across nodes to get the topic's size before replication.";
    TOPIC_BYTES_IN = Counter "ouzel_topic_bytes_in_total" ["topic"]
        "Batch bytes accepted by this node as the leader, including retries.";
    TOPIC_RECORDS_IN = Counter "ouzel_topic_records_in_total" ["topic"] "Records accepted by this node as the leader.";
    TOPIC_BYTES_OUT = Counter "ouzel_topic_bytes_out_total" ["topic"]
        "Record bytes returned in fetch responses, measured as stored.";
    TOPIC_STORED = Gauge "ouzel_topic_stored_bytes" ["topic"] "Bytes stored on this node, as leader or follower.";
    TOPIC_SEGMENTS = Gauge "ouzel_topic_segments" ["topic"] "Segments of the topic's partitions.";
    TOPIC_UNCOMPACTED = Gauge "ouzel_topic_uncompacted_bytes" ["topic"]
        "Bytes appended since each partition was last compacted, or all of its bytes if it never was.";
    TOPIC_REMOTE = Gauge "ouzel_topic_remote_bytes" ["topic"]
        "Bytes in the bucket for the partitions that this node leads. Absent if there are none.";

    MIRROR_LAG = Gauge "ouzel_mirror_lag_offsets" ["topic"]
        "Offsets that a mirror was behind its source at the last report. Mirrors that share a label show the largest.";
    MIRROR_REPORT_AGE = Gauge "ouzel_mirror_report_age_seconds" ["topic"]
        "Time since a copier last reported on a mirror, or +Inf if none has. A running copier reports every 30 seconds.";
    MIRROR_SYNC_AGE = Gauge "ouzel_mirror_sync_age_seconds" ["topic"]
        "Time since a mirror was last known to have everything that its source had, or +Inf if it never did.";
    MIRROR_PROBLEMS = Gauge "ouzel_mirror_problems" ["topic", "kind"]
        "Problems that `ouzel mirror status` shows for a mirror or a promoted topic. Absent if there are none.";

    HTTP_RESPONSES = Counter "ouzel_http_responses_total" ["api", "status"]
        "Responses of the `http` listener. The API is `topics` for producing records, or `registry`.";
    REGISTRY_SCHEMAS = Gauge "ouzel_registry_schemas" [] "Schemas in the registry. Absent until this node has used it.";
    REGISTRY_SUBJECTS = Gauge "ouzel_registry_subjects" [] "Subjects with at least one version that is not deleted.";
    REGISTRY_BYTES = Gauge "ouzel_registry_bytes" [] "Estimated memory of the schema registry.";
    REGISTRY_BYTES_MAX = Gauge "ouzel_registry_bytes_max" []
        "Memory at which the registry rejects new schemas from its largest user.";

    BUCKET_UP = Gauge "ouzel_bucket_up" [] "1 if the bucket works and this node may write to it. Absent without a bucket.";
    BUCKET_REQUESTS = Counter "ouzel_bucket_requests_total" ["request"]
        "Requests to the bucket, excluding retries: put, get, copy, list or delete.";
    BUCKET_FAILURES = Counter "ouzel_bucket_failures_total" ["request"] "Failed requests to the bucket.";
    BUCKET_BYTES = Counter "ouzel_bucket_bytes_total" ["request"] "Bytes written to the bucket (put) and read from it (get).";
    BUCKET_MEMORY = Gauge "ouzel_bucket_memory_bytes" []
        "Memory used by running uploads, and by the cache for reads from the bucket.";
    BUCKET_UNREADABLE = Gauge "ouzel_bucket_unreadable_partitions" []
        "Partitions in which a read found a missing or damaged chunk.";
    UNTIERED = Gauge "ouzel_untiered_bytes" [] "Estimated bytes that this node still has to upload to tiered storage.";
    BACKUP_AGE = Gauge "ouzel_backup_age_seconds" []
        "Age of the cluster's latest backup, or the time since the Unix epoch if this node does not know of any.";
    BACKUP_STALE = Gauge "ouzel_backup_stale_partitions" []
        "Partitions that were unavailable during the latest backup, so that it is missing their newest records.";
    BACKUP_INTERVAL = Gauge "ouzel_backup_interval_seconds" []
        "Interval between scheduled backups; 0 if none are scheduled.";

    GROUPS = Gauge "ouzel_consumergroups" [] "Consumer groups that this node coordinates.";
    GROUP_LOGS_UNREAD = Gauge "ouzel_consumergroup_logs_unread" [] "Partitions of __consumer_offsets whose groups are \
         not loaded, because the log is still being read or is unreadable.";
    GROUP_STATE = Gauge "ouzel_consumergroup_state" ["consumergroup", "state"]
        "Always 1; labeled with the group's state, using Kafka's names.";
    GROUP_MEMBERS = Gauge "ouzel_consumergroup_members" ["consumergroup"] "Members of the group.";
    GROUP_OFFSET = Gauge "ouzel_consumergroup_current_offset" ["consumergroup", "topic", "partition"] "Offset that the group has committed.";
    GROUP_LAG = Gauge "ouzel_consumergroup_lag" ["consumergroup", "topic", "partition"]
        "Records between the group's committed offset and the high watermark; absent if the leader does not respond. \
         Only a group's coordinator reports its series.";
    GROUP_LAG_SUM = Gauge "ouzel_consumergroup_lag_sum" ["consumergroup"]
        "The group's total lag across all partitions; absent if any partition's lag is unknown.";
    GROUP_LAG_SECONDS = Gauge "ouzel_consumergroup_lag_seconds" ["consumergroup"]
        "Age of the oldest batch that the group has not committed, based on its timestamp; 0 if the group has caught \
         up, absent if unknown.";
    GROUP_UNKNOWN = Gauge "ouzel_consumergroup_unknown_partitions" ["consumergroup"]
        "Partitions for which the group's lag is unknown.";
    GROUP_UNTIMED = Gauge "ouzel_consumergroup_untimed_partitions" ["consumergroup"]
        "Partitions that ouzel_consumergroup_lag_seconds does not cover. If there are any, that metric is a lower \
         bound.";
    GROUP_UNCOMMITTED = Gauge "ouzel_consumergroup_uncommitted_partitions" ["consumergroup"] "Assigned partitions without a committed offset. The lag does not cover them.";

    QUEUE_WAITING = Gauge "ouzel_queue_waiting_jobs" ["consumergroup"]
        "Unfinished jobs in a share group that are waiting for a worker.";
    QUEUE_LOCKED = Gauge "ouzel_queue_locked_jobs" ["consumergroup"] "Jobs currently held by a worker.";
    QUEUE_RETRIED = Gauge "ouzel_queue_retried_jobs" ["consumergroup"] "Unfinished jobs with a failed delivery.";
    QUEUE_KEY_BLOCKED = Gauge "ouzel_queue_key_blocked_jobs" ["consumergroup"]
        "Jobs waiting for an earlier job with the same key.";
    QUEUE_DEAD = Counter "ouzel_queue_dead_jobs_total" ["consumergroup"]
        "Jobs that were rejected or reached the delivery limit. Survives restarts.";
    QUEUE_EXPIRED = Counter "ouzel_queue_expired_jobs_total" ["consumergroup"]
        "Jobs that were deleted before they finished. Survives restarts.";

    LAST_STABLE_AGE = Gauge "ouzel_last_stable_offset_age_seconds" ["shard"]
        "How long the oldest open transaction on the shard has been blocking read_committed consumers; 0 if there is \
         none.";
    TRANSACTIONAL_IDS = Gauge "ouzel_transactional_ids" ["shard"]
        "Transactional ids that the shard coordinates.";
    TRANSACTIONS_OPEN = Gauge "ouzel_transactions_open" ["shard"]
        "Open transactions that the shard coordinates.";
    TRANSACTIONS_ENDING = Gauge "ouzel_transactions_ending" ["shard"]
        "Committing or aborting transactions whose markers are not all durable yet.";
    TRANSACTIONS_COMMITTED = Counter "ouzel_transactions_committed_total" ["shard"]
        "Transactions that were committed.";
    TRANSACTIONS_ABORTED = Counter "ouzel_transactions_aborted_total" ["shard"]
        "Transactions that were aborted, for any reason.";
    TRANSACTIONS_TIMED_OUT = Counter "ouzel_transactions_timed_out_total" ["shard"]
        "Transactions that the coordinator aborted because they timed out.";
    TRANSACTION_ORPHANS = Counter "ouzel_transaction_orphans_total" ["shard"]
        "Ongoing transactions in partitions that were aborted because no coordinator claimed them.";
    ABORTED_SCAN = Counter "ouzel_aborted_scan_bytes_total" ["shard"]
        "Log bytes read to find aborted transactions that are no longer indexed in memory.";

    LEFT_OUT = Gauge "ouzel_series_left_out" ["kind"]
        "Topics, groups and group partitions whose series were omitted to limit cardinality.";
}
