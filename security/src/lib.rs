//! The cluster token, and the broker's side of TLS and SASL. Re-exports the client's side from `ouzel-protocol`. The
//! cryptography comes from rustls and aws-lc-rs, and from p12-keystore for reading PKCS12 files. Never touches a
//! socket: the callers move the bytes. Any thread.
//!
//! | Module | Job |
//! |---|---|
//! | `token` | Reads and writes cluster tokens, and derives one key for each purpose. |
//! | `encryption` | Encrypts the secrets in a backup, and authenticates the rest of it. |
//! | `server` | Issues certificates, reads keystores, checks authentications, and proves the token on links. Needs the feature `server`. |

#![forbid(unsafe_code)]

mod encryption;
#[cfg(feature = "server")]
pub mod server;
mod token;

pub use encryption::sha256;
pub use ouzel_protocol::security::secret::random_bytes;
pub use ouzel_protocol::security::{Secret, SecurityError, pem, rustls, sasl, scram, tls};
pub use token::{CaKey, Keyring, Token};
