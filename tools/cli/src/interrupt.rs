//! The signals that end `ouzel consume`, and `ouzel produce` with a transaction. Without a handler, the process would
//! end with records in its buffer, with its member still in the group, or with an open transaction. The handler runs on
//! the runtime's worker, because stdout may block the main thread.

use std::time::Duration;

use anyhow::Result;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

/// Time after a signal within which stdout must take the buffered records.
pub(crate) const OUTPUT_WAIT: Duration = Duration::from_secs(1);

/// The main thread's side of the handler.
pub(crate) struct Interrupt {
    signalled: watch::Receiver<bool>,
    printed: watch::Sender<()>,
}

impl Interrupt {
    /// Handles SIGINT, SIGTERM and SIGHUP from now on. The process ends if stdout blocks after the first signal, or if
    /// SIGINT follows. Other repeats do not count: `timeout` and a closing terminal send their signals twice.
    pub(crate) fn watch() -> Result<Interrupt> {
        let mut signals = Signals::new()?;
        let (tell, signalled) = watch::channel(false);
        let (printed, mut is_printed) = watch::channel(());
        tokio::spawn(async move {
            let first = signals.next().await;
            tell.send_replace(true);
            let last = tokio::select! {
                Err(_) = timeout(OUTPUT_WAIT, is_printed.changed()) => first,
                _ = signals.interrupt.recv() => SignalKind::interrupt(),
            };
            std::process::exit(128 + last.as_raw_value());
        });
        Ok(Interrupt { signalled, printed })
    }

    /// Waits for the first signal. Cancel-safe.
    pub(crate) async fn signalled(&self) {
        let _ = self.signalled.clone().wait_for(|is_signalled| *is_signalled).await;
    }

    pub(crate) fn is_signalled(&self) -> bool {
        self.signalled.has_changed().unwrap_or(false)
    }

    /// Notes that stdout cannot block the main thread any more.
    pub(crate) fn note_printed(&self) {
        self.printed.send_replace(());
    }
}

/// The signals that ask a command to stop.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    /// Handles SIGINT, SIGTERM and SIGHUP from now on, so that they no longer end the process.
    pub(crate) fn new() -> Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: (!is_ignored(SignalKind::hangup())).then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> SignalKind {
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
