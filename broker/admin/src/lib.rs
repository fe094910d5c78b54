//! The admin server, which serves metrics, health checks, a JSON API and the web console over HTTP.
//!
//! It has its own port, threads and tokio runtime, so it cannot hold up a shard. It reaches the shards of its node
//! through a [`BrokerHandle`] and only waits for them for a limited time (`shards.rs`). It reaches other nodes through
//! those shards, or as an ordinary client (`remote.rs`). Records with schemas are decoded in a child process
//! (`schemas.rs`).
//!
//! The server starts listening before recovery begins, so that monitoring sees a starting broker rather than a missing
//! one, and it stops after the shards. To add an endpoint, add a row with its permission to `routes.rs`.
#![forbid(unsafe_code)]

mod access;
mod api_thread;
mod backups;
mod bucket;
mod changes;
mod cluster;
mod configuration;
mod connections;
mod console;
mod counters;
pub mod durations;
mod fetch;
mod gate;
mod group_settings;
mod group_summaries;
mod groups;
mod guard;
mod health;
mod history;
mod lag_history;
mod limits;
mod log_level;
mod logins;
mod maintenance;
mod metrics;
mod missing;
mod moves;
mod open_connections;
mod openapi;
pub mod presets;
mod process;
mod queues;
mod quotas;
mod records;
mod redrive;
mod remote;
mod replica_sets;
mod responses;
pub mod retention_check;
mod routes;
mod schemas;
mod security;
mod server;
mod session;
mod shards;
mod topics;
mod traffic;
mod transactions;
mod usage;
mod verifications;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::SystemTime;

use ouzel_broker::admin::BrokerHandle;
use ouzel_broker::{BrokerConfig, ShownSetting};
use ouzel_protocol::NodeId;
use tokio::sync::oneshot;

pub use fetch::fetch_url;
pub use presets::preset;
pub use remote::token_security;
pub use schemas::{DecodedPayload, Registry as SchemaRegistry, SCHEMA_DECODER_COMMAND, run_schema_decoder};
pub use security::PROBE_CLIENT_NAME;
use shards::ShardCalls;
pub use transactions::{UNFINISHED_PHASES, is_unfinished};

/// State that all request handlers share.
#[derive(Debug)]
struct Admin {
    broker: BrokerHandle,
    api_runtime: tokio::runtime::Handle,
    node: NodeId,
    logins: Arc<logins::Logins>,
    /// The names of this host in the settings `admin.hosts` and `tls.names`.
    host_names: Vec<String>,
    started: SystemTime,
    /// Set once the node was seen to have caught up with its cluster, and to have its declared topics.
    has_caught_up: AtomicBool,
    snapshot_cache: metrics::SnapshotCache,
    settings: Vec<ShownSetting>,
    history: history::History,
    lag_history: lag_history::LagHistory,
    registry: Option<schemas::Registry>,
    bucket: Option<bucket::Location>,
    backups: backups::Requests,
}

impl Admin {
    /// Starts the time limit for the calls of one request to the shards.
    fn calls(&self) -> ShardCalls<'_> {
        ShardCalls::new(self.broker.shards())
    }

    async fn end_idle_decoder(self: Arc<Self>) {
        if let Some(registry) = &self.registry {
            registry.end_idle_decoder().await;
        }
    }
}

/// The thread of the admin server. Dropping it ends the thread.
#[derive(Debug)]
pub struct AdminServer {
    /// Ends the thread when it is dropped.
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl AdminServer {
    /// Starts the thread and handles requests on `listeners`, while the broker still starts. Pass this function to
    /// [`ouzel_broker::serve`] or [`ouzel_broker::Broker::start`].
    pub fn start(listeners: Vec<TcpListener>, config: &BrokerConfig, broker: BrokerHandle) -> io::Result<Self> {
        listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listeners = {
            let _within = runtime.enter();
            listeners.into_iter().map(tokio::net::TcpListener::from_std).collect::<io::Result<Vec<_>>>()?
        };
        let api_thread = api_thread::ApiThread::start()?;
        let admin = Arc::new(Admin {
            api_runtime: api_thread.runtime.clone(),
            logins: Arc::new(logins::Logins::new(Arc::clone(broker.security()))),
            host_names: config.admin_hosts.iter().chain(&config.security.names).cloned().collect(),
            broker,
            node: config.node,
            started: SystemTime::now(),
            has_caught_up: AtomicBool::new(config.cluster.peer.is_none() && config.topics.is_empty()),
            snapshot_cache: metrics::SnapshotCache::default(),
            settings: config.settings.clone(),
            history: history::History::default(),
            lag_history: lag_history::LagHistory::default(),
            registry: config.schema_registry.as_deref().map(schemas::Registry::new),
            bucket: bucket::Location::of(config),
            backups: backups::Requests::default(),
        });
        let (end, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name("admin".to_owned()).spawn(move || {
            runtime.spawn(history::record(Arc::clone(&admin)));
            api_thread.runtime.spawn(lag_history::record(Arc::clone(&admin)));
            api_thread.runtime.spawn(Arc::clone(&admin).end_idle_decoder());
            runtime.block_on(server::serve(listeners, admin, ended));
            drop(api_thread);
        })?;
        Ok(Self { end: Some(end), thread: Some(thread) })
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the admin server thread panicked");
        }
    }
}
