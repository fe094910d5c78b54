//! The failures that end a check without a report.

use ouzel_client::ClientError;
use ouzel_toolkit::kafka::RunError;

/// A failure of `ouzel migration check`.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum CheckError {
    #[error("cannot read {name}: {}", worded(error))]
    Cluster { name: String, error: Box<RunError> },
    #[error("--source and --bootstrap point at the same cluster; pass Kafka's address to --source")]
    SameCluster,
    #[error(
        "--bootstrap points at a cluster that is not ouzel; pass Kafka's address to --source and ouzel's to \
         --bootstrap"
    )]
    OtherTarget,
    #[error("the check cannot run: {0}; lower --parallel, or raise `ulimit -n`")]
    Resources(#[from] std::io::Error),
}

/// Words the failure of a request. The remedies in the error's own message are those of the load generator.
pub fn worded(error: &RunError) -> String {
    match error {
        RunError::Opening(error @ ClientError::Connect { .. }) => error.to_string(),
        RunError::Opening(error) => {
            format!("{error}; check that this is a Kafka port and that the TLS settings and credentials are right")
        }
        RunError::Rejected { address } => format!("{address} closed the connection; the port may need authentication"),
        RunError::Silent { address, seconds } => format!("{address} has not responded for {seconds} s"),
        RunError::Version { address, .. } => format!("{address} does not support a request that is needed"),
        RunError::Refused { code, message, .. } if message.is_empty() => code.to_string(),
        RunError::Refused { code, message, .. } => format!("{code} ({message})"),
        other => other.to_string(),
    }
}

/// Separates the failures that make one finding from those that a retry may mend.
pub fn settled<T>(result: Result<T, RunError>) -> Result<Result<T, String>, RunError> {
    match result {
        Err(error) if error.is_retriable() => Err(error),
        other => Ok(other.map_err(|error| worded(&error))),
    }
}
