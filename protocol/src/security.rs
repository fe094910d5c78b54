//! The parts of TLS and SASL that both a client and a broker need. Needs the feature `security`. All cryptography is
//! that of rustls and aws-lc-rs. Never touches a socket. Unlike the rest of this crate, it reads the files of
//! certificates and passwords, and draws random numbers. Any thread.
//!
//! | Module | Job |
//! |---|---|
//! | `secret` | Hides passwords, and draws random bytes. |
//! | `scram` | Derives the stored form of a password, and runs the client's side of SCRAM. |
//! | `sasl` | Names the mechanisms, and runs the client's side of a login. |
//! | `pem` | Reads certificates and keys, and says how to convert those that rustls cannot read. |
//! | `tls` | Configures TLS for clients, and explains its errors. |

pub mod error;
pub mod pem;
pub mod sasl;
pub mod scram;
pub mod secret;
pub mod tls;

pub use error::SecurityError;
pub use rustls;
pub use secret::Secret;
