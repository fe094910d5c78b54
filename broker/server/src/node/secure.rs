//! Sets up security at startup: loads or generates the cluster token, and prepares the node's TLS certificate. It also
//! keeps a node that was secured before from starting without a token, so that a forgotten flag cannot expose its data.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ouzel_broker_core::{ListenerProtocol, MetadataImage};

use crate::config::broker::BrokerConfig;
use crate::net::addresses::Addresses;
use crate::net::loopback;
use crate::security::config::{TokenSource, token_link};
use crate::security::keys::{KeySources, generate_token};
use crate::security::maintenance;
use crate::security::node_security::{Security, SecurityMode};
use crate::startup::error::StartError;

/// An address that can only be reached through the default route (RFC 5737). Nothing is sent to it.
const FAR_AWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// Returns the security of a node whose data directory is locked and whose listeners are bound. Blocks.
pub(super) fn start(config: &BrokerConfig, addresses: &Addresses) -> Result<Arc<Security>, StartError> {
    let Some(source) = &config.security.token else {
        let link = token_link(&config.data_dir);
        if link.is_symlink() {
            return Err(StartError::TokenLeftOut { link });
        }
        let exposed = config.exposed_listeners();
        if !exposed.is_empty() {
            tracing::warn!(
                listeners = %exposed.join(","),
                "insecure: anyone who can reach these listeners can read, change and delete all data; secure the node \
                 with --token-file"
            );
        }
        return Ok(Arc::default());
    };
    let token_file = source.path(&config.data_dir);
    if *source == TokenSource::Generated {
        generate_token(&token_file).map_err(|source| StartError::DataDir { path: config.data_dir.clone(), source })?;
    }
    let for_clients =
        addresses.listeners.iter().filter(|listener| listener.endpoint.protocol != ListenerProtocol::Peer);
    let advertised = for_clients.filter_map(|listener| listener.endpoint.host.clone()).collect();
    let sources = KeySources { config: config.security.clone(), token_file, advertised, aliases: aliases(addresses) };
    let keys = sources.load(sources.read_certificates()?)?;
    match config.security.concessions.warning() {
        Some(warning) => tracing::warn!(tokens = ?keys.keyring.tokens(), "{warning}"),
        None => tracing::info!(tokens = ?keys.keyring.tokens(), "TLS, authentication and ACLs are on"),
    }
    maintenance::start(sources, keys, &config.data_dir).map_err(StartError::SecurityThread)
}

/// Returns the usual ways to name this host.
fn aliases(addresses: &Addresses) -> Vec<String> {
    let bound = addresses.listeners.iter().map(|listener| listener.bound.ip());
    let bound = bound.filter_map(|ip| if ip.is_unspecified() { loopback::towards(FAR_AWAY).ok() } else { Some(ip) });
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let names = ["localhost", "127.0.0.1", "::1", &host_name].map(str::to_owned).into_iter();
    let is_legal = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte));
    names.chain(bound.map(|ip| ip.to_string())).filter(is_legal).collect()
}

/// Follows the metadata that a start has read or received. Refuses to start without a token in a secure cluster.
pub(super) fn follow(security: &Security, image: &MetadataImage) -> Result<(), StartError> {
    security.follow(image.access());
    if image.needs_token() && security.mode() == SecurityMode::Open { Err(StartError::TokenMissing) } else { Ok(()) }
}
