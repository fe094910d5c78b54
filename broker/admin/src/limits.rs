//! The admin server's limits, and the relations between them. The limits on the work that shards do for this server are
//! defined in the broker.

pub(crate) use ouzel_broker::admin::{
    ACCEPT_RETRY_MS, ADMIN_QUEUE_COUNT_MAX, ADMIN_READ_BYTES_MAX, ADMIN_RESPONSE_MS_MAX, ADMIN_ROW_COUNT_MAX,
};

/// Requests that the admin server handles at once. Further ones wait.
pub(crate) const ADMIN_REQUEST_COUNT_MAX: usize = 11;
/// The part of these requests that any holder may take. Each of the others has a different holder.
pub(crate) const ADMIN_SHARED_REQUEST_COUNT: usize = 7;
/// Time after which the admin server gives up a request.
pub(crate) const ADMIN_REQUEST_MS_MAX: u64 = 10_000;
/// Time in which the header of a request to the admin server must arrive.
pub(crate) const ADMIN_HEADER_MS_MAX: u64 = 5_000;
/// Largest header of a request to the admin server.
pub(crate) const ADMIN_HEADER_BYTES_MAX: usize = 16 * 1024;
/// Age after which a connection of the admin server is closed with its next response.
pub(crate) const ADMIN_CONNECTION_MS_MAX: u64 = 600_000;
/// Time after which the `http` listener gives up a request, including the time for its body.
pub(crate) const HTTP_REQUEST_MS_MAX: u64 = 60_000;
/// Time in which a body must arrive, and the longest pause between two of its parts.
pub(crate) const HTTP_BODY_MS_MAX: u64 = 30_000;
pub(crate) const HTTP_BODY_PAUSE_MS_MAX: u64 = 10_000;
/// Time for which a request retries to get the cluster's latest metadata, and the pause between two attempts.
pub(crate) const HTTP_CATCH_UP_RETRY_MS_MAX: u64 = 3_000;
pub(crate) const HTTP_CATCH_UP_PAUSE_MS: u64 = 50;
/// Time for which a request to produce waits for its user's quota.
pub(crate) const HTTP_QUOTA_WAIT_MS_MAX: u64 = 5_000;
/// Time for which the shared producer tries to deliver a record.
pub(crate) const HTTP_DELIVERY_MS_MAX: u64 = 15_000;
/// Records in one request.
pub(crate) const HTTP_RECORD_COUNT_MAX: usize = 10_000;
/// Memory that is reserved for each record besides its own bytes, for its result and its entry in the response.
pub(crate) const HTTP_RECORD_OVERHEAD_BYTES: usize = 384;
/// Time that the listener waits for the next request on a connection. Load balancers reuse one for up to a minute.
pub(crate) const HTTP_IDLE_MS_MAX: u64 = 75_000;
/// Largest body of a request to that listener, or to the registry on the admin port.
pub(crate) const HTTP_BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Largest such body, and largest response of that listener, whose memory is not taken from the budget.
pub(crate) const HTTP_UNCOUNTED_BYTES_MAX: usize = 16 * 1024;
/// Each budget (`budget.rs`) is the node's memory divided by this, plus a reserve of the same size.
pub(crate) const HTTP_BUDGET_DIVISOR: u64 = 64;
pub(crate) const HTTP_BUDGET_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Largest response to a change that is sent even if the budget is used up. It fits the versions of a deleted subject.
pub(crate) const HTTP_CHANGE_RESPONSE_BYTES_MAX: usize = 128 * 1024;
/// Interval at which a process that parses schemas is ended if it has not been used since the last time.
pub(crate) const WORKER_IDLE_MS: u64 = 60_000;
/// Topics with metric series of their own. The others share one.
pub(crate) const METRIC_TOPIC_COUNT_MAX: usize = 1_000;
/// Groups with metric series of their own.
pub(crate) const METRIC_GROUP_COUNT_MAX: usize = 1_000;
/// Partitions of groups with metric series of their own.
pub(crate) const METRIC_GROUP_PARTITION_COUNT_MAX: usize = 5_000;
/// Time that the admin server waits for a shard that needs the disk or changes the metadata.
pub(crate) const ADMIN_TASK_MS_MAX: u64 = 8_000;
/// Largest body of a request to the admin port, except for the registry.
pub(crate) const ADMIN_BODY_BYTES_MAX: usize = 64 * 1024;
/// Records in one response of the admin server, at most.
pub(crate) const ADMIN_RECORD_COUNT_MAX: usize = 500;
/// Default for the records in one response.
pub(crate) const ADMIN_RECORD_COUNT_DEFAULT: usize = 50;
/// Bytes of JSON at which such a response accepts no further record.
pub(crate) const ADMIN_RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of JSON of one list of groups, members or offsets. Clients choose the names in them, which may be long.
pub(crate) const ADMIN_LIST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes that the response shows of one record at most: key, headers and value together.
pub(crate) const ADMIN_RECORD_BYTES_MAX: usize = 448 * 1024;
/// Default for the bytes that the response shows of one record.
pub(crate) const ADMIN_RECORD_BYTES_DEFAULT: usize = 4 * 1024;
/// Headers of a record that the admin server shows.
pub(crate) const ADMIN_RECORD_HEADER_COUNT_MAX: usize = 256;
/// Bytes that one batch may have after it is decompressed for the admin server, or decoded by one of its clients.
pub(crate) const ADMIN_BATCH_OPENED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Decompressed bytes after which no further batch is opened for a response.
pub(crate) const ADMIN_OPENED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Length of a filter on the fields of records, and its conditions.
pub(crate) const FILTER_BYTES_MAX: usize = 1024;
pub(crate) const FILTER_CONDITION_COUNT_MAX: usize = 16;
/// Levels of objects and arrays through which a filter follows a path. The rest of a value can have any depth.
pub(crate) const FILTER_DEPTH_MAX: usize = 64;
/// Matching fields that the response lists for one record.
pub(crate) const FILTER_MATCH_COUNT_MAX: usize = 32;
/// Sessions of the console, and passwords and bearer tokens that need no new check.
pub(crate) const LOGIN_COUNT_MAX: usize = 1024;
/// Time after which a session of the console ends, in seconds.
pub(crate) const SESSION_S_MAX: u64 = 8 * 3600;
/// Least time that a client waits for the refusal of its password.
pub(crate) const LOGIN_FAILURE_PAUSE_MS: u64 = 100;
/// Bytes of a client's `User-Agent` that logs and lists keep.
pub(crate) const USER_AGENT_BYTES_MAX: usize = 255;
/// Time that the retention check may take. The topics that it has not reached by then are reported as unchecked.
pub(crate) const RETENTION_CHECK_MS_MAX: u64 = 5_000;
/// Topics that the retention check looks at concurrently.
pub(crate) const RETENTION_REQUEST_COUNT_MAX: usize = 16;
/// Topics that the retention check names. It sums up the others.
pub(crate) const RETENTION_TOPIC_COUNT_MAX: usize = 20;
/// Transactions in one list. Each needs a request to its coordinator.
pub(crate) const TRANSACTION_COUNT_MAX: usize = 1_000;
/// Such requests that are in flight at once.
pub(crate) const TRANSACTION_REQUEST_COUNT_MAX: usize = 16;
/// ACLs that one request adds or deletes.
pub(crate) const ACL_CHANGE_COUNT_MAX: usize = 100;

// A whole record fits into a response: no byte becomes more than two characters, and the JSON around a header has less
// than 128. A pointer to a match consists of names from the filter, and at most one index of ten digits for each level.
const _: () = assert!(
    2 * ADMIN_RECORD_BYTES_MAX
        + 128 * ADMIN_RECORD_HEADER_COUNT_MAX
        + FILTER_MATCH_COUNT_MAX * (2 * FILTER_BYTES_MAX + 12 * FILTER_DEPTH_MAX)
        < ADMIN_RESPONSE_BYTES_MAX
);
// Every condition of a filter can have a match listed.
const _: () = assert!(FILTER_CONDITION_COUNT_MAX <= FILTER_MATCH_COUNT_MAX);
// The largest request fits into a budget, with a key and headers from the head of the request.
const _: () = assert!(
    (HTTP_BODY_BYTES_MAX + ADMIN_HEADER_BYTES_MAX + HTTP_RECORD_COUNT_MAX * HTTP_RECORD_OVERHEAD_BYTES) as u64
        <= HTTP_BUDGET_BYTES_MIN
);
const _: () = assert!(HTTP_BODY_MS_MAX + HTTP_QUOTA_WAIT_MS_MAX + HTTP_DELIVERY_MS_MAX < HTTP_REQUEST_MS_MAX);
const _: () = assert!(ADMIN_TASK_MS_MAX + ADMIN_RESPONSE_MS_MAX < ADMIN_REQUEST_MS_MAX);
// A request to the admin server asks shards up to three times in a row.
const _: () = assert!(3 * ADMIN_RESPONSE_MS_MAX < ADMIN_REQUEST_MS_MAX);
const _: () = assert!(METRIC_GROUP_PARTITION_COUNT_MAX <= ADMIN_ROW_COUNT_MAX);
