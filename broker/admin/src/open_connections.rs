//! Limits the admin server's open connections. At the limit, a new connection replaces the oldest idle one from the
//! host that has the most, so that one host cannot lock everybody else out. On the `http` listener, one host could
//! keep every connection waiting for a response, so there it also loses busy ones if it has no others.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinHandle;

/// All open connections.
pub(super) struct OpenConnections {
    /// The oldest is the first.
    open: VecDeque<(JoinHandle<()>, IpAddr, ActiveRequests)>,
    count_max: usize,
    replaces_busy: bool,
}

impl OpenConnections {
    pub(super) fn new(count_max: usize, replaces_busy: bool) -> Self {
        Self { open: VecDeque::new(), count_max, replaces_busy }
    }

    /// Runs `connection`. If too many are open, closes another one, or the new one if none can be replaced.
    pub(super) fn admit<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        client: IpAddr,
        connection: impl FnOnce(ActiveRequests) -> F,
    ) {
        self.open.retain(|(task, ..)| !task.is_finished());
        if self.open.len() >= self.count_max {
            let Some(index) = self.replaceable() else {
                return;
            };
            if let Some((task, ..)) = self.open.remove(index) {
                task.abort();
            }
        }
        let active_requests = ActiveRequests::default();
        self.open.push_back((tokio::spawn(connection(active_requests.clone())), host(client), active_requests));
    }

    /// Picks the host with the most replaceable connections, and returns the index of its oldest, preferring idle ones.
    fn replaceable(&self) -> Option<usize> {
        let candidates =
            || self.open.iter().enumerate().filter(|(_, (.., requests))| self.replaces_busy || !requests.is_busy());
        let mut counts = HashMap::<IpAddr, usize>::new();
        candidates().for_each(|(_, (_, host, _))| *counts.entry(*host).or_default() += 1);
        let chosen = candidates().min_by_key(|(_, (_, host, requests))| (Reverse(counts[host]), requests.is_busy()));
        chosen.map(|(index, _)| index)
    }
}

/// Returns the part of an address that names a host. With IPv6, one host often has a whole network of 64 bits.
fn host(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// The number of a connection's requests that are being handled. A connection is busy if there is one, else idle.
#[derive(Clone, Debug, Default)]
pub(super) struct ActiveRequests(Arc<AtomicUsize>);

impl ActiveRequests {
    /// Marks the connection as busy until the returned guard is dropped.
    pub(super) fn begin(&self) -> RequestGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self.clone())
    }

    pub(super) fn is_busy(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

/// A guard for a request that is being handled. It is dropped when the response is written.
pub(super) struct RequestGuard(ActiveRequests);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT_MAX: usize = 16;
    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn a_host_with_many_connections_replaces_only_its_own() {
        let mut connections = OpenConnections::new(COUNT_MAX, false);
        connections.admit(HOST, |_| std::future::pending());
        for last in 0..100 {
            connections.admit([0x2001, 0xdb8, 0, 0, 0, 0, 0, last].into(), |_| std::future::pending());
        }
        assert_eq!(connections.open.front().map(|(_, host, _)| *host), Some(HOST));
    }

    #[tokio::test]
    async fn waiting_requests_of_applications_do_not_keep_another_host_out() {
        let mut connections = OpenConnections::new(COUNT_MAX, true);
        for _ in 0..COUNT_MAX {
            connections.admit([10, 0, 0, 1].into(), |_| std::future::pending());
        }
        let _busy = Vec::from_iter(connections.open.iter().map(|(.., requests)| requests.begin()));
        for _ in 0..2 {
            connections.admit(HOST, |_| std::future::pending());
        }
        assert_eq!(connections.open.iter().filter(|(_, host, _)| *host == HOST).count(), 2);
    }

    #[tokio::test]
    async fn a_new_connection_replaces_the_oldest_idle_one() {
        let mut connections = OpenConnections::new(COUNT_MAX, false);
        let mut first = None;
        for _ in 0..COUNT_MAX {
            connections.admit(HOST, |active_requests| {
                let busy = first.is_none().then(|| active_requests.begin());
                first.get_or_insert(active_requests);
                async move {
                    let _busy = busy;
                    std::future::pending().await
                }
            });
        }
        connections.admit(HOST, |_| std::future::pending());
        assert_eq!(connections.open.len(), COUNT_MAX);
        assert!(
            connections.open.front().is_some_and(|(.., active_requests)| active_requests.is_busy()),
            "the oldest asks something"
        );
        let guards: Vec<RequestGuard> =
            connections.open.iter().map(|(.., active_requests)| active_requests.begin()).collect();
        connections.admit(HOST, |_| -> std::future::Pending<()> { panic!("there is no place for it") });
        drop(guards);
    }
}
