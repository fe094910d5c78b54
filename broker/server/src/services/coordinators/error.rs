//! The reasons why a coordinator cannot handle a request.

use ouzel_protocol::ErrorCode;

use crate::peers::call::CallError;

/// The reason why a coordinator is not available. All of them are temporary, so clients retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoordinatorError {
    /// The coordinator is not on this shard, or there is none yet. The client has to look for it again.
    NotHere,
    /// The coordinator is still reading its log.
    Loading,
    /// The coordinator's log cannot be read or written at the moment.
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
    /// Returns the reason in a form that can be shown to users.
    pub fn message(self) -> &'static str {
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
