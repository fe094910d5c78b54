//! Compares the replicas of partitions, to find those whose records differ.

pub(crate) mod background;
pub(crate) mod handlers;
pub(crate) mod remaining;
mod replicas;
pub(crate) mod verifications;

pub(crate) use self::replicas::{Replicas, StopReason};
