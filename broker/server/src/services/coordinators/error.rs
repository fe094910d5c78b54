//! The reasons why a coordinator does not handle a request. Plain values, any core.

use ouzel_protocol::ErrorCode;

use crate::peers::call::CallError;

/// Reason why a coordinator is not available. All of these states pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoordinatorError {
    /// The coordinator is not on this shard, or there is none yet. The client has to look for it again.
    NotHere,
    /// The coordinator reads its log.
    Loading,
    /// The log of the coordinator cannot be read or written now.
    Failed,
}

impl From<CoordinatorError> for ErrorCode {
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::NotHere => Self::NotCoordinator,
            CoordinatorError::Loading => Self::CoordinatorLoadInProgress,
            CoordinatorError::Failed => Self::CoordinatorNotAvailable,
        }
    }
}

impl CoordinatorError {
    /// Returns the reason as a sentence for people.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::NotHere => "its coordinator has moved or is moving to another shard",
            Self::Loading => "its coordinator is still loading",
            Self::Failed => "its coordinator cannot read or write its log",
        }
    }
}

impl From<CoordinatorError> for CallError {
    fn from(error: CoordinatorError) -> Self {
        ErrorCode::from(error).into()
    }
}
