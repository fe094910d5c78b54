//! A producer that runs transactions without end, one request at a time. It repeats requests on new connections, gives
//! up batches, and restarts.

use std::collections::VecDeque;

use ouzel_protocol::{ErrorCode, Outcome, PartitionId, ProducerEpoch, ProducerId, ProducerIdentity};
use ouzel_transactions::{Action, ConnectionTime, Request, Response};
use rand::RngExt;

use super::{Batch, Call, Message, Network, ToCoordinator, ToPartition};

/// The end of a transaction, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KnownOutcome {
    Aborted,
    Unknown,
    Committed,
}

#[derive(Clone, Copy)]
enum Step {
    /// Starts as a new process.
    Restart,
    /// Asks for a higher epoch (KIP-360).
    Recover,
    Add(usize),
    Produce(usize, u64),
    End(Outcome),
    /// An abort after a fenced commit. Its success proves that the transaction was aborted.
    Probe,
}

pub(super) struct Client {
    is_protocol_2: bool,
    timeout_ms: i32,
    producer: ProducerIdentity,
    sequences: [u32; 2],
    /// The step that is under way, and the next ones.
    steps: VecDeque<Step>,
    call: Call,
    connection: ConnectionTime,
    /// The values of each transaction, and its fate.
    history: Vec<(Vec<u64>, KnownOutcome)>,
}

impl Client {
    pub(super) fn new(network: &mut Network) -> Self {
        Self {
            is_protocol_2: network.happens(0.4),
            timeout_ms: network.pick(&[600, 60_000, 60_000]),
            producer: ProducerIdentity { id: ProducerId(0), epoch: ProducerEpoch(0) },
            sequences: [0; 2],
            steps: [Step::Restart].into(),
            call: 0,
            connection: ConnectionTime(0),
            history: Vec::new(),
        }
    }

    pub(super) fn history(&self) -> &[(Vec<u64>, KnownOutcome)] {
        &self.history
    }

    /// Repeats the request on a new connection, or gives up its batch.
    pub(super) fn time_out(&mut self, network: &mut Network) {
        self.connection = ConnectionTime(network.now.monotonic.0 * 1_000);
        if matches!(self.steps[0], Step::Produce(..)) && network.happens(0.1) {
            self.abort();
        }
        self.send(network);
    }

    pub(super) fn receive(&mut self, call: Call, response: &Response, network: &mut Network) {
        if call != self.call {
            return;
        }
        match (response, self.steps[0]) {
            (Response::Done(next), step) => self.succeed(step, *next, network),
            (Response::OldConnection, _) => return self.time_out(network),
            (Response::Refused(ErrorCode::ConcurrentTransactions), _) => {}
            (Response::Refused(_), Step::Restart | Step::Recover) => self.steps = [Step::Restart].into(),
            (Response::Refused(_), Step::Add(_) | Step::Produce(..)) => self.abort(),
            (Response::Refused(ErrorCode::ProducerFenced), Step::End(Outcome::Commit)) if self.is_protocol_2 => {
                self.steps = [Step::Probe].into();
            }
            (Response::Refused(_), Step::Probe) => self.steps = [Step::Recover].into(),
            (Response::Refused(error), Step::End(_)) => {
                if *error == ErrorCode::InvalidTransactionState && self.is_protocol_2 {
                    self.set_fate(KnownOutcome::Aborted);
                }
                self.steps = [Step::Recover].into();
            }
            (other, _) => panic!("{other:?} is not for a client"),
        }
        self.send(network);
    }

    fn succeed(&mut self, step: Step, next: ProducerIdentity, network: &mut Network) {
        match step {
            Step::Produce(index, _) => self.sequences[index] += 1,
            Step::End(Outcome::Commit) => self.set_fate(KnownOutcome::Committed),
            Step::Probe => self.set_fate(KnownOutcome::Aborted),
            Step::Restart => self.is_protocol_2 ^= network.happens(0.2),
            _ => {}
        }
        if std::mem::replace(&mut self.producer, next) != next {
            self.sequences = [0; 2];
        }
        self.steps.pop_front();
        if self.steps.is_empty() {
            self.begin(network);
        }
    }

    /// Plans the next transaction.
    fn begin(&mut self, network: &mut Network) {
        let (mut values, mut is_added) = (Vec::new(), [self.is_protocol_2; 2]);
        for _ in 0..network.rng.random_range(1..=3) {
            let (index, value) = (network.rng.random_range(0..2), network.fresh());
            self.steps.extend((!std::mem::replace(&mut is_added[index], true)).then_some(Step::Add(index)));
            self.steps.push_back(Step::Produce(index, value));
            values.push(value);
        }
        let outcome = if network.happens(0.6) { Outcome::Commit } else { Outcome::Abort };
        self.steps.push_back(if network.happens(0.05) { Step::Restart } else { Step::End(outcome) });
        self.history.push((values, KnownOutcome::Aborted));
    }

    /// Ends a transaction that has failed. In protocol 1, only a higher epoch keeps its batches out of the next one.
    fn abort(&mut self) {
        self.steps = [Step::End(Outcome::Abort)].into();
        self.steps.extend((!self.is_protocol_2).then_some(Step::Recover));
    }

    fn set_fate(&mut self, fate: KnownOutcome) {
        self.history.last_mut().expect("a transaction has begun").1 = fate;
    }

    fn send(&mut self, network: &mut Network) {
        self.call = network.fresh();
        let Self { call, producer, timeout_ms, is_protocol_2, .. } = *self;
        let action = match self.steps[0] {
            Step::Restart => Action::Init { timeout_ms, known: None },
            Step::Recover => Action::Init { timeout_ms, known: Some(producer) },
            Step::Add(index) => Action::Add { producer, partitions: vec![PartitionId(index as u64)] },
            Step::Probe => Action::End { producer, outcome: Outcome::Abort, raises: true },
            Step::End(outcome) => {
                self.set_fate(if outcome == Outcome::Commit { KnownOutcome::Unknown } else { KnownOutcome::Aborted });
                Action::End { producer, outcome, raises: is_protocol_2 }
            }
            Step::Produce(index, value) => {
                let batch = Batch { call, producer, sequence: self.sequences[index], value, joins: is_protocol_2 };
                return network.send(Message::Partition(index, ToPartition::Batch(batch)));
            }
        };
        let request = Request { action, connection: self.connection, fresh_id: None };
        network.send(Message::Coordinator(ToCoordinator::Request(call, request)));
    }
}
