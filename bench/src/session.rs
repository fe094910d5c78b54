//! The surroundings of a load: the broker started for it, the control connection, the topic, and the final report. This
//! module creates and removes them in the right order. It never sends a record. Runs on the generator's thread.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::client::Http;
use ouzel_client::{Admin, Client, ClientSecurity};
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_toolkit::blocking;
use ouzel_toolkit::wire::{Wire, client_config};
use tokio::task::{JoinSet, LocalSet};

use crate::args::LoadArgs;
use crate::embedded::Embedded;
use crate::latencies::{Latencies, rounded};
use crate::load::{Producer, Run, RunResult, Worker, WorkerTask};
use crate::measurement::{BrokerProbe, Cost, Measurement, measure};
use crate::progress::Progress;
use crate::report::{Report, cpu_s_per_gb, is_client_bound};
use crate::topic::Topic;

/// The surroundings of a run.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) embedded: Option<Embedded>,
    pub(crate) admin: Admin,
    pub(crate) topic: Topic,
    /// The process id of the broker, if it is known.
    pub(crate) broker_pid: Option<u32>,
    /// The addresses of a broker that is not embedded.
    bootstrap: String,
    status: Option<Http>,
    security: ClientSecurity,
}

impl Session {
    /// Starts the broker if the flags say so, connects, and finds or creates the topic.
    pub(crate) async fn open(args: &LoadArgs) -> Result<Session> {
        ensure!(args.in_flight > 0, "--in-flight must be at least 1");
        ensure!(args.record_bytes <= BATCH_BYTES_MAX, "--record-bytes must be at most {BATCH_BYTES_MAX}");
        ensure!(args.batch_bytes <= BATCH_BYTES_MAX, "--batch-bytes must be at most {BATCH_BYTES_MAX}");
        let embedded = args.embedded()?.map(Embedded::start).transpose()?;
        // The generator is pinned after the broker was started, because a child inherits the cores of its parent.
        if let Some(cpu) = args.cpu {
            crate::process::pin_to(&[cpu])?;
        }
        let broker_pid = embedded.as_ref().map(Embedded::pid).or(args.broker_pid);
        let bootstrap = embedded.as_ref().map_or_else(|| args.bootstrap(), |own| own.bootstrap().to_owned());
        let security = args.security.clone();
        let admin = connect(&bootstrap, &security).await?;
        let topic = Topic::open(&admin, args).await?;
        let admin_port = embedded.as_ref().map_or_else(|| args.admin.clone(), |own| own.admin().map(str::to_owned));
        let status = admin_port.map(|address| Http::new(&address).with_security(&security));
        Ok(Session { embedded, admin, topic, broker_pid, bootstrap, status, security })
    }

    /// Returns a new client, with connections of its own.
    pub(crate) async fn connect_client(&self) -> Result<Client> {
        let bootstrap = self.embedded.as_ref().map_or(self.bootstrap.as_str(), Embedded::bootstrap);
        Ok(Client::connect(bootstrap, client_config(&self.security)).await?)
    }

    /// Plans the connections of a load; see [`Topic::workers`].
    pub(crate) fn workers(&self, args: &LoadArgs, is_exclusive: bool) -> Vec<Worker> {
        self.topic.workers(args.connections(self.topic.shards), args.in_flight, is_exclusive)
    }

    /// Returns access to the broker's figures during a load.
    pub(crate) fn broker_probe(&mut self) -> BrokerProbe<'_> {
        BrokerProbe { pid: self.broker_pid, status: self.status.as_mut() }
    }

    /// Kills the embedded broker and starts it again, so that its memory is empty.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        let embedded = self.embedded.as_mut().context("only an embedded broker can be restarted")?;
        embedded.restart(None)?;
        self.broker_pid = Some(embedded.pid());
        self.status = embedded.admin().map(|address| Http::new(address).with_security(&self.security));
        self.admin = connect(embedded.bootstrap(), &self.security).await?;
        self.topic.relocate(&self.admin).await
    }

    /// Deletes a temporary topic, unless the broker is embedded and ends anyway.
    pub(crate) async fn close(self) -> Result<()> {
        if self.embedded.is_none() {
            self.topic.clean_up(&self.admin).await?;
        }
        Ok(())
    }
}

async fn connect(bootstrap: &str, security: &ClientSecurity) -> Result<Admin> {
    Ok(Client::connect(bootstrap, client_config(security)).await?.admin())
}

/// Connects all workers before the clock starts.
pub(crate) async fn connect_workers(workers: Vec<Worker>, security: &ClientSecurity) -> Result<Vec<(Worker, Wire)>> {
    let mut connected = Vec::with_capacity(workers.len());
    for worker in workers {
        let wire = Wire::connect(&worker.address, security).await?;
        connected.push((worker, wire));
    }
    Ok(connected)
}

/// Connects producing workers and gets their producer ids, which can take a disk write, before the clock starts.
pub(crate) async fn connect_producers(
    workers: Vec<Worker>,
    security: &ClientSecurity,
    is_idempotent: bool,
) -> Result<Vec<Producer>> {
    let mut producers = Vec::with_capacity(workers.len());
    for (worker, mut wire) in connect_workers(workers, security).await? {
        let id = if is_idempotent { Some(wire.producer_id().await?) } else { None };
        producers.push(Producer { worker, wire, id });
    }
    Ok(producers)
}

/// Runs `main` on a new runtime on this thread.
pub(crate) fn block_on<T>(main: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = LocalSet::new();
    blocking::block_on(&runtime, tasks.run_until(main))
}

/// Runs all workers to their end and measures the run. The first worker that fails, or a silent broker, ends all of
/// them.
pub(crate) async fn run_workers(
    run: &Rc<Run>,
    mut broker: BrokerProbe<'_>,
    workers: Vec<WorkerTask>,
) -> Result<Option<Cost>> {
    let mut measurement: Option<Measurement> = None;
    let mut tasks = JoinSet::new();
    for worker in workers {
        tasks.spawn_local(worker);
    }
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            ended.context("a worker panicked")??;
        }
        Ok::<(), anyhow::Error>(())
    };
    let measuring = async {
        measure(run, &mut broker, &mut measurement).await?;
        // The workers end the run. This branch returns only errors.
        std::future::pending::<Result<()>>().await
    };
    tokio::select! {
        result = all => result?,
        result = run.watch() => result?,
        result = measuring => result?,
    }
    match measurement {
        Some(measurement) => Ok(Some(measurement.stop(&mut broker).await?)),
        None => Ok(None),
    }
}

/// The parts of a report that are not findings.
#[derive(Debug)]
pub(crate) struct ReportHead<'a> {
    /// `produce`, `consume` or `e2e`.
    pub(crate) bench: &'a str,
    /// Start and end of the measured latency, such as `send to ack`.
    pub(crate) latency_of: &'a str,
    pub(crate) connections: usize,
    /// Records offered each second.
    pub(crate) rate: Option<f64>,
    /// Latencies of acknowledgements, if the main latency measures something else.
    pub(crate) acks: Option<&'a Latencies>,
}

pub(crate) fn report(
    head: &ReportHead<'_>,
    args: &LoadArgs,
    session: &Session,
    result: &RunResult,
    cost: Option<Cost>,
    progress: &Arc<Progress>,
) -> Report {
    let latencies = &result.latencies;
    let share = cost.as_ref().map_or(0.0, |cost| cost.generator_cpu_share);
    let broker_cpu_s = cost.as_ref().and_then(|cost| cost.broker_cpu_s);
    Report {
        bench: head.bench.to_string(),
        records: result.records,
        bytes: result.bytes,
        seconds: rounded(result.seconds, 6),
        records_per_s: rounded(result.records as f64 / result.seconds, 1),
        mb_per_s: rounded(result.bytes as f64 / 1e6 / result.seconds, 3),
        p50_us: latencies.quantile_us(0.5),
        p90_us: latencies.quantile_us(0.9),
        p99_us: latencies.quantile_us(0.99),
        p999_us: latencies.quantile_us(0.999),
        max_us: latencies.max_us(),
        latency_of: head.latency_of.to_string(),
        broker_cpu_s_per_gb: cpu_s_per_gb(broker_cpu_s, result.bytes),
        durability: session.topic.durability.clone(),
        partitions: u32::try_from(session.topic.partitions.len()).unwrap_or(u32::MAX),
        errors: result.errors,
        first_error: result.first_error.clone(),
        record_bytes: args.record_bytes,
        batch_bytes: args.batch_bytes,
        batch_records: args.records_per_batch(),
        connections: head.connections,
        in_flight: args.in_flight,
        shards: session.topic.shards,
        rate: head.rate,
        compression: args.compression.to_string(),
        ack_p50_us: head.acks.map(|acks| acks.quantile_us(0.5)),
        ack_p99_us: head.acks.map(|acks| acks.quantile_us(0.99)),
        broker_cpu_s: broker_cpu_s.map(|cpu_s| rounded(cpu_s, 3)),
        broker_rss_bytes: cost.as_ref().and_then(|cost| cost.broker_rss_bytes),
        broker_device_bytes: cost.as_ref().and_then(|cost| cost.broker_device_bytes),
        storage: cost.and_then(|cost| cost.storage),
        batches_per_request: 1,
        transaction_records: None,
        transactions_per_s: None,
        generator_cpu_share: rounded(share, 3),
        client_bound: is_client_bound(share),
        cancelled: progress.is_cancelled(),
    }
}
