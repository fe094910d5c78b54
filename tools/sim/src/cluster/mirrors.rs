//! One seed of `--mirrors`: two copiers race to import the same made-up log while faults strike, and the mirror is
//! promoted partway (rules C1 and C2). Producers try to write from the start, and the copiers keep trying to the end.
//!
//! The partition has the usual ledger, which also compares every record and every gap with the [`Source`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::native::{
    Api, ImportManyRequest, ImportManyResponse, ImportRequest, ImportResponse, MirrorChange, MirrorSource,
    ProducePartition, ProduceRequest, ProduceResponse,
};
use ouzel_protocol::{
    BatchBuilder, Codec, Dialect, ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId, patched_prefix,
};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use strum::VariantArray;

use super::clients::{Clients, Load, SharedLedger, check_refusal};
use super::connection::{Connection, encoded};
use super::ledger::{Kind, KnownBounds, Ledger, RecordId};
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, PEER_PORT, Processes, ShardSize};
use super::{admin, events, mover, moves, round};

/// The producer in the ids of the source's records.
const SOURCE_PRODUCER: u32 = 100;
const FAULT_COUNT: usize = 6;
const PAUSE_MS_MAX: u64 = 150;

/// The log that a mirror follows, which grows whenever a copier needs more, and the progress of the promotion.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// The batches by their base offsets, each with its end offset.
    batches: BTreeMap<u64, (u64, Vec<u8>)>,
    records: BTreeMap<u64, RecordId>,
    /// The end of each import that was reported as appended, by the offset at which it began.
    appended: BTreeMap<u64, u64>,
    /// Set when the promotion is first proposed.
    may_be_promoted: bool,
    /// Set when the promotion has been acknowledged.
    is_promoted: bool,
    /// The end of the source's records that have been seen in the mirror.
    copied_end: u64,
    /// The lowest offset at which a producer's record has been seen.
    first_produced: Option<u64>,
}

/// Plays a seed, and returns the hash of its trace.
pub(super) fn play(seed: u64) -> u64 {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let count = rng.random_range(3..=5);
    let size = ShardSize { store: round::draw_store(seed, rng), ..ShardSize::smallest() };
    let mut cluster = Cluster::found_unequal(seed, vec![2; count], vec![size; count]);
    cluster.clients.acknowledges_early.set(round::acknowledges_early(seed));

    let ledger = start_mirror(&mut cluster);
    for producer in 0..2 {
        spawn(&cluster, &ledger, async |clients, _, ledger| copy(clients, ledger).await);
        spawn(&cluster, &ledger, async move |clients, _, ledger| produce(clients, ledger, producer).await);
    }
    spawn(&cluster, &ledger, async |clients, _, ledger| clients.consume(ledger).await);
    let has_mover = rng.random();
    if has_mover {
        mover::start(&cluster, PAUSE_MS_MAX);
    }

    // A move may leave a single replica, and once that is lost, nothing could be checked.
    let faults: Vec<_> = Fault::VARIANTS.iter().copied().filter(|fault| !has_mover || !fault.loses_data()).collect();
    let promotion_step = rng.random_range(2..FAULT_COUNT - 1);
    for step in 0..FAULT_COUNT {
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..600)));
        if step == promotion_step && rng.random() {
            promote_with_stale_node(&mut cluster, rng, &ledger);
        }
        let fault = *faults.choose(rng).expect("there are faults");
        if has_mover {
            moves::fail_at_freeze(&mut cluster, rng, fault);
        } else {
            nemesis::strike(&mut cluster, rng, fault);
        }
        if step == promotion_step && !ledger.borrow().source.may_be_promoted {
            spawn(&cluster, &ledger, promote);
        }
        cluster.world.run_for(Duration::from_millis(rng.random_range(0..1_500)));
        nemesis::heal(&mut cluster, rng);
    }
    cluster.finish()
}

fn start_mirror(cluster: &mut Cluster) -> SharedLedger {
    cluster.settle();
    let nodes = Rc::clone(&cluster.nodes);
    cluster.run("no mirror is created".to_owned(), async move |clients| create(&clients, &nodes).await)
}

/// Promotes the mirror while one node, often its leader, gets no metadata. Random faults rarely line up like that.
fn promote_with_stale_node(cluster: &mut Cluster, rng: &mut SmallRng, ledger: &SharedLedger) {
    let node = if rng.random() { cluster.clients.sent.get().1 } else { rng.random_range(0..cluster.node_count()) };
    cluster.world.cut_port(cluster.machines[node], PEER_PORT);
    spawn(cluster, ledger, promote);
    cluster.world.run_for(Duration::from_millis(rng.random_range(1..800)));
}

fn spawn(
    cluster: &Cluster,
    ledger: &SharedLedger,
    task: impl AsyncFnOnce(&Clients, &Processes, &SharedLedger) + 'static,
) {
    let (nodes, ledger) = (Rc::clone(&cluster.nodes), Rc::clone(ledger));
    cluster.clients.spawn(async move |clients| task(&clients, &nodes, &ledger).await);
}

/// Creates a mirror, and returns the ledger of its second partition, which is not on the shard that has the metadata.
async fn create(clients: &Clients, nodes: &Processes) -> SharedLedger {
    let name = format!("{:?}", Kind::Mirror);
    let topic_id = TopicId(clients.shard.random().max(1));
    let source = MirrorSource { cluster_id: "source".to_owned(), topic_id: TopicId(1) };
    let change = MirrorChange::Create { name: name.clone(), partitions: 2, source };
    admin::change(clients, nodes, Command::alter_mirrors(change, topic_id.0, 0), ErrorCode::None).await;
    let configs = clients.configs(Kind::Mirror).into_iter().map(|(key, value)| (key, Some(value))).collect();
    admin::change(clients, nodes, Command::AlterTopic { name, partitions: None, configs }, ErrorCode::None).await;

    let ledger = Rc::new(RefCell::new(Ledger::new(Kind::Mirror, topic_id, PartitionIndex(1), 3)));
    clients.ledgers.borrow_mut().push(Rc::clone(&ledger));
    ledger
}

async fn promote(clients: &Clients, nodes: &Processes, ledger: &SharedLedger) {
    let change = MirrorChange::Promote { topic_ids: vec![ledger.borrow().topic_id] };
    ledger.borrow_mut().source.may_be_promoted = true;
    admin::change(clients, nodes, Command::alter_mirrors(change, 1, 0), ErrorCode::None).await;
    ledger.borrow_mut().source.is_promoted = true;
}

/// Imports the source until the seed ends, like a copier that nobody has told about the promotion.
async fn copy(clients: &Clients, ledger: &SharedLedger) {
    let mut connection = Connection::new(&clients.shard, clients.node_count);
    let mut end = 0;
    while !clients.is_ending.get() {
        let floor = ledger.borrow().floor;
        let (request, request_end) = next_import(clients, &mut ledger.borrow_mut(), end, clients.draw(4) as usize);
        clients.sent.update(|(count, _)| (count + 1, connection.node));
        let Some(response) = import(&mut connection, ledger, request.clone()).await else {
            connection.move_on().await;
            continue;
        };
        connection.misses = 0;
        note_import(&mut ledger.borrow_mut(), floor, &request, request_end, response);

        // A real copier proves the history before it continues from an unexpected end (rule C5). That can only fail
        // once producers may have written, so from then on this one keeps trying at its old position.
        if !response.is_appended && !ledger.borrow().source.may_be_promoted {
            end = response.log_end.0;
            continue;
        }
        if response.is_appended {
            end = request_end;
        }
        clients.pause(if clients.draw(3) == 0 { 1 } else { PAUSE_MS_MAX }).await;
    }
}

/// Returns an import of the `count` batches that follow `end`, and the offset at which they end.
fn next_import(clients: &Clients, ledger: &mut Ledger, end: u64, count: usize) -> (ImportRequest, u64) {
    // The ledger's highest log start serves as the source's. It stays within the records that were copied.
    if clients.draw(10) == 0 {
        ledger.log_start_max = ledger.log_start_max.max(ledger.source.copied_end.saturating_sub(clients.draw(60)));
    }
    while ledger.source.batches.range(end..).count() < count {
        ledger.source.grow(clients);
    }

    let batches = ledger.source.batches.range(end..).take(count).map(|(_, batch)| batch);
    let request = ImportRequest {
        topic_id: ledger.topic_id,
        partition: ledger.partition,
        previous_end: Offset(end),
        log_start: Offset(ledger.log_start_max),
        batches: batches.clone().flat_map(|(_, bytes)| bytes).copied().collect(),
    };
    (request, batches.last().map_or(end, |(batch_end, _)| *batch_end))
}

/// Sends an import the way the real copier does. Returns `None` without a response, and after an error.
async fn import(connection: &mut Connection, ledger: &SharedLedger, import: ImportRequest) -> Option<ImportResponse> {
    let request = ImportManyRequest { imports: vec![import] };
    let body = connection.call(Api::ImportMany, &[encoded(|out| request.encode(out))]).await.pop()?;
    let result = ImportManyResponse::decode(&body).expect("an import response").results.remove(0);
    match result.error {
        ErrorCode::None => {}
        ErrorCode::PolicyViolation => {
            assert!(ledger.borrow().source.may_be_promoted, "a mirror rejects an import: {}", result.message);
            events::count("import rejected after the promotion", 1);
        }
        error => check_refusal(error),
    }
    result.response
}

/// Checks the response to an import, and notes the records and the bounds that it promises.
fn note_import(ledger: &mut Ledger, floor: KnownBounds, request: &ImportRequest, end: u64, response: ImportResponse) {
    let (from, log_end) = (request.previous_end.0, response.log_end.0);
    assert!(log_end >= floor.end, "an import finds the log end at {log_end}, but it was at {}", floor.end);
    ledger.floor.end = ledger.floor.end.max(log_end);
    if !response.is_appended {
        return events::count("import at the wrong end", 1);
    }

    assert_eq!(log_end, end, "an import from offset {from} has succeeded with another end than its own");
    if from < end {
        let earlier = ledger.source.appended.range(..end).next_back();
        assert!(earlier.is_none_or(|(_, to)| *to <= from), "the imports {earlier:?} and {:?} overlap", (from, end));
        ledger.source.appended.insert(from, end);
    }
    let records: Vec<_> = ledger.source.records.range(from..end).map(|(offset, id)| (*offset, *id)).collect();
    records.into_iter().for_each(|(offset, id)| ledger.note(offset, id));
    ledger.floor.log_start = ledger.floor.log_start.max(request.log_start.0);
    events::count(if ledger.source.is_promoted { "import appended late" } else { "import appended" }, 1);
}

/// Sends one batch until the topic accepts it, and then carries on as an ordinary producer.
async fn produce(clients: &Clients, ledger: &SharedLedger, producer: u32) {
    let mut connection = Connection::new(&clients.shard, clients.node_count);
    let Ledger { topic_id, partition, .. } = *ledger.borrow();
    let (sequence, batch) = ledger.borrow_mut().next_batch(producer, 1, 100, clients.shard.wall_ms());
    let partitions = vec![ProducePartition { topic_id, partition, batch: batch.into() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions };
    let offset = loop {
        let was_promoted = ledger.borrow().source.is_promoted;
        if let Some(body) = connection.call(Api::Produce, &[encoded(|out| request.encode(out))]).await.pop() {
            let result = ProduceResponse::decode(&body).expect("a produce response").partitions[0];
            match result.error {
                ErrorCode::None => break result.base_offset.0,
                ErrorCode::TopicIsMirror => {
                    assert!(!was_promoted, "a write after the promotion is rejected for good");
                    events::count("write to a mirror rejected", 1);
                }
                error => check_refusal(error),
            }
        }
        connection.move_on().await;
    };
    ledger.borrow_mut().note(offset, (producer, sequence));
    clients.produce(ledger, producer, Load::Random { pause_ms_max: 2 * PAUSE_MS_MAX, large_every: 20 }).await;
}

impl Source {
    /// Checks that a record of the mirror is the source's at that offset, or else a producer's after the promotion.
    pub(super) fn note(&mut self, offset: u64, id: RecordId) {
        if id.0 == SOURCE_PRODUCER {
            assert_eq!(self.records.get(&offset), Some(&id), "the source has another record at offset {offset}");
            self.copied_end = self.copied_end.max(offset + 1);
        } else {
            assert!(self.may_be_promoted, "a producer has written to a mirror at offset {offset}");
            self.first_produced = Some(self.first_produced.map_or(offset, |first| first.min(offset)));
        }
        assert!(self.copied_end <= self.imported_end(), "an import has appended after a producer's record");
    }

    /// Checks that the source has the same gap. Producers leave none.
    pub(super) fn check_gap(&self, from: u64, end: u64) {
        assert!(from == end || (from < end && end <= self.imported_end()), "offset {end} comes instead of {from}");
        assert_eq!(self.records.range(from..end).next(), None, "the mirror is missing a record of the source");
    }

    /// Returns the offset at which the producers took over, as far as we know.
    pub(super) fn imported_end(&self) -> u64 {
        self.first_produced.unwrap_or(u64::MAX)
    }

    /// Adds a batch, sometimes after a gap. A few gaps are so wide that they need several placeholder batches.
    fn grow(&mut self, clients: &Clients) {
        let gap = match clients.draw(40) {
            0 => clients.draw(1 << 33),
            1..12 => clients.draw(20),
            _ => 0,
        };
        let base = self.batches.last_key_value().map_or(0, |(_, (end, _))| *end) + gap;
        let end = base + 1 + clients.draw(3);

        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        for offset in base..end {
            let sequence = self.records.len() as u32;
            let id = [SOURCE_PRODUCER.to_le_bytes(), sequence.to_le_bytes()].concat();
            builder.push(clients.shard.wall_ms(), None, Some(&id.repeat(1 + clients.draw(150) as usize)), &[]);
            self.records.insert(offset, (SOURCE_PRODUCER, sequence));
        }
        let mut batch = builder.build().expect("the batch is small");
        let prefix = patched_prefix(&parse_header(&batch).expect("a batch has a header"), Offset(base), LeaderEpoch(0));
        batch[..prefix.len()].copy_from_slice(&prefix);
        self.batches.insert(base, (end, batch));
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::mutation::Mutation;

    use super::*;

    /// This is why a promotion needs no barrier in Raft, and random seeds almost never get here.
    #[test]
    fn a_leader_that_missed_the_promotion_imports_nothing_after_a_producers_record() {
        let _log = tracing::subscriber::set_default(events::subscriber(false));
        Mutation::LenientImport.assert_caught_by(|| {
            let mut cluster = Cluster::found_unequal(1, vec![2; 3], vec![ShardSize::smallest(); 3]);
            let ledger = start_mirror(&mut cluster);
            cluster.settle();
            let Ledger { topic_id, partition, .. } = *ledger.borrow();
            let image = |cluster: &Cluster, node| cluster.nodes.of(node).shards()[1].image();
            let set = image(&cluster, 0).partition(topic_id, partition).unwrap().set.unwrap();
            let leader = (0..3).find(|node| cluster.led(*node).contains(&set)).unwrap();
            // Node 0 leads the metadata.
            let stale = if leader == 1 { 2 } else { 1 };
            let behind = 3 - leader - stale;

            // Only the stale node gets the producer's record, so only it can succeed the leader.
            cluster.world.cut_port(cluster.machines[stale], PEER_PORT);
            cluster.world.cut_port(cluster.machines[behind], PEER_PORT + 1);
            spawn(&cluster, &ledger, async move |clients, nodes, ledger| {
                promote(clients, &nodes.only(0), ledger).await;
                clients.produce_patiently(ledger, 0, leader).await;
            });
            cluster.expect(Cluster::waiting_client);
            cluster.world.kill(cluster.machines[leader]);
            cluster.world.heal_links();
            cluster.world.cut_port(cluster.machines[stale], PEER_PORT);

            spawn(&cluster, &ledger, async move |clients, _, ledger| {
                let mut connection = Connection::to(&clients.shard, 3, stale);
                let (request, _) = next_import(clients, &mut ledger.borrow_mut(), 0, 3);
                while import(&mut connection, ledger, request.clone()).await.is_none() {
                    clients.pause(20).await;
                }
            });
            cluster.expect(Cluster::waiting_client);
            assert!(image(&cluster, stale).topic(topic_id).unwrap().is_mirror());

            cluster.world.heal_links();
            cluster.start(leader);
            cluster.finish();
        });
    }
}
