//! The failure of a request to a bucket.

use std::fmt;

/// The text of a store reaches logs and the status, so it has a limit.
const DETAIL_CHARS_MAX: usize = 400;

/// A request that has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct BucketError {
    /// The kind of the request.
    pub request: BucketRequest,
    /// The object or the folder.
    pub key: String,
    /// The kind of the failure.
    pub fault: BucketFault,
    /// The words of the store or of the kernel, on one line. May be empty.
    pub detail: String,
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the methods of a bucket have these names")]
pub enum BucketRequest {
    Put,
    Get,
    Copy,
    List,
    Delete,
}

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum BucketFault {
    #[error("the object is missing")]
    Missing,
    #[error("the object is too short")]
    Short,
    #[error("the object is archived, or access to it is denied")]
    Unreadable,
    #[error("access is denied")]
    Denied,
    #[error("the bucket is throttling requests")]
    Throttled,
    #[error("the request timed out")]
    TimedOut,
    #[error("the bucket is unavailable")]
    Unavailable,
    #[error("this node has read-only access")]
    ReadOnly,
}

impl BucketError {
    /// Creates an error without a detail.
    pub fn new(request: BucketRequest, key: impl fmt::Display, fault: BucketFault) -> Self {
        Self { request, key: key.to_string(), fault, detail: String::new() }
    }

    /// Sets the detail.
    #[must_use]
    pub fn because(self, detail: impl fmt::Display) -> Self {
        let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
        Self { detail: detail.to_string().chars().take(DETAIL_CHARS_MAX).map(printable).collect(), ..self }
    }
}

impl fmt::Display for BucketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = if self.key.is_empty() { "the objects" } else { &self.key };
        write!(f, "cannot {} {key}: {}", self.request.name(), self.fault)?;
        if self.detail.is_empty() { Ok(()) } else { write!(f, " ({})", self.detail) }
    }
}

impl BucketRequest {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 5] = [Self::Put, Self::Get, Self::Copy, Self::List, Self::Delete];

    /// Returns the name in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Copy => "copy",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

impl BucketFault {
    /// Returns whether the bucket works, and only the object is at fault. A retry does not help then.
    pub fn is_of_object(self) -> bool {
        matches!(self, Self::Missing | Self::Short | Self::Unreadable)
    }

    /// Returns the next step for an operator.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Missing | Self::Short => {
                "put the object back, and make sure that no lifecycle rule expires objects in the bucket"
            }
            Self::Unreadable => {
                "make the object readable again, and make sure that no lifecycle rule archives objects in the bucket"
            }
            Self::Denied => "check the credentials, and that they have put, get, list and delete permissions",
            Self::Throttled => "raise the bucket's rate limits, or reduce its load",
            Self::TimedOut | Self::Unavailable => {
                "check remote.storage.url and remote.storage.endpoint, and that the object store is up"
            }
            Self::ReadOnly => "run `ouzel cluster status` to see why",
        }
    }
}
