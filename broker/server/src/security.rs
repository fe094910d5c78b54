//! A node's security: keys and certificates, authentication, authorization, quotas and the audit log. The shards and
//! the admin server all share it. On a node without a token, only the quotas apply.
//!
//! The cryptography is in `ouzel_security`, and the rules for matching ACLs are in `ouzel_broker_core`.

pub(crate) mod audit;
pub(crate) mod authentication_thread;
mod authentication_throttle;
pub(crate) mod authorizer;
pub(crate) mod bucket;
pub(crate) mod buckets;
pub(crate) mod ca_test;
pub(crate) mod concessions;
pub(crate) mod config;
pub(crate) mod keys;
pub(crate) mod logins;
pub(crate) mod maintenance;
pub(crate) mod node_security;
pub(crate) mod produce_quota;
pub(crate) mod shown_ca;
pub(crate) mod violations;
