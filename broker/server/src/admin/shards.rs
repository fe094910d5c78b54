//! Sends questions from the admin thread to the shards. Each question gets a response or an error within a bounded
//! time. Owns the senders of the shards' mailboxes, and the phase that decides whether the broker is ready. Runs on the
//! admin thread. The thread that starts the broker only reports the phase.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::select_ok;
use ouzel_protocol::ShardIndex;
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_runtime::{Mailbox, SendError};
use tokio::time::{Instant, timeout_at};

use crate::groups::Groups;
use crate::handle::snapshots::Observed;
use crate::handle::view::View;
use crate::limits;
use crate::shard::calls::{Call, Prepared};
use crate::shard::lanes::ShardAddress;

/// The time limit for all questions of one request: twice the limit for one question.
const ASKING_MS_MAX: u64 = 2 * limits::ADMIN_RESPONSE_MS_MAX;

const _: () = assert!(ASKING_MS_MAX < limits::ADMIN_REQUEST_MS_MAX);

/// The reason why a shard did not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoResponse {
    #[error("the shard is not running")]
    Gone,
    #[error("the shard already has {} admin requests queued", limits::ADMIN_LANE_COUNT_MAX)]
    Busy,
    #[error("the shard did not respond in time")]
    Late,
}

/// The phase of the broker's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(const_into_str, serialize_all = "lowercase")]
pub(crate) enum Phase {
    /// The broker recovers.
    Starting,
    /// The listeners of all shards are open.
    Serving,
    /// The broker accepts no new requests.
    Stopping,
}

/// The senders into one shard.
#[derive(Clone, Debug)]
pub(crate) struct Mailboxes<S = Observed> {
    pub(crate) lanes: ShardAddress,
    pub(crate) groups: Mailbox<Call<Groups>>,
    pub(crate) admin: Mailbox<Call<S>>,
}

/// All shards, once they serve, and the phase of the broker. `S` is the state that calls can use.
#[derive(Debug)]
pub(crate) struct Shards<S = Observed> {
    addresses: OnceLock<Vec<Mailboxes<S>>>,
    is_stopping: AtomicBool,
}

impl<S> Default for Shards<S> {
    fn default() -> Self {
        Self { addresses: OnceLock::new(), is_stopping: AtomicBool::new(false) }
    }
}

impl<S> Shards<S> {
    /// Stores the mailboxes of the shards, which serve from now on. Call it once.
    pub(crate) fn serve(&self, addresses: Vec<Mailboxes<S>>) {
        assert!(self.addresses.set(addresses).is_ok(), "a broker starts once");
    }

    /// Notes that the broker stops.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn phase(&self) -> Phase {
        if self.is_stopping.load(Ordering::Relaxed) {
            Phase::Stopping
        } else if self.addresses.get().is_some() {
            Phase::Serving
        } else {
            Phase::Starting
        }
    }

    /// Returns the mailboxes of all shards, by index. There are none before the shards serve.
    pub(crate) fn addresses(&self) -> &[Mailboxes<S>] {
        self.addresses.get().map_or(&[], Vec::as_slice)
    }

    /// Starts the time limit for the questions of one request.
    pub(crate) fn asking(&self) -> Asking<'_, S> {
        let ends = Instant::now() + Duration::from_millis(ASKING_MS_MAX);
        Asking { shards: self, late: BTreeSet::new(), ends }
    }

    /// Asks one shard, with a time limit of its own. Use it for questions that wait for the disk or for other shards.
    pub(crate) async fn ask_within<R: Send>(
        &self,
        within: Duration,
        shard: ShardIndex,
        question: Prepared<S, R>,
    ) -> Result<R, NoResponse> {
        let address = self.addresses().get(usize::from(shard.0)).ok_or(NoResponse::Gone)?;
        responded(put(address, question), Instant::now() + within).await
    }
}

/// The questions of one request to the shards. A silent shard delays the request only once, however many questions
/// follow.
#[derive(Debug)]
pub(crate) struct Asking<'a, S = Observed> {
    shards: &'a Shards<S>,
    /// The shards that did not respond in time. They are not asked again.
    late: BTreeSet<ShardIndex>,
    ends: Instant,
}

impl Asking<'_> {
    /// Returns the view of the first shard that responds. A client learns that its change is made only after
    /// every shard serves from it, so no image lacks a change that a client knows of.
    pub(crate) async fn view(&mut self) -> Result<View, NoResponse> {
        self.first(|| Call::<Observed>::in_turn(async |here| View::of(&here.state))).await
    }
}

impl<'a, S> Asking<'a, S> {
    pub(crate) fn shards(&self) -> &'a Shards<S> {
        self.shards
    }

    pub(crate) async fn one<R: Send>(&mut self, shard: ShardIndex, question: Prepared<S, R>) -> Result<R, NoResponse> {
        self.each([(shard, question)]).await.pop().unwrap_or(Err(NoResponse::Gone))
    }

    /// Asks all shards at once. The responses are in the order of the shards.
    pub(crate) async fn all<R: Send>(&mut self, question: impl Fn() -> Prepared<S, R>) -> Vec<Result<R, NoResponse>> {
        let shards = (0..).map(ShardIndex).take(self.shards.addresses().len());
        self.each(shards.map(|shard| (shard, question()))).await
    }

    /// Asks these shards at once, each its own question. The responses are in the order of the questions.
    pub(crate) async fn each<R: Send>(
        &mut self,
        questions: impl IntoIterator<Item = (ShardIndex, Prepared<S, R>)>,
    ) -> Vec<Result<R, NoResponse>> {
        let asked: Vec<_> = questions.into_iter().map(|(shard, question)| (shard, self.put(shard, question))).collect();
        let deadline = self.deadline();
        let mut responses = Vec::with_capacity(asked.len());
        for (shard, asked) in asked {
            let response = responded(asked, deadline).await;
            if matches!(response, Err(NoResponse::Late)) {
                self.late.insert(shard);
            }
            responses.push(response);
        }
        responses
    }

    /// Calls all shards, and returns the first response.
    async fn first<R: Send>(&mut self, question: impl Fn() -> Prepared<S, R>) -> Result<R, NoResponse> {
        let (mut asked, mut responses, mut why) = (Vec::new(), Vec::new(), NoResponse::Gone);
        for shard in (0..).map(ShardIndex).take(self.shards.addresses().len()) {
            match self.put(shard, question()) {
                Ok(outcome) => {
                    asked.push(shard);
                    responses.push(outcome);
                }
                Err(no_response) => why = no_response,
            }
        }
        if asked.is_empty() {
            return Err(why);
        }
        match timeout_at(self.deadline(), select_ok(responses)).await {
            Ok(first) => first.map(|(response, _)| response).map_err(|_| NoResponse::Gone),
            Err(_) => {
                self.late.extend(asked);
                Err(NoResponse::Late)
            }
        }
    }

    fn put<R: Send>(&self, shard: ShardIndex, question: Prepared<S, R>) -> Result<Receiver<R>, NoResponse> {
        if self.late.contains(&shard) {
            return Err(NoResponse::Late);
        }
        put(self.shards.addresses().get(usize::from(shard.0)).ok_or(NoResponse::Gone)?, question)
    }

    fn deadline(&self) -> Instant {
        self.ends.min(Instant::now() + Duration::from_millis(limits::ADMIN_RESPONSE_MS_MAX))
    }
}

fn put<S, R: Send>(address: &Mailboxes<S>, (call, response): Prepared<S, R>) -> Result<Receiver<R>, NoResponse> {
    match address.admin.send(call) {
        Ok(()) => Ok(response),
        Err(SendError::Full(_)) => Err(NoResponse::Busy),
        Err(SendError::Closed(_)) => Err(NoResponse::Gone),
    }
}

async fn responded<R: Send>(asked: Result<Receiver<R>, NoResponse>, deadline: Instant) -> Result<R, NoResponse> {
    match timeout_at(deadline, asked?).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(_)) => Err(NoResponse::Gone),
        Err(_) => Err(NoResponse::Late),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread::JoinHandle;

    use ouzel_runtime::{Inbox, RunConfig, run};

    use super::*;
    use crate::shard::{calls, lanes};

    fn ping() -> Prepared<(), ()> {
        Call::in_turn(async |_| ())
    }

    fn working() -> (Mailboxes<()>, JoinHandle<()>) {
        shard(|inbox| calls::serve(std::rc::Rc::new(()), inbox))
    }

    /// Starts a shard that only runs `serve` on its admin lane.
    fn shard<F: Future<Output = ()>>(
        serve: impl FnOnce(Inbox<Call<()>>) -> F + Send + 'static,
    ) -> (Mailboxes<()>, JoinHandle<()>) {
        let (up, ups) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let ended = run(RunConfig::default(), |shard| async move {
                let (lanes, _inboxes) = lanes::open(&shard, 1);
                let (groups, _group_inbox) = shard.mailbox(1);
                let (admin, inbox) = shard.mailbox(limits::ADMIN_LANE_COUNT_MAX);
                up.send(Mailboxes { lanes, groups, admin }).expect("the test waits");
                serve(inbox).await;
            });
            ended.expect("a clean end");
        });
        (ups.recv().expect("a shard"), thread)
    }

    /// Starts a shard that hangs: nothing reads its lanes until the sender is dropped.
    fn stuck() -> (Mailboxes<()>, JoinHandle<()>, mpsc::Sender<()>) {
        let (end, ended) = mpsc::channel();
        let (address, thread) = shard(move |inbox| async move {
            let _ = ended.recv();
            drop(inbox);
        });
        (address, thread, end)
    }

    #[tokio::test]
    async fn an_unresponsive_shard_is_reported_as_late_then_busy_then_gone() {
        let (address, shard, end) = stuck();
        let shards = Shards::default();
        assert_eq!(shards.asking().first(ping).await.expect_err("nobody is there"), NoResponse::Gone);
        assert_eq!(shards.phase(), Phase::Starting);
        shards.serve(vec![address]);
        assert_eq!(shards.phase(), Phase::Serving);
        assert_eq!(shards.asking().first(ping).await.expect_err("it is stuck"), NoResponse::Late);
        for _ in 1..limits::ADMIN_LANE_COUNT_MAX {
            put(shards.addresses().first().expect("a shard"), ping()).map(drop).expect("there is room");
        }
        assert_eq!(shards.asking().first(ping).await.expect_err("its lane is full"), NoResponse::Busy);
        drop(end);
        shard.join().expect("no panic");
        assert_eq!(shards.asking().first(ping).await.expect_err("it has ended"), NoResponse::Gone);
        shards.stop();
        assert_eq!(shards.phase(), Phase::Stopping);
    }

    #[tokio::test]
    async fn a_shard_that_was_late_is_not_asked_again_by_the_same_request() {
        let (silent, silent_thread, end) = stuck();
        let (other, other_thread) = working();
        let shards = Shards::default();
        shards.serve(vec![silent, other]);
        let mut asking = shards.asking();
        asking.first(ping).await.expect("one of the two responses");
        let queued = || shards.addresses().first().expect("a shard").admin.queued();
        assert_eq!(queued(), 1);
        for _ in 0..2 {
            let responses = asking.all(ping).await;
            let [Err(NoResponse::Late), Ok(_)] = &responses[..] else { panic!("{responses:?}") };
            assert_eq!(queued(), 2, "once for the first response of all, and once until it was late");
        }
        drop(end);
        drop(asking);
        drop(shards);
        silent_thread.join().expect("no panic");
        other_thread.join().expect("no panic");
    }

    #[tokio::test]
    async fn shards_are_called_at_once() {
        let ((first, first_thread), (second, second_thread)) = (working(), working());
        let shards = Shards::default();
        shards.serve(vec![first, second]);
        // The first shard responds only after the second was called.
        let (called, is_called) = mpsc::channel();
        let waits = Call::in_turn(async move |_| is_called.recv().is_ok());
        let wakes = Call::in_turn(async move |_| called.send(()).is_ok());
        assert_eq!(shards.asking().each([(ShardIndex(0), waits), (ShardIndex(1), wakes)]).await, [Ok(true); 2]);
        drop(shards);
        first_thread.join().expect("no panic");
        second_thread.join().expect("no panic");
    }
}
