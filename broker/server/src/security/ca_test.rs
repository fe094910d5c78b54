//! The notes of a node on the clients that trust the CA of its token, while it still shows the CA of an old one.
//!
//! TLS does not tell a server which CAs a client trusts. So during a test, the node shows the new CA. A host that
//! refuses it gets the old one again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ouzel_protocol::peer::CaClient;

/// Clients that a node notes one by one. As many more entries stand for all further clients of one principal each.
const CA_CLIENT_COUNT_MAX: usize = 2048;
/// Connections of a host that end before their first request, and then count as a refusal. Node.js sends no alert, and
/// other clients sometimes abandon one connection.
const ABANDONED_COUNT_MAX: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct CaTest {
    /// The end of the last test. It also tells the tests apart.
    pub(super) end: Option<Instant>,
    abandoned: BTreeMap<IpAddr, u8>,
    clients: BTreeSet<CaClient>,
}

impl CaTest {
    /// Begins a test. Keeps the earlier clients, so that idle clients and rare jobs stay listed. If they would leave
    /// little room for the test, one entry stands for those of each principal that used the old CA.
    pub(super) fn begin(&mut self, end: Instant) {
        let is_crowded = self.clients.len() > CA_CLIENT_COUNT_MAX / 2;
        let kept = std::mem::take(&mut self.clients).into_iter().filter(|client| !(is_crowded && client.trusts_new_ca));
        let earlier = kept.map(|client| CaClient { is_earlier: true, ..client });
        self.clients = earlier.map(|client| if is_crowded { unnamed(client) } else { client }).collect();
        self.abandoned.clear();
        self.end = Some(end);
    }

    /// Forgets all clients, because the CA that they must trust is another one.
    pub(super) fn reset(&mut self) {
        self.abandoned.clear();
        self.clients.clear();
    }

    pub(super) fn shows_new_ca(&self, host: IpAddr, now: Instant) -> bool {
        self.end.is_some_and(|end| now < end)
            && self.abandoned.len() < CA_CLIENT_COUNT_MAX
            && self.abandoned.get(&host).is_none_or(|count| *count < ABANDONED_COUNT_MAX)
    }

    /// Notes a connection with the new CA that has ended before its first request.
    pub(super) fn note_abandoned(&mut self, host: IpAddr, has_tls_error: bool) {
        let count = self.abandoned.entry(host).or_default();
        *count = count.saturating_add(if has_tls_error { ABANDONED_COUNT_MAX } else { 1 });
    }

    pub(super) fn note_client(&mut self, client: CaClient) {
        if self.clients.len() < CA_CLIENT_COUNT_MAX || self.clients.contains(&client) {
            self.clients.insert(client);
        } else if !client.trusts_new_ca && self.clients.len() < 2 * CA_CLIENT_COUNT_MAX {
            self.clients.insert(unnamed(client));
        }
    }

    pub(super) fn clients(&self) -> Vec<CaClient> {
        self.clients.iter().cloned().collect()
    }

    pub(super) fn refusing_hosts(&self) -> Vec<String> {
        let refusing = self.abandoned.iter().filter(|(_, count)| **count >= ABANDONED_COUNT_MAX);
        refusing.map(|(host, _)| host.to_string()).collect()
    }
}

/// Returns the entry that stands for any clients of a principal.
fn unnamed(client: CaClient) -> CaClient {
    CaClient { host: "*".to_owned(), client_id: "*".to_owned(), ..client }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_host_sees_the_new_ca_until_it_refuses_or_the_test_ends() {
        let hosts = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let now = Instant::now();
        let end = now + Duration::from_secs(1);
        let mut test = CaTest::default();
        assert!(!test.shows_new_ca(hosts[0], now));

        test.begin(end);
        for (host, has_tls_error) in [(0, false), (1, true), (2, false), (2, false)] {
            test.note_abandoned(hosts[host], has_tls_error);
        }
        assert_eq!(hosts.map(|host| test.shows_new_ca(host, now)), [true, false, false]);
        assert_eq!(test.refusing_hosts(), ["10.0.0.2", "10.0.0.3"]);
        assert!(!test.shows_new_ca(hosts[0], end));
    }

    #[test]
    fn neither_a_noisy_principal_nor_another_test_hides_a_principal() {
        let client = |principal: &str, number: usize| CaClient {
            principal: principal.to_owned(),
            trusts_new_ca: false,
            is_earlier: false,
            host: String::new(),
            client_id: number.to_string(),
        };
        let mut test = CaTest::default();
        (0..3 * CA_CLIENT_COUNT_MAX).for_each(|number| test.note_client(client("noisy", number)));
        test.note_client(client("shop", 0));
        test.begin(Instant::now());
        assert_eq!(Vec::from_iter(test.clients().into_iter().map(|client| client.principal)), ["noisy", "shop"]);

        (0..2).for_each(|number| test.note_client(client("web", number)));
        test.begin(Instant::now());
        assert_eq!(test.clients().len(), 4, "no client hides another one of its principal");
    }
}
