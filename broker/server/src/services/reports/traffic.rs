//! The traffic of a shard: in total, by client, and by topic with the sizes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ouzel_protocol::native::Field;
use ouzel_runtime::HistogramCounts;

use super::queries::encode;
use crate::connection::connections::Connections;
use crate::peers::reports::{ClientTraffic, ClientsReport, RequestsReport, TopicPart, join_report};
use crate::services::reports::snapshots::{Steps, topic_totals};
use crate::shard::state::ShardState;
use crate::shard::status;

/// Clients in the report of one shard.
const CLIENT_COUNT_MAX: usize = 100;

pub(super) fn of_shard(state: &ShardState) -> Bytes {
    let metrics = state.metrics.snapshot();
    let mut produce = HistogramCounts::default();
    let produce_apis = metrics.apis.iter().filter(|(kind, ..)| kind.name().eq_ignore_ascii_case("produce"));
    produce_apis.for_each(|(.., times)| produce.merge(times));

    let report = RequestsReport {
        uptime_ms: status::uptime_ms(state),
        received_bytes: metrics.protocols.iter().map(|protocol| protocol.received_bytes).sum(),
        sent_bytes: metrics.protocols.iter().map(|protocol| protocol.sent_bytes).sum(),
        requests: metrics.apis.iter().map(|(_, count, _)| count).sum(),
        connections: state.metrics.open_connection_count(),
        produce_buckets: produce.cumulative().collect(),
        produce_count: produce.count(),
    };
    encode(&report).into()
}

pub(super) async fn of_clients(state: &ShardState, connections: &Connections) -> Bytes {
    let steps = Steps::new(state);
    let now = state.shard.now();
    let mut sums: BTreeMap<_, [u64; 3]> = BTreeMap::new();
    for connection in connections.all() {
        steps.step().await;
        let client = (connection.gate.authorizer().client_id.clone(), connection.peer.ip());
        let [count, bytes_in, bytes_out] = sums.entry(client).or_default();
        *count += 1;
        *bytes_in += connection.received.get().recent(now);
        *bytes_out += connection.responses.sent.get().recent(now);
    }

    let mut busiest = BTreeSet::new();
    for (client, sum @ [_, bytes_in, bytes_out]) in sums {
        steps.step().await;
        busiest.insert((bytes_in + bytes_out, client, sum));
        if busiest.len() > CLIENT_COUNT_MAX {
            busiest.pop_first();
        }
    }

    let clients =
        busiest.into_iter().map(|(_, (client_id, host), [connections, recent_bytes_in, recent_bytes_out])| {
            ClientTraffic { client_id, host: host.to_string(), connections, recent_bytes_in, recent_bytes_out }
        });
    encode(&ClientsReport { clients: clients.collect() }).into()
}

/// Returns a [`TopicsReport`](crate::peers::reports::TopicsReport).
pub(super) async fn of_topics(state: &ShardState) -> Bytes {
    let steps = Steps::new(state);
    let now = state.shard.now();
    let mut rows = Vec::new();
    let mut count = 0_usize;
    for topic in state.topics.image().topics() {
        let totals = topic_totals(state, topic, &steps).await;
        let traffic = state.metrics.traffic(topic.topic_id);
        let part = TopicPart {
            topic_id: topic.topic_id,
            partitions: totals.led_partitions,
            records: totals.led_records,
            bytes: totals.led_bytes,
            recent_bytes_in: traffic.bytes_in.recent(now),
            recent_records_in: traffic.records_in.recent(now),
            recent_bytes_out: traffic.bytes_out.recent(now),
        };
        if part.partitions + part.recent_bytes_in + part.recent_bytes_out > 0 {
            part.write(&mut rows);
            count += 1;
        }
    }
    join_report(&encode(&count), &[rows])
}
