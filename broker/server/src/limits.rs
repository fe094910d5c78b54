//! The broker's fixed limits, and the relations that must hold between them. Sizes that depend on the configuration are
//! computed in `memory/connection_budget.rs`.

use std::time::Duration;

use ouzel_protocol::native::FRAME_HEADER_BYTES;

/// Smallest memory of one shard, in bytes. The values that follow from a shard's memory have their floors here.
pub(crate) const SHARD_MEMORY_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Smallest journal of one shard, in bytes.
pub(crate) const SHARD_JOURNAL_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Requests of one connection without a response yet. At this number, reading stops.
pub(crate) const CONNECTION_REQUEST_COUNT_MAX: usize = 64;
/// Further requests of one connection that wait for the disk with [`BULK_BYTES_MIN`] of batches or more. The backlog of
/// a producer then shares one commit. Their batches count against the memory budget, and outweigh all else they hold.
pub(crate) const CONNECTION_BULK_COUNT_MAX: usize = 192;
pub(crate) const BULK_BYTES_MIN: usize = 4096;
/// Body bytes of one connection's requests without a response yet. At this number, reading stops. A larger body is
/// accepted alone.
pub(crate) const CONNECTION_REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Record bytes of one connection's fetch responses that are not sent yet. At this number, its fetches wait. A larger
/// response is sent alone.
pub(crate) const CONNECTION_RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size of the smallest receive buffer.
pub(crate) const RECV_BUFFER_BYTES_MIN: u32 = 64 * 1024;
/// Record bytes of a small response, at most.
pub(crate) const SMALL_RECORDS_BYTES: usize = 64 * 1024;
/// Messages with responses that a client must have taken before its connection runs ahead of newer ones. The response
/// to a native client's Hello is the first.
pub(crate) const PREFERRED_MESSAGE_COUNT: u32 = 3;
/// Default for the connections that one node serves at once.
pub(crate) const CONNECTION_COUNT_MAX: usize = 50_000;
/// Largest grants of memory for request bodies, one for each part of that memory except the last. The last part has no
/// such limit.
pub(crate) const BODY_GRANTS_BYTES: [usize; 3] = [2 * 1024, 64 * 1024, 2 * 1024 * 1024];
/// Ratio of the memory that a body is granted to the bytes of it that have arrived, at most. It exceeds the ratio
/// between neighbouring sizes above, so that a full receive buffer is enough for the next size.
pub(crate) const BODY_GROWTH: usize = 64;
/// Pause before a body that waits for memory is checked again. Each further pause is four times as long. More of the
/// body may have arrived by then, which may give it memory at once.
pub(crate) const ARRIVED_MORE_MS: u64 = 5;
/// Longest such pause, so that a body also notices memory that has become free outside its own line.
pub(crate) const ARRIVED_MORE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Work memory that a request has without a grant, in bytes. It counts among the fixed memory of a connection.
pub(crate) const WORK_FREE_BYTES: usize = 16 * 1024;
/// Largest grant from the part of the work memory that is reserved for small requests, in bytes.
pub(crate) const WORK_SMALL_BYTES_MAX: usize = 1024 * 1024;
/// Most work memory of one request on any node, in bytes.
pub(crate) const WORK_BYTES_MAX: usize = 384 * 1024 * 1024;
/// Pause between two checks of a request that waits for, or holds, work memory that nothing signals.
pub(crate) const WORK_CHECK_PAUSE: Duration = Duration::from_millis(250);
/// Work memory of one partition of a fetch, in bytes: its plan, its long poll and its result.
pub(crate) const FETCH_PARTITION_BYTES: usize = 512;
/// Memory of one partition in a share session or in its request, in bytes: its row, its long poll and its result.
pub(crate) const SHARE_PARTITION_BYTES: usize = 1_024;
/// Partitions of one share session, and of one of its requests. A response is encoded in one turn.
pub(crate) const SHARE_ROW_COUNT_MAX: usize = 16_384;
/// Work memory of one batch of a produce request, in bytes, without its records.
pub(crate) const PRODUCE_PARTITION_BYTES: usize = 1024;
/// Further work memory of a transactional batch, in bytes: the task in which it is parked.
pub(crate) const PARKED_BATCH_BYTES: usize = 2048;
/// Work memory of one partition whose owner is asked for its status, in bytes.
pub(crate) const STATUS_PARTITION_BYTES: usize = 512;
/// Work memory for one byte of a name or another string: copies, an error message, and the response while it grows.
pub(crate) const TEXT_COPY_COUNT: usize = 4;
/// Work memory for one byte of a response. While its buffer doubles, the old and the new buffer exist together.
pub(crate) const RESPONSE_COPY_COUNT: usize = 3;
/// Requests of one native connection that are in flight without a permit for their tasks.
pub(crate) const TASK_FREE_COUNT: usize = 8;
/// Memory of the task of a native request, in bytes.
pub(crate) const TASK_BYTES: usize = 4096;
/// Largest frame of a native client before its Hello is handled.
pub(crate) const HELLO_FRAME_BYTES_MAX: usize = 66 * 1024 + FRAME_HEADER_BYTES;
/// Bytes of a client's name that the broker keeps.
pub(crate) const CLIENT_NAME_BYTES_MAX: usize = 256;
/// Bytes, or parts, at which a message accepts no further response.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
pub(crate) const MESSAGE_PART_COUNT_MAX: usize = 512;
/// Memory that a sent message keeps for the next one.
pub(crate) const MESSAGE_SPARE_BYTES: usize = 4096;
/// Fetches of one principal and shard that hold memory while they wait for the disk. This is enough to keep the queues
/// of several shards busy, and takes a small part of the memory for records.
pub(crate) const DISK_READER_COUNT_MAX: usize = 8;
/// Time after which a fetch reads no more partitions of a shard. The client must get its response before it gives up,
/// also if the disk is slow or the background budget is small.
pub(crate) const READ_TIME_MAX: Duration = Duration::from_secs(1);
/// Time after which a fetch starts no further read of the same partition.
pub(crate) const REFILL_TIME_MAX: Duration = Duration::from_millis(50);
/// A first batch of up to this size is read from disk without a loan from the node, however small the shards are.
pub(crate) const LARGE_READ_BYTES_MIN: usize = 2 * 1024 * 1024;
/// Longest wait for such a loan. A fetch then returns no records of the partition, and the client asks again.
pub(crate) const LARGE_READ_WAIT_MAX: Duration = Duration::from_secs(5);
/// Partitions of one fetch whose disk reads begin at once.
pub(crate) const PREFETCH_COUNT_MAX: usize = 16;
/// Time for which the records of a request are inspected in the receive buffer.
pub(crate) const INSPECTING_SLICE: Duration = Duration::from_micros(250);
/// Largest compressed batch that is inspected in the receive buffer. Gzip decompresses this much within a slice.
pub(crate) const INLINE_INSPECTION_BYTES_MAX: usize = 16 * 1024;
/// Uncompressed bytes that are inspected there between two readings of the clock.
pub(crate) const INSPECTING_CLOCK_BYTES: usize = 16 * 1024;
/// Partitions of a produce or fetch request that is handled in the receive buffer, which must happen in one turn.
pub(crate) const INLINE_PARTITION_COUNT_MAX: usize = 4096;
/// Memory of request bodies that a shard keeps for the next ones, in bytes.
pub(crate) const SPARE_BODY_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Default for the time until a native client's Hello must have arrived.
pub(crate) const HELLO_WAIT_MS_MAX: u64 = 10_000;
/// Time for each step of a Kafka client's authentication: the TLS handshake, and every request. Java's consumer only
/// takes a step when its application polls, which may be busy with the records from other nodes.
pub(crate) const KAFKA_LOGIN_STEP_MS_MAX: u64 = 60_000;
/// Largest frame of a client that has not authenticated, in bytes.
pub(crate) const LOGIN_FRAME_BYTES_MAX: usize = 64 * 1024;
/// Requests of a connection without a valid authentication. Stock clients need up to five.
pub(crate) const LOGIN_REQUEST_COUNT_MAX: u32 = 10;
/// Time between two checks whether the client of a long computation is still there.
pub(crate) const ABANDONED_CHECK_PAUSE: Duration = Duration::from_millis(250);
/// Time for which a computation continues for a client that has closed its side. That client may still read.
pub(crate) const HALF_CLOSED_WORK_MAX: Duration = Duration::from_secs(1);
/// Connections of a shard that have not authenticated, at most.
pub(crate) const UNAUTHENTICATED_COUNT_MAX: usize = 512;
/// Descriptors for each shard's unauthenticated connections, which the others cannot take.
pub(crate) const UNAUTHENTICATED_DESCRIPTOR_COUNT: usize = 64;
/// Evicted connections that may exceed the descriptors for clients until they are closed. The process has spare ones.
pub(crate) const EVICTED_CONNECTION_COUNT_MAX: usize = 4;
/// Evicted connections in the queue of the shard that has to close them. Further evictions wait for room.
pub(crate) const EVICTION_QUEUE_COUNT_MAX: usize = 256;
/// Least time before the response to a failed authentication. `security/authentication_throttle.rs` lengthens it.
pub(crate) const FAILED_LOGIN_PAUSE: Duration = Duration::from_millis(100);
/// Longest time between that response and the end of the connection.
pub(crate) const FAILED_LOGIN_LINGER: Duration = Duration::from_millis(500);
/// Largest `throttle_time_ms` of a produce response and of a fetch response. A client that obeys it learns of a raised
/// quota only afterwards. A produce request that comes too early may time out, and a fetch cannot.
pub(crate) const PRODUCE_THROTTLE_TIME_MAX: Duration = Duration::from_secs(60);
pub(crate) const FETCH_THROTTLE_TIME_MAX: Duration = Duration::from_secs(10);
/// Pause after which a request that waits for a quota checks the quota and the authentication again.
pub(crate) const QUOTA_CHECK_PAUSE: Duration = Duration::from_millis(250);
/// Longest wait for earlier responses before a connection closes whose request has timed out in the queue of a quota.
pub(crate) const QUOTA_CLOSE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Longest wait of a produce request for its quota. With their default settings, all clients have given it up by then.
pub(crate) const QUOTA_WAIT_MAX: Duration = Duration::from_secs(300);
/// Default for the time after which a client is closed if it has stopped in the middle of a frame.
pub(crate) const PEER_WAIT_MS_MAX: u64 = 30_000;
/// Default for the time after which a connection without a request is closed: that of Kafka's
/// `connections.max.idle.ms`.
pub(crate) const IDLE_MS_MAX: u64 = 600_000;
/// Time in which a client must show progress while others wait for the memory that it holds.
pub(crate) const SHORTAGE_MS_MAX: u64 = 1_000;
/// Time that a frame or a response may take while others wait for its memory. Kafka's clients give up after as long.
pub(crate) const SHORTAGE_SLOW_TIME_MAX: Duration = Duration::from_secs(30);
/// Rate at which it may take longer than that: 64 KiB a second.
pub(crate) const SHORTAGE_BYTES_PER_MS_MIN: u64 = 64;
/// Time that a response may take instead, at any size, if its memory was meant for a fast reader.
pub(crate) const SHORTAGE_QUICK_TIME_MAX: Duration = Duration::from_secs(16);
/// Time that closed connections get to release their memory, before more are closed for the same shortage.
pub(crate) const CLOSING_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between two checks of all connections, in milliseconds.
pub(crate) const LOOK_MS_MAX: u64 = 5_000;
/// Checks within the shortest timeout of a client.
pub(crate) const LOOKS_PER_WAIT: u64 = 4;
/// Time for which connections are checked before requests are handled.
pub(crate) const LOOKING_SLICE: Duration = Duration::from_micros(50);
/// Connections that are checked in a slice, about.
const LOOKING_SLICE_COUNT: usize = 32;
/// Longest pause between two slices.
const LOOKING_PAUSE_MAX: Duration = Duration::from_micros(500);

/// Returns the pause between two slices while this many connections are checked. All pauses together take an eighth of
/// [`SHORTAGE_MS_MAX`] at most.
pub(crate) fn looking_pause(connections: usize) -> Duration {
    let slices = u32::try_from(connections / LOOKING_SLICE_COUNT + 1).unwrap_or(u32::MAX);
    (Duration::from_millis(SHORTAGE_MS_MAX / 8) / slices).min(LOOKING_PAUSE_MAX)
}
/// Log lines about single connections that are written within [`LOG_INTERVAL`], for each kind. Further ones are
/// counted.
pub(crate) const LOG_LINE_COUNT_MAX: u32 = 10;
/// Interval for [`LOG_LINE_COUNT_MAX`].
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Requests for descriptions that a shard handles at once for one principal. The size of their responses is known only
/// once they are made.
pub(crate) const DESCRIBING_COUNT_MAX: usize = 16;
/// Requests for administrative changes that a shard handles at once for one principal.
pub(crate) const CHANGING_COUNT_MAX: usize = 16;
/// Requests for the health of the cluster that a shard handles at once.
pub(crate) const SURVEYING_COUNT_MAX: usize = 4;
/// Partitions whose log start one request moves at once.
pub(crate) const DELETING_COUNT_MAX: usize = 256;
/// Longest wait of DeleteRecords for a backup that is being packed.
pub(crate) const PIN_WAIT_MAX: Duration = Duration::from_secs(3);
/// Longest time that a fetch waits for records. Clients cannot ask for more.
pub(crate) const FETCH_WAIT_MS_MAX: u32 = 60_000;
/// Partitions of one fetch session. `ConnectionBudget::session_bytes` limits all sessions of a shard together.
pub(crate) const SESSION_PARTITION_COUNT_MAX: usize = 65_536;
/// Pause after a failed accept, so that a lack of file descriptors does not cause a busy loop.
pub const ACCEPT_RETRY_MS: u64 = 50;

/// Produce messages in the mailbox of one shard. Further ones wait at the sender.
pub(crate) const PRODUCE_QUEUE_COUNT_MAX: usize = 256;
/// Calls from one shard to one other without a result yet (rule T2).
pub(crate) const REQUEST_CREDIT_COUNT: usize = 256;
/// Calls about transactions from one shard to one other without a result yet, in each of their two queues.
pub(crate) const OWNER_CREDIT_COUNT: usize = 1_024;
/// Lookups of offsets that one shard has under way for share groups. One request may have half of them.
pub(crate) const OFFSET_LOOKUP_COUNT_MAX: usize = 32;
/// Parked long polls of one shard at one other.
pub(crate) const PARKED_CREDIT_COUNT: usize = 16_384;
/// Versions of the metadata in the mailbox of one shard.
pub(crate) const PUBLISH_COUNT_MAX: usize = 64;
/// Requests in the mailbox of the controller.
pub(crate) const CONTROLLER_QUEUE_COUNT_MAX: usize = 1024;
/// Metadata changes that one proposal may hold. More would delay the other clients of shard 0 for too long.
pub(crate) const CHANGE_COUNT_MAX: usize = 128;
/// Partitions of changed topics at which a proposal accepts no further change. Each shard applies it in one turn.
pub(crate) const CHANGE_PARTITION_COUNT_MAX: usize = 4_096;
/// Partitions of changed topics above which a proposal is decided off the shard.
pub(crate) const INLINE_PLACEMENT_COUNT_MAX: usize = 256;
/// Offsets or partitions of a request in one event of a coordinator. A larger request becomes several events.
pub(crate) const EVENT_ROW_COUNT_MAX: usize = 2_048;
/// Largest request that is decoded several times in one turn, and largest refusal that a shard encodes, in bytes.
pub(crate) const UNPACED_BYTES_MAX: usize = 32 * 1024;
/// Topics or partitions that one line of the log names.
pub(crate) const LOGGED_ROW_COUNT_MAX: usize = 1_000;
/// Partitions that a shard drops at once. Their journal entries share a commit.
pub(crate) const DROP_COUNT_MAX: usize = 64;
/// Pause between two searches of retention or compaction, unless there are many partitions.
pub(crate) const CLEANUP_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Pause for each topic and partition that a search has visited. A visit takes less than a hundredth of it.
pub(crate) const CLEANUP_PAUSE_EACH: Duration = Duration::from_micros(100);
/// The pause after an erasure of the journal is at least this many times as long as the erasure.
pub(crate) const ERASURE_PAUSE_FACTOR: u32 = 10;
/// Longest time from a start to its first scrub.
pub(crate) const SCRUB_DELAY_MAX: Duration = Duration::from_secs(30);
/// Memory of a shard for blocks of chunks, however large the shard is.
pub(crate) const REMOTE_CACHE_BYTES_MAX: usize = 224 * 1024 * 1024;
/// Loads and lookups of one principal and shard that use the bucket at once.
pub(crate) const REMOTE_TURN_COUNT_MAX: usize = 16;
/// Loads of one principal and shard that run or wait. Further fetches from the bucket wait for a place.
pub(crate) const REMOTE_LOAD_COUNT_MAX: usize = 1_024;
/// Loads of one fetch, and of one connection, on a shard. More blocks would not fit into the next responses.
pub(crate) const FETCH_LOAD_COUNT_MAX: usize = 8;
/// Partitions of a shard whose unreadable chunks the status names.
pub(crate) const UNREADABLE_COUNT_MAX: usize = 64;
/// Reads of placeholder batches alone that one fetch of a partition skips.
pub(crate) const SKIPPED_READ_COUNT_MAX: usize = 1024;
/// Bytes that the scrub reads at once.
pub(crate) const SCRUB_BYTES: usize = 256 * 1024;
/// The rate at which each shard scrubs its records, or reads them for a background comparison.
const SCRUB_BYTES_PER_SECOND: f64 = 1024.0 * 1024.0;
/// Pause between two scrubs of all partitions.
pub(crate) const SCRUB_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// Returns the pause that keeps a background read of this size within [`SCRUB_BYTES_PER_SECOND`].
pub(crate) fn scrub_pause(read_bytes: u64) -> Duration {
    Duration::from_secs_f64(read_bytes as f64 / SCRUB_BYTES_PER_SECOND)
}

/// Time until a damaged partition is compacted again.
pub(crate) const COMPACTION_RETRY: Duration = Duration::from_secs(3600);
/// Partitions that retention checks before other tasks run. They take a few microseconds.
pub(crate) const RETENTION_SLICE_COUNT: usize = 64;
/// Partitions that delete segments at once.
pub(crate) const EXPIRING_COUNT_MAX: usize = 16;

/// Control messages in the mailbox of one shard.
pub(crate) const CONTROL_COUNT_MAX: usize = 64;
/// Response bytes that a socket accepts beyond those that its client has room for. The kernel's own limit of 4 MiB is
/// too much for thousands of clients that read nothing.
pub(crate) const UNSENT_BYTES_MAX: u32 = 256 * 1024;
/// Time without data after which the kernel sends a keepalive probe, in seconds.
pub(crate) const KEEPALIVE_S: u64 = 60;
/// Probes without a response after which the kernel drops the connection.
pub(crate) const KEEPALIVE_PROBES: u32 = 4;
/// Time between two probes, in seconds.
pub(crate) const KEEPALIVE_EVERY_S: u64 = 15;
/// Time after which sent bytes without an acknowledgement end a connection to the admin port.
pub(crate) const ADMIN_UNACKNOWLEDGED_TIME_MAX: Duration = Duration::from_secs(60);
/// Time that requests in flight have to finish when the broker stops.
pub(crate) const DRAIN_WAIT_MS_MAX: u64 = 10_000;
/// Time after which the broker gives up a stop, which is then no worse than a crash.
pub(crate) const STOP_WAIT_MS_MAX: u64 = 60_000;
/// Longest wait of a single node's start for its declared topics.
pub(crate) const DECLARED_TOPICS_WAIT: Duration = Duration::from_secs(10);
/// Longest wait of a start for the newest metadata of its cluster.
pub(crate) const CLUSTER_WAIT: Duration = Duration::from_secs(2);
/// Time that a start waits for a port that is in use, in milliseconds.
pub(crate) const PORT_WAIT_MS_MAX: u64 = 2_000;
/// Pause between two attempts to bind such a port, in milliseconds.
pub(crate) const PORT_RETRY_MS: u64 = 50;
/// Calls from one shard to the coordinators of one other without a result yet. Joins wait for other members.
pub(crate) const COORDINATOR_CREDIT_COUNT: usize = 16_384;
/// Time that a request waits for a coordinator whose log is being read, before the client has to retry.
pub(crate) const COORDINATOR_LOAD_WAIT_MS_MAX: u64 = 1_000;
/// Pause before the deadlines of coordinators are checked again while the log refuses appends, in milliseconds.
pub(crate) const COORDINATOR_RETRY_MS: u32 = 1_000;
/// Logs of coordinators that a shard reads at once. Each takes a buffer, and a start reads many.
pub(crate) const COORDINATOR_LOAD_COUNT_MAX: usize = 4;
/// Records of a coordinator in one batch. An event that creates more is written as several batches.
pub(crate) const COORDINATOR_BATCH_RECORD_COUNT_MAX: usize = 16_384;
/// Bytes at which a batch of a coordinator accepts no further record. The largest record has about twice as many.
pub(crate) const COORDINATOR_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of a coordinator's log that are read at once.
pub(crate) const COORDINATOR_LOAD_BYTES: usize = 256 * 1024;
/// Records of a coordinator that are applied before other tasks run. They take less than a millisecond.
pub(crate) const COORDINATOR_LOAD_RECORDS: u64 = 1024;
/// Bytes that the coordinators of one kind and shard may have in their logs after the last snapshots. They hold about
/// half a million commits, which a start reads in a fraction of a second. If the snapshots take more than twice as many
/// bytes, the logs may have half the size of the snapshots.
pub(crate) const COORDINATOR_TAIL_BYTES: u64 = 64 * 1024 * 1024;
/// Records that are added to a snapshot before other tasks run. They take less than a millisecond.
pub(crate) const COORDINATOR_SNAPSHOT_SLICE_RECORDS: usize = 512;
/// Bytes of a snapshot that are written or read at once.
pub(crate) const COORDINATOR_SNAPSHOT_BUFFER_BYTES: usize = 256 * 1024;
/// Requests of the admin server in the mailbox of one shard. Further ones are refused at the sender.
pub const ADMIN_QUEUE_COUNT_MAX: usize = 48;
/// Time that the admin server waits for a shard before it reports that the shard does not respond.
pub const ADMIN_RESPONSE_MS_MAX: u64 = 1_000;
/// Partitions, groups or connections that a shard reads for the admin server before other tasks run. They take a
/// fraction of a millisecond.
pub(crate) const ADMIN_SLICE_COUNT: usize = 256;
/// Rows in one response of the admin server: topics, groups, connections or offsets.
pub const ADMIN_ROW_COUNT_MAX: usize = 10_000;
/// Bytes of batches that the admin server reads for one response. The first batch may be larger.
pub const ADMIN_READ_BYTES_MAX: usize = 1024 * 1024;
/// Backlog of each listener.
pub(crate) const LISTEN_BACKLOG: i32 = 1024;

const _: () = {
    let [small, medium, large] = BODY_GRANTS_BYTES;
    assert!(small * BODY_GROWTH >= medium && medium * BODY_GROWTH > large && large < CONNECTION_REQUEST_BYTES_MAX);
};
const _: () = assert!(WORK_FREE_BYTES < WORK_SMALL_BYTES_MAX && WORK_SMALL_BYTES_MAX < WORK_BYTES_MAX);
// A response that repeats the names of its request fits into a native frame.
const _: () = assert!(WORK_BYTES_MAX / TEXT_COPY_COUNT < ouzel_protocol::native::FRAME_BYTES_MAX);
const _: () = assert!(SHORTAGE_MS_MAX < PEER_WAIT_MS_MAX && PEER_WAIT_MS_MAX < IDLE_MS_MAX);
const _: () = assert!(REQUEST_CREDIT_COUNT / 4 >= CONNECTION_REQUEST_COUNT_MAX);
const _: () = assert!(STOP_WAIT_MS_MAX > 2 * DRAIN_WAIT_MS_MAX);
const _: () = assert!(COORDINATOR_SNAPSHOT_BUFFER_BYTES.is_multiple_of(ouzel_runtime::ALIGN));
const _: () = assert!(COORDINATOR_SNAPSHOT_SLICE_RECORDS <= COORDINATOR_BATCH_RECORD_COUNT_MAX);
const _: () = assert!(3 * COORDINATOR_BATCH_BYTES_MAX < ouzel_protocol::limits::BATCH_BYTES_MAX);
