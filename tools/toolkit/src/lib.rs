//! ouzel-toolkit: the code that the load generator, the migration check and the CLI share: bare connections to any
//! broker, and parsers of flags. This crate sees a broker only from outside. It measures nothing and prints nothing.
#![forbid(unsafe_code)]

pub mod blocking;
pub mod flags;
pub mod host;
pub mod kafka;
pub mod numbers;
pub mod wire;
