//! Finds out which clients already trust the CA of a new token, while the node is still presenting the old CA.
//!
//! TLS does not tell a server which CAs a client trusts, so the only way to know is to try. During a test the node
//! presents the new CA, and falls back to the old one for any host that rejects it.
//!
//! Node.js rejects a certificate without sending an alert, so *abandoned* connections, which close before their first
//! request, also count as rejections. However, when the test closes all of librdkafka's connections, that client
//! abandons their replacements and bootstraps again. Each connection that we close therefore excuses an abandoned one,
//! until its host has reconnected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ouzel_protocol::peer::CaClient;

/// Clients that a node tracks individually. Any further clients are grouped by principal, in up to as many entries
/// again.
const CA_CLIENT_COUNT_MAX: usize = 2048;
/// Abandoned connections of a host without an excuse that count as a refusal. Any client sometimes abandons one.
const ABANDONED_COUNT_MAX: u32 = 2;
/// Connections that a ready client may abandon for each closed one: its successor, and one of the bootstrap.
const ABANDONED_PER_CLOSED: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct CaTest {
    /// The end of the last test. It also tells the tests apart.
    pub(super) end: Option<Instant>,
    abandoned: BTreeMap<IpAddr, AbandonedConnections>,
    /// Has at most one host for each connection that was open at the start of the test.
    closed: BTreeMap<IpAddr, ClosedConnections>,
    clients: BTreeSet<CaClient>,
}

#[derive(Debug, Default)]
struct AbandonedConnections {
    count: u32,
    is_refusal: bool,
}

/// The connections of one host that the test has closed.
#[derive(Debug, Default)]
struct ClosedConnections {
    /// Those that the host has not replaced yet.
    awaited_count: u32,
    /// Abandoned connections that accepted ones may still cancel. Without a limit, a busy host could hide a refusal.
    cancelable_count: u32,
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
        self.closed.clear();
        self.end = Some(end);
    }

    /// Forgets all clients, because the CA that they must trust is another one.
    pub(super) fn reset(&mut self) {
        self.abandoned.clear();
        self.closed.clear();
        self.clients.clear();
    }

    pub(super) fn shows_new_ca(&self, host: IpAddr, now: Instant) -> bool {
        self.end.is_some_and(|end| now < end)
            && self.abandoned.len() < CA_CLIENT_COUNT_MAX
            && self.abandoned.get(&host).is_none_or(|abandoned| !abandoned.is_refusal)
    }

    /// Records that the node is closing a connection from before the test.
    pub(super) fn note_closed(&mut self, host: IpAddr) {
        let closed = self.closed.entry(host).or_default();
        closed.awaited_count += 1;
        closed.cancelable_count += ABANDONED_PER_CLOSED;
    }

    /// Records the first request on a connection with the new CA.
    pub(super) fn note_accepted(&mut self, host: IpAddr) {
        let Some(closed) = self.closed.get_mut(&host) else { return };
        closed.awaited_count = closed.awaited_count.saturating_sub(1);

        if let Some(abandoned) = self.abandoned.get_mut(&host)
            && abandoned.count > 0
            && closed.cancelable_count > 0
        {
            abandoned.count -= 1;
            closed.cancelable_count -= 1;
        }
    }

    /// Records that a connection with the new CA has ended before its first request.
    pub(super) fn note_abandoned(&mut self, host: IpAddr, has_tls_error: bool) {
        let excused_count = self.closed.get(&host).map_or(0, |closed| closed.awaited_count);
        let abandoned = self.abandoned.entry(host).or_default();
        abandoned.count = abandoned.count.saturating_add(1);
        abandoned.is_refusal |= has_tls_error || abandoned.count >= excused_count + ABANDONED_COUNT_MAX;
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
        let refusing = self.abandoned.iter().filter(|(_, abandoned)| abandoned.is_refusal);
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
    fn a_closed_connection_excuses_an_abandoned_one_until_it_is_replaced() {
        let host = IpAddr::from([10, 0, 0, 1]);
        for (events, is_refusal) in [
            ("close abandon close abandon close abandon accept accept accept", false),
            ("close abandon abandon accept accept abandon", false),
            ("close alert accept", true),
            ("close abandon abandon abandon accept", true),
            ("close close accept accept abandon abandon", true),
            ("close abandon accept abandon accept abandon accept abandon", true),
        ] {
            let mut test = CaTest::default();
            for event in events.split(' ') {
                match event {
                    "close" => test.note_closed(host),
                    "accept" => test.note_accepted(host),
                    _ => test.note_abandoned(host, event == "alert"),
                }
            }
            assert_eq!(test.refusing_hosts().len(), usize::from(is_refusal), "{events}");
        }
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
