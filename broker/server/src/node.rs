//! Starts and stops a broker. This is the entry point for the program that embeds it: the functions here spawn one
//! thread per shard, and block the calling thread while they take all shards through startup or shutdown.
//!
//! Startup goes like this:
//! 1. Check the settings, lock the data directory and probe the host.
//! 2. Bind the ports, load the token, and start the admin server, which can then answer health checks during recovery.
//! 3. Spawn the shards. Shard 0 recovers the metadata and all partitions.
//! 4. Every shard opens its store with a new journal.
//! 5. Shard 0 switches the node to the new journals, and commits `NodeStarted`, which raises the leader epochs. A
//!    cluster member commits that record later, because it needs a majority.
//! 6. Every shard starts serving.
//!
//! If a step fails, the threads exit. The old journals stay valid until the switch, so a failed start loses no data.

mod accept;
mod bucket_owner;
mod damage;
mod declared;
pub(crate) mod identity;
pub(crate) mod lifecycle;
pub(crate) mod liveness;
mod metadata_repair;
mod open_files;
pub(crate) mod recovery;
pub(crate) mod restore;
mod secure;
mod set_aside;
#[cfg(feature = "sim")]
pub(crate) mod simulated;
mod spare_inodes;
mod steps;
pub(crate) mod supervise;
pub(crate) mod survivor;
mod unused_replicas;

use std::any::Any;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use ouzel_runtime::{ExecutorKind, RunConfig, Signals, block_on_thread, probe};
use ouzel_storage::RecoveryProgress;

use crate::api::admin::BrokerHandle;
use crate::config::broker::BrokerConfig;
use crate::config::descriptors::DescriptorBudget;
use crate::config::setup::Exit;
use crate::net::addresses::{Addresses, HttpSockets};
use crate::node::lifecycle::{Control, ShardSenders};
use crate::node::liveness::LivenessProbe;
use crate::node::recovery::RecoverySummary;
use crate::node::spare_inodes::ReleasedInodes;
use crate::node::supervise::StartOutcome;
use crate::security::node_security::{Security, SecurityMode};
use crate::startup::data_dir::DataDir;
use crate::startup::error::{StartError, StopError};
use crate::startup::listeners::{self, BoundSockets};
use crate::startup::privacy;

/// Starts brokers.
#[derive(Debug)]
pub struct Broker;

/// A broker that serves. Dropping it without [`RunningBroker::stop`] ends its threads without closing the log. No
/// acknowledged record is lost then.
#[derive(Debug)]
pub struct RunningBroker {
    shards: Vec<ShardSenders>,
    threads: Vec<ShardThread>,
    handle: BrokerHandle,
    summary: RecoverySummary,
    exits: mpsc::Receiver<Exit>,
    /// Holds the lock.
    _data_dir: DataDir,
    executor: ExecutorKind,
    /// The admin server, which ends after the shards.
    _admin: Option<Box<dyn Any + Send>>,
}

/// A function that starts the admin server on its sockets. The broker calls it before recovery begins, if the settings
/// have an `admin` or `http` address. The broker drops the returned server after the shards have ended.
pub type StartAdmin<A> = fn(HttpSockets, &BrokerConfig, BrokerHandle) -> io::Result<A>;

type ShardThread = JoinHandle<Result<(), StartError>>;

/// Reports the end of a shard when it is dropped, after a panic too.
struct ExitNotifier {
    index: u16,
    exits: mpsc::Sender<Exit>,
}

impl Drop for ExitNotifier {
    fn drop(&mut self) {
        // Nothing receives this after a stop or a failed start.
        let _ = self.exits.send(Exit::ShardEnded(self.index));
    }
}

/// Ends the process when a shard panics, because a broken invariant must not leave the other shards serving.
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

impl Broker {
    /// Starts a broker and returns when it serves. Blocks the calling thread meanwhile. After an error, nothing is left
    /// running.
    pub fn start<A: Any + Send>(config: BrokerConfig, start_admin: StartAdmin<A>) -> Result<RunningBroker, StartError> {
        Self::start_watched(config, start_admin, Arc::default())
    }

    /// Starts a broker as [`Broker::start`] does. `progress` shows the progress of recovery meanwhile.
    fn start_watched<A: Any + Send>(
        mut config: BrokerConfig,
        start_admin: StartAdmin<A>,
        progress: Arc<RecoveryProgress>,
    ) -> Result<RunningBroker, StartError> {
        config.check()?;
        let data_dir = DataDir::lock(&config.data_dir)?;
        privacy::enforce(data_dir.path());
        let inodes = ReleasedInodes::release(data_dir.path());
        let report = probe(data_dir.path(), config.executor)?;
        config.executor = report.executor;
        for warning in &report.warnings {
            tracing::warn!("{warning}");
        }
        let limits = config.size_limits();
        if let Some(remedy) = limits.remedy() {
            tracing::warn!("{limits}; larger ones get MESSAGE_TOO_LARGE: {remedy}");
        }
        let descriptors = descriptor_budget(&config, report.open_files_max)?;
        let BoundSockets { addresses, shards: listeners, http_sockets } = listeners::bind(&config)?;
        let security = secure::start(&config, &addresses)?;
        let handle = BrokerHandle::new(addresses.clone(), Arc::clone(&security), descriptors);
        let admin = (addresses.admin.is_some() || addresses.http.is_some())
            .then(|| start_admin(http_sockets, &config, handle.clone()))
            .transpose()
            .map_err(StartError::Admin)?
            .map(|server| Box::new(server) as Box<dyn Any + Send>);
        let (exit, exits) = mpsc::channel();
        let (shards, threads): (Vec<_>, Vec<_>) =
            spawn_shards(&config, &security, descriptors, &exit)?.into_iter().unzip();
        drop(exit);
        let addresses = Arc::new(addresses);
        match block_on_thread(steps::bring_up(&shards, listeners, &addresses, progress)) {
            Ok(summary) => {
                inodes.take_for(config.shards);
                handle.mark_serving(shards.iter().map(|up| up.handle.clone()).collect());
                let executor = config.executor;
                Ok(RunningBroker {
                    shards,
                    threads,
                    handle,
                    summary,
                    exits,
                    _data_dir: data_dir,
                    executor,
                    _admin: admin,
                })
            }
            Err(error) => {
                // A shard ends when the sender of its control messages is dropped.
                drop(shards);
                threads.into_iter().for_each(|thread| drop(thread.join()));
                Err(error)
            }
        }
    }
}

/// Divides the limit of open files. Warns if it admits fewer connections than the settings do.
fn descriptor_budget(config: &BrokerConfig, open_files_max: u64) -> Result<DescriptorBudget, StartError> {
    let budget = config.descriptor_needs().budget(open_files_max)?;
    let connections = budget.client_connections;
    if connections < config.clients.count_max {
        tracing::warn!(
            open_files_max,
            connections,
            "the open file limit allows fewer connections than connections.max"
        );
    }
    Ok(budget)
}

/// Starts one thread for each shard. Returns once every ring runs.
fn spawn_shards(
    config: &BrokerConfig,
    security: &Arc<Security>,
    descriptors: DescriptorBudget,
    exits: &mpsc::Sender<Exit>,
) -> Result<Vec<(ShardSenders, ShardThread)>, StartError> {
    let mut shards = Vec::with_capacity(usize::from(config.shards));
    for mut setup in config.shard_setups() {
        let index = setup.index.0;
        setup.security = Arc::clone(security);
        setup.exits = Some(exits.clone());
        setup.descriptors = Some(config.descriptor_needs());
        setup.store.segments_open_max = setup.store.segments_open_with(descriptors.segments);
        let run = RunConfig {
            shard: index,
            cpu: config.cpus.get(usize::from(index)).copied(),
            spin_us: config.spin_us,
            executor: config.executor,
            recv_buffer_count: config.recv_buffer_count(),
            recv_buffer_bytes: config.recv_buffer_bytes(),
            ..RunConfig::default()
        };
        let (up, ups) = mpsc::channel();
        let tell = ExitNotifier { index, exits: exits.clone() };
        let thread = std::thread::Builder::new().name(format!("shard-{index}")).spawn(move || {
            let _tell = tell;
            let _abort = AbortOnPanic;
            let result = ouzel_runtime::run(run, |shard| async move {
                let (senders, lifecycle) = lifecycle::begin(shard, setup, drop);
                if up.send(senders).is_ok() {
                    lifecycle.await;
                }
            });
            result.map_err(|source| {
                tracing::error!(shard = index, error = %source, "the shard's I/O ring failed");
                StartError::Shard { shard: index, source }
            })
        });
        let thread = thread.map_err(|source| StartError::Shard { shard: index, source })?;
        let Ok(up) = ups.recv() else {
            // The thread ended before its shard was up. Its result has the reason.
            return Err(match thread.join() {
                Ok(Err(error)) => error,
                _ => StartError::ShardEnded { shard: index },
            });
        };
        shards.push((up, thread));
    }
    Ok(shards)
}

impl RunningBroker {
    /// Returns the addresses that the broker listens on, with the ports that were bound.
    pub fn addresses(&self) -> &Addresses {
        self.handle.addresses()
    }

    /// Returns the executor that the shards run on, after any fallback to epoll.
    pub fn executor(&self) -> ExecutorKind {
        self.executor
    }

    /// Returns whether the node currently enforces authentication and ACLs.
    pub fn security_mode(&self) -> SecurityMode {
        self.handle.security().mode()
    }

    /// Returns the findings of recovery at this start.
    pub fn recovery(&self) -> &RecoverySummary {
        &self.summary
    }

    /// Returns the line that tells scripts that the broker serves.
    pub fn ready_line(&self) -> String {
        let or_dash =
            |address: Option<std::net::SocketAddr>| address.map_or("-".to_owned(), |address| address.to_string());
        let Addresses { native, shards, kafka, admin, http, .. } = self.addresses();
        let peer = self.addresses().peer().map(|peer| format!(" peer={peer}")).unwrap_or_default();
        let http = http.map(|http| format!(" http={http}")).unwrap_or_default();
        format!(
            "ouzel ready kafka={} native={native} admin={} shards={}{peer}{http}",
            or_dash(*kafka),
            or_dash(*admin),
            shards.len()
        )
    }

    /// Returns a check whether every shard still responds. It is meant for a watchdog on a thread of its own, and also
    /// works while the broker stops.
    pub fn liveness(&self) -> LivenessProbe {
        LivenessProbe::new(self.shards.iter().map(|shard| (shard.index, shard.liveness.clone())))
    }

    /// Stops the broker: accepts no new requests, finishes those in flight, closes the logs. Blocks until all threads
    /// have ended. Returns the first failure, but stops all shards.
    pub fn stop(self) -> Result<(), StopError> {
        self.handle.mark_stopping();
        let mut outcome = block_on_thread(steps::shut_down(&self.shards));
        for (ShardSenders { index, .. }, thread) in self.shards.into_iter().zip(self.threads) {
            let ended = match thread.join() {
                Ok(Ok(())) => Ok(()),
                Ok(Err(error)) => Err(StopError::ShardEnded { shard: index, detail: error.to_string() }),
                Err(_) => Err(StopError::ShardEnded { shard: index, detail: "it panicked".to_owned() }),
            };
            outcome = outcome.and(ended);
        }
        outcome
    }

    /// Ends one shard as a failure of its own would. Tests use it to observe the other shards.
    #[doc(hidden)]
    pub fn fail_shard(&self, index: u16) {
        if let Some(shard) = self.shards.get(usize::from(index)) {
            // The shard may have ended already.
            let _ = shard.control.send(Control::Fail);
        }
    }

    /// Waits for SIGINT or SIGTERM, then stops the broker. After a second signal, or if the shutdown takes too long, it
    /// returns immediately and the caller must exit the process, which then counts as a crash. The broker also stops if
    /// a shard exits or the cluster removes the node. `stopping` is called when the shutdown begins.
    pub fn stop_on(mut self, signals: Signals, stopping: impl FnOnce()) -> Result<(), StopError> {
        let small = RunConfig {
            shard: u16::MAX,
            spin_us: 0,
            ring_entries: 8,
            recv_buffer_count: 1,
            executor: self.executor,
            ..RunConfig::default()
        };
        let (_, none) = mpsc::channel();
        let exits = std::mem::replace(&mut self.exits, none);
        let supervised = ouzel_runtime::run(small, |shard| supervise::supervise(shard, signals, exits, stopping, self));
        supervised.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot wait for signals");
            Err(StopError::Forced { why: "cannot wait for signals" })
        })
    }
}

/// Runs a broker until SIGINT or SIGTERM. Calls `recovering` every few seconds until the broker serves, `ready` once it
/// does, to print the ready line, and `stopping` when the stop begins.
///
/// If a signal arrives before the broker serves, returns without waiting for the start. The caller must then end the
/// process, which ends the shards. The disk is in the same state as after a crash, and the next start recovers.
pub fn serve<A: Any + Send>(
    config: BrokerConfig,
    start_admin: StartAdmin<A>,
    mut recovering: impl FnMut(&RecoveryProgress),
    ready: impl FnOnce(&RunningBroker),
    stopping: impl FnOnce(),
) -> Result<(), ServeError> {
    let mut signals = Signals::install().map_err(StartError::Signals)?;
    let progress = Arc::new(RecoveryProgress::default());
    let watched = Arc::clone(&progress);
    let started = supervise::start(
        move || Broker::start_watched(config, start_admin, progress),
        || signals.arrived(),
        || {
            recovery::log_progress(&watched);
            recovering(&watched);
        },
    );
    match started {
        StartOutcome::Ended(broker) => {
            let broker = broker?;
            ready(&broker);
            Ok(broker.stop_on(signals, stopping)?)
        }
        StartOutcome::Signalled(signal) => {
            tracing::info!(?signal, "signal received during startup: aborting");
            stopping();
            Ok(())
        }
    }
}

/// Reason why [`serve`] failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The broker did not start.
    #[error("{0}")]
    Start(#[from] StartError),
    /// The broker did not stop cleanly.
    #[error("{0}")]
    Stop(#[from] StopError),
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn a_start_reports_the_progress_of_recovery() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a temporary directory");
        let memory_bytes_max = 2 * BrokerConfig::MEMORY_BYTES_MIN;
        let journal_bytes_max = 2 * BrokerConfig::JOURNAL_BYTES_MIN;
        let native = SocketAddr::from(([127, 0, 0, 1], 0));
        let plain = BrokerConfig::new(dir.path());
        let config = BrokerConfig { native, shards: 2, memory_bytes_max, journal_bytes_max, ..plain };
        let progress = Arc::new(RecoveryProgress::default());
        let no_admin: StartAdmin<()> = |_, _, _| unreachable!("there is no admin address");
        let first = Broker::start_watched(config.clone(), no_admin, Arc::clone(&progress)).expect("it starts");
        assert_eq!((progress.journals_total(), progress.bytes_max()), (0, 0), "nothing is there to be read");
        first.stop().expect("a clean stop");
        let second = Broker::start_watched(config, no_admin, Arc::clone(&progress)).expect("it starts");
        assert_eq!((progress.journals(), progress.journals_total()), (2, 2));
        assert!(progress.bytes() > second.recovery().bytes, "read once to see what is there, and what counts again");
        assert!(progress.bytes() <= progress.bytes_max());
        second.stop().expect("a clean stop");
    }
}
