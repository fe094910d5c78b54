//! The parts that only a broker needs, and the programs that have its token.

mod authentication_error;
pub mod bearer;
pub mod ca;
pub mod certificate;
mod client_verifier;
pub mod keystore;
pub mod link;
pub mod listener;
pub mod login;
pub mod mapping;
#[cfg(test)]
mod tests;
