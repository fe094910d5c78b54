//! The shard of a coordinator: its log, the responses that wait for the log, and the markers that are due.

use std::collections::{BTreeSet, VecDeque};

use ouzel_broker_core::coordination::Waiter;
use ouzel_protocol::peer::Verified;
use ouzel_protocol::{Marker, ProducerEpoch, ProducerId};
use ouzel_transactions::{Effects, Response, TransactionCoordinator, TransactionRecord, TransactionState};
use rand::RngExt;

use super::{Message, Network, ToCoordinator, ToPartition};
use crate::{ID, load};

pub(super) struct Host {
    coordinator: TransactionCoordinator,
    log: Vec<TransactionRecord>,
    durable_count: usize,
    /// Each message waits until this many records are durable.
    waiting: VecDeque<(usize, Message)>,
    /// The markers, the epochs of their batches, and the partitions that have not acknowledged them.
    due: Vec<(Marker, ProducerEpoch, BTreeSet<usize>)>,
    /// A deposed host commits no record, and no majority confirms it.
    is_deposed: bool,
}

impl Host {
    pub(super) fn start(log: &[TransactionRecord], network: &mut Network) -> Self {
        let (coordinator, effects) = load(log, network.now);
        let (log, durable_count) = (log.to_vec(), log.len());
        let mut host =
            Self { coordinator, log, durable_count, waiting: VecDeque::new(), due: Vec::new(), is_deposed: false };
        host.take(effects, None, network);
        host
    }

    /// Returns the successor, which has the durable records and maybe more.
    pub(super) fn depose(&mut self, network: &mut Network) -> Self {
        self.is_deposed = true;
        let kept_count = network.rng.random_range(self.durable_count..=self.log.len());
        Self::start(&self.log[kept_count.saturating_sub(1)..kept_count], network)
    }

    pub(super) fn state(&self) -> Option<TransactionState> {
        self.coordinator.state(ID)
    }

    pub(super) fn receive(&mut self, message: ToCoordinator, network: &mut Network) {
        let now = network.now;
        match message {
            ToCoordinator::Request(call, mut request) => {
                request.fresh_id = Some(ProducerId(network.fresh()));
                let effects = self.coordinator.handle(now, Waiter(call), ID, request);
                self.take(effects, None, network);
            }
            ToCoordinator::Verify(call, request) => {
                let (result, effects) = self.coordinator.verify(now, request);
                let waits = request.waits || request.is_stranger || result.is_err();
                let is_durable = waits || (effects.records.is_empty() && self.durable_count == self.log.len());
                let verified =
                    ToPartition::Verified(call, result.map(|verification| Verified { verification, is_durable }));
                let response = Message::Partition(request.partition.0 as usize, verified);
                if !waits {
                    network.send(response.clone());
                }
                self.take(effects, waits.then_some(response), network);
            }
            ToCoordinator::Resolve(call, request) => {
                let (verification, effects) = self.coordinator.resolve(now, request);
                let response =
                    Message::Partition(request.partition.0 as usize, ToPartition::Resolved(call, verification));
                self.take(effects, Some(response), network);
            }
            ToCoordinator::Marked(index, marker) => {
                self.due.iter_mut().filter(|(due, ..)| *due == marker).for_each(|(.., left)| _ = left.remove(&index));
                if self.due.extract_if(.., |(.., left)| left.is_empty()).count() > 0 {
                    let effects = self.coordinator.markers_written(now, ID, marker);
                    self.take(effects, None, network);
                }
            }
        }
    }

    /// Handles the deadlines, and repeats the markers.
    pub(super) fn tick(&mut self, network: &mut Network) {
        if self.coordinator.next_deadline() <= network.now.monotonic {
            let effects = self.coordinator.tick(network.now);
            self.take(effects, None, network);
        }
        self.send_markers(network);
    }

    pub(super) fn sync(&mut self, network: &mut Network) {
        self.durable_count = self.log.len();
        self.release(network);
    }

    fn take(&mut self, effects: Effects, response: Option<Message>, network: &mut Network) {
        self.log.extend(effects.records);
        let responses = effects.responses.into_iter().map(|(waiter, response)| Message::Client(waiter.0, response));
        self.waiting.extend(responses.chain(response).map(|message| (self.log.len(), message)));
        self.release(network);
    }

    fn release(&mut self, network: &mut Network) {
        while let Some((_, message)) = self.waiting.pop_front_if(|(count, _)| *count <= self.durable_count) {
            match message {
                Message::Client(_, Response::MarkersDue(_, ending)) => {
                    let participants = ending.transaction.participants.iter().map(|id| id.0 as usize);
                    self.due.push((ending.marker, ending.epoch, participants.collect()));
                    self.send_markers(network);
                }
                Message::Client(_, Response::TimedOut(..)) => {}
                Message::Client(_, Response::Refused(_))
                | Message::Partition(_, ToPartition::Verified(_, Err(_)) | ToPartition::Resolved(_, None))
                    if self.is_deposed => {}
                message => network.send(message),
            }
        }
    }

    fn send_markers(&self, network: &mut Network) {
        for (marker, epoch, left) in &self.due {
            left.iter()
                .for_each(|index| network.send(Message::Partition(*index, ToPartition::Marker(*marker, *epoch))));
        }
    }
}
