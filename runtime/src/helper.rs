//! The one helper thread of the process for calls that may block: open, unlink, rename, truncate, fallocate, close. It
//! starts at first use and keeps no state of its callers. Results return by a remote oneshot.

use std::io;
use std::rc::Rc;
use std::sync::{Mutex, PoisonError, mpsc};

use crate::ring::RingDriver;
use crate::sync::remote_oneshot;

type Job = Box<dyn FnOnce() + Send>;

static QUEUE: Mutex<Option<mpsc::Sender<Job>>> = Mutex::new(None);

/// Queues `job` for the helper thread, which runs jobs in order.
fn submit(job: Job) -> io::Result<()> {
    let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
    let job = match queue.as_ref() {
        None => job,
        Some(sender) => match sender.send(job) {
            Ok(()) => return Ok(()),
            // The thread has ended because a job of a test panicked.
            Err(mpsc::SendError(job)) => job,
        },
    };
    let (sender, receiver) = mpsc::channel::<Job>();
    std::thread::Builder::new()
        .name("ouzel-helper".into())
        .spawn(move || receiver.into_iter().for_each(|job| job()))?;
    sender.send(job).map_err(|_| io::Error::other("the helper thread exited immediately"))?;
    *queue = Some(sender);
    Ok(())
}

/// Runs `action` on the helper thread and waits for its result. It counts as a disk operation of the shard, which does
/// not spin meanwhile. If the future is dropped, the action still runs.
pub(crate) async fn call<T: Send + 'static>(
    ring: &Rc<RingDriver>,
    action: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let _busy = ring.count_disk();
    let (sender, receiver) = remote_oneshot::channel();
    submit(Box::new(move || {
        // The caller may have dropped its future.
        drop(sender.send(action()));
    }))?;
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the helper thread died")))
}

/// Runs `action` like [`call`], but on a new thread: for calls so long that other files could not be opened meanwhile.
/// If the process has reached its limit of threads, the helper thread runs it.
pub(crate) async fn call_apart<T: Send + 'static>(
    ring: &Rc<RingDriver>,
    action: impl FnOnce() -> io::Result<T> + Clone + Send + 'static,
) -> io::Result<T> {
    let _busy = ring.count_disk();
    match spawn(action.clone()) {
        Ok(result) => result.await,
        Err(_) => call(ring, action).await,
    }
}

/// Runs `action` on a new thread. Does not count as a disk operation.
pub(crate) async fn call_on_new_thread<T: Send + 'static>(
    action: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn(action)?.await
}

/// Starts a thread for `action`. Returns the wait for its result.
fn spawn<T: Send + 'static>(
    action: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<impl Future<Output = io::Result<T>>> {
    let (sender, receiver) = remote_oneshot::channel();
    std::thread::Builder::new().name("ouzel-apart".into()).spawn(move || drop(sender.send(action())))?;
    Ok(async { receiver.await.unwrap_or_else(|_| Err(io::Error::other("the thread running a blocking call died"))) })
}

/// Drops `value` on the helper thread, because closing the last handle of a deleted file may block. If the helper
/// thread cannot be started, drops `value` here.
pub(crate) fn drop_there<T: Send + 'static>(value: T) {
    if let Err(error) = submit(Box::new(move || drop(value))) {
        tracing::warn!(%error, "no helper thread; a file was closed on its shard");
    }
}
