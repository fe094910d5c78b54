//! The loop of the live view, which redraws the screen after each key, sample or signal. A task polls the broker and a
//! thread reads the keyboard, so that neither has to wait for the other.

use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ouzel_admin_api::Connections;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::keys::{Outcome, press};
use super::sample::Sample;
use super::sampler::Sampler;
use super::tables::Tab;
use super::terminal::Screen;
use super::view::View;
use crate::connect::block_on;

/// Number of keys or samples that may wait for the screen. If there are more, their source waits.
const WAITING_COUNT_MAX: usize = 16;

/// Result of a request to the broker.
enum Update {
    Sample(Box<Result<Sample>>),
    Connections(Result<Connections>),
}

/// Shows the broker until the user quits. An unreachable broker is no error.
pub(super) fn run(address: &str, sampler: Sampler, interval: Duration) -> Result<()> {
    let mut screen = Screen::enter()?;
    block_on(follow(&mut screen, View::new(address), sampler, interval))
}

async fn follow(screen: &mut Screen, mut view: View, sampler: Sampler, interval: Duration) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    let (wants_connections, wanted) = watch::channel(false);
    let mut updates = ask(sampler, interval, wanted);
    let mut keys = read_keys()?;
    loop {
        screen.show(&mut view)?;
        tokio::select! {
            key = keys.recv() => match key.context("the keyboard reader has stopped")?.context("cannot read keys")? {
                Event::Key(key) if key.kind != KeyEventKind::Release => {
                    if press(&mut view, key) == Outcome::Quit {
                        return Ok(());
                    }
                    wants_connections.send_if_modified(|wants| {
                        let wanted = view.tab == Tab::Connections;
                        std::mem::replace(wants, wanted) != wanted
                    });
                }
                // Other events, such as a new size of the terminal, only need a new drawing.
                _ => {}
            },
            update = updates.recv() => match update {
                Some(Update::Sample(sample)) => view.sampled(*sample, Instant::now()),
                Some(Update::Connections(connections)) => view.connected(connections),
                None => bail!("the sampler has stopped"),
            },
            _ = interrupt.recv() => return Ok(()),
            _ = terminate.recv() => return Ok(()),
            _ = hang_up.recv() => return Ok(()),
        }
    }
}

/// Takes samples at a fixed interval. While connections are wanted, lists them after each sample, and at once when that
/// begins.
fn ask(mut sampler: Sampler, interval: Duration, mut wanted: watch::Receiver<bool>) -> mpsc::Receiver<Update> {
    let (sender, updates) = mpsc::channel(WAITING_COUNT_MAX);
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_tick = tokio::select! {
                _ = ticks.tick() => true,
                changed = wanted.changed() => if changed.is_ok() { false } else { return },
            };
            let mut is_there = true;
            if is_tick {
                let sample = sampler.sample().await;
                is_there = sample.is_ok();
                if sender.send(Update::Sample(Box::new(sample))).await.is_err() {
                    return;
                }
            }
            if is_there && *wanted.borrow_and_update() {
                let connections = sampler.connections().await;
                if sender.send(Update::Connections(connections)).await.is_err() {
                    return;
                }
            }
        }
    });
    updates
}

/// Reads keys on a thread of its own, because reading from a terminal blocks. The thread ends with the process, or at
/// the first key that has no receiver.
fn read_keys() -> Result<mpsc::Receiver<io::Result<Event>>> {
    let (sender, keys) = mpsc::channel(WAITING_COUNT_MAX);
    let read = move || {
        loop {
            let event = event::read();
            let is_last = event.is_err();
            if sender.blocking_send(event).is_err() || is_last {
                return;
            }
        }
    };
    std::thread::Builder::new().name("keys".to_string()).spawn(read).context("cannot start a thread")?;
    Ok(keys)
}
