//! The security of a node, which its shards and its admin server share: keys and certificates, the checks of
//! authentications and permissions, quotas, and the audit log. A node without a token has only the quotas.
//! `ouzel_security` has the cryptography, and `ouzel_broker_core` the rules of ACLs. Any thread.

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
pub(crate) mod shown_ca;
pub(crate) mod violations;
