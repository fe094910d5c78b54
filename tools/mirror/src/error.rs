//! The failures that end a command, or one round of the copier.

use ouzel_client::ClientError;
use ouzel_migration::error::worded;
use ouzel_toolkit::kafka::RunError;

/// A failure of `ouzel mirror`.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum MirrorError {
    #[error("cannot read the source: {}", worded(.0))]
    NoSource(Box<RunError>),
    #[error("cannot read this cluster, for which --bootstrap must name a Kafka port: {}", worded(.0))]
    NoTarget(Box<RunError>),
    #[error("cannot read {cluster}: {}", worded(error))]
    Read { cluster: &'static str, error: Box<RunError> },
    #[error(transparent)]
    Target(#[from] ClientError),
    #[error("--source and --bootstrap point at the same cluster; pass the cluster to copy from to --source")]
    SameCluster,
    #[error("the source has no cluster id, so it must be older than Kafka 0.11, which cannot be mirrored")]
    NoClusterId,
    #[error(
        "{cluster} now has the id {found} instead of {expected}; if it has been restored or recovered, run the command \
         again, and otherwise check its address"
    )]
    OtherCluster { cluster: &'static str, expected: String, found: String },
    #[error("nothing was promoted:\n  {}", .0.join("\n  "))]
    Blocked(Vec<String>),
}
