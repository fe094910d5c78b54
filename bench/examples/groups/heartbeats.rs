//! The CPU time that the heartbeats of ten thousand members cost the broker. This module sets their pace and measures
//! the CPU time.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ouzel_bench::embedded::Embedded;

use super::GROUPS;
use super::connection::on_threads;

const MEMBERS: usize = 10;
/// Number of threads. Each has one member, with its connection, in every group of its part.
const THREADS: usize = 100;
const INTERVAL: Duration = Duration::from_secs(3);
const ROUNDS: u32 = 5;

/// Returns the groups in which a thread has a member.
fn groups_of(number: usize) -> impl Iterator<Item = usize> {
    let part = THREADS / MEMBERS;
    (number % part..GROUPS).step_by(part)
}

/// A member of one group, of either protocol.
pub(super) trait Member: Sized {
    /// Connects a member that has not joined yet.
    fn open(address: &str, group: usize) -> Result<Self>;

    /// Joins all members of one thread, while other threads do the same.
    fn join(members: &mut [Self]) -> Result<()>;

    /// Sends one heartbeat and waits for the response.
    fn beat(&mut self) -> Result<()>;
}

/// A barrier for all threads. If one of them fails, all fail.
struct StartBarrier {
    barrier: Barrier,
    has_failed: AtomicBool,
}

impl StartBarrier {
    fn wait<T>(&self, outcome: Result<T>) -> Result<T> {
        self.has_failed.fetch_or(outcome.is_err(), Ordering::Relaxed);
        self.barrier.wait();
        let value = outcome?;
        ensure!(!self.has_failed.load(Ordering::Relaxed), "another member failed");
        Ok(value)
    }
}

/// Returns the broker's CPU time as a share of one core, and in microseconds for each heartbeat.
pub(super) fn cost<M: Member>(broker: &Embedded) -> Result<(f64, f64)> {
    let together = StartBarrier { barrier: Barrier::new(THREADS), has_failed: AtomicBool::new(false) };
    let usages = on_threads(THREADS, broker.kafka(), |number, _| {
        let opened = groups_of(number).map(|group| M::open(broker.kafka(), group)).collect();
        let mut members: Vec<M> = together.wait(opened)?;
        together.wait(M::join(&mut members))?;
        let begun = Instant::now();
        let before = broker.usage()?.cpu_s;
        let every = INTERVAL / u32::try_from(members.len())?;
        let first = begun + every.mul_f64(number as f64 / THREADS as f64);
        together.wait(live(&mut members, first, every))?;
        Ok((broker.usage()?.cpu_s - before, begun.elapsed().as_secs_f64()))
    })?;
    let (cpu_s, wall_s) = usages.into_iter().next().context("there is a first connection")?;
    let count = (GROUPS * MEMBERS) as f64 * f64::from(ROUNDS);
    Ok((cpu_s / wall_s, cpu_s / count * 1e6))
}

fn live<M: Member>(members: &mut [M], first: Instant, every: Duration) -> Result<()> {
    let mut due = first;
    for _ in 0..ROUNDS {
        for member in &mut *members {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            due += every;
            member.beat()?;
        }
    }
    Ok(())
}
