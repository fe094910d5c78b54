//! Runs a closure on another shard and sends its result back. Shards do not share their state, so this is how one
//! shard, or the admin thread, gets at the state of another.
//!
//! A calling shard holds a credit for each unfinished call, and the receiving mailbox has room for all credits. A busy
//! shard therefore slows its callers down instead of building up an unbounded queue.

use std::fmt;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use ouzel_protocol::MetadataVersion;
use ouzel_runtime::remote_oneshot::{self, Receiver};
use ouzel_runtime::{Account, Inbox, Mailbox, Shard, pace};

use crate::memory::fair_semaphore::FairSemaphore;

/// The state that a call can use on the called shard.
pub(crate) trait Callee: 'static {
    /// Returns the shard on which the calls run.
    fn shard(&self) -> &Shard;

    /// Waits until the shard has applied this metadata version, which the caller already knows.
    fn reached(&self, version: MetadataVersion) -> impl Future<Output = ()>;
}

/// A closure that starts the work of a call on the called shard. It returns the work if the task of the queue must
/// await it.
type StartFn<S> = Box<dyn FnOnce(Rc<S>) -> Option<LocalBoxFuture<'static, ()>> + Send>;

/// A call that was not started yet.
pub(crate) struct Call<S>(StartFn<S>);

/// A call that was not sent yet, and the receiver of its result.
pub(crate) type PreparedCall<S, R> = (Call<S>, Receiver<R>);

impl<S: 'static> Call<S> {
    /// Prepares a call whose work runs in a task of its own, so the work may wait. The caller's account pays.
    pub(crate) fn in_task<F>(work: impl FnOnce(Rc<S>) -> F + Send + 'static) -> PreparedCall<S, F::Output>
    where
        S: Callee,
        F: Future<Output: Send> + 'static,
    {
        let (response, result) = remote_oneshot::channel();
        let account = Account::current();
        let begin: StartFn<S> = Box::new(move |callee| {
            // The caller may have stopped waiting.
            callee.shard().clone().spawn_for(account, async move { drop(response.send(work(callee).await)) });
            None
        });
        (Self(begin), result)
    }

    /// Prepares a call whose work ends before the task of the queue starts the next call. The work may yield, but must
    /// not wait. If the caller has stopped waiting, the work does not start.
    pub(crate) fn in_turn<F>(work: impl FnOnce(Rc<S>) -> F + Send + 'static) -> PreparedCall<S, F::Output>
    where
        F: Future<Output: Send> + 'static,
    {
        let (response, result) = remote_oneshot::channel();
        let begin: StartFn<S> = Box::new(move |callee| {
            if response.is_closed() {
                return None;
            }
            Some(Box::pin(async move { drop(response.send(work(callee).await)) }))
        });
        (Self(begin), result)
    }
}

impl<S> fmt::Debug for Call<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Error: the called shard does not run any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardGone;

/// The link for calls from one shard to one other.
pub(crate) struct CallLink<S> {
    mailbox: Mailbox<Call<S>>,
    credits: FairSemaphore,
}

impl<S> fmt::Debug for CallLink<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallLink").field("credits", &self.credits).finish_non_exhaustive()
    }
}

impl<S: Callee> CallLink<S> {
    /// Creates a link for `credit_count` unfinished calls. The mailbox needs capacity for as many calls from each
    /// shard. One principal gets three quarters of the credits.
    pub(crate) fn new(mailbox: Mailbox<Call<S>>, credit_count: usize) -> Self {
        let reserve = credit_count / 4;
        Self { mailbox, credits: FairSemaphore::new(credit_count - reserve, reserve) }
    }

    /// Runs `work` on the other shard. If the returned future is dropped, the work continues but its result is lost.
    /// The credit is released immediately in that case, so dropped calls can fill the mailbox of a shard that hangs,
    /// which then counts as gone.
    pub(crate) async fn call<R, F>(
        &self,
        version: MetadataVersion,
        work: impl FnOnce(Rc<S>) -> F + Send + 'static,
    ) -> Result<R, ShardGone>
    where
        R: Send + 'static,
        F: Future<Output = R> + 'static,
    {
        let _credit = self.credits.acquire(1).await;
        let (call, result) = Call::in_task(async move |callee: Rc<S>| {
            callee.reached(version).await;
            work(callee).await
        });
        self.mailbox.send(call).map_err(|_| ShardGone)?;
        result.await.map_err(|_| ShardGone)
    }
}

/// Starts the calls that arrive, until every sender is gone.
pub(crate) async fn serve<S>(callee: Rc<S>, mut inbox: Inbox<Call<S>>) {
    while let Some(Call(begin)) = inbox.recv().await {
        if let Some(work) = begin(Rc::clone(&callee)) {
            work.await;
        }
        pace().await;
    }
}
