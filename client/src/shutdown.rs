//! Leaves a group when the tokio runtime shuts down before the member's background task could do so.
//!
//! That is what happens when `main` returns: the runtime drops its tasks, including those that drive our connections.
//! So the leave request goes out from a short-lived thread with its own runtime, and the shutdown waits for it.

use std::error::Error;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::error::ClientError;

/// How long a leave request may delay the shutdown. The public docs quote this value.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

type Leave = BoxFuture<'static, Result<(), ClientError>>;

/// Spawns the background task of a group member. If the runtime shuts down before `task` has finished, runs `leave` on
/// another runtime, where it must start with [`Cluster::reconnect`].
pub(crate) fn spawn_member(
    cluster: Arc<Cluster>,
    task: impl Future<Output = ()> + Send + 'static,
    leave: impl Future<Output = Result<(), ClientError>> + Send + 'static,
) -> JoinHandle<()> {
    let guard = LeaveGuard { cluster, leave: Some(Box::pin(leave)) };
    tokio::spawn(async move {
        task.await;

        // The task may have finished only because another worker thread is already shutting down and has dropped the
        // connection. From that point on, the runtime cancels every new task.
        if tokio::spawn(async {}).await.is_ok() {
            guard.disarm();
        }
    })
}

/// A guard that leaves the group when it is dropped, and blocks until then.
struct LeaveGuard {
    cluster: Arc<Cluster>,
    leave: Option<Leave>,
}

impl LeaveGuard {
    fn disarm(mut self) {
        self.leave = None;
    }

    fn leave_on_new_thread(&self, leave: Leave) -> Result<(), Box<dyn Error + Send + Sync>> {
        if self.cluster.has_leave_timed_out.load(Ordering::Relaxed) {
            return Err("another member's leave request already timed out".into());
        }

        let (sender, result) = mpsc::channel();
        std::thread::Builder::new().name("ouzel-leave".to_owned()).spawn(move || drop(sender.send(run(leave))))?;
        // Joining the thread could take forever, because a DNS lookup or the application's token callback may hang.
        result.recv_timeout(LEAVE_TIMEOUT).unwrap_or_else(|_| {
            self.cluster.has_leave_timed_out.store(true, Ordering::Relaxed);
            Err(format!("no response within {LEAVE_TIMEOUT:?}").into())
        })
    }
}

impl Drop for LeaveGuard {
    fn drop(&mut self) {
        if let Some(leave) = self.leave.take()
            && let Err(error) = self.leave_on_new_thread(leave)
        {
            tracing::debug!(%error, "could not leave the group during shutdown");
        }
    }
}

/// Runs `leave` on a new runtime. If nobody waits for it any longer, the client's usual timeouts end it.
fn run(leave: Leave) -> Result<(), Box<dyn Error + Send + Sync>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(leave);
    runtime.shutdown_background();
    Ok(result?)
}
