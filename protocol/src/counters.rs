//! Names of the counters in the cluster status of the admin API, which tools and benchmarks read. Owns the names; never
//! counts. Any core.
//!
//! Counters of bytes and events grow from the start of the process. Those with "now" in their description can also
//! fall. Counters appear and disappear with the code that they count. A reader must ignore unknown names, and must not
//! expect any name to be present.

/// User CPU time of the node in microseconds, kernel workers included.
pub const CPU_USER_US: &str = "cpu_user_us";
/// System CPU time of the node in microseconds, kernel workers included.
pub const CPU_SYSTEM_US: &str = "cpu_system_us";
/// Resident memory of the node, now.
pub const RSS_BYTES: &str = "rss_bytes";
/// Durable bytes of batches.
pub const PAYLOAD_BYTES: &str = "payload_bytes";
/// Bytes written into the journal, padding included.
pub const JOURNAL_BYTES: &str = "journal_bytes";
/// Bytes written into segment files.
pub const SEGMENT_BYTES: &str = "segment_bytes";
/// Commits written, seals included.
pub const JOURNAL_COMMITS: &str = "journal_commits";
/// Calls of fdatasync for the journal.
pub const JOURNAL_SYNCS: &str = "journal_syncs";
/// Calls of fdatasync for segments and their side files.
pub const SEGMENT_SYNCS: &str = "segment_syncs";
/// Journal files taken into use. Divided by [`JOURNAL_FILES`], this is the number of times that the journal was
/// used from start to end.
pub const JOURNAL_FILES_TAKEN: &str = "journal_files_taken";
/// Journal files, now.
pub const JOURNAL_FILES: &str = "journal_files";
/// Bytes of the journal that replay may need, now.
pub const JOURNAL_USED_BYTES: &str = "journal_used_bytes";
/// Limit of the journal in bytes.
pub const JOURNAL_BYTES_MAX: &str = "journal_bytes_max";
/// Entries that were carried into a later journal file.
pub const CARRIES: &str = "carries";
/// Bytes of those entries.
pub const CARRY_BYTES: &str = "carry_bytes";
/// Checkpoints written.
pub const CHECKPOINTS: &str = "checkpoints";
/// Appended bytes that no segment holds, now.
pub const DIRTY_BYTES: &str = "dirty_bytes";
/// Disk space in reserve for the time when the disk is full, now.
pub const RESERVE_BYTES: &str = "reserve_bytes";
/// Memory of the tail cache, now.
pub const CACHE_BYTES: &str = "cache_bytes";
/// Open partitions, now.
pub const PARTITIONS: &str = "partitions";
/// Open connections, now.
pub const CONNECTIONS: &str = "connections";
/// Memory that requests and responses of connections hold now, in bytes.
pub const CONNECTION_BYTES: &str = "connection_bytes";
/// Requests without a response, now.
pub const REQUESTS_IN_FLIGHT: &str = "requests_in_flight";
/// Prefix of the counters of requests. There is one counter for each API that was used, such as `requests.produce`.
pub const REQUESTS_PREFIX: &str = "requests.";
