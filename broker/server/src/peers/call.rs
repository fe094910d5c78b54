//! What a call is: a typed request, the queue that carries it between shards, and the ways in which it can fail.
//!
//! A [`ShardCall`] stays on this node, so it needs no encoding and is defined next to its handler. A [`PeerCall`] can
//! also go to another node, which makes it part of the wire protocol, so all of them are listed in `calls.rs`.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{ErrorCode, NodeId};
use ouzel_storage::StorageError;

use crate::peers::lane::Lane;
use crate::requests::error_map;

/// A request to a service on a shard of this node.
pub(crate) trait ShardCall: Send + 'static {
    /// The value that the handler returns.
    type Output: Send + 'static;
    const QUEUE: Queue;
}

/// A request to a service on any node.
pub(crate) trait PeerCall: ShardCall<Output = CallResult<Self::Response>> + Body + Clone {
    type Response: Body + Send + 'static;
    /// The number that identifies the call on the wire.
    const NUMBER: u8;
    const LANE: Lane;
    const PATH: Path;
    /// The longest wait for the response, including the time that it takes to find the receiver.
    const TIME_LIMIT: Duration;
}

/// The queue that carries a call between two shards. Each queue has its own credits, so that calls which wait for a
/// long time, or for each other, cannot block the rest (rule T2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// Calls that finish soon.
    Requests,
    /// Long polls, and other calls that wait for records or for other nodes.
    Parked,
    /// Calls that write transaction markers. They may wait for a call to a coordinator.
    Markers,
    /// Calls between partition leaders and coordinators.
    Coordinators,
}

/// The links that a call may use to reach another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// Only this shard's own link to the target shard. Copies of a replica's records go this way, because they would
    /// crowd out the traffic of any shard or node that they passed through.
    Direct,
    /// Any link to the target node, or a relay through a third node if there is none.
    Any,
}

/// The body of a request or a response.
pub(crate) trait Body: Sized {
    fn encode(self) -> Bytes;

    fn decode(bytes: Bytes) -> Result<Self, DecodeError>;
}

impl<T: Field> Body for T {
    fn encode(self) -> Bytes {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes.into()
    }

    /// Ignores trailing bytes, which a newer version may have added.
    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Reader::new("call between nodes", &bytes).read("body")
    }
}

/// A response that the caller decodes itself, so that the records or snapshots in it are never copied.
pub(crate) struct Raw(pub(crate) Bytes);

impl Body for Raw {
    fn encode(self) -> Bytes {
        self.0
    }

    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self(bytes))
    }
}

pub(crate) type CallResult<T> = Result<T, CallError>;

/// The error that a handler returns. It reaches the caller unchanged, even from another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct CallError {
    pub(crate) code: ErrorCode,
    /// An explanation for the operator.
    pub(crate) message: String,
}

impl CallError {
    pub(crate) fn new(code: ErrorCode, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }
}

impl From<ErrorCode> for CallError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code)
    }
}

impl From<DecodeError> for CallError {
    fn from(error: DecodeError) -> Self {
        Self::new(ErrorCode::InvalidRequest, error)
    }
}

impl From<StorageError> for CallError {
    fn from(error: StorageError) -> Self {
        Self::new(error_map::of_storage(&error), error)
    }
}

impl From<RpcError> for CallError {
    fn from(error: RpcError) -> Self {
        Self::new(error.code(), error)
    }
}

/// The reason why a call has no response. After a timeout or a lost connection, the call may still have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RpcError {
    #[error("there is no connection to node {0}")]
    NotConnected(NodeId),
    #[error("the connection to node {0} was closed")]
    Disconnected(NodeId),
    #[error("there is no metadata leader; see `ouzel cluster status`")]
    NoMetadataLeader,
    #[error("no response")]
    TimedOut,
    #[error(transparent)]
    Failed(#[from] CallError),
}

impl RpcError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::NotConnected(_) | Self::Disconnected(_) | Self::TimedOut => ErrorCode::RequestTimedOut,
            Self::NoMetadataLeader => ErrorCode::NotController,
            Self::Failed(error) => error.code,
        }
    }
}

impl From<ErrorCode> for RpcError {
    fn from(code: ErrorCode) -> Self {
        Self::Failed(code.into())
    }
}

impl From<DecodeError> for RpcError {
    fn from(error: DecodeError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<RpcError> for ErrorCode {
    fn from(error: RpcError) -> Self {
        error.code()
    }
}
