//! The open connections of the admin server. Their number is bounded. If it is reached, a new connection replaces the
//! oldest idle one, so idle connections cannot keep other clients out. Owns the count and the order of age. Runs on the
//! admin thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinHandle;

/// All open connections.
pub(super) struct OpenConnections {
    /// The oldest is the first.
    open: VecDeque<(JoinHandle<()>, ActiveRequests)>,
    count_max: usize,
}

impl OpenConnections {
    pub(super) fn new(count_max: usize) -> Self {
        Self { open: VecDeque::new(), count_max }
    }

    /// Runs `connection`. If too many are open, closes the oldest idle one. If none is idle, closes the new one
    /// instead.
    pub(super) fn admit<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        connection: impl FnOnce(ActiveRequests) -> F,
    ) {
        self.open.retain(|(task, _)| !task.is_finished());
        if self.open.len() >= self.count_max {
            let Some(idle) = self.open.iter().position(|(_, active_requests)| !active_requests.is_busy()) else {
                return;
            };
            if let Some((task, _)) = self.open.remove(idle) {
                task.abort();
            }
        }
        let active_requests = ActiveRequests::default();
        self.open.push_back((tokio::spawn(connection(active_requests.clone())), active_requests));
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

    #[tokio::test]
    async fn a_new_connection_replaces_the_oldest_idle_one() {
        let mut connections = OpenConnections::new(COUNT_MAX);
        let mut first = None;
        for _ in 0..COUNT_MAX {
            connections.admit(|active_requests| {
                let busy = first.is_none().then(|| active_requests.begin());
                first.get_or_insert(active_requests);
                async move {
                    let _busy = busy;
                    std::future::pending().await
                }
            });
        }
        connections.admit(|_| std::future::pending());
        assert_eq!(connections.open.len(), COUNT_MAX);
        assert!(
            connections.open.front().is_some_and(|(_, active_requests)| active_requests.is_busy()),
            "the oldest asks something"
        );
        let guards: Vec<RequestGuard> =
            connections.open.iter().map(|(_, active_requests)| active_requests.begin()).collect();
        connections.admit(|_| -> std::future::Pending<()> { panic!("there is no place for it") });
        drop(guards);
    }
}
