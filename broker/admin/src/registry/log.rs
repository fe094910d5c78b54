//! Keeps this node's copy of the registry's state in step with the topic `__ouzel_schemas`, and appends changes to
//! that topic. `docs/rules/schemas.md` has the rules.

use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, UNIX_EPOCH};

use ouzel_broker::admin::{BrokerHandle, PendingResponse, ShardHandle};
use ouzel_broker_core::Command;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_protocol::holders::Capacity;
use ouzel_protocol::peer::{SchemaLogPart, SchemaLogPosition};
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{
    BatchError, Codec, DecodeLimits, DecodedBatch, ErrorCode, ShardIndex, TopicId, batches, check_batch,
};
use ouzel_schemas::registry::{Change, Record, RegistryError, State, Writer};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, sleep_until};

use super::error::ApiError;
use crate::gate::HttpClient;
use crate::shards::ShardCalls;

/// How long a read or a write keeps trying. That is enough for an election, and less than a request may take.
const RETRY_TIME_MAX: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause that a node makes between two of its appends.
const APPEND_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The reason why a call to the shards has failed.
type Failure = (ErrorCode, String);

/// See the module. All methods are cancel-safe.
pub(crate) struct Log {
    broker: BrokerHandle,
    /// The memory for the state, in bytes.
    pub(crate) capacity: Capacity,
    loaded: RwLock<Loaded>,
    /// Held while reading from the leader, so that concurrent requests share one read.
    last_read: Mutex<Option<LastRead>>,
    /// Held during a write. It has the time before which the next one must not begin.
    next_write: Mutex<Instant>,
    /// Notified once a request has found the topic.
    in_use: Notify,
}

/// The state, and how much of the log it contains.
#[derive(Default)]
struct Loaded {
    state: State,
    /// `None` until something has been read.
    position: Option<SchemaLogPosition>,
    /// Set once the state has reached the end of the log.
    is_complete: bool,
    /// See [`Writer::follows_loss`].
    follows_loss: bool,
}

/// The result of a read, which serves all requests that arrived before `serves_until`.
struct LastRead {
    serves_until: Instant,
    result: Result<(), ApiError>,
}

/// A change that is logged with an unknown outcome if it is dropped while its batch may be in the log. Otherwise a
/// client could avoid the audit log by disconnecting.
struct Attempt<'a> {
    client: &'a HttpClient,
    action: String,
    may_be_stored: bool,
}

impl Log {
    pub(super) fn new(broker: BrokerHandle, node_bytes: u64) -> Self {
        Self {
            broker,
            capacity: Capacity { limit: node_bytes / 8, reserve: node_bytes / 16 },
            loaded: RwLock::default(),
            last_read: Mutex::default(),
            next_write: Mutex::new(Instant::now()),
            in_use: Notify::new(),
        }
    }

    /// Looks at the state as it is now. Call [`catch_up`](Self::catch_up) first, unless any answer that it finds is
    /// true forever.
    pub(crate) fn read<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.loaded().state)
    }

    /// Returns whether this node has read from the topic.
    pub(crate) fn is_in_use(&self) -> bool {
        self.loaded().position.is_some()
    }

    /// Waits until the state has every change that was acknowledged before the call, on any node (rule R1).
    pub(crate) async fn catch_up(&self) -> Result<(), ApiError> {
        let arrived = Instant::now();
        let mut last_read = self.last_read.lock().await;
        if let Some(last) = last_read.as_ref().filter(|last| last.serves_until > arrived) {
            return last.result.clone();
        }

        let started = Instant::now();
        let result = self.read_to_end().await.map_err(|(_, why)| {
            ApiError::unavailable(format!("The registry cannot read its schemas: {why}; see `ouzel cluster status`"))
        });
        // A failure also serves the requests that arrived meanwhile, so that none of them waits twice.
        let serves_until = if result.is_ok() { started } else { Instant::now() };
        last_read.insert(LastRead { serves_until, result }).result.clone()
    }

    /// Reads new records as they arrive, so that this node has them if the leader fails. A node without an `http`
    /// listener only starts once the console or the command line has used the registry. Never returns.
    pub(crate) async fn follow(&self, has_listener: bool) {
        if !has_listener {
            self.in_use.notified().await;
        }

        let mut reported_bytes = 0;
        loop {
            let bytes = self.read(State::memory_bytes) as usize;
            if bytes != reported_bytes
                && self.calls().one(ShardIndex(0), |shard| shard.set_registry_bytes(bytes)).await.is_ok()
            {
                reported_bytes = bytes;
            }

            let position = self.loaded().position;
            let is_fine = match self.call(|shard| shard.await_schemas(position)).await {
                Ok(has_news) => !has_news || self.catch_up().await.is_ok(),
                Err(_) => false,
            };
            if !is_fine {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Decides a change against the current state, without making it.
    pub(super) fn try_decide<T>(&self, client: &HttpClient, decide: impl FnOnce(&State, &Writer) -> T) -> T {
        let loaded = self.loaded();
        decide(&loaded.state, &self.writer(client, &loaded))
    }

    /// Makes a change, and logs it as `action` unless there was nothing to do. If another node appends first, the
    /// change is decided again against the newer state (rule R2).
    ///
    /// If you drop the future, or if it fails with 503, the change may or may not be made.
    pub(super) async fn write<T>(
        &self,
        client: &HttpClient,
        action: &str,
        decide: impl Fn(&State, &Writer) -> Result<Change<T>, RegistryError>,
    ) -> Result<T, ApiError> {
        let mut next_write = self.next_write.lock().await;
        if *next_write > Instant::now() {
            sleep_until(*next_write).await;
        }

        let deadline = Instant::now() + RETRY_TIME_MAX;
        // Set once an append has failed, because its batch may be in the log anyway.
        let mut doubt = None;
        let mut attempt = Attempt { client, action: String::new(), may_be_stored: false };
        loop {
            let started = Instant::now();
            self.catch_up().await.map_err(|error| doubt.clone().unwrap_or(error))?;
            let (decision, end) = {
                let loaded = self.loaded();
                (decide(&loaded.state, &self.writer(client, &loaded)), loaded.position)
            };
            // A deletion may now fail because of its own first attempt.
            let Change { records, result } = decision.map_err(|error| doubt.clone().unwrap_or(error.into()))?;
            if records.is_empty() {
                return Ok(result);
            }

            attempt.action = match Vec::from_iter(records.iter().filter_map(Record::version))[..] {
                [(version, id)] => format!("{action} (version {version}, id {id})"),
                _ => action.to_owned(),
            };
            attempt.may_be_stored = true;
            let outcome = self.append(client, end, &records).await;
            attempt.may_be_stored = doubt.is_some();
            match outcome {
                Ok(true) => {
                    attempt.may_be_stored = false;
                    client.requester().log(&attempt.action);
                    // The change is durable whether or not this works. It lets lookups by id see a deletion.
                    let _ = self.catch_up().await;
                    *next_write = self.next_write_after(started);
                    return Ok(result);
                }
                Ok(false) => {}
                Err((code, why)) if is_final(code) => {
                    return Err(ApiError::new(42205, format!("The registry cannot store the change: {why}")));
                }
                Err((_, why)) => {
                    attempt.may_be_stored = true;
                    doubt = Some(ApiError::unavailable(format!("The change may or may not have been made: {why}")));
                    sleep(RETRY_PAUSE).await;
                }
            }
            if Instant::now() >= deadline {
                return Err(doubt.unwrap_or(ApiError::unavailable("The registry is too busy, and changed nothing")));
            }
        }
    }

    /// Returns when this node may write again. In a cluster it pauses for as long as its write took, because the node
    /// that is closest to the leader would otherwise win every race.
    fn next_write_after(&self, started: Instant) -> Instant {
        let has_peers = self.broker.addresses().peer().is_some();
        Instant::now() + if has_peers { started.elapsed().min(APPEND_PAUSE_MAX) } else { Duration::ZERO }
    }

    /// Appends records at `end`, and returns whether it did. Without a log, it only creates the topic.
    async fn append(
        &self,
        client: &HttpClient,
        end: Option<SchemaLogPosition>,
        records: &[Record],
    ) -> Result<bool, Failure> {
        let Some(end) = end else {
            let command = Command::create_internal_topic(SCHEMAS_TOPIC, TopicId(rand::random::<u128>().max(1)));
            return match self.call(|shard| shard.propose(client.requester(), command)).await {
                Ok(_) | Err((ErrorCode::TopicAlreadyExists, _)) => Ok(false),
                Err(failure) => Err(failure),
            };
        };

        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        for (key, value) in records.iter().map(Record::encode) {
            builder.push(now_ms, Some(key.as_bytes()), Some(&value), &[]);
        }
        let batch = builder.build().map_err(|error| (ErrorCode::MessageTooLarge, error.to_string()))?;
        self.call(|shard| shard.append_schemas(end, batch)).await
    }

    async fn read_to_end(&self) -> Result<(), Failure> {
        let mut deadline = Instant::now() + RETRY_TIME_MAX;
        loop {
            let position = self.loaded().position;
            match self.call(|shard| shard.read_schemas(position)).await {
                Ok(None) => {
                    *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = Loaded::default();
                    return Ok(());
                }
                Ok(Some(part)) => {
                    self.in_use.notify_one();
                    if self.apply(&part).map_err(|error| (ErrorCode::CorruptMessage, error.to_string()))? {
                        return Ok(());
                    }
                    deadline = Instant::now() + RETRY_TIME_MAX;
                }
                Err(failure) if Instant::now() + RETRY_PAUSE >= deadline => return Err(failure),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Applies a part of the log, and returns whether the state has reached the end.
    fn apply(&self, part: &SchemaLogPart) -> Result<bool, BatchError> {
        let records = decode(&part.batches.0)?;
        let mut loaded = self.loaded.write().unwrap_or_else(PoisonError::into_inner);
        if part.starts_over {
            *loaded = Loaded::default();
        }
        // The state may have records that the log has lost, and a node that starts now would not have them.
        if loaded.is_complete && records.contains(&Record::Loss {}) {
            *loaded = Loaded::default();
            return Ok(false);
        }

        records.into_iter().for_each(|record| loaded.state.apply(record));
        loaded.position = Some(part.next);
        loaded.is_complete |= part.is_end;
        loaded.follows_loss = part.follows_loss;
        Ok(part.is_end)
    }

    fn writer(&self, client: &HttpClient, loaded: &Loaded) -> Writer {
        let holder = client.authorizer.holder().clone();
        Writer { holder, capacity: self.capacity, follows_loss: loaded.follows_loss, random: rand::random() }
    }

    fn loaded(&self) -> RwLockReadGuard<'_, Loaded> {
        self.loaded.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn calls(&self) -> ShardCalls<'_> {
        ShardCalls::new(self.broker.shards())
    }

    async fn call<T: Send>(
        &self,
        call: impl FnOnce(&ShardHandle) -> PendingResponse<Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let response = self.calls().one_slow(ShardIndex(0), call).await;
        response.map_err(|why| (ErrorCode::ShardUnavailable, why.to_string()))?
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.may_be_stored {
            self.client.requester().log_unknown(&self.action);
        }
    }
}

/// Returns whether an append has been refused in a way that will not pass, as below the registry's feature level.
fn is_final(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::PolicyViolation | ErrorCode::MessageTooLarge | ErrorCode::InvalidReplicationFactor)
}

/// Returns the records of whole batches. One that we cannot understand counts as lost.
fn decode(bytes: &[u8]) -> Result<Vec<Record>, BatchError> {
    let mut records = Vec::new();
    for batch in batches(bytes) {
        let (_, batch) = batch?;
        let decoded = DecodedBatch::decode_checked(check_batch(batch)?, batch, &DecodeLimits::default())?;
        for record in decoded.records() {
            let record = record?;
            records.push(Record::decode(record.value.unwrap_or_default()).unwrap_or_else(|error| {
                tracing::error!(offset = record.offset.0, %error, "skipping an invalid record of the schema registry");
                Record::Loss {}
            }));
        }
    }
    Ok(records)
}
