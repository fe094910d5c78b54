//! The storage of one shard: the journal makes records durable, segments store them, and the tail serves new records
//! from memory.
//!
//! Knows partitions by number. Never knows topics, sockets or quorums, never starts a thread, and reaches files only
//! through `ouzel_runtime`. Everything runs on the shard that owns the partitions. Only the results of recovery, the
//! errors and plain values are `Send`.
//!
//! | Module | Job |
//! |---|---|
//! | `store`, `ack` | Offer the public API: open partitions, append, read, wait for an acknowledgement. |
//! | `core` | Holds the parts below that tasks share, and decides what needs several of them. |
//! | `create`, `life` | Start the tasks of a store, and tell them when it stops or is poisoned. |
//! | `partition`, `partitions` | Hold one partition in memory, and all of them with the sums of their sizes. |
//! | `admission`, `permits`, `room` | Grant permits, so that memory and journal never overflow. |
//! | `append`, `entry`, `producers` | Append a batch, unless an idempotent producer repeats it, and build its journal entry. |
//! | `replicated`, `set_logs` | Store the logs of replica sets, and apply their committed batches. |
//! | `set_runs`, `settle` | Know the entries of replica sets whose batch is in a segment, and protect its blocks. |
//! | `journal`, `journal_files`, `commit` | Queue entries, write them together and sync them. |
//! | `direct`, `overlap` | Write large runs straight into segments, and find out whether commits should overlap. |
//! | `flushing`, `ranks`, `flush` | Write tails into segments, the largest first when memory is short. |
//! | `segment`, `block_checksums`, `sync` | Read, write and sync segments and their side files. |
//! | `recycle`, `checkpoint` | Release journal files after a checkpoint. |
//! | `cache`, `memory` | Keep the tail cache within its budget. |
//! | `space`, `reserve`, `full_disk` | Hold disk space back, and use it when the disk is full. |
//! | `background` | Limits all disk operations that can wait. |
//! | `read`, `view`, `timestamps` | Find and read records, by offset and by time. |
//! | `fetch`, `read_cache` | Read ahead for consumers that are behind, and share the bytes among them. |
//! | `retention`, `compaction`, `delete` | Remove records by age, by key, below a new log start, or with their partition. |
//! | `removal`, `freeing`, `strays` | Remove segment files, free their space in steps, and find files that no log knows. |
//! | `recover`, `recovered`, `scan`, `replay` | Recover partitions after a start. |
//! | `node_state` | Stores the identity of the node, and switches to the journals of a new start. |
//! | `metadata_log` | Stores the metadata log, without knowing its records. |
//! | `format` | Defines the files, one module for each format. |
//! | `config`, `error`, `meter` | Define settings and errors, count, and measure times. |
//! | `both`, `zeros` | Run two futures side by side, and fill files with zeros. |
//! | `mutation` | Breaks rules on purpose, to test the tests. |

#![forbid(unsafe_code)]

mod ack;
mod admission;
mod append;
mod background;
mod block_checksums;
mod both;
mod cache;
mod checkpoint;
mod commit;
mod compaction;
pub mod config;
mod core;
mod create;
mod delete;
mod direct;
mod entry;
mod error;
mod fetch;
mod flush;
mod flushing;
pub mod format;
mod freeing;
mod full_disk;
mod journal;
mod journal_files;
mod life;
mod memory;
pub mod metadata_log;
mod meter;
pub mod mutation;
mod node_state;
mod overlap;
mod partition;
mod partitions;
mod permits;
pub mod producers;
mod ranks;
mod read;
mod read_cache;
mod recover;
mod recovered;
mod recycle;
mod removal;
mod replay;
mod replicated;
mod reserve;
mod retention;
mod room;
mod scan;
mod segment;
mod set_logs;
mod set_runs;
mod settle;
mod space;
mod store;
mod strays;
mod sync;
mod timestamps;
mod view;
mod zeros;

pub use ack::{Ack, Appended};
pub use admission::Reservation;
pub use append::PartitionHandle;
pub use background::BackgroundTurn;
pub use compaction::{Compacted, Compaction};
pub use config::{PartitionConfig, ProducerLimits, SEGMENT_DESCRIPTORS, StoreConfig};
pub use error::StorageError;
pub use format::sets::{Origin, StoredSet, StoredSets};
pub use meter::{PartitionSegments, PartitionTraffic, StoreMeasures, StoreStats};
pub use node_state::NodeStateFile;
pub use read::ReadPlan;
pub use recover::{recover, recover_watched, retire_old};
pub use recovered::{
    AssignedIds, CommittedStart, CutReport, LostRecords, Recovered, RecoveredPartition, RecoveredSegment,
    RecoveredShard, RecoveryProgress, RecoveryReport,
};
pub use replicated::Staged;
pub use retention::Retention;
pub use scan::Losses;
pub use store::Store;
