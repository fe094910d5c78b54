//! The parts that only a broker needs, and the programs that have its token.

pub mod authority;
pub mod bearer;
pub mod certificate;
mod client_verifier;
pub mod link;
pub mod listener;
pub mod login;
mod login_error;
pub mod mapping;
#[cfg(test)]
mod tests;
