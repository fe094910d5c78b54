//! One turn: one load against one target, on a new topic. This module creates the topic, starts a thread for each
//! client, and deletes the topic whichever way the turn ends. Runs on the main thread, and blocks it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Barrier, OnceLock};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use ouzel_protocol::kafka::{ApiKey, FetchResponse, KafkaError};
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::kafka::{Cluster, Connection, Layout, RunError, retried};
use tokio::runtime::Runtime;

use super::args::Workload;
use super::client::{Client, TICK, TurnState};
use super::closed_loop::Plan;
use super::consumer::{Consumer, fetch_request};
use super::load::Load;
use super::producer::Producer;
use super::queue::{self, JobFigures, ShareGroup};
use super::tally::{Tally, Window};
use super::targets::{ReadyTarget, TargetFacts};
use crate::host::{HostLoad, Reading, settle};
use crate::progress::{Phase, Progress};
use crate::topic::temporary_name;

const IN_SYNC_KEY: &str = "min.insync.replicas";
/// The longest wait for a quiet host before a turn, as a multiple of the turn's warm-up.
const SETTLE_PER_WARMUP: u32 = 3;
/// The longest such wait in any case.
const SETTLE_MAX: Duration = Duration::from_secs(3);
/// The longest wait for the deletion of a topic after a failure or Ctrl-C.
const HASTY_DELETE_MAX: Duration = Duration::from_secs(10);

/// The measurements of a turn.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) tally: Tally,
    pub(crate) host: HostLoad,
    pub(crate) jobs: Option<JobFigures>,
}

/// A turn that ran to its end.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) measured: Measured,
    /// The settings of the topic, as the broker has listed them.
    pub(crate) settings: BTreeMap<String, String>,
    /// The failure to delete the topic.
    pub(crate) left: Option<RunError>,
}

/// Returns a runtime for the calling thread.
pub(crate) fn runtime() -> Result<Runtime, RunError> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// Runs one turn. Returns `None` after Ctrl-C.
pub(crate) fn run(ready_target: &ReadyTarget, load: &Load, progress: &Progress) -> Result<Option<Outcome>, RunError> {
    progress.enter(Phase::Starting);
    let runtime = runtime()?;
    let topic = temporary_name();
    let mut cluster = ready_target.cluster.sibling();
    let stage = TurnState {
        load,
        window: Window::new(load),
        topic: &topic,
        security: &ready_target.target.security,
        progress,
        start: OnceLock::new(),
        acknowledged: (0..load.partitions).map(|_| AtomicU64::new(0)).collect(),
        running_producers: AtomicU32::new(load.producers),
    };
    let outcome = match block_on(&runtime, create(&mut cluster, &stage, &ready_target.facts)) {
        // The broker has refused the topic, so there is none to delete.
        Err(error @ RunError::Refused { .. }) if !error.is_retriable() => return Err(error),
        created => created.and_then(|settings| {
            let Some(layout) = block_on(&runtime, await_leaders(&mut cluster, &stage))? else { return Ok(None) };
            let measured = run_load(&runtime, &stage, ready_target, &layout)?;
            let Some(measured) = measured.filter(|_| !progress.is_cancelled()) else { return Ok(None) };
            check_measured(load, &measured)?;
            Ok(Some(Outcome { measured, settings, left: None }))
        }),
    };
    progress.enter(Phase::Starting);
    let deleted = block_on(&runtime, delete(&mut cluster, &stage, outcome.is_err()));
    let Err(error) = deleted else { return outcome };
    let left = |source| RunError::TopicLeft { topic: topic.clone(), source: Box::new(source) };
    match outcome {
        Ok(Some(outcome)) => Ok(Some(Outcome { left: Some(left(error)), ..outcome })),
        other => Err(left(other.err().unwrap_or(error))),
    }
}

/// Creates the topic, and returns its settings.
async fn create(
    cluster: &mut Cluster,
    stage: &TurnState<'_>,
    facts: &TargetFacts,
) -> Result<BTreeMap<String, String>, RunError> {
    let replicas = facts.replication_factor;
    let mut configs = stage.load.configs.clone();
    configs.extend(facts.configs.clone());
    if replicas >= 3 {
        configs.entry(IN_SYNC_KEY.to_owned()).or_insert_with(|| (replicas / 2 + 1).to_string());
    }
    retried(async || cluster.create_topic(stage.topic, stage.load.partitions, replicas, &configs).await).await
}

/// Deletes the topic. After a failure or Ctrl-C the broker may be gone, so the user does not have to wait for it long.
async fn delete(cluster: &mut Cluster, stage: &TurnState<'_>, has_failed: bool) -> Result<(), RunError> {
    let give_up = async {
        if !has_failed {
            stage.progress.cancelled().await;
        }
        tokio::time::sleep(HASTY_DELETE_MAX).await;
    };
    tokio::select! {
        deleted = retried(async || cluster.delete_topic(stage.topic).await) => deleted,
        () = give_up => Err(RunError::Abandoned { seconds: HASTY_DELETE_MAX.as_secs() }),
    }
}

/// Fails if a turn has no result and no errors that would explain why, so that a rate of 0 is never reported.
fn check_measured(load: &Load, Measured { tally, jobs, .. }: &Measured) -> Result<(), RunError> {
    let counts = &tally.counts;
    if counts.acknowledged + counts.received + counts.failed == 0
        && let Some(reason) = &counts.first_retry
    {
        return Err(RunError::NothingSent { reason: reason.clone() });
    }
    let reason = match load.workload {
        _ if counts.errors() > 0 => return Ok(()),
        Workload::Queue if jobs.is_none() => "all jobs arrived in one response; raise --seconds or --rate",
        Workload::Queue => return Ok(()),
        _ if tally.produced.rate() + tally.consumed.rate() > 0.0 => return Ok(()),
        _ => "no record completed after the warm-up; raise --seconds or --rate",
    };
    Err(RunError::NothingMeasured { reason })
}

/// Waits until the leader of each partition handles fetches. Returns `None` after Ctrl-C.
async fn await_leaders(cluster: &mut Cluster, stage: &TurnState<'_>) -> Result<Option<Layout>, RunError> {
    retried(async || {
        if stage.progress.is_cancelled() {
            return Ok(None);
        }
        let layout = cluster.layout(Some(stage.topic)).await?;
        if layout.leaders.len() < stage.load.partitions as usize {
            RunError::check(ApiKey::Metadata, KafkaError::LEADER_NOT_AVAILABLE, None)?;
        }
        for (node, address) in &layout.nodes {
            let led = layout.leaders.iter().filter(|(_, leader)| *leader == node);
            let from: Vec<_> = led.map(|(partition, _)| (*partition, Offset::ZERO)).collect();
            if from.is_empty() {
                continue;
            }
            let mut connection = Connection::open(address, stage.security).await?;
            let response = connection.call(&fetch_request(stage.topic, &from, 1, 0)).await?;
            for topic in &response.decode::<FetchResponse<'_>>()?.responses {
                topic.partitions.iter().try_for_each(|one| RunError::check(ApiKey::Fetch, one.error_code, None))?;
            }
        }
        Ok(Some(layout))
    })
    .await
}

/// Runs the load on a topic that is ready. Returns `None` after Ctrl-C.
fn run_load(
    runtime: &Runtime,
    stage: &TurnState<'_>,
    ready_target: &ReadyTarget,
    layout: &Layout,
) -> Result<Option<Measured>, RunError> {
    let ReadyTarget { cluster, broker_pids, native_bootstrap, .. } = ready_target;
    if let Some(settings) = stage.load.closed_loop {
        let plan = block_on(runtime, Plan::prepare(stage, settings, layout, native_bootstrap.as_deref()))?;
        let Some(plan) = plan else { return Ok(None) };
        let threads = (0..stage.load.producers).collect();
        return run_threads(stage, broker_pids, threads, |line, thread| run_lanes(stage, line, &plan, thread))
            .map(Some);
    }
    let Some(workers) = stage.load.workers else { return run_clients(stage, ready_target, layout).map(Some) };

    let mut group = block_on(runtime, ShareGroup::configure(stage, cluster.sibling(), workers))?;
    let measured = run_clients(stage, ready_target, layout).and_then(|produced| {
        // The pace and the latencies of the producers are no part of the result.
        let mut tally = Tally { counts: produced.tally.counts, ..Tally::new(&stage.window) };
        let before = Reading::now(broker_pids);
        let jobs = block_on(runtime, queue::work(stage, cluster, &mut group, broker_pids, &mut tally))?;
        let host = Reading::now(broker_pids).since(before, produced.host.background_share);
        Ok(Measured { tally, host, jobs })
    });
    let deleted = block_on(runtime, group.delete());
    measured.and_then(|measured| deleted.map(|()| Some(measured)))
}

/// The point at which all threads wait until every client is connected.
struct ConnectBarrier {
    barrier: Barrier,
    has_failure: AtomicBool,
}

impl ConnectBarrier {
    /// Waits for the other threads, and starts the clock. Returns `false` if one of them is not ready.
    fn wait(&self, stage: &TurnState<'_>, is_ready: bool) -> bool {
        self.has_failure.fetch_or(!is_ready, Ordering::SeqCst);
        self.barrier.wait();
        stage.start.get_or_init(Instant::now);
        !self.has_failure.load(Ordering::SeqCst)
    }
}

/// Runs the producers and consumers to their end.
fn run_clients(stage: &TurnState<'_>, ready_target: &ReadyTarget, layout: &Layout) -> Result<Measured, RunError> {
    let load = stage.load;
    let shares = |clients: u32| {
        let share = move |first| (first..load.partitions).step_by(clients as usize).map(PartitionIndex).collect();
        (0..clients).map(share)
    };
    let producers = shares(load.producers).map(|partitions| (true, partitions));
    let consumers = (0..load.subscriptions).flat_map(|_| shares(load.consumers)).map(|partitions| (false, partitions));
    let clients: Vec<(bool, Vec<PartitionIndex>)> = producers.chain(consumers).collect();
    run_threads(stage, &ready_target.broker_pids, clients, |line, (is_producer, partitions)| {
        run_client(stage, line, (ready_target.cluster.sibling(), layout), is_producer, partitions)
    })
}

/// Runs one thread for each of `parts`, watches the host during the measured time, and sums up the threads' tallies.
fn run_threads<P: Send>(
    stage: &TurnState<'_>,
    broker_pids: &[u32],
    parts: Vec<P>,
    run_part: impl Fn(&ConnectBarrier, P) -> Result<Option<Tally>, RunError> + Sync,
) -> Result<Measured, RunError> {
    let measured = &stage.window.measured;
    let background_share = settle((measured.start * SETTLE_PER_WARMUP).min(SETTLE_MAX));
    let line = &ConnectBarrier { barrier: Barrier::new(parts.len() + 1), has_failure: AtomicBool::new(false) };
    let run_part = &run_part;
    std::thread::scope(|scope| {
        let threads: Vec<_> = parts.into_iter().map(|part| scope.spawn(move || run_part(line, part))).collect();
        line.wait(stage, true);
        let start = stage.start.get().expect("the turn has started");
        let read_at = |time: Duration| {
            while start.elapsed() < time && !threads.iter().all(ScopedJoinHandle::is_finished) {
                std::thread::sleep(time.saturating_sub(start.elapsed()).min(TICK));
            }
            Reading::now(broker_pids)
        };

        stage.progress.enter(Phase::WarmingUp);
        let before = read_at(measured.start);
        stage.progress.enter(Phase::Measuring);
        let host = read_at(measured.end).since(before, background_share);

        let mut sum = Tally::new(&stage.window);
        for thread in threads {
            if let Some(tally) = thread.join().expect("no client panics")? {
                sum.add(&tally);
            }
        }
        Ok(Measured { tally: sum, host, jobs: None })
    })
}

/// Runs one thread's share of a closed loop. Returns `None` if another thread could not connect.
fn run_lanes(
    stage: &TurnState<'_>,
    line: &ConnectBarrier,
    plan: &Plan<'_>,
    thread: u32,
) -> Result<Option<Tally>, RunError> {
    let prepared = runtime().and_then(|runtime| {
        let lanes = block_on(&runtime, plan.connect(thread))?;
        Ok((runtime, lanes))
    });
    let are_all_ready = line.wait(stage, prepared.is_ok());
    let (runtime, lanes) = prepared?;
    are_all_ready.then(|| block_on(&runtime, plan.run(lanes))).transpose()
}

/// Runs one client on this thread. Returns `None` if another client could not connect.
fn run_client(
    stage: &TurnState<'_>,
    line: &ConnectBarrier,
    (mut cluster, layout): (Cluster, &Layout),
    is_producer: bool,
    partitions: Vec<PartitionIndex>,
) -> Result<Option<Tally>, RunError> {
    let prepared = runtime().and_then(|runtime| {
        let stamp = is_producer.then(|| block_on(&runtime, retried(async || cluster.new_producer().await)));
        let producer = stamp.transpose()?.map(|stamp| Producer::new(stage.load, &partitions, stamp));
        let client = block_on(&runtime, Client::connect(stage, layout, partitions))?;
        Ok((runtime, client, producer))
    });
    let are_all_ready = line.wait(stage, prepared.is_ok());
    let (runtime, client, producer) = prepared?;
    Ok(are_all_ready.then(|| match producer {
        Some(producer) => block_on(&runtime, client.run(&producer, cluster.sibling())),
        None => block_on(&runtime, client.run(&Consumer::new(&client.partitions), cluster)),
    }))
}
