//! One process of a transactional producer. It repeats each request until a response decides it, and notes everything
//! in the history. Some requests are delayed: the producer gives up on their connection, and they arrive later.
//!
//! Protocol 1 leaves two faults, which the producer avoids as Kafka's clients do. It raises its epoch after a batch or
//! an offset that may still be on its way. And it sends on a connection only after the node has accepted it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::{BatchBuilder, Codec, Dialect, ErrorCode, Outcome, ProducerIdentity};
use ouzel_runtime::Instant;

use super::history::{KnownOutcome, TransactionId, Value, Write};
use super::requests::{Request, Response, Sender, Style};
use super::test_cluster::{INPUT, TransactionCluster};
use crate::cluster::connection::Connection;
use crate::cluster::events;

/// Time for which a request is delayed at most.
const DELAY_MS_MAX: u64 = 500;
/// Time after which an InitProducerId without a response fences nobody: faults and waits in a node have ended.
const RECOVERY: Duration = Duration::from_secs(8);

/// The errors for a transaction that has timed out or was fenced.
const REFUSALS: [ErrorCode; 5] = [
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::InvalidTransactionState,
    ErrorCode::ProducerFenced,
    ErrorCode::TransactionAbortable,
];

/// A transactional id, which the processes of one producer share.
pub(super) struct TransactionalId {
    pub(super) name: String,
    /// The number of the newest process.
    newest: Cell<u64>,
    /// Until this time, a late InitProducerId may fence any process.
    recovering_until: Cell<Option<Instant>>,
}

/// The end of a transaction that a node has refused for a good reason.
#[derive(Debug)]
pub(super) struct Refused;

/// The receiver of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Receiver {
    Coordinator,
    Group,
    /// The leader of the place with this index.
    Leader(usize),
}

/// The key of a record, and the bytes of its value; `None` for a tombstone.
pub(super) type Content = (u32, Option<usize>);

/// A batch that is not acknowledged.
#[derive(Clone)]
pub(super) struct Batch {
    pub(super) request: Request,
    values: Vec<Value>,
}

pub(super) struct Producer {
    pub(super) test_cluster: Rc<TransactionCluster>,
    id: Rc<TransactionalId>,
    process: u64,
    pub(super) style: Style,
    pub(super) timeout: Duration,
    /// One of this many requests is delayed.
    pub(super) delay_every: Option<u64>,
    identity: Option<ProducerIdentity>,
    connections: BTreeMap<Receiver, Connection>,
    /// The next sequence of each place in this epoch.
    sequences: BTreeMap<usize, u32>,
    pub(super) transaction: TransactionId,
    /// The participants that this transaction has added.
    added: BTreeSet<Receiver>,
    /// The earliest time at which the coordinator can have opened this transaction.
    since: Instant,
    /// Set if a batch or an offset of this epoch may still be on its way, and no sequence would stop it.
    has_strays: bool,
    /// Attempts that the last request needed.
    attempts: u32,
}

impl TransactionalId {
    pub(super) fn new(name: String) -> Rc<Self> {
        Rc::new(Self { name, newest: Cell::new(0), recovering_until: Cell::new(None) })
    }
}

impl Producer {
    /// Creates the next process of an id. Its first step must be [`Self::init`].
    pub(super) fn new(
        test_cluster: &Rc<TransactionCluster>,
        id: &Rc<TransactionalId>,
        style: Style,
        timeout: Duration,
    ) -> Self {
        id.newest.update(|newest| newest + 1);
        Self {
            test_cluster: Rc::clone(test_cluster),
            id: Rc::clone(id),
            process: id.newest.get(),
            style,
            timeout,
            delay_every: None,
            identity: None,
            connections: BTreeMap::new(),
            sequences: BTreeMap::new(),
            transaction: 0,
            added: BTreeSet::new(),
            since: test_cluster.clients.shard.now(),
            has_strays: false,
            attempts: 0,
        }
    }

    /// Gets a new epoch, which aborts an open transaction. Only a process that is fenced is refused.
    pub(super) async fn init(&mut self) -> Result<(), Refused> {
        let since = self.now();
        let request = self.sender().init(self.timeout.as_millis() as i32);
        let response = self.call(Receiver::Coordinator, &request).await;
        let may_fail = self.identity.is_some() && self.may_be_fenced();
        self.judge("InitProducerId", response, may_fail)?;
        self.since = since;
        self.adopt(response.producer.expect("a success has a producer id"));
        Ok(())
    }

    /// Begins a transaction.
    pub(super) async fn begin(&mut self) -> Result<(), Refused> {
        if self.has_strays {
            self.init().await?;
        }
        self.added.clear();
        self.transaction = self.test_cluster.history.borrow_mut().begin();
        tracing::debug!(id = self.id.name, self.transaction, ?self.style, ?self.identity, "transaction begun");
        Ok(())
    }

    /// Adds a participant, if the protocol asks for that.
    pub(super) async fn add(&mut self, participant: Receiver) -> Result<(), Refused> {
        if self.style != Style::Protocol1 || !self.added.insert(participant) {
            return Ok(());
        }
        let request = match participant {
            Receiver::Leader(place) => self.sender().add_partition(self.test_cluster.places[place]),
            _ => self.sender().add_offsets(),
        };
        let response = self.call(Receiver::Coordinator, &request).await;
        self.judge("an addition", response, self.may_be_aborted())
    }

    /// Writes batches to one place, all at once, and waits until they are acknowledged.
    pub(super) async fn write(&mut self, place: usize, contents: &[Vec<Content>]) -> Result<(), Refused> {
        self.add(Receiver::Leader(place)).await?;
        // In protocol 1, a partition takes any sequence from a new producer. So the first batch travels alone.
        let alone = usize::from(self.style == Style::Protocol1 && !self.sequences.contains_key(&place));
        for part in [&contents[..alone], &contents[alone..]] {
            let batches = part.iter().map(|records| self.batch(place, records)).collect();
            self.deliver(place, batches).await?;
        }
        Ok(())
    }

    /// Returns the next batch for a place.
    pub(super) fn batch(&mut self, place: usize, records: &[Content]) -> Batch {
        let dialect = if self.style == Style::Native { Dialect::Native } else { Dialect::Kafka2 };
        let mut builder = BatchBuilder::new(dialect, Codec::None, None);
        let next = self.sequences.entry(place).or_default();
        let sequence = std::mem::replace(next, *next + records.len() as u32);
        let (id, epoch) = self.sender().wire();
        builder.set_producer(id, epoch, sequence.cast_signed());
        builder.set_transactional();
        let push = |&(key, bytes): &Content| {
            let write = Write { transaction: self.transaction, place, key, is_tombstone: bytes.is_none() };
            let value = self.test_cluster.history.borrow_mut().write(write);
            let body = bytes.map(|bytes| vec![value as u8; bytes]);
            let now_ms = self.test_cluster.clients.shard.wall_ms();
            builder.push(now_ms, Some(&key.to_le_bytes()), body.as_deref(), &[("value", Some(&value.to_le_bytes()))]);
            value
        };
        let values = records.iter().map(push).collect();
        let request =
            self.sender().produce(self.test_cluster.places[place], builder.build().expect("the batch is small"));
        Batch { request, values }
    }

    /// Sends batches until all are acknowledged.
    pub(super) async fn deliver(&mut self, place: usize, mut pending: VecDeque<Batch>) -> Result<(), Refused> {
        while !pending.is_empty() {
            let requests: Vec<_> = pending.iter().map(|batch| batch.request.clone()).collect();
            for response in self.call_all(Receiver::Leader(place), &requests).await {
                self.judge("a batch", response, self.may_be_aborted())?;
                let batch = pending.pop_front().expect("each response has a request");
                for (offset, value) in (response.offset.expect("a success has an offset")..).zip(batch.values) {
                    self.test_cluster.history.borrow_mut().note_offset(place, offset, value);
                }
            }
        }
        Ok(())
    }

    /// Gives up on a batch that arrives later. The transaction must abort.
    pub(super) async fn give_up(&mut self, place: usize, records: &[Content]) -> Result<(), Refused> {
        self.add(Receiver::Leader(place)).await?;
        let batch = self.batch(place, records);
        self.has_strays = true;
        self.delay(Receiver::Leader(place), &[batch.request]).await;
        Ok(())
    }

    /// Adds the group's offset in the input to the transaction.
    pub(super) async fn commit_offset(&mut self, offset: u64) -> Result<(), Refused> {
        self.add(Receiver::Group).await?;
        let request = self.sender().commit_offset(self.test_cluster.places[INPUT], offset);
        let response = self.call(Receiver::Group, &request).await;
        self.judge("an offset", response, self.may_be_aborted())
    }

    /// Ends the transaction. For a commit, all of its batches must be acknowledged.
    pub(super) async fn end(&mut self, outcome: Outcome) -> Result<(), Refused> {
        let since = self.now();
        let is_commit = outcome == Outcome::Commit;
        self.note_fate(if is_commit { KnownOutcome::Unknown } else { KnownOutcome::Aborted });
        let response = self.call(Receiver::Coordinator, &self.sender().end(outcome)).await;
        // In protocol 2, a repeated commit is refused only if the transaction has aborted or its producer is fenced.
        let is_certain = self.attempts == 1 || (self.style != Style::Protocol1 && !self.may_be_fenced());
        if is_commit && (response.error.is_none() || is_certain) {
            self.note_fate(if response.error.is_none() { KnownOutcome::Committed } else { KnownOutcome::Aborted });
        }
        self.judge("EndTxn", response, self.may_be_aborted())?;
        self.since = since;
        response.producer.into_iter().for_each(|producer| self.adopt(producer));
        Ok(())
    }

    /// Sends a commit that arrives later, as the last step of the process.
    pub(super) async fn die_committing(&mut self) {
        self.note_fate(KnownOutcome::Unknown);
        self.delay(Receiver::Coordinator, &[self.sender().end(Outcome::Commit)]).await;
    }

    /// Goes on after a refusal, unless the process is fenced.
    pub(super) async fn recover(&mut self) -> Result<(), Refused> {
        if self.style == Style::Protocol1 || self.test_cluster.once_in(3) {
            return self.init().await;
        }
        let since = self.now();
        let response = self.call(Receiver::Coordinator, &self.sender().end(Outcome::Abort)).await;
        self.judge("an abort after a refusal", response, self.may_be_fenced())?;
        self.since = since;
        self.adopt(response.producer.expect("protocol 2 returns the next epoch"));
        Ok(())
    }

    pub(super) fn sender(&self) -> Sender<'_> {
        Sender { style: self.style, id: &self.id.name, producer: self.identity }
    }

    pub(super) fn note_fate(&self, fate: KnownOutcome) {
        self.test_cluster.history.borrow_mut().note_fate(self.transaction, fate);
    }

    pub(super) fn connection(&mut self, receiver: Receiver) -> &mut Connection {
        self.connections.entry(receiver).or_insert_with(|| self.test_cluster.connection(self.style != Style::Native))
    }

    fn adopt(&mut self, producer: ProducerIdentity) {
        self.identity = Some(producer);
        self.sequences.clear();
        self.has_strays = false;
    }

    /// Checks that only a transaction that has timed out or was fenced is refused.
    fn judge(&self, request: &str, response: Response, may_fail: bool) -> Result<(), Refused> {
        let Self { transaction, style, identity, .. } = self;
        let error = response.error;
        if error.is_none() {
            return Ok(());
        }
        assert!(
            REFUSALS.contains(&error) && may_fail,
            "survival: {request} in transaction {transaction} of {} ({style:?}, {identity:?}) gets {error:?}",
            self.id.name
        );
        events::count(&format!("transactions: {request} refused with {error:?}"), 1);
        Err(Refused)
    }

    fn may_be_aborted(&self) -> bool {
        // The coordinator counts whole milliseconds.
        self.may_be_fenced() || self.now() + Duration::from_millis(2) >= self.since + self.timeout
    }

    fn may_be_fenced(&self) -> bool {
        self.process < self.id.newest.get() || self.id.recovering_until.get().is_some_and(|until| self.since < until)
    }

    async fn call(&mut self, receiver: Receiver, request: &Request) -> Response {
        self.call_all(receiver, std::slice::from_ref(request)).await[0]
    }

    /// Repeats requests until the first has a final response. Returns the responses before any that asks for a retry.
    async fn call_all(&mut self, receiver: Receiver, requests: &[Request]) -> Vec<Response> {
        self.attempts = 0;
        loop {
            self.attempts += 1;
            let node = self.connection(receiver).node;
            self.test_cluster.clients.sent.update(|(count, _)| (count + 1, node));
            let is_delayed = self.delay_every.is_some_and(|every| self.test_cluster.once_in(every));
            let mut responses = Vec::new();
            if is_delayed {
                self.delay(receiver, requests).await;
            } else {
                responses = exchange(self.connection(receiver), requests).await;
            }
            tracing::debug!(id = self.id.name, ?receiver, node, is_delayed, ?responses, "attempt ended");
            if responses.is_empty() && self.identity.is_none() {
                self.id.recovering_until.set(Some(self.now() + RECOVERY));
            }
            self.has_strays |= responses.is_empty() && receiver == Receiver::Group;
            responses.truncate(responses.iter().take_while(|response| !response.error.is_retriable()).count());
            if !responses.is_empty() {
                self.connection(receiver).misses = 0;
                return responses;
            }
            if !is_delayed {
                self.connection(receiver).move_on().await;
            }
        }
    }

    /// Sends requests later, on a connection that the producer does not use again.
    async fn delay(&mut self, receiver: Receiver, requests: &[Request]) {
        let Some(mut connection) = self.connection(receiver).split_off().await else { return };
        let requests = requests.to_vec();
        events::count("transactions: request delayed", 1);
        let may_stray = self.style == Style::Protocol1 && receiver != Receiver::Coordinator;
        let timeout = self.timeout;
        let test_cluster = Rc::clone(&self.test_cluster);
        self.test_cluster.clients.spawn(async move |clients| {
            clients.pause([2, 30, DELAY_MS_MAX][clients.draw(3) as usize]).await;
            let responses = exchange(&mut connection, &requests).await;
            tracing::debug!(?receiver, node = connection.node, ?responses, "delayed attempt ended");
            if may_stray && clients.is_ending.get() && responses.iter().any(|response| response.error.is_none()) {
                test_cluster.stray_timeout.update(|longest| longest.max(timeout));
            }
        });
    }

    fn now(&self) -> Instant {
        self.test_cluster.clients.shard.now()
    }
}

/// Sends requests of one kind once. Returns all responses or none.
pub(super) async fn exchange(connection: &mut Connection, requests: &[Request]) -> Vec<Response> {
    let bodies: Vec<_> = requests.iter().map(|request| request.bytes.clone()).collect();
    let responses = connection.call(requests[0].api, &bodies).await;
    requests.iter().zip(responses).map(|(request, response)| request.parse(&response)).collect()
}
