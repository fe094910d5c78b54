//! The failures of `ouzel bench`, each with its remedy.

use ouzel_client::{Address, ClientError};
use ouzel_protocol::kafka::{ApiKey, KafkaError};

/// A failure that ends a run, or one connection of it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum RunError {
    #[error("{problem}")]
    Flags { problem: String },
    #[error("target {target}: {source}")]
    Target { target: String, source: Box<RunError> },
    #[error("{0}{remedy}", remedy = opening_remedy(.0))]
    Opening(ClientError),
    #[error("connection to {address} lost: {reason}")]
    Lost { address: Address, reason: String },
    #[error(
        "{address} closed the connection on the first request; if the port needs authentication, add --user and \
         --password-file"
    )]
    Rejected { address: Address },
    #[error("{address} has not responded for {seconds} s; check the broker, or reduce the load")]
    Silent { address: Address, seconds: u64 },
    #[error("bad response from {address}: {problem}")]
    Response { address: Address, problem: String },
    #[error(
        "{address} does not support a request that is needed; the broker must speak the Kafka 1.0 protocol or later, \
         and the queue workload also needs share groups"
    )]
    Version { address: Address, api: ApiKey },
    #[error("{code}{}{}{}", number_if_unknown(*code), quoted(message), refusal_remedy(*code))]
    Refused { api: ApiKey, code: KafkaError, message: String },
    #[error("no record was sent: {reason}")]
    NothingSent { reason: String },
    #[error("nothing was measured, because {reason}")]
    NothingMeasured { reason: &'static str },
    #[error("native protocol: {problem}")]
    Native { problem: String },
    #[error("the cluster did not confirm the request within {seconds} s")]
    Abandoned { seconds: u64 },
    #[error("topic {topic} may have been left behind, so delete it manually: {source}")]
    TopicLeft { topic: String, source: Box<RunError> },
    #[error("the generator cannot run: {0}; lower --producers and --consumers, or raise `ulimit -n`")]
    Resources(#[from] std::io::Error),
}

// The message quotes the client's error. As a source, the command line would word that error again, for ouzel only.
impl From<ClientError> for RunError {
    fn from(error: ClientError) -> RunError {
        RunError::Opening(error)
    }
}

impl RunError {
    /// Returns the error of a response with this code, or `Ok` if the code means success.
    pub fn check(api: ApiKey, code: KafkaError, message: Option<&str>) -> Result<(), RunError> {
        match code {
            KafkaError::NONE => Ok(()),
            _ => Err(RunError::Refused { api, code, message: message.unwrap_or_default().to_owned() }),
        }
    }

    /// Returns whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            RunError::Opening(error) => error.is_retriable(),
            RunError::Lost { .. } | RunError::Silent { .. } => true,
            RunError::Refused { code, .. } => code.is_retriable(),
            _ => false,
        }
    }
}

/// Returns the number of a code that we have no words for, because it is then the only thing that can be looked up.
fn number_if_unknown(code: KafkaError) -> String {
    if code.message() == KafkaError(i16::MAX).message() { format!(" ({})", code.0) } else { String::new() }
}

fn quoted(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {}", message.trim_end_matches('.')) }
}

fn opening_remedy(error: &ClientError) -> &'static str {
    match error {
        ClientError::Tls { .. } => "; check --ca-file and --tls",
        ClientError::Login { .. } => "; check --user, --password-file and --mechanism",
        ClientError::ConnectionLost { .. } => "; check the port, --tls and --ca-file",
        ClientError::Timeout { .. } => "; check that this is a Kafka client port",
        _ => "",
    }
}

fn refusal_remedy(code: KafkaError) -> &'static str {
    match code {
        KafkaError::TOPIC_AUTHORIZATION_FAILED | KafkaError::CLUSTER_AUTHORIZATION_FAILED => {
            "; allow the user to create, write, read and delete topics with the prefix bench-"
        }
        KafkaError::GROUP_AUTHORIZATION_FAILED => "; grant the user all operations on groups with the prefix bench-",
        KafkaError::INVALID_REPLICATION_FACTOR => "; lower --replication-factor",
        KafkaError::INVALID_PARTITIONS | KafkaError::POLICY_VIOLATION => "; check --partitions and --config",
        KafkaError::INVALID_CONFIG => {
            "; check --config, and use TARGET:KEY=VALUE for a setting that only one target has"
        }
        KafkaError::MESSAGE_TOO_LARGE => "; lower --batch-bytes, or add --config max.message.bytes=BYTES",
        KafkaError::OFFSET_OUT_OF_RANGE => "; retention deleted records before they were consumed, so lower --rate",
        _ => "",
    }
}
