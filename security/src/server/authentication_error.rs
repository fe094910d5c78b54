//! The error type of an authentication at a broker. No message has a secret in it.

/// The reason why an authentication has failed. It is for the broker's log, and not for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum AuthenticationError {
    #[error("the SASL message is malformed")]
    Malformed,
    #[error("the client tried to act as another user")]
    OtherUser,
    #[error("there is no such user, or it has no password for this mechanism")]
    UnknownUser,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the bearer token {0}")]
    InvalidBearer(&'static str),
    #[error("the bearer token is signed with a key that is not in the key set")]
    UnknownKey,
    #[error("the user name is invalid, or is reserved for password authentication")]
    IllegalName,
}
