//! Waits for a reason to stop the broker: a signal, a shard that has exited, or the node's removal from the cluster. It
//! then runs the shutdown in `node.rs`, and gives up on it after a timeout or a second signal.
//!
//! This runs on the thread that started the broker. During startup that thread polls for signals, because we do not
//! know yet whether the host allows io_uring. Afterwards it waits on a small executor of its own.

use std::pin::Pin;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures_util::future::select_all;
use ouzel_runtime::{Inbox, Mailbox, Shard, Signal, Signals};

use crate::config::setup::Exit;
use crate::limits::STOP_WAIT_MS_MAX;
use crate::node::{AbortOnPanic, RunningBroker};
use crate::startup::error::StopError;

/// The time between two checks for a signal during a start.
const LOOK_MS: u64 = 50;
/// The number of checks between two progress reports of a slow start: one report every five seconds.
const LOOKS_PER_WORD: u32 = 100;

/// The result of the wait for a start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StartOutcome<T> {
    /// The start has ended.
    Ended(T),
    /// A signal arrived first.
    Signalled(Signal),
}

/// Runs `start` on a thread of its own, and waits for its end or for a signal. Calls `tell` every five seconds
/// meanwhile.
pub(crate) fn start<T: Send + 'static>(
    start: impl FnOnce() -> T + Send + 'static,
    arrived: impl FnMut() -> Option<Signal>,
    tell: impl FnMut(),
) -> StartOutcome<T> {
    watch(Duration::from_millis(LOOK_MS), start, arrived, tell)
}

fn watch<T: Send + 'static>(
    look: Duration,
    start: impl FnOnce() -> T + Send + 'static,
    mut arrived: impl FnMut() -> Option<Signal>,
    mut tell: impl FnMut(),
) -> StartOutcome<T> {
    let (done, ended) = mpsc::channel();
    let thread = std::thread::Builder::new().name("start".to_owned()).spawn(move || {
        let _abort = AbortOnPanic;
        // After a signal, nobody waits for the result.
        let _ = done.send(start());
    });
    thread.expect("a process that is to run shards can have one more thread");
    let mut looks = 0;
    loop {
        match ended.recv_timeout(look) {
            Ok(outcome) => return StartOutcome::Ended(outcome),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => unreachable!("a start that panics ends the process"),
        }
        if let Some(signal) = arrived() {
            return StartOutcome::Signalled(signal);
        }
        looks = (looks + 1) % LOOKS_PER_WORD;
        if looks == 0 {
            tell();
        }
    }
}

/// An event that [`supervise`] waits for.
enum Event {
    Signal,
    SignalsFailed,
    Exit(Exit),
    Stopped(Result<(), StopError>),
    TimeIsUp,
}

/// Waits for a reason to stop, stops the broker, and returns the outcome.
pub(crate) async fn supervise(
    shard: Shard,
    mut signals: Signals,
    exits: mpsc::Receiver<Exit>,
    stopping: impl FnOnce(),
    broker: RunningBroker,
) -> Result<(), StopError> {
    let (events, mut inbox) = shard.mailbox(usize::from(u16::MAX));
    relay("exits", events.clone(), move |events| {
        while let Ok(exit) = exits.recv() {
            // Once the broker has stopped, nobody waits for this event.
            let _ = events.send(Event::Exit(exit));
        }
    });
    // The thread starts now, because the process may have reached its limit of threads by the time of the stop.
    let (begin_stop, stop_begun) = mpsc::channel();
    relay("stop", events, move |events| {
        if stop_begun.recv().is_ok() {
            let _ = events.send(Event::Stopped(broker.stop()));
        }
    });
    let failed = match next(&shard, &mut signals, &mut inbox, None).await {
        Event::Exit(Exit::ShardEnded(index)) => {
            tracing::error!(shard = index, "a shard exited: stopping the broker");
            Some(StopError::ShardEnded { shard: index, detail: "the broker could not continue without it".to_owned() })
        }
        _ => {
            tracing::info!("stopping");
            None
        }
    };
    stopping();
    begin_stop.send(()).expect("the thread of the stop waits");
    let deadline = shard.now() + Duration::from_millis(STOP_WAIT_MS_MAX);
    loop {
        match next(&shard, &mut signals, &mut inbox, Some(deadline)).await {
            Event::Stopped(outcome) => return failed.map_or(outcome, Err),
            Event::Signal => return Err(StopError::Forced { why: "a second signal was received" }),
            Event::TimeIsUp => return Err(StopError::Forced { why: "shutdown timed out" }),
            // During a stop, the shards end one after another.
            Event::Exit(_) | Event::SignalsFailed => {}
        }
    }
}

/// Runs `wait` on a thread of its own, for events that no ring can wait for.
fn relay(name: &str, events: Mailbox<Event>, wait: impl FnOnce(Mailbox<Event>) + Send + 'static) {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || wait(events)).expect("a process that runs shards can have one more thread");
}

async fn next(
    shard: &Shard,
    signals: &mut Signals,
    inbox: &mut Inbox<Event>,
    deadline: Option<ouzel_runtime::Instant>,
) -> Event {
    let mut waiting: Vec<Pin<Box<dyn Future<Output = Event> + '_>>> = vec![
        Box::pin(async {
            match inbox.recv().await {
                Some(event) => event,
                None => std::future::pending().await,
            }
        }),
        Box::pin(async {
            match signals.next().await {
                Ok(signal) => {
                    tracing::info!(?signal, "received a signal");
                    Event::Signal
                }
                Err(error) => {
                    tracing::error!(%error, "cannot wait for signals");
                    Event::SignalsFailed
                }
            }
        }),
    ];
    if let Some(deadline) = deadline {
        waiting.push(Box::pin(async move {
            shard.sleep_until(deadline).await;
            Event::TimeIsUp
        }));
    }
    select_all(waiting).await.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_until_the_start_ends() {
        let (reports, waits) = mpsc::channel();
        let start = move || [(); 3].map(|()| waits.recv().is_ok());
        // After `start` has ended, nobody receives this.
        let tell = || {
            let _ = reports.send(());
        };
        let outcome = watch(Duration::from_micros(1), start, || None, tell);
        assert_eq!(outcome, StartOutcome::Ended([true; 3]));
    }

    #[test]
    fn a_signal_ends_the_wait_for_a_start_that_hangs() {
        let (_kept, waits) = mpsc::channel::<()>();
        let outcome = watch(Duration::from_micros(1), move || waits.recv().is_ok(), || Some(Signal::Terminate), || {});
        assert_eq!(outcome, StartOutcome::Signalled(Signal::Terminate));
    }
}
