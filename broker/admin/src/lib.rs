//! The admin server, which serves metrics, health checks, a JSON API and the web console over HTTP.
//!
//! It has its own port, threads and tokio runtime, so it cannot hold up a shard. It reaches the shards of its node
//! through a [`BrokerHandle`] and only waits for them for a limited time (`shards.rs`). It reaches other nodes through
//! those shards, or as an ordinary client (`remote.rs`). It also produces the records that arrive over HTTP
//! (`producer.rs`) and runs the schema registry (`registry.rs`), but leaves all parsing of schemas and their records to
//! child processes.
//!
//! The same server runs the `http` listener for applications on a further thread, if the node has that listener
//! (`applications.rs`).
//!
//! The server starts listening before recovery begins, so that monitoring sees a starting broker rather than a missing
//! one, and it stops after the shards. To add an endpoint, add a row with its permission to `routes.rs`.
#![forbid(unsafe_code)]

mod access;
mod api_thread;
mod applications;
mod backups;
mod bucket;
mod budget;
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
mod mirrors;
mod missing;
mod moves;
mod open_connections;
mod openapi;
pub mod presets;
mod process;
mod producer;
mod queue_history;
mod queues;
mod quotas;
mod records;
mod redrive;
mod registry;
mod remote;
mod replica_sets;
mod responses;
mod rest_proxy;
pub mod retention_check;
mod routes;
mod security;
mod server;
mod session;
mod shards;
mod shared_call;
mod topic_history;
mod topics;
mod traffic;
mod transactions;
mod usage;
mod verifications;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use ouzel_broker::admin::BrokerHandle;
use ouzel_broker::{BrokerConfig, HttpSockets, ShownSetting};
use ouzel_protocol::NodeId;
use tokio::sync::oneshot;

pub use fetch::fetch_url;
pub use presets::preset;
pub use remote::token_security;
pub use security::PROBE_CLIENT_NAME;
use shards::ShardCalls;
pub use transactions::{UNFINISHED_PHASES, is_unfinished};

/// The parsers of untrusted input, which are only public for `tools/fuzz`.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::records::fuzzing::{filter, search};
    pub use crate::rest_proxy::fuzzing::{ParsedRecord, records, webhook};
}

/// State that all request handlers share.
#[derive(Debug)]
struct Admin {
    broker: BrokerHandle,
    api_runtime: tokio::runtime::Handle,
    /// The runtime of the `http` listener's thread, which only exists if that listener does.
    http_runtime: Option<tokio::runtime::Handle>,
    http_responses: Arc<applications::ResponseCounts>,
    /// Whether the last attempt to catch up with the cluster's metadata has succeeded.
    last_catch_up: shared_call::SharedCall<bool>,
    producer: producer::SharedProducer,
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
    topic_history: topic_history::TopicHistory,
    registry: registry::Registry,
    /// The setting `schema.registry.url`.
    external_registry: Option<String>,
    /// Decodes records for the console.
    decoder: ouzel_schemas::Decoder,
    decoder_turn: Arc<server::Turns>,
    bucket: Option<bucket::Location>,
    backups: backups::Requests,
}

impl Admin {
    /// Starts the time limit for the calls of one request to the shards.
    fn calls(&self) -> ShardCalls<'_> {
        ShardCalls::new(self.broker.shards())
    }

    /// Ends the child processes whenever they have been idle for a while. Never returns.
    async fn end_idle_workers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(limits::WORKER_IDLE_MS)).await;
            self.decoder.end_if_idle().await;
            self.registry.end_idle_worker().await;
        }
    }

    async fn follow_schemas(self: Arc<Self>) {
        self.registry.log.follow(self.http_runtime.is_some()).await;
    }
}

/// The threads of the admin server. Dropping it ends them.
#[derive(Debug)]
pub struct AdminServer {
    /// Ends the thread when it is dropped.
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl AdminServer {
    /// Starts the threads and handles requests on `sockets`, while the broker still starts. Pass this function to
    /// [`ouzel_broker::serve`] or [`ouzel_broker::Broker::start`].
    pub fn start(sockets: HttpSockets, config: &BrokerConfig, broker: BrokerHandle) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listeners = server::adopt(sockets.admin, runtime.handle())?;
        let api_thread = api_thread::ApiThread::start("admin-api")?;
        let http_thread = (!sockets.http.is_empty()).then(|| api_thread::ApiThread::start("http")).transpose()?;
        let admin = Arc::new(Admin {
            api_runtime: api_thread.runtime.clone(),
            http_runtime: http_thread.as_ref().map(|thread| thread.runtime.clone()),
            http_responses: Arc::default(),
            last_catch_up: shared_call::SharedCall::default(),
            producer: producer::SharedProducer::new(config.memory_bytes_max),
            logins: Arc::new(logins::Logins::new(Arc::clone(broker.security()))),
            host_names: config.admin_hosts.iter().chain(&config.security.names).cloned().collect(),
            registry: registry::Registry::new(broker.clone(), config.memory_bytes_max),
            broker,
            node: config.node,
            started: SystemTime::now(),
            has_caught_up: AtomicBool::new(config.cluster.peer.is_none() && config.topics.is_empty()),
            snapshot_cache: metrics::SnapshotCache::default(),
            settings: config.settings.clone(),
            history: history::History::default(),
            lag_history: lag_history::LagHistory::default(),
            topic_history: topic_history::TopicHistory::default(),
            external_registry: config.schema_registry.clone(),
            decoder: ouzel_schemas::Decoder::default(),
            decoder_turn: server::Turns::new(0, 1),
            bucket: bucket::Location::of(config),
            backups: backups::Requests::default(),
        });
        let budget = budget::Budget::new(config.memory_bytes_max);
        if let Some(http_runtime) = &admin.http_runtime {
            let listeners = server::adopt(sockets.http, http_runtime)?;
            http_runtime.spawn(server::serve_http(listeners, Arc::clone(&admin), Arc::clone(&budget)));
        }
        let (end, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name("admin".to_owned()).spawn(move || {
            runtime.spawn(history::record(Arc::clone(&admin)));
            api_thread.runtime.spawn(lag_history::record(Arc::clone(&admin)));
            api_thread.runtime.spawn(topic_history::record(Arc::clone(&admin)));
            api_thread.runtime.spawn(Arc::clone(&admin).end_idle_workers());
            api_thread.runtime.spawn(producer::close_after_rotation(Arc::clone(&admin)));
            admin.http_runtime.as_ref().unwrap_or(&admin.api_runtime).spawn(Arc::clone(&admin).follow_schemas());
            runtime.spawn(server::serve_admin(listeners, admin, budget));
            let _ = runtime.block_on(ended);
            drop(runtime);
            drop(http_thread);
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
