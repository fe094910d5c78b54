//! A worker on one place. It notes each delivery and each acknowledgement in the ledger. After a failure it drops its
//! jobs, and opens a session at the next node as a new member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::kafka::{self, Array, share_session_epoch};
use ouzel_protocol::native::Api;
use ouzel_protocol::share::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use ouzel_protocol::{DecodeLimits, DecodedBatch, ErrorCode, Magic, batches};

use super::ledger::{Delivery, Job, LOCK_MS, Ledger, age};
use super::requests::{GROUP, draw_member_id};
use crate::cluster::connection::Connection;
use crate::cluster::events;
use crate::cluster::transactions::history::Value;
use crate::cluster::transactions::reader::value_of;
use crate::cluster::transactions::requests::{code_of, decode, encode};
use crate::cluster::transactions::test_cluster::TransactionCluster;

const VERSION: i16 = 2;
const WAIT_MS: i32 = 100;
const VERDICTS: [AcknowledgeType; 8] = [Accept, Accept, Accept, Accept, Accept, Release, Release, Reject];

pub(crate) struct Worker {
    test_cluster: Rc<TransactionCluster>,
    ledger: Rc<RefCell<Ledger>>,
    place: usize,
    pub(in crate::cluster) connection: Connection,
    member_id: String,
    /// The epoch of the session's next request.
    epoch: i32,
    /// The jobs of the last fetch. The next request acknowledges them.
    held: Vec<HeldJob>,
}

#[derive(Clone, Copy)]
struct HeldJob {
    job: Job,
    /// The index among the job's deliveries in the ledger.
    delivery: usize,
    verdict: AcknowledgeType,
}

/// The wishes of a fetch.
struct Limits {
    max_wait_ms: i32,
    max_records: i32,
    max_bytes: i32,
    is_exact: bool,
}

impl Worker {
    pub(super) fn new(test_cluster: &Rc<TransactionCluster>, ledger: &Rc<RefCell<Ledger>>, place: usize) -> Self {
        Self {
            test_cluster: Rc::clone(test_cluster),
            ledger: Rc::clone(ledger),
            place,
            connection: test_cluster.connection(test_cluster.once_in(2)),
            member_id: draw_member_id(test_cluster),
            epoch: share_session_epoch::OPEN,
            held: Vec::new(),
        }
    }

    /// Works until the clients end.
    pub(super) async fn work_at_random(mut self) {
        let clients = Rc::clone(&self.test_cluster.clients);
        let pick = |choices: [i32; 3]| choices[clients.draw(3) as usize];
        while !clients.is_ending.get() {
            let limits = Limits {
                max_wait_ms: pick([0, WAIT_MS, 3 * WAIT_MS]),
                max_records: pick([1, 7, 100]),
                max_bytes: pick([300, 32_000, 32_000]),
                is_exact: clients.draw(2) == 0,
            };
            self.fetch(limits).await;
            clients.pause(if clients.draw(2) == 0 { 1 } else { 60 }).await;
            if self.held.is_empty() {
                continue;
            }

            match clients.draw(30) {
                0 => self = Self::new(&self.test_cluster, &self.ledger, self.place),
                1 => clients.pause(2 * LOCK_MS).await,
                2 => {
                    clients.pause(LOCK_MS).await;
                    self.acknowledge_all(Renew).await;
                    clients.pause(LOCK_MS).await;
                }
                3 => {
                    for held in self.held.split_off(self.held.len() / 2) {
                        self.ledger.borrow_mut().of(held.job)[held.delivery].is_returned = true;
                    }
                    self.epoch = share_session_epoch::CLOSE;
                    self.acknowledge().await;
                }
                _ => {}
            }
            self.held.iter_mut().for_each(|held| held.verdict = VERDICTS[clients.draw(VERDICTS.len() as u64) as usize]);
            if !self.held.is_empty() && clients.draw(2) == 0 {
                self.acknowledge().await;
            }
        }
    }

    /// Accepts the held jobs, and fetches once. Returns whether the worker has new jobs.
    pub(crate) async fn accept_some(&mut self) -> bool {
        self.fetch(Limits { max_wait_ms: WAIT_MS, max_records: 100, max_bytes: 32_000, is_exact: false }).await;
        !self.held.is_empty()
    }

    /// Gives all held jobs one verdict, and sends it once.
    pub(crate) async fn acknowledge_all(&mut self, verdict: AcknowledgeType) -> ErrorCode {
        self.held.iter_mut().for_each(|held| held.verdict = verdict);
        self.acknowledge().await
    }

    async fn acknowledge(&mut self) -> ErrorCode {
        let types = self.note_sent();
        let is_renew_ack = self.held.iter().any(|held| held.verdict == Renew);
        let request = kafka::ShareAcknowledgeRequest {
            group_id: Some(GROUP),
            member_id: Some(&self.member_id),
            share_session_epoch: self.epoch,
            is_renew_ack,
            topics: self.topics(&types),
        };
        let request = encode(VERSION, &request);
        let error = self.call(request).await.map_or(ErrorCode::RequestTimedOut, |body| {
            let response: kafka::ShareAcknowledgeResponse<'_> = decode(&body, VERSION);
            let result = response.responses.iter().find_map(|topic| topic.partitions.iter().next());
            assert!(result.is_some() || types.is_empty() || !response.error_code.is_none(), "no result: {response:?}");
            result.map_or(code_of(response.error_code), |result| code_of(result.error_code))
        });

        if !is_renew_ack {
            self.note_outcome(error);
        }
        self.recover_from(error).await;
        error
    }

    async fn fetch(&mut self, limits: Limits) {
        let types = self.note_sent();
        let request = kafka::ShareFetchRequest {
            group_id: Some(GROUP),
            member_id: Some(&self.member_id),
            share_session_epoch: self.epoch,
            max_wait_ms: limits.max_wait_ms,
            min_bytes: 1,
            max_bytes: limits.max_bytes,
            max_records: limits.max_records,
            batch_size: limits.max_records,
            share_acquire_mode: limits.is_exact.into(),
            topics: self.topics(&types),
            ..Default::default()
        };
        let request = encode(VERSION, &request);
        let requested = age();
        let Some(body) = self.call(request).await else { return self.recover_from(ErrorCode::RequestTimedOut).await };

        let response: kafka::ShareFetchResponse<'_> = decode(&body, VERSION);
        let Some(result) = response.responses.iter().find_map(|topic| topic.partitions.iter().next()) else {
            assert!(types.is_empty() || !response.error_code.is_none(), "no result: {response:?}");
            return self.recover_from(code_of(response.error_code)).await;
        };
        let outcome = code_of(result.acknowledge_error_code);
        self.note_outcome(outcome);
        self.note_deliveries(&result, requested);
        assert!(self.held.len() <= limits.max_records as usize, "too many jobs: {result:?}");

        let error = if result.error_code.is_none() { outcome } else { code_of(result.error_code) };
        self.recover_from(error).await;
    }

    /// Returns the place with the acknowledgements of the held jobs.
    fn topics<'a>(&self, types: &'a [u8]) -> Array<'a, kafka::ShareTopic<'a>> {
        let place = self.test_cluster.places[self.place];
        let mut rest = types;
        let runs = self.held.chunk_by(|one, next| one.job.offset + 1 == next.job.offset);
        let batches = runs.map(|run| kafka::AcknowledgementBatch {
            first_offset: run[0].job.offset.cast_signed(),
            last_offset: run[run.len() - 1].job.offset.cast_signed(),
            acknowledge_types: rest.split_off(..run.len()).expect("each job has a type"),
        });
        let partition = kafka::SharePartitionAcknowledgements {
            partition_index: place.index.0.cast_signed(),
            acknowledgement_batches: batches.collect(),
        };
        [kafka::ShareTopic { topic_id: place.topic_id, partitions: [partition].into() }].into()
    }

    async fn call(&mut self, request: Vec<u8>) -> Option<Bytes> {
        if !self.held.is_empty() {
            self.test_cluster.clients.sent.update(|(count, _)| (count + 1, self.connection.node));
        }
        self.epoch += 1;
        self.connection.call(Api::Control, &[request]).await.pop()
    }

    /// Notes that the verdicts of the held jobs are on their way, and returns their bytes.
    fn note_sent(&self) -> Vec<u8> {
        let mut ledger = self.ledger.borrow_mut();
        for held in &self.held {
            let delivery = &mut ledger.of(held.job)[held.delivery];
            delivery.verdict = Some(held.verdict);
            delivery.sent = age();
        }
        self.held.iter().map(|held| held.verdict as u8).collect()
    }

    fn note_outcome(&mut self, error: ErrorCode) {
        let mut ledger = self.ledger.borrow_mut();
        for HeldJob { job, delivery, verdict } in self.held.drain(..) {
            tracing::debug!(?job, "queues: {verdict:?} gets {error:?}");
            match error {
                ErrorCode::None => ledger.of(job)[delivery].confirmed = age(),
                ErrorCode::InvalidRecordState => ledger.of(job)[delivery].verdict = None,
                _ => {}
            }
        }
    }

    fn note_deliveries(&mut self, result: &kafka::ShareFetchPartitionResponse<'_>, requested: Duration) {
        let clients = &self.test_cluster.clients;
        let is_doubtful = clients.shard.now() < clients.deceived_until.get() + (age() - requested);
        let values = values_of(result.records.bytes().unwrap_or_default());
        let mut history = self.test_cluster.history.borrow_mut();
        let mut ledger = self.ledger.borrow_mut();

        for range in &result.acquired_records {
            for offset in range.first_offset.cast_unsigned()..=range.last_offset.cast_unsigned() {
                let Some(&value) = values.get(&offset) else { panic!("offset {offset} is locked and has no record") };
                if !ledger.settings.reads_uncommitted {
                    history.note_value(self.place, offset, value);
                }
                let job = Job::new(&history, offset, value);
                tracing::debug!(?job, node = self.connection.node, range.delivery_count, "queues: job delivered");
                self.held.push(HeldJob { job, delivery: ledger.of(job).len(), verdict: Accept });
                ledger.of(job).push(Delivery::new(range.delivery_count, requested, age(), is_doubtful));
            }
        }
    }

    /// Leaves the node after an error. The old session stays open, so only their timeout ends its locks.
    async fn recover_from(&mut self, error: ErrorCode) {
        if matches!(error, ErrorCode::None | ErrorCode::InvalidRecordState) {
            self.connection.misses = 0;
            return;
        }
        assert!(error.is_retriable() && error != ErrorCode::InvalidShareSessionEpoch, "a worker gets {error:?}");
        events::count(&format!("queues: session left after {error:?}"), 1);
        self.held.clear();
        self.member_id = draw_member_id(&self.test_cluster);
        self.epoch = share_session_epoch::OPEN;
        self.connection.move_on().await;
    }
}

/// Returns the records of a response by offset.
fn values_of(bytes: &[u8]) -> BTreeMap<u64, Value> {
    let mut values = BTreeMap::new();
    for (header, bytes) in batches(bytes).map(|batch| batch.expect("a node returns batches")) {
        assert_eq!(header.magic, Magic::Kafka2, "a worker gets {header:?}");
        let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a batch is undamaged");
        let records = batch.records().map(|record| record.expect("a record is undamaged"));
        values.extend(records.filter_map(|record| Some((record.offset.0, value_of(&record.headers)?))));
    }
    values
}
