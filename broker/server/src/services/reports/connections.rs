//! A shard's client connections: one by one for this node, and summed by client for the whole cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use ouzel_protocol::peer::Caller;

use super::reporter::Reporter;
use super::steps::Steps;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::GetClientsReport;
use crate::peers::encoded::Encoded;
use crate::peers::reports::{ClientTraffic, ClientsReport};

/// The number of clients that one shard reports.
const CLIENT_COUNT_MAX: usize = 100;

/// Asks a shard for up to `count_max` of its connections.
pub(crate) struct GetConnectionsSnapshot {
    pub(crate) count_max: usize,
}

impl ShardCall for GetConnectionsSnapshot {
    type Output = ConnectionsSnapshot;
    const QUEUE: Queue = Queue::Requests;
}

/// The summary of one connection.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct ConnectionSnapshot {
    pub shard: u16,
    pub peer: SocketAddr,
    pub protocol: &'static str,
    /// The name that the client gave itself, once it has sent one.
    pub client: Option<String>,
    pub age_ms: u64,
    pub requests_in_flight: usize,
}

/// The connections of one shard.
#[derive(Clone, Debug, Default)]
pub struct ConnectionsSnapshot {
    /// The first connections.
    pub connections: Vec<ConnectionSnapshot>,
    /// The number of connections that are not listed.
    pub left_out: usize,
}

impl Reporter {
    pub(super) async fn connections_snapshot(
        self: Rc<Self>,
        call: GetConnectionsSnapshot,
        _: Caller,
    ) -> ConnectionsSnapshot {
        let state = &self.state;
        let now = state.shard.now();
        let steps = Steps::new(state);
        let all = self.connections.all();
        let left_out = all.len().saturating_sub(call.count_max);

        let mut connections = Vec::with_capacity(all.len() - left_out);
        for connection in all.into_iter().take(call.count_max) {
            steps.step().await;
            let age = now.saturating_duration_since(connection.opened);
            connections.push(ConnectionSnapshot {
                shard: state.index.0,
                peer: connection.peer,
                protocol: connection.protocol.into(),
                client: connection.client.get().cloned(),
                age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
                requests_in_flight: connection.request_in_flight_count(),
            });
        }
        ConnectionsSnapshot { connections, left_out }
    }

    pub(super) async fn clients_report(
        self: Rc<Self>,
        _: GetClientsReport,
        _: Caller,
    ) -> CallResult<Encoded<ClientsReport>> {
        let steps = Steps::new(&self.state);
        let now = self.state.shard.now();
        let mut clients: BTreeMap<_, ClientTraffic> = BTreeMap::new();
        for connection in self.connections.all() {
            steps.step().await;
            let client = (connection.gate.authorizer().client_id.clone(), connection.peer.ip());
            let traffic = clients.entry(client).or_default();
            traffic.connections += 1;
            traffic.recent_bytes_in += connection.received.get().recent(now);
            traffic.recent_bytes_out += connection.responses.sent.get().recent(now);
        }

        let mut busiest = BTreeMap::new();
        for ((client_id, host), traffic) in clients {
            steps.step().await;
            busiest.insert((traffic.recent_bytes_in + traffic.recent_bytes_out, client_id, host), traffic);
            if busiest.len() > CLIENT_COUNT_MAX {
                busiest.pop_first();
            }
        }

        let mut report = ClientsReport { clients: Vec::new() };
        for ((_, client_id, host), traffic) in busiest {
            report.clients.push(ClientTraffic { client_id, host: host.to_string(), ..traffic });
        }
        Ok(Encoded::new(report))
    }
}
