//! A shard's request metrics: counts and latencies for each API, the time that a produce request spends in each stage,
//! bytes transferred, hops to other shards, and rejected batches. Only this shard updates them, so they are plain cells
//! rather than atomics, and the admin server reads snapshots.
//!
//! To keep the overhead low, latencies are mostly computed from timestamps that request handling takes anyway. The only
//! extra clock reads are one per write of responses, one per Kafka request and one per fetched partition.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use ouzel_protocol::kafka::ApiKey;
use ouzel_protocol::native::Api;
use ouzel_protocol::{Durability, ErrorCode, TopicId, counters};
use ouzel_runtime::{Histogram, HistogramCounts, Instant};
use strum::{IntoStaticStr, VariantArray};

use crate::requests::partition_requests::{AppendOutcome, AppendTimes};
use crate::requests::wire_protocol::{RequestKind, WireProtocol};
use crate::shard::meter::Meter;

/// The stages of an acknowledgement, in order. Together they take as long as the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Stage {
    /// From the header of the request to its last byte.
    Receive,
    /// Until the owner began to handle the batch, on the connection's shard.
    Queue,
    /// The same for a batch that was sent to another shard.
    Hop,
    /// Until the batch had its position in the log.
    Append,
    /// Until the batch reached its durability level: the journal was written and, at level `disk`, synced.
    Commit,
    /// Until the kernel accepted the response.
    Reply,
}

#[derive(Debug, Default)]
struct ApiMetrics {
    taken: Cell<u64>,
    responded: Histogram,
}

/// The counters and histograms of one shard.
#[derive(Debug)]
pub(crate) struct Metrics {
    native: [ApiMetrics; Api::ALL.len()],
    kafka: [ApiMetrics; ApiKey::ALL.len()],
    stages: [Histogram; Stage::VARIANTS.len()],
    protocols: [Cell<ProtocolMetrics>; WireProtocol::VARIANTS.len()],
    hops: Cell<u64>,
    coalesced: Cell<u64>,
    early_acks: Cell<u64>,
    connections_refused: Cell<u64>,
    slow_connections_closed: Cell<u64>,
    /// Batches that were not acknowledged, by error code.
    refused: RefCell<BTreeMap<u16, u64>>,
    /// The traffic of each topic. When a topic is deleted, its entry is removed.
    topics: RefCell<BTreeMap<TopicId, TopicTraffic>>,
    /// Sums over the topics without metric series of their own: bytes of batches, records, and bytes read.
    others: [MonotonicSum; 3],
}

/// The batches of a topic that a shard has accepted as a leader, and the bytes of its records in responses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TopicTraffic {
    pub(crate) bytes_in: Meter,
    pub(crate) records_in: Meter,
    pub(crate) bytes_out: Meter,
}

/// A counter for a sum of other counters, some of which end. It never falls. The sum is known only when it is read. If
/// a counter ended since the last reading, the increase since then is too low, by up to the value of that counter.
#[derive(Debug, Default)]
struct MonotonicSum {
    sum: Cell<u64>,
    counted: Cell<u64>,
}

impl MonotonicSum {
    fn count(&self, sum: u64) -> u64 {
        add(&self.counted, sum.saturating_sub(self.sum.replace(sum)));
        self.counted.get()
    }
}

fn add(cell: &Cell<u64>, more: u64) {
    cell.set(cell.get() + more);
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            native: std::array::from_fn(|_| ApiMetrics::default()),
            kafka: std::array::from_fn(|_| ApiMetrics::default()),
            stages: std::array::from_fn(|_| Histogram::default()),
            protocols: Default::default(),
            hops: Cell::new(0),
            coalesced: Cell::new(0),
            early_acks: Cell::new(0),
            connections_refused: Cell::new(0),
            slow_connections_closed: Cell::new(0),
            refused: RefCell::default(),
            topics: RefCell::default(),
            others: std::array::from_fn(|_| MonotonicSum::default()),
        }
    }
}

impl Metrics {
    fn api_metrics(&self, kind: RequestKind) -> Option<&ApiMetrics> {
        match kind {
            RequestKind::Native(api) => self.native.get(Api::ALL.iter().position(|known| *known == api)?),
            RequestKind::Kafka(key) => self.kafka.get(ApiKey::ALL.binary_search(&key).ok()?),
        }
    }

    fn count(&self, protocol: WireProtocol, change: impl FnOnce(&mut ProtocolMetrics)) {
        let counters = &self.protocols[protocol as usize];
        let mut counted = counters.get();
        change(&mut counted);
        counters.set(counted);
    }

    /// Counts a request. Call it once the API key is parsed.
    pub(crate) fn taken(&self, kind: RequestKind) {
        if let Some(api_metrics) = self.api_metrics(kind) {
            add(&api_metrics.taken, 1);
        }
    }

    pub(crate) fn received(&self, protocol: WireProtocol, bytes: usize) {
        self.count(protocol, |counted| counted.received_bytes += bytes as u64);
    }

    pub(crate) fn sent(&self, protocol: WireProtocol, bytes: usize) {
        self.count(protocol, |counted| counted.sent_bytes += bytes as u64);
    }

    /// Counts a request whose response the kernel has accepted, and measures its duration.
    pub(crate) fn responded(&self, kind: RequestKind, started: Instant, committed: Option<Instant>, now: Instant) {
        if let Some(api_metrics) = self.api_metrics(kind) {
            api_metrics.responded.time(started, now);
        }
        if let Some(committed) = committed {
            self.stage(Stage::Reply, committed, now);
        }
    }

    fn stage(&self, stage: Stage, from: Instant, to: Instant) {
        self.stages[stage as usize].time(from, to);
    }

    /// Counts the refused batches of a produce request, and measures the stages of the slowest batch. Call it when each
    /// batch is acknowledged or refused. Returns the time at which the slowest reached its durability level, `None` if
    /// every batch was refused.
    pub(crate) fn produced<'a>(
        &self,
        (started, received): (Instant, Instant),
        has_hopped: bool,
        outcomes: impl Iterator<Item = &'a AppendOutcome>,
    ) -> Option<Instant> {
        let mut slowest: Option<AppendTimes> = None;
        for outcome in outcomes {
            add(&self.early_acks, u64::from(outcome.durability == Durability::Replicated));
            if !outcome.error.is_none() {
                self.refused(outcome.error);
            } else if slowest.is_none_or(|times| times.committed < outcome.times.committed) {
                slowest = Some(outcome.times);
            }
        }
        let AppendTimes { taken, appended, committed } = slowest?;
        self.stage(Stage::Receive, started, received);
        self.stage(if has_hopped { Stage::Hop } else { Stage::Queue }, received, taken);
        self.stage(Stage::Append, taken, appended);
        self.stage(Stage::Commit, appended, committed);
        Some(committed)
    }

    fn refused(&self, error: ErrorCode) {
        *self.refused.borrow_mut().entry(error as u16).or_default() += 1;
    }

    /// Counts a message to another shard, for a produce or a fetch request.
    pub(crate) fn hopped(&self) {
        add(&self.hops, 1);
    }

    /// Counts a produce request after which its socket was left unread for the rest of a millisecond.
    pub(crate) fn coalesced(&self) {
        add(&self.coalesced, 1);
    }

    /// Counts the bytes of a topic's records in a response.
    pub(crate) fn read(&self, topic_id: TopicId, bytes: usize, now: impl FnOnce() -> Instant) {
        if bytes > 0 {
            let mut topics = self.topics.borrow_mut();
            let traffic = topics.entry(topic_id).or_default();
            traffic.bytes_out = traffic.bytes_out.plus(bytes as u64, now());
        }
    }

    /// Counts a batch that this shard has accepted as the leader.
    pub(crate) fn appended(&self, topic_id: TopicId, bytes: usize, record_count: u32, now: Instant) {
        let mut topics = self.topics.borrow_mut();
        let traffic = topics.entry(topic_id).or_default();
        traffic.bytes_in = traffic.bytes_in.plus(bytes as u64, now);
        traffic.records_in = traffic.records_in.plus(record_count.into(), now);
    }

    pub(crate) fn traffic(&self, topic_id: TopicId) -> TopicTraffic {
        self.topics.borrow().get(&topic_id).copied().unwrap_or_default()
    }

    /// Takes the current sums over the topics without metric series of their own, and returns the counters for them.
    /// The sums may fall, because topics are deleted. The returned counters never do.
    pub(crate) fn others(&self, sums: [u64; 3]) -> [u64; 3] {
        let mut counted = sums;
        counted.iter_mut().zip(&self.others).for_each(|(sum, carried)| *sum = carried.count(*sum));
        counted
    }

    /// Drops the counters of a deleted topic.
    pub(crate) fn forget_topic(&self, topic_id: TopicId) {
        self.topics.borrow_mut().remove(&topic_id);
    }

    pub(crate) fn connection_opened(&self, protocol: WireProtocol) {
        self.count(protocol, |counted| {
            counted.opened += 1;
            counted.open += 1;
        });
    }

    pub(crate) fn connection_closed(&self, protocol: WireProtocol) {
        self.count(protocol, |counted| counted.open -= 1);
    }

    pub(crate) fn open_connection_count(&self) -> u64 {
        self.protocols.iter().map(|protocol| protocol.get().open).sum()
    }

    pub(crate) fn connection_refused(&self) {
        add(&self.connections_refused, 1);
    }

    pub(crate) fn slow_connection_closed(&self) {
        add(&self.slow_connections_closed, 1);
    }

    pub(crate) fn refused_connection_count(&self) -> u64 {
        self.connections_refused.get()
    }

    fn by_api(&self) -> impl Iterator<Item = (RequestKind, &ApiMetrics)> {
        let native = Api::ALL.iter().map(|api| RequestKind::Native(*api)).zip(&self.native);
        native.chain(ApiKey::ALL.iter().map(|key| RequestKind::Kafka(*key)).zip(&self.kafka))
    }

    /// Returns the requests since the start by API. An API that both protocols have is one counter.
    pub(crate) fn request_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (kind, api_metrics) in self.by_api().filter(|(_, api_metrics)| api_metrics.taken.get() > 0) {
            let name = format!("{}{}", counters::REQUESTS_PREFIX, kind.name().to_ascii_lowercase());
            *counts.entry(name).or_default() += api_metrics.taken.get();
        }
        counts
    }

    /// Returns a copy of all counters except those by topic.
    pub(crate) fn snapshot(&self) -> MetricsSnapshot {
        let kind = self.by_api().filter(|(_, api_metrics)| api_metrics.taken.get() > 0);
        MetricsSnapshot {
            apis: kind
                .map(|(kind, api_metrics)| (kind, api_metrics.taken.get(), api_metrics.responded.counts()))
                .collect(),
            stages: self.stages.each_ref().map(Histogram::counts),
            protocols: self.protocols.each_ref().map(Cell::get),
            hops: self.hops.get(),
            coalesced: self.coalesced.get(),
            early_acks: self.early_acks.get(),
            connections_refused: self.connections_refused.get(),
            slow_connections_closed: self.slow_connections_closed.get(),
            refused: self.refused.borrow().iter().map(|(error, count)| (*error, *count)).collect(),
        }
    }
}

/// A copy of a shard's counters.
#[derive(Clone, Debug, Default)]
pub struct MetricsSnapshot {
    /// The APIs that were used: requests received, and the durations of those with a response.
    pub apis: Vec<(RequestKind, u64, HistogramCounts)>,
    /// The durations of the stages, in the order of [`Stage::VARIANTS`].
    pub stages: [HistogramCounts; Stage::VARIANTS.len()],
    /// The counters of the protocols, in the order of [`WireProtocol::VARIANTS`].
    pub protocols: [ProtocolMetrics; WireProtocol::VARIANTS.len()],
    /// Parts of produce and fetch requests that were sent to another shard.
    pub hops: u64,
    /// Produce requests after which their socket was left unread for the rest of a millisecond.
    pub coalesced: u64,
    /// Batches that were acknowledged before they were committed, at the durability level `replicated`.
    pub early_acks: u64,
    /// Connections that were closed because of a limit on their number.
    pub connections_refused: u64,
    /// Connections that were closed because they were too slow while others waited for their memory.
    pub slow_connections_closed: u64,
    /// Batches that were not acknowledged, by error code.
    pub refused: Vec<(u16, u64)>,
}

/// The counters of one protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProtocolMetrics {
    /// Bytes of requests.
    pub received_bytes: u64,
    /// Bytes of responses.
    pub sent_bytes: u64,
    /// Connections since the start.
    pub opened: u64,
    /// Connections that are open now.
    pub open: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_both_protocols_are_one_counter() {
        let metrics = Metrics::default();
        for kind in Api::ALL.iter().map(|api| RequestKind::Native(*api)).chain([RequestKind::Native(Api::Produce)]) {
            metrics.taken(kind);
        }
        ApiKey::ALL.iter().for_each(|key| metrics.taken(RequestKind::Kafka(*key)));
        let counted = metrics.request_counts();
        assert_eq!(counted.get("requests.produce"), Some(&3));
        assert_eq!((counted.get("requests.hello"), counted.get("requests.createtopics")), (Some(&1), Some(&1)));
        let apis = metrics.snapshot().apis;
        assert_eq!(apis.len(), Api::ALL.len() + ApiKey::ALL.len());
        assert!(apis.iter().all(|(kind, taken, _)| *taken == 1 || *kind == RequestKind::Native(Api::Produce)));
    }

    #[test]
    fn the_read_counter_of_a_deleted_topic_is_removed() {
        let metrics = Metrics::default();
        for (topic, bytes) in [(1, 10), (2, 20), (1, 5)] {
            metrics.read(TopicId(topic), bytes, || Instant::from_nanos(0));
        }
        let totals = || [1, 2].map(|topic| metrics.traffic(TopicId(topic)).bytes_out.total);
        assert_eq!(totals(), [15, 20]);
        metrics.forget_topic(TopicId(2));
        assert_eq!(totals(), [15, 0]);
    }

    #[test]
    fn a_sum_never_falls_when_topics_are_removed() {
        let metrics = Metrics::default();
        assert_eq!(metrics.others([10, 1, 0]), [10, 1, 0]);
        assert_eq!(metrics.others([30, 3, 5]), [30, 3, 5]);
        assert_eq!(metrics.others([12, 0, 5]), [30, 3, 5]);
        assert_eq!(metrics.others([13, 2, 6]), [31, 5, 6]);
    }

    #[test]
    fn the_stages_of_an_acknowledgement_are_those_of_its_slowest_batch_and_add_up() {
        let metrics = Metrics::default();
        let at = Instant::from_nanos;
        let outcome = |taken, appended, committed| AppendOutcome {
            times: AppendTimes { taken: at(taken), appended: at(appended), committed: at(committed) },
            ..AppendOutcome::refused(ErrorCode::None, at(0))
        };
        let outcomes = [
            outcome(300, 600, 2000),
            outcome(400, 700, 5000),
            AppendOutcome::refused(ErrorCode::MessageTooLarge, at(9000)),
        ];
        let committed = metrics.produced((at(100), at(200)), true, outcomes.iter());
        assert_eq!(committed, Some(at(5000)));
        metrics.responded(RequestKind::Native(Api::Produce), at(100), committed, at(5500));
        let MetricsSnapshot { stages, refused, apis, .. } = metrics.snapshot();
        assert_eq!(stages.each_ref().map(|stage| stage.sum), [100, 0, 200, 300, 4300, 500]);
        assert_eq!(refused, [(ErrorCode::MessageTooLarge as u16, 1)]);
        assert!(apis.is_empty(), "an api shows once it was asked for");
        let nothing = [AppendOutcome::refused(ErrorCode::MessageTooLarge, at(0))];
        assert_eq!(metrics.produced((at(0), at(0)), false, nothing.iter()), None);
    }
}
