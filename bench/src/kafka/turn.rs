//! One turn: one load against one target, on a new topic. This module creates the topic, starts a thread for each
//! client, and deletes the topic whichever way the turn ends. Runs on the main thread, and blocks it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Barrier, OnceLock};
use std::thread::ScopedJoinHandle;
use std::time::Instant;

use ouzel_protocol::kafka::{ApiKey, FetchResponse, KafkaError};
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_toolkit::kafka::{Cluster, Connection, DURABILITY_KEY, Layout, RunError, Target, retried};
use tokio::runtime::Runtime;

use super::client::{Client, TICK, TurnState};
use super::consumer::{Consumer, fetch_request};
use super::load::Load;
use super::producer::Producer;
use super::queue::{self, JobFigures, ShareGroup};
use super::tally::{Tally, Window};
use crate::progress::{Phase, Progress};
use crate::topic::temporary_name;

/// The settings of a topic that decide when a broker syncs: those of ouzel, Redpanda and Apache Kafka. A broker may
/// list the later ones without obeying them.
const SYNC_KEYS: [&str; 3] = [DURABILITY_KEY, "write.caching", "flush.messages"];
const IN_SYNC_KEY: &str = "min.insync.replicas";

/// A target that has responded.
#[derive(Debug)]
pub(crate) struct ReadyTarget<'a> {
    pub(crate) target: &'a Target,
    pub(crate) cluster: Cluster,
    pub(crate) replication_factor: i16,
    /// The processes of its brokers, if they run on this machine.
    pub(crate) broker_pids: Vec<u32>,
}

/// The measurements of a turn.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) tally: Tally,
    pub(crate) jobs: Option<JobFigures>,
    /// The settings of the topic that decide the meaning of an acknowledgement, as the broker has listed them.
    pub(crate) durability: String,
    /// The failure to delete the topic.
    pub(crate) left: Option<RunError>,
}

/// Returns a runtime for the calling thread.
pub(crate) fn runtime() -> Result<Runtime, RunError> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// Runs one turn. Returns `None` after Ctrl-C.
pub(crate) fn run(
    ready_target: &ReadyTarget<'_>,
    load: &Load,
    progress: &Progress,
) -> Result<Option<Outcome>, RunError> {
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
    let outcome = match runtime.block_on(create(&mut cluster, &stage, ready_target.replication_factor)) {
        // The broker has refused the topic, so there is none to delete.
        Err(error @ RunError::Refused { .. }) if !error.is_retriable() => return Err(error),
        created => created.and_then(|durability| {
            let Some(layout) = runtime.block_on(await_leaders(&mut cluster, &stage))? else { return Ok(None) };
            let (tally, jobs) = run_load(&runtime, &stage, ready_target, &layout)?;
            if tally.counts.acknowledged + tally.counts.failed == 0
                && let Some(reason) = &tally.counts.first_retry
            {
                return Err(RunError::NothingSent { reason: reason.clone() });
            }
            Ok((!progress.is_cancelled()).then_some(Outcome { tally, jobs, durability, left: None }))
        }),
    };
    progress.enter(Phase::Starting);
    let Err(error) = runtime.block_on(retried(async || cluster.delete_topic(&topic).await)) else { return outcome };
    let left = |source| RunError::TopicLeft { topic: topic.clone(), source: Box::new(source) };
    match outcome {
        Ok(Some(outcome)) => Ok(Some(Outcome { left: Some(left(error)), ..outcome })),
        other => Err(left(other.err().unwrap_or(error))),
    }
}

/// Creates the topic. Returns the settings that decide the meaning of an acknowledgement.
async fn create(cluster: &mut Cluster, stage: &TurnState<'_>, replication_factor: i16) -> Result<String, RunError> {
    let mut configs = stage.load.configs.clone();
    if replication_factor >= 3 {
        configs.entry(IN_SYNC_KEY.to_owned()).or_insert_with(|| (replication_factor / 2 + 1).to_string());
    }
    let partitions = stage.load.partitions;
    let listed = retried(async || cluster.create_topic(stage.topic, partitions, replication_factor, &configs).await);
    Ok(durability(&listed.await?))
}

fn durability(settings: &BTreeMap<String, String>) -> String {
    let sync = SYNC_KEYS.iter().find_map(|key| settings.get_key_value(*key));
    let Some((key, value)) = sync else { return "not listed by the broker".to_owned() };
    let meaning = match (key.as_str(), value.as_str()) {
        (DURABILITY_KEY, "disk") | ("write.caching", "false" | "disabled") | ("flush.messages", "1") => "with fsync",
        _ => "without fsync",
    };
    let setting = if *value == i64::MAX.to_string() { format!("{key} is not set") } else { format!("{key}={value}") };
    format!("{meaning} ({setting})")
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
            let response = connection.call(&fetch_request(stage.topic, &from, 0)).await?;
            for topic in &response.decode::<FetchResponse<'_>>()?.responses {
                topic.partitions.iter().try_for_each(|one| RunError::check(ApiKey::Fetch, one.error_code, None))?;
            }
        }
        Ok(Some(layout))
    })
    .await
}

/// Runs the clients, and then the workers if the load has any. Deletes their group whichever way they end.
fn run_load(
    runtime: &Runtime,
    stage: &TurnState<'_>,
    ReadyTarget { cluster, broker_pids, .. }: &ReadyTarget<'_>,
    layout: &Layout,
) -> Result<(Tally, Option<JobFigures>), RunError> {
    let Some(workers) = stage.load.workers else { return Ok((run_clients(stage, cluster, layout)?, None)) };

    let mut group = runtime.block_on(ShareGroup::configure(stage, cluster.sibling(), workers))?;
    let measured = run_clients(stage, cluster, layout).and_then(|produced| {
        // The pace and the latencies of the producers are no part of the result.
        let mut tally = Tally { counts: produced.counts, ..Tally::new(&stage.window) };
        let jobs = runtime.block_on(queue::work(stage, cluster, &mut group, broker_pids, &mut tally))?;
        Ok((tally, jobs))
    });
    let deleted = runtime.block_on(group.delete());
    measured.and_then(|measured| deleted.map(|()| measured))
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

/// Runs all clients to their end, and returns the sum of their tallies.
fn run_clients(stage: &TurnState<'_>, cluster: &Cluster, layout: &Layout) -> Result<Tally, RunError> {
    let load = stage.load;
    let shares = |clients: u32| {
        let share = move |first| (first..load.partitions).step_by(clients as usize).map(PartitionIndex).collect();
        (0..clients).map(share)
    };
    let producers = shares(load.producers).map(|partitions| (true, partitions));
    let consumers = (0..load.subscriptions).flat_map(|_| shares(load.consumers)).map(|partitions| (false, partitions));
    let clients: Vec<(bool, Vec<PartitionIndex>)> = producers.chain(consumers).collect();
    let line = &ConnectBarrier { barrier: Barrier::new(clients.len() + 1), has_failure: AtomicBool::new(false) };
    std::thread::scope(|scope| {
        let spawn = |(is_producer, partitions)| {
            let cluster = cluster.sibling();
            scope.spawn(move || run_client(stage, line, (cluster, layout), is_producer, partitions))
        };
        let threads: Vec<_> = clients.into_iter().map(spawn).collect();
        line.wait(stage, true);
        let start = stage.start.get().expect("the turn has started");
        stage.progress.enter(Phase::WarmingUp);
        while start.elapsed() < stage.window.measured.start && !threads.iter().all(ScopedJoinHandle::is_finished) {
            std::thread::sleep(TICK);
        }
        stage.progress.enter(Phase::Measuring);
        let mut sum = Tally::new(&stage.window);
        for thread in threads {
            if let Some(tally) = thread.join().expect("no client panics")? {
                sum.add(&tally);
            }
        }
        Ok(sum)
    })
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
        let stamp = is_producer.then(|| runtime.block_on(retried(async || cluster.new_producer().await)));
        let producer = stamp.transpose()?.map(|stamp| Producer::new(stage.load, &partitions, stamp));
        let client = runtime.block_on(Client::connect(stage, layout, partitions))?;
        Ok((runtime, client, producer))
    });
    let are_all_ready = line.wait(stage, prepared.is_ok());
    let (runtime, client, producer) = prepared?;
    Ok(are_all_ready.then(|| match producer {
        Some(producer) => runtime.block_on(client.run(&producer, cluster.sibling())),
        None => runtime.block_on(client.run(&Consumer::new(&client.partitions), cluster)),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_that_a_broker_obeys_decides_whether_it_syncs() {
        let never = ("flush.messages", "9223372036854775807");
        for (settings, expected) in [
            (&[never, ("ouzel.durability", "disk")][..], "with fsync (ouzel.durability=disk)"),
            (&[("write.caching", "true")], "without fsync (write.caching=true)"),
            (&[("flush.messages", "1")], "with fsync (flush.messages=1)"),
            (&[never], "without fsync (flush.messages is not set)"),
            (&[], "not listed by the broker"),
        ] {
            let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            assert_eq!(durability(&settings), expected);
        }
    }
}
