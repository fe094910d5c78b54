//! Every limit of the control plane, the admin server and the start, and the relations between them. Owns constants
//! only. `ouzel_data_plane` has the limits of connections and partitions.
//! Times of work are those of the profile `dist`.

use std::time::Duration;

pub(crate) use ouzel_data_plane::limits::ACCEPT_RETRY_MS;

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
/// Time after which sent bytes without an acknowledgement end the connection, in milliseconds.
pub(crate) const UNACKNOWLEDGED_MS_MAX: u64 = 60_000;
/// Time that requests in flight have to finish when the broker stops.
pub(crate) const DRAIN_WAIT_MS_MAX: u64 = 10_000;
/// Time after which the broker gives up a stop. All acknowledged records are durable all the same.
pub(crate) const STOP_WAIT_MS_MAX: u64 = 60_000;
/// Longest wait of a start for the newest metadata of its cluster.
pub(crate) const CLUSTER_WAIT: Duration = Duration::from_secs(2);
/// Time that a start waits for a port that is in use, in milliseconds.
pub(crate) const PORT_WAIT_MS_MAX: u64 = 2_000;
/// Pause between two attempts to bind such a port, in milliseconds.
pub(crate) const PORT_RETRY_MS: u64 = 50;
/// Calls from one shard to the groups of one other without a result yet. Joins wait for other members.
pub(crate) const GROUP_CREDIT_COUNT: usize = 16_384;
/// Time that a request waits for a group whose log is being read, before the client has to retry.
pub(crate) const GROUP_LOAD_WAIT_MS_MAX: u64 = 1_000;
/// Pause before the deadlines of groups are checked again while the log refuses appends, in milliseconds.
pub(crate) const GROUP_RETRY_MS: u32 = 1_000;
/// Logs of groups that a shard reads at once. Each takes a buffer, and a start reads many.
pub(crate) const GROUP_LOAD_COUNT_MAX: usize = 4;
/// Records of groups in one batch. An event that creates more is written as several batches.
pub(crate) const GROUP_BATCH_RECORD_COUNT_MAX: usize = 16_384;
/// Bytes at which a batch of groups' records accepts no further one. The largest record has about twice as many.
pub(crate) const GROUP_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of a log of groups that are read at once.
pub(crate) const GROUP_LOAD_BYTES: usize = 256 * 1024;
/// Records of groups that are applied before other tasks run. They take less than a millisecond.
pub(crate) const GROUP_LOAD_RECORDS: u64 = 1024;
/// Bytes that the groups of one shard may have in their logs after the last snapshots. They hold about half a million
/// commits, which a start reads in a fraction of a second. If the snapshots of a shard take more than twice as many
/// bytes, the logs may have half the size of the snapshots.
pub(crate) const GROUP_TAIL_BYTES: u64 = 64 * 1024 * 1024;
/// Records that are added to a snapshot before other tasks run. They take less than a millisecond.
pub(crate) const GROUP_SNAPSHOT_SLICE_RECORDS: usize = 512;
/// Bytes of a snapshot that are written or read at once.
pub(crate) const GROUP_SNAPSHOT_BUFFER_BYTES: usize = 256 * 1024;
/// Requests of the admin server in the mailbox of one shard. Further ones are refused at the sender.
pub(crate) const ADMIN_LANE_COUNT_MAX: usize = 32;
/// Time that the admin server waits for a shard before it reports that the shard does not respond.
pub(crate) const ADMIN_RESPONSE_MS_MAX: u64 = 1_000;
/// Partitions, groups or connections that a shard reads for the admin server before other tasks run. They take a
/// fraction of a millisecond.
pub(crate) const ADMIN_SLICE_COUNT: usize = 256;
/// Connections of the admin server at once. For a further one, the oldest that has no request in progress is closed.
pub(crate) const ADMIN_CONNECTION_COUNT_MAX: usize = 128;
/// Requests that the admin server handles at once. Further ones wait.
pub(crate) const ADMIN_REQUEST_COUNT_MAX: usize = 8;
/// Time after which the admin server gives up a request.
pub(crate) const ADMIN_REQUEST_MS_MAX: u64 = 10_000;
/// Time in which the header of a request to the admin server must arrive.
pub(crate) const ADMIN_HEADER_MS_MAX: u64 = 5_000;
/// Largest header of a request to the admin server.
pub(crate) const ADMIN_HEADER_BYTES_MAX: usize = 16 * 1024;
/// Time after which a connection of the admin server accepts no further request. It ends once the current one is
/// finished.
pub(crate) const ADMIN_CONNECTION_MS_MAX: u64 = 600_000;
/// Topics with metric series of their own. The others share one.
pub(crate) const METRIC_TOPIC_COUNT_MAX: usize = 1_000;
/// Groups with metric series of their own.
pub(crate) const METRIC_GROUP_COUNT_MAX: usize = 1_000;
/// Partitions of groups with metric series of their own.
pub(crate) const METRIC_GROUP_PARTITION_COUNT_MAX: usize = 5_000;
/// Groups of one coordinator that the admin server lists. If there are more, it only counts them.
pub(crate) const ADMIN_COORDINATOR_GROUP_COUNT_MAX: usize = 10_000;
/// Rows in one response of the admin server: topics, groups, connections or offsets.
pub(crate) const ADMIN_ROW_COUNT_MAX: usize = 10_000;
/// Time that the admin server waits for a shard that needs the disk or changes the metadata.
pub(crate) const ADMIN_TASK_MS_MAX: u64 = 8_000;
/// Largest body of a request to the admin server.
pub(crate) const ADMIN_BODY_BYTES_MAX: usize = 64 * 1024;
/// Records in one response of the admin server, at most.
pub(crate) const ADMIN_RECORD_COUNT_MAX: usize = 500;
/// Default for the records in one response.
pub(crate) const ADMIN_RECORD_COUNT_DEFAULT: usize = 50;
/// Bytes of JSON at which such a response accepts no further record.
pub(crate) const ADMIN_RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Bytes that the response shows of one record at most: key, headers and value together.
pub(crate) const ADMIN_RECORD_BYTES_MAX: usize = 448 * 1024;
/// Default for the bytes that the response shows of one record.
pub(crate) const ADMIN_RECORD_BYTES_DEFAULT: usize = 4 * 1024;
/// Headers of a record that the admin server shows.
pub(crate) const ADMIN_RECORD_HEADER_COUNT_MAX: usize = 256;
/// Bytes of batches that the admin server reads for one response. The first batch may be larger.
pub(crate) const ADMIN_READ_BYTES_MAX: usize = 1024 * 1024;
/// Bytes that one batch may have after it is decompressed for the admin server.
pub(crate) const ADMIN_BATCH_OPENED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Decompressed bytes after which no further batch is opened for a response.
pub(crate) const ADMIN_OPENED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Backlog of each listener.
pub(crate) const LISTEN_BACKLOG: i32 = 1024;

const _: () = assert!(STOP_WAIT_MS_MAX > 2 * DRAIN_WAIT_MS_MAX);
const _: () = assert!(GROUP_SNAPSHOT_BUFFER_BYTES.is_multiple_of(ouzel_runtime::ALIGN));
const _: () = assert!(GROUP_SNAPSHOT_SLICE_RECORDS <= GROUP_BATCH_RECORD_COUNT_MAX);
const _: () = assert!(3 * GROUP_BATCH_BYTES_MAX < ouzel_protocol::limits::BATCH_BYTES_MAX);
// Each request of the admin server has one request at a shard at a time. The other half of the lane is for requests
// that were given up.
const _: () = assert!(2 * ADMIN_REQUEST_COUNT_MAX <= ADMIN_LANE_COUNT_MAX);
// A whole record fits into a response: no byte becomes more than two characters, and the JSON around a header has less
// than 128.
const _: () = assert!(2 * ADMIN_RECORD_BYTES_MAX + 128 * ADMIN_RECORD_HEADER_COUNT_MAX < ADMIN_RESPONSE_BYTES_MAX);
const _: () = assert!(ADMIN_TASK_MS_MAX + ADMIN_RESPONSE_MS_MAX < ADMIN_REQUEST_MS_MAX);
// A request to the admin server asks shards up to three times in a row.
const _: () = assert!(3 * ADMIN_RESPONSE_MS_MAX < ADMIN_REQUEST_MS_MAX);
const _: () = assert!(METRIC_GROUP_PARTITION_COUNT_MAX <= ADMIN_ROW_COUNT_MAX);
