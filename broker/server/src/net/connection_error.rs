//! The reasons why a client connection can end early.

use std::io;

use ouzel_protocol::kafka::{DecodeError, HeaderError};
use ouzel_protocol::native::FrameError;

/// Reason why a connection ends early. Except for a failed socket, the client is at fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("invalid frame: {0}")]
    Frame(#[from] FrameError),
    #[error("a frame of {got} bytes exceeds the limit of {max} bytes")]
    TooLarge { got: usize, max: usize },
    /// A request needs too much memory, and no response can say so.
    #[error("{0}")]
    OverBudget(String),
    /// The client ended the connection within the header or the body of a frame.
    #[error("the connection closed in the middle of a frame: expected {expected} bytes, got {got}")]
    Cut { expected: usize, got: usize },
    /// The body of a request does not follow its layout.
    #[error("{0}")]
    Body(#[from] DecodeError),
    /// The header of a Kafka request cannot be parsed, so no response is possible.
    #[error("{0}")]
    KafkaHeader(#[from] HeaderError),
    #[error("protocol violation: {0}")]
    Protocol(&'static str),
    #[error(
        "the client is using TLS, but TLS is off on this node: connect without TLS, or start the node with \
         --token-file"
    )]
    UnexpectedTls,
    #[error("the client is not using TLS: configure it with the settings from `ouzel profile export`")]
    NoTls,
    #[error("the client has not authenticated: configure it with the settings from `ouzel profile export`")]
    NoLogin,
    #[error("the client did not re-authenticate before its session expired")]
    SessionExpired,
    #[error("the client's certificate has expired: give the client a new one")]
    CertificateExpired,
    #[error("the user's password was changed or deleted")]
    Revoked,
    #[error("the node switched to a certificate from a different CA: the client must reconnect")]
    CaChanged,
    /// The request may be a delayed one, which must not end the next transaction (rule X8).
    #[error("EndTxn arrived on a connection that its producer may have abandoned: a live producer will retry it")]
    Superseded,
    #[error("a connection limit was reached, and {0} has the most connections: see `ouzel cluster usage`")]
    Evicted(ouzel_protocol::holders::Holder),
    /// The client sent no request for too long.
    #[error("idle for too long")]
    Idle,
    /// The client was too slow.
    #[error("timed out: {0}")]
    Slow(&'static str),
    /// A produce request has waited for its quota until its client has left or timed out.
    #[error("a request was throttled for too long by producer_byte_rate: raise that quota, or send smaller requests")]
    QuotaTimeout,
    /// The connection was closed while one of its requests waited. The reason is already logged.
    #[error("already closed")]
    Closed,
    /// A produce request without a response (`acks=0`) failed. Closing the connection is the only way to report that.
    #[error("a produce request with acks=0 failed: {0}")]
    Unacknowledged(ouzel_protocol::ErrorCode),
    #[error("{0}")]
    Socket(#[from] io::Error),
}
