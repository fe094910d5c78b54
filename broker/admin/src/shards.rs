//! Waits for the shards' responses, so that every call ends with a response or an error within a bounded time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::select_ok;
use ouzel_broker::admin::{LogQuery, LogSource, NoResponse, PartitionLog, PendingResponse, ShardHandle, View};
use ouzel_protocol::ShardIndex;
use ouzel_protocol::native::Health;
use tokio::time::{Instant, timeout_at};

use crate::limits;

/// The time limit for all calls of one request: twice the limit for one call.
const CALLS_MS_MAX: u64 = 2 * limits::ADMIN_RESPONSE_MS_MAX;

const _: () = assert!(CALLS_MS_MAX < limits::ADMIN_REQUEST_MS_MAX);

/// The calls of one HTTP request to the shards. A silent shard delays the request only once, however many calls follow.
#[derive(Debug)]
pub(crate) struct ShardCalls<'a, S = ShardHandle> {
    shards: &'a [S],
    /// The shards that did not respond in time. They are not called again.
    late: BTreeSet<ShardIndex>,
    ends: Instant,
}

impl ShardCalls<'_> {
    /// Returns the view of the first shard that responds. A client learns that its change is made only after
    /// every shard serves from it, so no image lacks a change that a client knows of.
    pub(crate) async fn view(&mut self) -> Result<View, NoResponse> {
        self.first(ShardHandle::view).await
    }

    /// Returns the health of the cluster. The shard of `view` has just responded, so that one makes the survey.
    pub(crate) async fn health(&self, view: &View, is_thorough: bool) -> Result<Health, NoResponse> {
        Ok(self.one_slow(view.shard, |shard| shard.survey(is_thorough)).await?.judge())
    }

    /// Collects reports from other shards and nodes through the shard that `view` came from.
    pub(crate) async fn reports<R: Send>(
        &self,
        view: &View,
        call: impl FnOnce(&ShardHandle) -> PendingResponse<R>,
    ) -> Result<R, NoResponse> {
        self.one_slow(view.shard, call).await
    }

    /// Returns the log of each row, if it is known.
    pub(crate) async fn logs(
        &self,
        view: &View,
        source: LogSource,
        rows: Vec<LogQuery>,
    ) -> Result<Vec<Option<PartitionLog>>, NoResponse> {
        self.one_slow(view.shard, |shard| shard.logs(source, rows)).await
    }
}

impl<'a, S> ShardCalls<'a, S> {
    /// Starts the time limit for the calls of one request.
    pub(crate) fn new(shards: &'a [S]) -> Self {
        Self { shards, late: BTreeSet::new(), ends: Instant::now() + Duration::from_millis(CALLS_MS_MAX) }
    }

    pub(crate) fn shard_count(&self) -> usize {
        self.shards.len()
    }

    pub(crate) async fn one<R: Send>(
        &mut self,
        shard: ShardIndex,
        call: impl FnOnce(&S) -> PendingResponse<R>,
    ) -> Result<R, NoResponse> {
        let pending = self.shard(shard).and_then(call);
        self.responses(vec![(shard, pending)]).await.pop().unwrap_or(Err(NoResponse::Gone))
    }

    /// Calls one shard for work that waits for the disk or for other shards. Such a call has a longer time limit.
    pub(crate) async fn one_slow<R: Send>(
        &self,
        shard: ShardIndex,
        call: impl FnOnce(&S) -> PendingResponse<R>,
    ) -> Result<R, NoResponse> {
        let deadline = Instant::now() + Duration::from_millis(limits::ADMIN_TASK_MS_MAX);
        response(self.shard(shard).and_then(call), deadline).await
    }

    /// Calls all shards at once. The responses are in the order of the shards.
    pub(crate) async fn all<R: Send>(&mut self, call: impl Fn(&S) -> PendingResponse<R>) -> Vec<Result<R, NoResponse>> {
        let pending = self.indices().map(|shard| (shard, self.shard(shard).and_then(&call))).collect();
        self.responses(pending).await
    }

    /// Calls all shards, and returns the first response.
    async fn first<R: Send>(&mut self, call: impl Fn(&S) -> PendingResponse<R>) -> Result<R, NoResponse> {
        let mut called = Vec::new();
        let mut receivers = Vec::new();
        let mut why = NoResponse::Gone;
        for shard in self.indices() {
            match self.shard(shard).and_then(&call) {
                Ok(receiver) => {
                    called.push(shard);
                    receivers.push(receiver);
                }
                Err(no_response) => why = no_response,
            }
        }
        if called.is_empty() {
            return Err(why);
        }
        match timeout_at(self.deadline(), select_ok(receivers)).await {
            Ok(first) => first.map(|(response, _)| response).map_err(|_| NoResponse::Gone),
            Err(_) => {
                self.late.extend(called);
                Err(NoResponse::Late)
            }
        }
    }

    async fn responses<R: Send>(
        &mut self,
        pending: Vec<(ShardIndex, PendingResponse<R>)>,
    ) -> Vec<Result<R, NoResponse>> {
        let deadline = self.deadline();
        let mut responses = Vec::with_capacity(pending.len());
        for (shard, pending) in pending {
            let response = response(pending, deadline).await;
            if matches!(response, Err(NoResponse::Late)) {
                self.late.insert(shard);
            }
            responses.push(response);
        }
        responses
    }

    fn indices(&self) -> impl Iterator<Item = ShardIndex> + use<S> {
        (0..).map(ShardIndex).take(self.shards.len())
    }

    fn shard(&self, index: ShardIndex) -> Result<&'a S, NoResponse> {
        if self.late.contains(&index) {
            return Err(NoResponse::Late);
        }
        self.shards.get(usize::from(index.0)).ok_or(NoResponse::Gone)
    }

    fn deadline(&self) -> Instant {
        self.ends.min(Instant::now() + Duration::from_millis(limits::ADMIN_RESPONSE_MS_MAX))
    }
}

async fn response<R: Send>(pending: PendingResponse<R>, deadline: Instant) -> Result<R, NoResponse> {
    match timeout_at(deadline, pending?).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(_)) => Err(NoResponse::Gone),
        Err(_) => Err(NoResponse::Late),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use ouzel_runtime::remote_oneshot::{self, Sender};

    use super::*;

    /// A shard that responds only when the test tells it to.
    #[derive(Default)]
    struct ManualShard(RefCell<Vec<Sender<()>>>);

    impl ManualShard {
        fn call(&self) -> PendingResponse<()> {
            let (sender, receiver) = remote_oneshot::channel();
            self.0.borrow_mut().push(sender);
            Ok(receiver)
        }

        fn respond(&self) {
            self.0.take().into_iter().for_each(|sender| sender.send(()).expect("the caller waits"));
        }
    }

    #[tokio::test]
    async fn a_shard_is_reported_as_late_busy_or_gone() {
        assert_eq!(ShardCalls::new(&[]).first(ManualShard::call).await, Err(NoResponse::Gone));
        let shards = [ManualShard::default()];
        assert_eq!(ShardCalls::new(&shards).first(ManualShard::call).await, Err(NoResponse::Late));
        assert_eq!(ShardCalls::new(&shards).first::<()>(|_| Err(NoResponse::Busy)).await, Err(NoResponse::Busy));
        let ends = |shard: &ManualShard| shard.call().inspect(|_| shard.0.borrow_mut().clear());
        assert_eq!(ShardCalls::new(&shards).first(ends).await, Err(NoResponse::Gone));
    }

    #[tokio::test]
    async fn a_shard_that_was_late_is_not_called_again_by_the_same_request() {
        let shards = [ManualShard::default(), ManualShard::default()];
        let [silent, working] = &shards;
        let call = |shard: &ManualShard| shard.call().inspect(|_| working.respond());
        let mut calls = ShardCalls::new(&shards);
        calls.first(call).await.expect("one of the two responds");
        assert_eq!(silent.0.borrow().len(), 1);
        for _ in 0..2 {
            assert_eq!(calls.all(call).await, [Err(NoResponse::Late), Ok(())]);
            assert_eq!(silent.0.borrow().len(), 2, "once for the first response of all, and once until it was late");
        }
    }

    #[tokio::test]
    async fn shards_are_called_at_once() {
        let shards = [ManualShard::default(), ManualShard::default()];
        // The first shard responds only after the second was called.
        let call = |shard: &ManualShard| {
            let pending = shard.call();
            if std::ptr::eq(shard, &raw const shards[1]) {
                shards.iter().for_each(ManualShard::respond);
            }
            pending
        };
        assert_eq!(ShardCalls::new(&shards).all(call).await, [Ok(()); 2]);
    }
}
