//! The signals that end `ouzel consume`. Without a handler, the process would end with records in its buffer, and with
//! its member still in the group. The handler runs on the runtime's worker, because the main thread may block on stdout.

use std::time::Duration;

use anyhow::Result;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Time after a signal within which stdout must take the buffered records.
const OUTPUT_WAIT: Duration = Duration::from_secs(1);

/// The main thread's side of the handler.
pub(super) struct Interrupt {
    signalled: oneshot::Receiver<()>,
    printed: oneshot::Sender<()>,
}

impl Interrupt {
    /// Handles SIGINT, SIGTERM and SIGHUP from now on. The process ends at the second signal, or if stdout blocks after
    /// the first one.
    pub(super) fn watch() -> Result<Interrupt> {
        let mut signals = Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: (!is_ignored(SignalKind::hangup())).then(|| signal(SignalKind::hangup())).transpose()?,
        };
        let ((tell, signalled), (printed, is_printed)) = (oneshot::channel(), oneshot::channel());
        tokio::spawn(async move {
            let first = signals.next().await;
            // The records may have ended already.
            let _ = tell.send(());
            let last = tokio::select! {
                Err(_) = timeout(OUTPUT_WAIT, is_printed) => first,
                second = signals.next() => second,
            };
            std::process::exit(128 + last.as_raw_value());
        });
        Ok(Interrupt { signalled, printed })
    }

    /// Waits for the first signal. Cancel-safe.
    pub(super) async fn signalled(&mut self) {
        let _ = (&mut self.signalled).await;
    }

    /// Notes that stdout cannot block the main thread any more.
    pub(super) fn note_printed(self) {
        let _ = self.printed.send(());
    }
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    async fn next(&mut self) -> SignalKind {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
            Some(()) = async { self.hangup.as_mut()?.recv().await } => SignalKind::hangup(),
        }
    }
}

/// Returns whether the parent process has asked to ignore a signal. See proc_pid_status(5).
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (kind.as_raw_value() - 1) & 1 == 1)
}
