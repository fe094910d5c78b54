//! The commands: one module for each, with its arguments. The shared code outside this folder never imports from it.

pub(crate) mod acl;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod consume;
pub(crate) mod debug;
pub(crate) mod doctor;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod inspect;
pub(crate) mod kafka_tool;
pub(crate) mod man;
pub(crate) mod migration;
pub(crate) mod produce;
pub(crate) mod profile;
pub(crate) mod quota;
pub(crate) mod security;
pub(crate) mod serve;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod user;
pub(crate) mod version;
