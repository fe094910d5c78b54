//! The storage of one shard: the journal makes records durable, segments store them, and the tail serves new records
//! from memory.
//!
//! Knows partitions by number. Never knows topics, sockets or quorums, never starts a thread, and reaches files only
//! through `ouzel_runtime`. Everything but the costly jobs of `codecs/` runs on the shard that owns the partitions.
//! Only these jobs, the results of recovery, the errors and plain values are `Send`.
//!
//! The rows are layers, from the highest. Each imports only from the rows below it, which `ci/deps` checks.
//!
//! | Module | Job |
//! |---|---|
//! | `copy` | Offers the API that gives a copy of a partition the producers of its source. |
//! | `shard_transfer` | Offers the API that closes a partition and keeps its files, as for another shard. |
//! | `repair` | Offers the API for damage: list it, and rewrite its segments with the batches of other replicas. |
//! | `replicated` | Offers the API for replica sets: store their logs, and apply their committed batches. |
//! | `transactions` | Offers the API for transactions: ongoing transactions and aborted indexes. |
//! | `store` | Offers the public API: open partitions, append, read, wait for an acknowledgement. |
//! | `recovery/` | Scans and replays the journals after a start, creates the new store, and keeps the node state. |
//! | `cleanup/` | Removes records by age, by key or with their partition, erases the journal, finds stray files. |
//! | `write/` | Appends, commits, writes and syncs segments, writes checkpoints, and recycles journal files. |
//! | `read/` | Finds and reads records by offset and by time, and reads ahead for consumers that are behind. |
//! | `core/` | Holds the parts below that tasks share. Grants permits, creates journal files, handles a full disk. |
//! | `journal/` | Queues entries, builds commits, and knows the logs of replica sets. |
//! | `segment/` | Opens, reads, writes and frees segments and their side files. |
//! | `space/` | Computes the space that entries take, queues their permits, and holds disk space back. |
//! | `state/` | Holds partitions, tails, producers and caches in memory. Does no I/O. |
//! | `metadata_log/` | Stores the metadata log, without knowing its records. |
//! | the other files | Settings, errors, metrics, the lifecycle, background I/O, the deletion of copies, helpers. |
//! | `throttling/` | Finds the limit of a device that throttles, and paces the commits of all shards. |
//! | `disk_watch` | Tells every shard how long the journal writes of the whole node have been waiting. |
//! | `codecs/` | Inspects, unpacks and compresses records, in slices or on the worker threads of the runtime. |
//! | `account_slots` | Shares slots for work between accounts. |
//! | `format/` | Defines the files, one module for each format. |

#![forbid(unsafe_code)]

mod account_slots;
mod background;
mod both;
mod cleanup;
mod codecs;
pub mod config;
mod copies;
mod copy;
mod core;
mod disk_watch;
mod error;
pub mod format;
mod journal;
mod lifecycle;
mod log_offsets;
mod memory_scale;
pub mod metadata_log;
mod metrics;
mod read;
mod recovery;
mod repair;
mod replicated;
mod segment;
mod shard_transfer;
mod space;
mod state;
mod store;
mod throttling;
mod transactions;
mod write;
mod zeros;

pub use background::BackgroundTurn;
pub use cleanup::compaction::{Compaction, CompactionProgress, CompactionResult};
pub use cleanup::retention::Retention;
pub use codecs::memory::CodecMemory;
pub use codecs::runner::CodecRunner;
pub use codecs::workspace::{UnpackedBatch, Workspace};
pub use config::{PartitionConfig, ProducerLimits, StoreConfig};
pub use copies::{Proof, delete_replica, list_replicas};
pub use copy::CopiedStates;
pub use disk_watch::DiskWatch;
pub use error::{ProducerError, StorageError};
pub use format::assignment_epoch::AssignmentEpoch;
pub use format::sets::{BatchOrigin, StoredSet, StoredSets};
pub use log_offsets::LogOffsets;
pub use memory_scale::MemoryScale;
pub use metrics::{PartitionSegments, RangeSize, StoreMeasures, StoreStats};
pub use read::ReadPlan;
pub use read::digests::DigestScope;
pub use read::proven::ProvenRange;
pub use recovery::history::HistoryFile;
pub use recovery::metadata::open_metadata_log;
pub use recovery::node_state::NodeStateFile;
pub use recovery::recover::{later_journals, recover, recover_with_policy, remove_old_journals};
pub use recovery::scan::LossPolicy;
pub use repair::RepairOutcome;
pub use replicated::StagedBatch;
pub use space::admission::Reservation;
pub use state::damage::DamagedRange;
pub use state::excess::ExcessLines;
pub use state::producers;
pub use state::recovered::{
    AssignedIds, CommittedStart, CutReport, DamagedJournal, LostRecords, RecoveredPartition, RecoveredSegment,
    RecoveredShard, RecoveryProgress, RecoveryReport, RecoveryResult,
};
pub use store::Store;
pub use throttling::DeviceThrottle;
pub use transactions::OngoingTransaction;
pub use write::ack::{Ack, AppendResult};
pub use write::append::PartitionHandle;
