//! TLS, SASL and the cluster token, for the broker and for its clients. Owns the secrets and the messages of a login.
//! All cryptography is that of rustls and aws-lc-rs. Never touches a socket: the callers move the bytes. Any thread.
//!
//! | Module | Job |
//! |---|---|
//! | `token` | Reads and writes cluster tokens, and derives one key for each purpose. |
//! | `scram` | Derives the stored form of a password, and runs the client's side of SCRAM. |
//! | `sasl` | Names the mechanisms, and runs the client's side of a login. |
//! | `pem` | Reads certificates and keys, and says how to convert those that rustls cannot read. |
//! | `tls` | Configures TLS for clients, and explains its errors. |
//! | `server` | Issues certificates, checks logins, and proves the token on links. Needs the feature `server`. |

#![forbid(unsafe_code)]

mod error;
pub mod pem;
pub mod sasl;
pub mod scram;
mod secret;
#[cfg(feature = "server")]
pub mod server;
pub mod tls;
mod token;

pub use error::SecurityError;
pub use rustls;
pub use secret::{Secret, random_bytes};
pub use token::{Keyring, Token};
