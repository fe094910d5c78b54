//! Lists the clients that a node in permissive mode has let through, but would reject once security is enforced.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ouzel_broker_core::access::{Access, Resource, Subject};
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::peer::Violation;
use parking_lot::Mutex;

/// Time for which a client stays in the list.
const MEMORY: Duration = Duration::from_secs(60);
/// Maximum number of entries on a node. Dropping further ones is harmless, because the list is only for operators to
/// read, and a full list still shows that there are violations.
const VIOLATION_COUNT_MAX: usize = 1024;

/// The requirement that a client does not meet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingSecurity {
    /// It does not use TLS.
    Tls,
    /// It has not authenticated.
    Login,
    /// No ACL allows this operation on the resource with this type and name.
    Acl(Operation, ResourceType, String),
}

/// A client: its host, its id and its principal.
pub(super) type Client = (IpAddr, String, String);

#[derive(Debug, Default)]
pub(super) struct Violations(Mutex<BTreeMap<(Client, MissingSecurity), Instant>>);

impl Violations {
    pub(super) fn note(&self, client: Client, lack: MissingSecurity) {
        let mut seen = self.0.lock();
        let key = (client, lack);
        if seen.len() < VIOLATION_COUNT_MAX || seen.contains_key(&key) {
            seen.insert(key, Instant::now());
        }
    }

    pub(super) fn expire(&self) {
        self.0.lock().retain(|_, at| at.elapsed() < MEMORY);
    }

    /// Returns the recent violations, except those that an ACL has fixed since.
    pub(super) fn list(&self, access: &Access) -> Vec<Violation> {
        let seen = self.0.lock().clone();
        let violation = |(((host, client_id, principal), lack), at): ((Client, MissingSecurity), Instant)| {
            let lack = match &lack {
                MissingSecurity::Tls => "TLS".to_owned(),
                MissingSecurity::Login => "a login".to_owned(),
                MissingSecurity::Acl(operation, kind, name) => {
                    let resource = Resource(*kind, name);
                    let is_mended = access.allows(Subject { principal: &principal, host }, *operation, resource);
                    (!is_mended).then(|| format!("{operation} on {resource}"))?
                }
            };
            Some(Violation {
                host: host.to_string(),
                client_id,
                principal,
                lack,
                seconds_ago: at.elapsed().as_secs() as u32,
            })
        };
        seen.into_iter().filter_map(violation).collect()
    }
}
