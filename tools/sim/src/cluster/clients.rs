//! Idempotent producers that retry for ever, and consumers. Each is a task on the machine of the clients, and works on
//! one partition.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::{Api, ProducePartition, ProduceRequest, ProduceResponse};
use ouzel_protocol::{Durability, ErrorCode};
use ouzel_runtime::{Instant, Shard};

use super::connection::{Connection, encoded};
use super::ledger::{Kind, KnownBounds, Ledger, RecordId, ids_of};
use super::{admin, events, tiers};

pub(super) type SharedLedger = Rc<RefCell<Ledger>>;

/// The load of a producer.
#[derive(Clone, Copy)]
pub(super) enum Load {
    /// Bursts of batches of any size, with pauses of up to `pause_ms_max`. One batch of `large_every` may be large.
    Random { pause_ms_max: u64, large_every: u64 },
    /// Batches of one size at a fixed rate.
    Steady { bytes: usize, every: Duration },
}

/// The state that all clients share.
pub(super) struct Clients {
    pub(super) shard: Shard,
    pub(super) node_count: usize,
    has_bucket: bool,
    pub(super) ledgers: RefCell<Vec<SharedLedger>>,
    /// Set if new topics get the durability level `replicated`. The nemesis then never crashes a majority.
    pub(super) acknowledges_early: Cell<bool>,
    /// Set when each producer should send one last batch.
    pub(super) is_ending: Cell<bool>,
    /// Tasks that have not ended.
    pub(super) busy: Cell<usize>,
    /// Produce requests with new batches so far, and the node that gets the last one.
    pub(super) sent: Cell<(u64, usize)>,
    /// Until this time, resets may make a deposed leader show an old high watermark in a fetch (rule G22).
    pub(super) deceived_until: Cell<Instant>,
}

/// A batch that is not acknowledged.
struct PendingBatch {
    sequence: u32,
    records: u32,
    request: Vec<u8>,
}

impl Clients {
    pub(super) fn new(shard: Shard, node_count: usize, has_bucket: bool) -> Rc<Self> {
        let ledgers = Default::default();
        let is_ending = Default::default();
        let busy = Default::default();
        let sent = Default::default();
        let deceived_until = Cell::new(shard.now());
        let acknowledges_early = Cell::new(false);
        Rc::new(Self {
            shard,
            node_count,
            has_bucket,
            ledgers,
            acknowledges_early,
            is_ending,
            busy,
            sent,
            deceived_until,
        })
    }

    /// Starts a task that must end once the cluster is whole and `is_ending` is set.
    pub(super) fn spawn(self: &Rc<Self>, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let clients = Rc::clone(self);
        self.busy.update(|busy| busy + 1);
        self.shard.spawn(async move {
            task(Rc::clone(&clients)).await;
            clients.busy.update(|busy| busy - 1);
        });
    }

    /// Returns the settings of a new topic in this cluster.
    pub(super) fn configs(&self, kind: Kind) -> Vec<(String, String)> {
        let mut configs = if self.has_bucket { tiers::configs(kind) } else { admin::configs(kind) };
        if self.acknowledges_early.get() {
            configs.push(("ouzel.durability".to_owned(), "replicated".to_owned()));
        }
        configs
    }

    /// Draws a number below `end`.
    pub(super) fn draw(&self, end: u64) -> u64 {
        self.shard.random() as u64 % end
    }

    pub(super) async fn pause(&self, ms_max: u64) {
        self.shard.sleep(Duration::from_micros(self.draw(ms_max * 1_000))).await;
    }

    pub(super) async fn produce(&self, ledger: &SharedLedger, producer: u32, load: Load) {
        let mut connection = Connection::new(&self.shard, self.node_count);
        let mut due = self.shard.now();
        let mut burst = if matches!(load, Load::Random { .. }) { 3 } else { 1 };
        loop {
            let is_last = self.is_ending.get();
            let pending = (0..burst).map(|_| self.next_batch(&mut ledger.borrow_mut(), producer, load)).collect();
            self.sent.update(|(count, _)| (count + 1, connection.node));
            deliver(&mut connection, ledger, producer, pending).await;
            if is_last || ledger.borrow().is_void {
                return;
            }
            match load {
                Load::Random { pause_ms_max, .. } => {
                    burst = 1 + self.draw(3);
                    self.pause(if self.draw(3) == 0 { 1 } else { pause_ms_max }).await;
                }
                Load::Steady { every, .. } => {
                    due += every;
                    self.shard.sleep_until(due).await;
                }
            }
        }
    }

    /// Sends one batch to a node and waits for the response. Retries until it is acknowledged. Returns the first error.
    pub(super) async fn produce_patiently(&self, ledger: &SharedLedger, producer: u32, node: usize) -> ErrorCode {
        let mut connection = Connection::to(&self.shard, self.node_count, node);
        self.produce_one(&mut connection, ledger, producer, 100).await.expect("the node responds")
    }

    /// Sends some of the next three batches, each given by its index and the pause after it. Then sends all until they
    /// are acknowledged. Returns the errors of the first attempts.
    #[cfg(test)]
    pub(super) async fn overtake(
        &self,
        ledger: &SharedLedger,
        node: usize,
        order: &[(usize, Duration)],
    ) -> Vec<ErrorCode> {
        let mut connection = Connection::to(&self.shard, self.node_count, node);
        let load = Load::Steady { bytes: 100, every: Duration::ZERO };
        let batches = [(); 3].map(|()| self.next_batch(&mut ledger.borrow_mut(), 0, load));
        let mut errors = Vec::new();
        for (index, pause) in order {
            let response = connection.call(Api::Produce, std::slice::from_ref(&batches[*index].request)).await.pop();
            let response = response.expect("the node responds");
            errors.push(ProduceResponse::decode(&response).expect("a produce response").partitions[0].error);
            self.shard.sleep(*pause).await;
        }
        deliver(&mut connection, ledger, 0, batches.into()).await;
        errors
    }

    /// Sends one batch until it is acknowledged. Returns the error of the first attempt, if that had a response.
    pub(super) async fn produce_one(
        &self,
        connection: &mut Connection,
        ledger: &SharedLedger,
        producer: u32,
        bytes: usize,
    ) -> Option<ErrorCode> {
        let batch = self.next_batch(&mut ledger.borrow_mut(), producer, Load::Steady { bytes, every: Duration::ZERO });
        let response = connection.call(Api::Produce, std::slice::from_ref(&batch.request)).await.pop();
        deliver(connection, ledger, producer, [batch].into()).await;
        Some(ProduceResponse::decode(&response?).expect("a produce response").partitions[0].error)
    }

    /// Sends one batch to each of several partitions of one replica set, in one request. Retries until all are
    /// acknowledged.
    pub(super) async fn produce_widely(&self, connection: &mut Connection, ledgers: &[SharedLedger], bytes: usize) {
        let next = |ledger: &SharedLedger| {
            let mut ledger = ledger.borrow_mut();
            let (sequence, batch) = ledger.next_batch(0, 1, bytes, self.shard.wall_ms());
            (sequence, ProducePartition { topic_id: ledger.topic_id, partition: ledger.partition, batch: batch.into() })
        };
        let (sequences, partitions): (Vec<_>, _) = ledgers.iter().map(next).unzip();
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions };
        let request = [encoded(|out| request.encode(out))];
        connection.misses = 0;
        let results = loop {
            let response = connection.call(Api::Produce, &request).await.pop();
            let results = response.map(|body| ProduceResponse::decode(&body).expect("a produce response").partitions);
            results.iter().flatten().filter(|result| !result.error.is_none()).for_each(|one| check_refusal(one.error));
            match results.filter(|results| results.iter().all(|result| result.error.is_none())) {
                Some(results) => break results,
                None => connection.move_on().await,
            }
        };
        for ((ledger, sequence), result) in ledgers.iter().zip(sequences).zip(results) {
            ledger.borrow_mut().note(result.base_offset.0, (0, sequence));
        }
    }

    fn next_batch(&self, ledger: &mut Ledger, producer: u32, load: Load) -> PendingBatch {
        let bytes = match load {
            Load::Random { large_every, .. } => {
                self.draw(if self.draw(large_every) == 0 { 24_000 } else { 1_500 }) as usize
            }
            Load::Steady { bytes, .. } => bytes,
        };
        let records = 1 + self.draw(3) as u32;
        let (sequence, batch) = ledger.next_batch(producer, records, bytes, self.shard.wall_ms());
        let partition =
            ProducePartition { topic_id: ledger.topic_id, partition: ledger.partition, batch: batch.into() };
        let request = ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions: vec![partition] };
        PendingBatch { sequence, records, request: encoded(|out| request.encode(out)) }
    }

    /// Reads a partition at one node, from its start to its end. Returns the records and that end.
    pub(super) async fn read_whole(&self, connection: &mut Connection, ledger: &SharedLedger) -> (Vec<RecordId>, u64) {
        let mut records = Vec::new();
        let mut offset = 0;
        loop {
            match connection.fetch(ledger, offset, 50).await {
                Some(result) if matches!(result.error, ErrorCode::None | ErrorCode::OffsetOutOfRange) => {
                    let bytes = result.records.concat();
                    ledger.borrow_mut().note_range(KnownBounds::default(), result.log_start.0, result.high_watermark.0);
                    offset = ledger.borrow_mut().note_read(offset, &bytes).max(result.log_start.0);
                    records.extend(ids_of(&bytes));
                    if offset == result.high_watermark.0 {
                        return (records, offset);
                    }
                }
                refused => {
                    refused.inspect(|result| check_refusal(result.error));
                    self.pause(20).await;
                }
            }
        }
    }

    /// Follows a partition, and sometimes goes back. Some consumers read at followers.
    pub(super) async fn consume(&self, ledger: &SharedLedger) {
        let mut connection = Connection::new(&self.shard, self.node_count);
        connection.reads_at_followers = self.draw(5) == 0;
        let mut offset = 0;
        while !self.is_ending.get() {
            let may_be_old = connection.reads_at_followers || self.shard.now() < self.deceived_until.get();
            let floor = if may_be_old { KnownBounds::default() } else { ledger.borrow().floor };
            match connection.fetch(ledger, offset, 200).await {
                _ if ledger.borrow().is_void => return,
                Some(result) if matches!(result.error, ErrorCode::None | ErrorCode::OffsetOutOfRange) => {
                    events::count("fetch checked", 1);
                    assert!(offset <= result.high_watermark.0, "a node denies offset {offset}, which was read");
                    ledger.borrow_mut().note_range(floor, result.log_start.0, result.high_watermark.0);
                    offset = ledger.borrow_mut().note_read(offset, &result.records.concat()).max(result.log_start.0);
                    offset = if self.draw(8) == 0 { self.draw(offset + 1) } else { offset };
                    connection.misses = 0;
                    self.pause(300).await;
                }
                refused => {
                    refused.inspect(|result| check_refusal(result.error));
                    connection.move_on().await;
                }
            }
        }
    }
}

/// Sends batches until all are acknowledged.
async fn deliver(
    connection: &mut Connection,
    ledger: &SharedLedger,
    producer: u32,
    mut pending: VecDeque<PendingBatch>,
) {
    let floor = ledger.borrow().floor;
    connection.misses = 0;
    loop {
        let requests: Vec<_> = pending.iter().map(|batch| batch.request.clone()).collect();
        let responses = connection.call(Api::Produce, &requests).await;
        if ledger.borrow().is_void {
            return;
        }
        for response in responses {
            let result = ProduceResponse::decode(&response).expect("a produce response").partitions[0];
            if !result.error.is_none() {
                check_refusal(result.error);
                break;
            }
            let PendingBatch { sequence, records, .. } = pending.pop_front().expect("each response has a request");
            let mut ledger = ledger.borrow_mut();
            let offset = result.base_offset.0;
            let node = connection.node;
            tracing::debug!(kind = ?ledger.kind, producer, sequence, offset, node, "batch acknowledged");
            (0..records).for_each(|at| ledger.note(offset + u64::from(at), (producer, sequence + at)));
            ledger.note_leader(floor, node, result.leader_epoch.0);
            if result.durability == Durability::Replicated {
                events::count(events::EARLY_ACK, 1);
            }
        }
        if pending.is_empty() {
            return;
        }
        connection.move_on().await;
    }
}

pub(super) fn check_refusal(error: ErrorCode) {
    let is_passing = error.is_retriable() || error == ErrorCode::UnknownTopicId;
    let is_final = matches!(error, ErrorCode::OutOfOrderSequence | ErrorCode::CorruptMessage);
    assert!(is_passing && !is_final, "a client was refused with {error:?}");
}
