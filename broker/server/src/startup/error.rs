//! The errors for a broker that fails to start or to stop cleanly. Operators read them, so each message is a single
//! line that says what to do. The error codes for clients are in `requests/error_map.rs` and
//! `services/groups/errors.rs`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use ouzel_broker_core::MetadataError;
use ouzel_protocol::{ClusterId, MetadataVersion, NodeId, PartitionId};
use ouzel_runtime::ProbeError;
use ouzel_security::SecurityError;
use ouzel_storage::StorageError;

use crate::config::broker::ImpossibleSetting;
use crate::config::descriptors::TooFewDescriptors;

/// Reason why the broker did not start. It serves no client, and no durable data has changed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum StartError {
    #[error("{0}")]
    Config(#[from] ImpossibleSetting),
    #[error("cannot use data directory {path}: {source}")]
    DataDir { path: PathBuf, source: io::Error },
    #[error("data directory {path} is in use by another broker: stop it, or choose another --data-dir")]
    Locked { path: PathBuf },
    #[error("this host cannot run the broker: {0}")]
    Probe(#[from] ProbeError),
    #[error("this host cannot run the broker: {0}")]
    Descriptors(#[from] TooFewDescriptors),
    /// The address of a listener is in use. `what` is the name of the listener.
    #[error("{what} address {address} is in use: stop the process that is listening on it, or choose another port")]
    PortInUse { what: String, address: SocketAddr },
    #[error("cannot listen on {what} address {address}: {source}")]
    Bind { what: String, address: SocketAddr, source: io::Error },
    #[error("the admin server cannot start: {0}")]
    Admin(#[source] io::Error),
    #[error(
        "not enough space in {path} for the journal: it needs {needed} bytes; free {missing} more bytes or lower \
         journal.bytes.max"
    )]
    NoSpace { path: PathBuf, needed: u64, missing: u64 },
    /// The metadata log cannot be read or written.
    #[error("metadata: {0}")]
    MetadataLog(#[source] StorageError),
    /// The metadata log holds records that contradict each other.
    #[error("metadata: {0}")]
    Metadata(#[from] MetadataError),
    #[error(
        "data directory {path} belongs to node {got}, not to node {expected}: pass --node-id {got}, or choose another \
         --data-dir"
    )]
    OtherNode { path: PathBuf, expected: NodeId, got: NodeId },
    #[error("`ouzel cluster recover` or `ouzel backup restore` was interrupted in {path}: run it again")]
    InRecovery { path: PathBuf },
    #[error(
        "the metadata log in {path} {mismatch}; no records were deleted: restore the `metadata` directory, or the \
         whole data directory"
    )]
    MetadataMismatch { path: PathBuf, mismatch: MetadataMismatch },
    #[error(
        "the metadata log in {path} is truncated: it ends at version {got}, but this node had reached version \
         {expected}; restore the `metadata` directory, or back up the data directory and start with `ouzel serve \
         --accept-loss`, which discards the latest changes to topics, settings, users and ACLs"
    )]
    MetadataEndLost { path: PathBuf, expected: MetadataVersion, got: MetadataVersion },
    #[error(
        "a journal in {path} is damaged, and may have held the only copy of records in these topics: {topics}; see the \
         log for details; `ouzel serve --accept-loss` starts without those records and copies the rest from the \
         cluster"
    )]
    OnlyReplicaDamaged { path: PathBuf, topics: String },
    #[error(
        "data directory {path} mixes old and new files, probably because a backup was copied over it: {journal} is \
         newer than the `node-state` file. To restore the backup, move this directory aside and copy the backup to the \
         empty path. Any newer records that were not overwritten are still in that journal and in `partitions`; \
         \"Files that are set aside\" in docs/guides/repair.md shows how to read them"
    )]
    MixedDirectory { path: PathBuf, journal: PathBuf },
    #[error("cannot join the cluster: {0}")]
    Join(String),
    #[error(
        "data directory {path} is an old disk snapshot or a clone, and was in service before another node detected \
         that, so acknowledged records may be lost; back up every node's data directory, then start this node once \
         with --accept-loss to join as a new member; if there is no majority without it, use `ouzel cluster recover`"
    )]
    Forked { path: PathBuf },
    #[error("node {node} was removed from its cluster: to join again, start it with an empty data directory")]
    Removed { node: NodeId },
    /// Another cluster has a member at this node's peer address (rule G25).
    #[error("{0}")]
    Claimed(String),
    #[error(
        "data directory {path} belongs to a cluster: pass --peer with the address that the other nodes use to reach \
         this one"
    )]
    PeerMissing { path: PathBuf },
    /// Recovery or the journal failed.
    #[error("storage: {0}")]
    Storage(#[from] StorageError),
    /// A shard's thread or ring cannot be created.
    #[error("shard {shard} cannot run: {source}")]
    Shard { shard: u16, source: io::Error },
    /// A shard ended while the broker started. The shard has logged its own error.
    #[error("shard {shard} exited during startup")]
    ShardEnded { shard: u16 },
    #[error("{0}")]
    Security(#[from] SecurityError),
    #[error("cannot start the authentication threads: {0}")]
    SecurityThread(#[source] io::Error),
    #[error(
        "this data directory belongs to a cluster that requires a token: pass --token-file, or --secure if it was \
         first started that way"
    )]
    TokenMissing,
    #[error(
        "this node previously ran with a token: pass --token-file, or --secure if it was started that way. To turn \
         security off, delete {}",
        link.display()
    )]
    TokenLeftOut { link: PathBuf },
    #[error("cannot receive signals: {0}")]
    Signals(#[source] io::Error),
}

/// Reason why a metadata log does not belong to the records beside it. A start with it would assign their partition ids
/// a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum MetadataMismatch {
    #[error("is missing or empty, but the data directory has been used before")]
    Missing,
    #[error("belongs to cluster {got}, but the records belong to cluster {expected}")]
    OtherCluster { expected: ClusterId, got: ClusterId },
    #[error("ends at version {got}, but this node had reached version {expected}")]
    Older { expected: MetadataVersion, got: MetadataVersion },
    #[error("is older than the journal, which has partition {partition}")]
    UnknownPartition { partition: PartitionId },
}

/// Reason why the broker did not stop cleanly. For acknowledged records, that is no worse than a crash.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum StopError {
    #[error("shard {shard} failed to close its log: {source}")]
    Storage { shard: u16, source: StorageError },
    /// The broker did not wait for the end of the stop, because of a second signal or because it took too long.
    #[error(
        "the broker exited before its shutdown was complete: {why}; this counts as a crash, so recovery will run at \
         the next startup"
    )]
    Forced { why: &'static str },
    #[error("shard {shard} exited unexpectedly: {detail}")]
    ShardEnded { shard: u16, detail: String },
}
