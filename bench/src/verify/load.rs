//! The load of a verification run: producers with many batches in flight, and one consumer that watches. Their tasks
//! enter all results into the ledger, and never send a batch again. On tokio.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use ouzel_protocol::native::{
    Api, FetchPartition, FetchRequest, FetchResponse, FrameHeader, ProducePartition, ProduceRequest, ProduceResponse,
};
use ouzel_protocol::{
    BatchBuilder, Codec, CorrelationId, DecodeLimits, DecodedBatch, Dialect, ErrorCode, IsolationLevel, LeaderEpoch,
    Offset, Record, batches,
};
use ouzel_toolkit::wire::{FrameReader, FrameWriter, Wire};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::content::{Identity, batch_shape};
use super::layout::Layout;
use super::ledger::{BatchKey, Ledger, Violation};

/// Number of concurrent producers.
pub(super) const PRODUCERS: u32 = 4;
/// Requests in flight on one connection.
const IN_FLIGHT_MAX: usize = 24;
/// Largest number of partitions in one produce request.
const REQUEST_PARTITIONS_MAX: usize = 3;
/// One request in `ACKS_NONE_EVERY` has acks 0, and one in `ACKS_LEADER_EVERY` has acks 1.
const ACKS_NONE_EVERY: u32 = 40;
const ACKS_LEADER_EVERY: u32 = 8;
const PRODUCE_TIMEOUT_MS: u32 = 30_000;
/// Settings of the watching consumer's fetches.
const FETCH_WAIT_MS: u32 = 100;
const FETCH_BYTES: u32 = 4 * 1024 * 1024;
const FETCH_PARTITION_BYTES: u32 = 512 * 1024;
/// Time limit for the tasks to notice that the broker is gone.
const END_WAIT: Duration = Duration::from_secs(20);

/// The state that all tasks of a load share.
#[derive(Debug)]
struct Shared {
    ledger: Arc<Mutex<Ledger>>,
    layout: Layout,
    seed: u64,
    /// Whether every request has a response. A broker that refuses a request with acks 0 can only close the connection.
    needs_responses: bool,
    /// Bytes that may still be sent in this round. Batches that are being built may make it negative.
    bytes_left: AtomicI64,
    /// Set before the broker is killed or stopped. From then on, a lost connection is expected.
    ending: AtomicBool,
    /// Set before the power of the disk is cut. From then on, the broker may report failed storage.
    disk_dying: AtomicBool,
    failure: Mutex<Option<anyhow::Error>>,
}

/// A load that runs until the broker is gone.
#[derive(Debug)]
pub(super) struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Starts the producers and the consumer, which starts at the offsets `starts` of the partitions. Must be called
    /// within a runtime. `seed` is the seed of this round, and `content_seed` that of the whole run. A load for a
    /// scenario with faults must set `needs_responses`.
    pub(super) fn start(
        ledger: Arc<Mutex<Ledger>>,
        layout: Layout,
        (seed, content_seed): (u64, u64),
        bytes_max: u64,
        starts: Vec<Offset>,
        needs_responses: bool,
    ) -> Load {
        let shared = Arc::new(Shared {
            ledger,
            layout,
            seed: content_seed,
            needs_responses,
            bytes_left: AtomicI64::new(i64::try_from(bytes_max).unwrap_or(i64::MAX)),
            ending: AtomicBool::new(false),
            disk_dying: AtomicBool::new(false),
            failure: Mutex::new(None),
        });
        let mut tasks = JoinSet::new();
        for producer in 0..PRODUCERS {
            let producer = Producer::new(shared.clone(), producer, seed.wrapping_add(u64::from(producer)));
            tasks.spawn(producer.run());
        }
        let watching = shared.clone();
        tasks.spawn(async move { watching.note(watch(&watching, starts).await) });
        Load { shared, tasks }
    }

    /// Returns whether the load has already found a fault, so that waiting for the kill is pointless.
    pub(super) fn has_failed(&self) -> bool {
        self.shared.failure.lock().is_some()
    }

    /// Returns the fault that the load has found. Only the first call returns it.
    pub(super) fn failure(&self) -> Option<anyhow::Error> {
        self.shared.failure.lock().take()
    }

    /// Tells the tasks that the broker will soon end. They continue until it is gone.
    pub(super) fn ending(&self) {
        self.shared.ending.store(true, Ordering::SeqCst);
    }

    /// Tells the tasks that the broker's disk will soon lose its power.
    pub(super) fn disk_dying(&self) {
        self.shared.disk_dying.store(true, Ordering::SeqCst);
    }

    /// Waits until every task has seen the end of its connection, so that no response is missed. Returns the first
    /// fault that the tasks have found.
    pub(super) async fn join(mut self) -> Result<()> {
        let all = async { while self.tasks.join_next().await.is_some() {} };
        tokio::time::timeout(END_WAIT, all).await.context("a connection did not notice that the broker is gone")?;
        self.failure().map_or(Ok(()), Err)
    }
}

impl Shared {
    fn is_ending(&self) -> bool {
        self.ending.load(Ordering::SeqCst)
    }

    /// Keeps the first failure. A fault of the ledger always counts. A lost connection counts only while none is
    /// expected.
    fn note(&self, result: Result<()>) {
        let Err(error) = result else { return };
        if error.is::<Violation>() || !self.is_ending() {
            self.failure.lock().get_or_insert(error);
        }
    }
}

/// The partitions of one produce request: the index of the partition, and the key of the batch in the ledger.
type Keys = Vec<(usize, BatchKey)>;
/// The requests in flight on one connection, by correlation id.
type PendingRequests = Arc<Mutex<HashMap<u64, Keys>>>;

/// An open connection of a producer.
struct ProducerConnection {
    writer: FrameWriter,
    pending: PendingRequests,
    permits: Arc<Semaphore>,
    correlation_next: u64,
}

/// A producer that sends batches of every shape to every partition. Producers with an even number use the public port,
/// where any shard may respond. The others use the port of the shard that owns the partition.
struct Producer {
    shared: Arc<Shared>,
    number: u32,
    rng: SmallRng,
    lines: HashMap<String, ProducerConnection>,
    readers: JoinSet<()>,
    value: Vec<u8>,
}

impl Producer {
    fn new(shared: Arc<Shared>, number: u32, seed: u64) -> Producer {
        let rng = SmallRng::seed_from_u64(seed);
        Producer { shared, number, rng, lines: HashMap::new(), readers: JoinSet::new(), value: Vec::new() }
    }

    /// Sends batches until the broker is gone. The readers then read its last responses.
    async fn run(mut self) {
        let mut result = Ok(());
        while result.is_ok() && self.shared.bytes_left.load(Ordering::Relaxed) > 0 {
            result = self.send_one().await;
        }
        self.shared.note(result);
        // Dropping the write halves would end the connections, so they are kept until the broker closes them.
        while self.readers.join_next().await.is_some() {}
    }

    async fn send_one(&mut self) -> Result<()> {
        let partition_indexes = self.pick_partitions();
        let address = self.address(partition_indexes[0]);
        if !self.lines.contains_key(&address) {
            self.open(&address).await?;
        }
        let wants_none = self.rng.random_ratio(1, ACKS_NONE_EVERY) && !self.shared.needs_responses;
        let acks = if wants_none {
            0
        } else if self.rng.random_ratio(1, ACKS_LEADER_EVERY) {
            1
        } else {
            -1
        };
        let permits = self.lines[&address].permits.clone();
        // The reader returns the permit with the response. Without a response, it is returned here.
        let permit = permits.acquire_owned().await?;
        let (partitions, keys) = self.build(&partition_indexes)?;
        let request = ProduceRequest { acks, timeout_ms: PRODUCE_TIMEOUT_MS, timings: false, partitions };
        let line = self.lines.get_mut(&address).context("the line was opened above")?;
        let correlation = CorrelationId(line.correlation_next);
        line.correlation_next += 1;
        if acks != 0 {
            line.pending.lock().insert(correlation.0, keys);
            permit.forget();
        }
        let parts = request.encode_parts(correlation);
        let sent_bytes: usize = parts.iter().map(Bytes::len).sum();
        self.shared.bytes_left.fetch_sub(sent_bytes as i64, Ordering::Relaxed);
        line.writer.send(parts).await
    }

    /// Chooses one to three different partitions that share an address.
    fn pick_partitions(&mut self) -> Vec<usize> {
        let count = self.shared.layout.partitions.len();
        let mut picked = vec![self.rng.random_range(0..count)];
        for _ in 1..self.rng.random_range(1..=REQUEST_PARTITIONS_MAX) {
            let other = self.rng.random_range(0..count);
            if !picked.contains(&other) && self.address(other) == self.address(picked[0]) {
                picked.push(other);
            }
        }
        picked
    }

    fn address(&self, partition_index: usize) -> String {
        let layout = &self.shared.layout;
        if self.number.is_multiple_of(2) {
            layout.bootstrap.clone()
        } else {
            layout.partitions[partition_index].address.clone()
        }
    }

    async fn open(&mut self, address: &str) -> Result<()> {
        let Wire { reader, writer, .. } = Wire::connect(address, &self.shared.layout.security).await?;
        let line = ProducerConnection {
            writer,
            pending: PendingRequests::default(),
            permits: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            // Not 0, so that the response to the Hello cannot be mistaken for another one.
            correlation_next: 1000,
        };
        let shared = self.shared.clone();
        let pending = line.pending.clone();
        let permits = line.permits.clone();
        self.readers.spawn(async move {
            let result = read_responses(&shared, reader, &pending, &permits).await;
            shared.note(result);
            // Wakes a sender that waits for a permit.
            permits.close();
        });
        self.lines.insert(address.to_owned(), line);
        Ok(())
    }

    /// Builds one batch for each partition and enters it into the ledger.
    fn build(&mut self, partition_indexes: &[usize]) -> Result<(Vec<ProducePartition>, Keys)> {
        let mut partitions = Vec::new();
        let mut keys = Vec::new();
        for &partition_index in partition_indexes {
            let (size, record_count) = batch_shape(&mut self.rng);
            let dialect = if self.rng.random() { Dialect::Kafka2 } else { Dialect::Native };
            let codec = [Codec::None, Codec::None, Codec::Lz4, Codec::Zstd, Codec::Snappy, Codec::Gzip]
                [self.rng.random_range(0..6)];
            let (key, first) = self.shared.ledger.lock().sending(self.number, partition_index, size, record_count);
            let mut builder = BatchBuilder::new(dialect, codec, None);
            for at in 0..record_count {
                let identity = Identity { sequence: first.sequence + u64::from(at), ..first };
                identity.value_into(self.shared.seed, size, &mut self.value);
                let key = identity.key();
                builder.push(
                    identity.timestamp(),
                    key.as_ref().map(|key| key.as_slice()),
                    Some(&self.value),
                    identity.headers(),
                );
            }
            let batch = Bytes::from(builder.build()?);
            let target = &self.shared.layout.partitions[partition_index];
            partitions.push(ProducePartition { topic_id: target.topic_id, partition: target.partition, batch });
            keys.push((partition_index, key));
        }
        Ok((partitions, keys))
    }
}

/// Enters every response of one connection into the ledger, until the broker closes the connection.
async fn read_responses(
    shared: &Shared,
    mut reader: FrameReader,
    pending: &PendingRequests,
    permits: &Semaphore,
) -> Result<()> {
    while let Some((header, body)) = reader.next().await? {
        let Some(keys) = pending.lock().remove(&header.correlation.0) else {
            bail!("the broker sent an unexpected or duplicate response: {header:?}");
        };
        permits.add_permits(1);
        enter_response(shared, &header, &body, keys)?;
    }
    bail!("the broker closed a connection under load")
}

fn enter_response(shared: &Shared, header: &FrameHeader, body: &[u8], keys: Keys) -> Result<()> {
    if !header.error.is_none() {
        for (_, key) in keys {
            refuse(shared, key, header.error)?;
        }
        return Ok(());
    }
    let response = ProduceResponse::decode(body)?;
    let arrived_at = Instant::now();
    let mut ledger = shared.ledger.lock();
    for (partition_index, key) in keys {
        let target = &shared.layout.partitions[partition_index];
        let mut results = response
            .partitions
            .iter()
            .filter(|result| (result.topic_id, result.partition) == (target.topic_id, target.partition));
        let result =
            results.next().ok_or_else(|| anyhow!("a produce response leaves out partition {}", target.partition))?;
        if result.error.is_none() {
            ledger.acked(key, result.base_offset, result.leader_epoch, result.durability, arrived_at)?;
        } else {
            drop(ledger);
            refuse(shared, key, result.error)?;
            ledger = shared.ledger.lock();
        }
    }
    Ok(())
}

/// Handles a refusal. The broker may refuse because of missing space, a timeout or its shutdown. Any other refusal of a
/// valid batch is a fault.
fn refuse(shared: &Shared, key: BatchKey, error: ErrorCode) -> Result<()> {
    let is_allowed = match error {
        ErrorCode::Overloaded
        | ErrorCode::RequestTimedOut
        | ErrorCode::DiskFull
        | ErrorCode::ShuttingDown
        | ErrorCode::ShardUnavailable => true,
        ErrorCode::StorageError => shared.disk_dying.load(Ordering::SeqCst),
        _ => false,
    };
    ensure!(is_allowed, Violation(format!("the broker refused a valid batch: {} ({error})", error.name())));
    shared.ledger.lock().refused(key, error);
    Ok(())
}

/// Reads all partitions through the public port and enters the records into the ledger. They must never change
/// (docs/rules.md J10).
async fn watch(shared: &Shared, mut positions: Vec<Offset>) -> Result<()> {
    let mut wire = Wire::connect(&shared.layout.bootstrap, &shared.layout.security).await?;
    // Continues until the connection breaks, even after the disk has died: records that are read then must not change
    // either.
    loop {
        let partitions = shared.layout.partitions.iter().zip(&positions).map(|(target, &offset)| FetchPartition {
            topic_id: target.topic_id,
            partition: target.partition,
            offset,
            max_bytes: FETCH_PARTITION_BYTES,
        });
        let request = FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            partitions: partitions.collect(),
            isolation: IsolationLevel::ReadUncommitted,
        };
        let response = FetchResponse::decode(wire.call(Api::Fetch, |out| request.encode(out)).await?)?;
        for (partition_index, result) in response.partitions.iter().enumerate() {
            if !result.error.is_none() {
                bail!("fetch from {} refused: {}", shared.layout.partitions[partition_index].name, result.error);
            }
            let position = &mut positions[partition_index];
            for_each_record(&result.records, |epoch, record| {
                if record.offset < *position {
                    return Ok(());
                }
                *position = record.offset.next();
                shared.ledger.lock().observed(partition_index, epoch, record)
            })?;
        }
    }
}

/// Calls `visit` with every record of the complete batches in `pieces`, and with the leader epoch of its batch.
pub(super) fn for_each_record(
    pieces: &[Bytes],
    mut visit: impl FnMut(LeaderEpoch, &Record<'_>) -> Result<(), Violation>,
) -> Result<()> {
    let unsound = |error| Violation(format!("the broker served an invalid batch: {error}"));
    for piece in pieces {
        for batch in batches(piece) {
            let (header, bytes) = batch.map_err(unsound)?;
            let decoded = DecodedBatch::decode(bytes, &DecodeLimits::default()).map_err(unsound)?;
            for record in decoded.records() {
                visit(header.leader_epoch, &record.map_err(unsound)?)?;
            }
        }
    }
    Ok(())
}
