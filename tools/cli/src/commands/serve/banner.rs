//! The startup banner, which tells an operator what is running and where to reach it. It belongs to the log on stderr,
//! so that stdout keeps only the ready line for scripts.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use ouzel_broker::admin::SecurityMode;
use ouzel_broker::{BoundListener, ListenerProtocol, RunningBroker};
use ouzel_client::Address;
use ouzel_protocol::NodeId;
use ouzel_protocol::units::counted;
use ouzel_runtime::ExecutorKind;
use tracing::Level;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Prints the banner, or logs the same facts as one event if the output is for a program. `has_concessions` says
/// whether Kafka's settings have relaxed the node's security.
pub(super) fn print(broker: &RunningBroker, node: NodeId, data_dir: &Path, has_concessions: bool, json: bool) {
    if !tracing::enabled!(Level::INFO) {
        return;
    }

    let listeners = &broker.addresses().listeners;
    let of = |protocol| listeners.iter().filter(move |listener| listener.endpoint.protocol == protocol);
    let addresses = |protocol| of(protocol).map(describe).collect::<Vec<_>>().join(", ");
    let kafka = addresses(ListenerProtocol::Kafka);
    let native = addresses(ListenerProtocol::Native);
    let peer = addresses(ListenerProtocol::Peer);

    let mode = broker.security_mode();
    let console = of(ListenerProtocol::Admin).next().map(|admin| url(admin, mode) + "/").unwrap_or_default();
    let http = of(ListenerProtocol::Http).next().map(|http| url(http, mode));
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).display().to_string();
    let shards = broker.addresses().shards.len();
    let io = io_interface(broker.executor());
    if json {
        tracing::info!(
            version = VERSION,
            node = node.0,
            shards,
            io,
            kafka,
            native,
            peer,
            console,
            schema_registry = http.as_deref(),
            data_dir,
            "started"
        );
        return;
    }

    let build = if cfg!(debug_assertions) { "unoptimized, so do not use it for benchmarks" } else { "" };
    let rows = [
        ("Kafka clients", kafka.as_str()),
        ("Native clients", &native),
        ("HTTP producers", http.as_deref().unwrap_or_default()),
        ("Schema registry", http.as_deref().unwrap_or_default()),
        ("Other nodes", &peer),
        ("Console", &console),
        ("Data directory", &data_dir),
        ("Security", security(mode, has_concessions)),
        ("Build", build),
    ];
    let mut text = format!("\n  ouzel {VERSION}, node {node}, {} on {io}\n\n", counted(shards, "shard"));
    for (label, value) in rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(text, "  {label:<16}{value}");
    }
    // If stderr is closed, there is no place to report that.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Returns the address that a listener is bound to, and the advertised one if that differs.
fn describe(listener: &BoundListener) -> String {
    let bound = listener.bound.to_string();
    match advertised(listener) {
        Some(address) if address != bound => format!("{bound} (advertised as {address})"),
        _ => bound,
    }
}

fn advertised(listener: &BoundListener) -> Option<String> {
    Some(Address::new(listener.endpoint.host.as_deref()?, listener.endpoint.port).to_string())
}

/// Returns the URL of an HTTP listener. The advertised name is only sure to work if the port listens everywhere.
fn url(listener: &BoundListener, mode: SecurityMode) -> String {
    let address = if listener.bound.ip().is_unspecified() {
        advertised(listener).unwrap_or_else(|| format!("127.0.0.1:{}", listener.bound.port()))
    } else {
        listener.bound.to_string()
    };
    let scheme = if mode == SecurityMode::Open { "http" } else { "https" };
    format!("{scheme}://{address}")
}

fn io_interface(executor: ExecutorKind) -> &'static str {
    match executor {
        ExecutorKind::Own | ExecutorKind::IoUring => "io_uring",
        ExecutorKind::Epoll => "epoll",
        ExecutorKind::Glommio => "io_uring (glommio)",
    }
}

fn security(mode: SecurityMode, has_concessions: bool) -> &'static str {
    match mode {
        SecurityMode::Open => "off",
        SecurityMode::Permissive => "available, but not enforced yet; see `ouzel security status`",
        SecurityMode::Enforcing if has_concessions => {
            "not secure, because of Kafka settings; see `ouzel security status`"
        }
        SecurityMode::Enforcing => "enforced",
    }
}
