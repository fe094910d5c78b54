//! Lets concurrent requests share one call to a shard. The `http` listener has far more of them than a shard's queue
//! holds.

use std::time::Instant;

/// The start and the result of the most recent call.
#[derive(Debug)]
pub(super) struct SharedCall<T>(tokio::sync::Mutex<Option<(Instant, T)>>);

impl<T> Default for SharedCall<T> {
    fn default() -> Self {
        Self(tokio::sync::Mutex::new(None))
    }
}

impl<T: Clone> SharedCall<T> {
    /// Returns the result of a call that started after `since`, and only runs `call` if there is none. Cancel-safe.
    pub(super) async fn after(&self, since: Instant, call: impl Future<Output = T>) -> T {
        let mut last = self.0.lock().await;
        if let Some((started, result)) = &*last
            && *started > since
        {
            return result.clone();
        }

        let started = Instant::now();
        let result = call.await;
        *last = Some((started, result.clone()));
        result
    }
}
