//! The objects of tiered storage and of backups: their names, their formats, and the functions that read them.
//!
//! Reaches a bucket only through the trait [`Bucket`], and knows no executor, no clock and no log on disk. So the
//! broker, the simulator and the CLI share all of it. Bytes from a bucket are never trusted.
//!
//! | Module | Job |
//! |---|---|
//! | `name` | Names objects and their folders. |
//! | `bucket`, `bucket_error` | Define the requests to a bucket, and their failures. |
//! | `listing` | Walks a folder page by page. |
//! | `backup`, `pack` | Define the objects of a backup, and plan which offsets it packs. |
//! | `chunk` | Writes, reads and checks chunks, and walks their manifest. |
//! | `owner` | Decides whether a node may write to the bucket. |
//! | `probe` | Tries each kind of request on a bucket. |
//! | `catalog`, `unpacking`, `verification` | Choose a backup, read its packs, and check all its objects. |
//! | `committed`, `group_positions` | Read the committed records and the groups of one topic, to restore it. |
//! | `lineage`, `takeover` | Read and copy the chunks that a recovered cluster has inherited. |
//! | `coverage` | Finds the tiers that lack a chunk. |
//! | `deletion` | Proves that objects are unused, and deletes them. |
//! | `memory_bucket` | Keeps objects in memory, for tests and the simulator. |
#![forbid(unsafe_code)]

mod backup;
mod bucket;
mod bucket_error;
mod catalog;
mod chunk;
mod committed;
mod coverage;
mod deletion;
mod group_positions;
mod lineage;
mod listing;
mod memory_bucket;
mod name;
mod owner;
mod pack;
mod probe;
#[cfg(test)]
mod sample_cluster;
mod takeover;
mod unpacking;
mod verification;

pub use backup::omissions::Omissions;
pub use backup::partition::{Coverage, PartitionBackup};
pub use backup::plan::PartitionPlan;
pub use backup::reuse::ReusedPacks;
pub use backup::{BACKUP_BYTES_MAX, Backup, BackupError, BackupHeader};
pub use bucket::{Bucket, BucketFuture, ListedObject, PAGE_OBJECT_COUNT_MAX, Page, REQUEST_COUNT_MAX};
pub use bucket_error::{BucketError, BucketFault, BucketRequest};
pub use catalog::{
    BackupSelector, CatalogError, DescribedBackup, ListedBackup, describe_backups, list_backups, select_backups,
};
pub use chunk::block::{BLOCK_BYTES_MAX, Block, BlockEntry};
pub use chunk::error::{ChunkError, ChunkFault};
pub use chunk::footer::Footer;
pub use chunk::manifest::{Manifest, Span};
pub use chunk::reader::ChunkReader;
pub use chunk::walk::ManifestWalk;
pub use chunk::writer::{CHUNK_BYTES_MAX, Chunk, ChunkWriter};
pub use committed::{BatchSink, doubtful_transaction, filler, read_committed};
pub use coverage::{GapFinder, find_gaps};
pub use deletion::proof::TierTable;
pub use deletion::{BackupNeeds, BackupRetention, Mark, SweepCounts, SweepError, Sweeper};
pub use group_positions::{GroupPositions, read_group_positions};
pub use lineage::Lineage;
pub use listing::{Listing, clusters};
pub use memory_bucket::MemoryBucket;
pub use name::{BackupLabel, Folder, ObjectKind, ObjectName};
pub use ouzel_protocol::peer::{PackId, Piece};
pub use owner::{Claimant, OwnerStep, StoredOwner};
pub use pack::{PACK_BYTES_MAX, PackError, PackWriter, check_piece, has_every_offset};
pub use probe::{ProbeError, probe};
pub use takeover::take_over;
pub use unpacking::{UnpackedPiece, unpack};
pub use verification::{Depth, Faults, PartitionFault, Progress, Verification, verify_backup, verify_chunks};
