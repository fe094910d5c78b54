//! The leader of a partition, with a log in memory. It follows the steps that [`Participation`] names, as the broker
//! does. While it asks for an ongoing transaction, the batches and markers of that producer wait.

use std::collections::BTreeMap;

use ouzel_protocol::peer::{ResolveRequest, TransactionVerification, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, Marker, Outcome, PartitionId, ProducerEpoch, ProducerId, ProducerIdentity};
use ouzel_transactions::{BatchStep, MarkerStep, Participation, ProducerView, Response};
use rand::RngExt;

use super::{Batch, Call, Message, Network, ToCoordinator, ToPartition};

#[derive(Clone, Copy)]
pub(super) enum Entry {
    Batch(Batch),
    Marker(Marker),
    /// The producers without an ongoing transaction are forgotten here.
    Forgetting,
}

/// A producer as the log has it.
#[derive(Clone, Copy)]
struct Known {
    view: ProducerView,
    /// `None` if any sequence is due.
    next_sequence: Option<u32>,
}

/// The state of a producer that ends with the leader.
#[derive(Default)]
struct Session {
    participation: Participation,
    resolving: Option<Call>,
    waiting: Vec<ToPartition>,
}

/// A batch whose request for a verification is under way.
struct VerifyingBatch {
    batch: Batch,
    is_stranger: bool,
    /// Set if the batch is in the log under this verification.
    appended: Option<TransactionVerification>,
}

#[derive(Default)]
pub(super) struct Partition {
    index: usize,
    log: Vec<Entry>,
    durable_count: usize,
    producers: BTreeMap<ProducerId, Known>,
    /// The producers as they were when they were last forgotten.
    forgotten: BTreeMap<ProducerId, Known>,
    sessions: BTreeMap<ProducerId, Session>,
    verifying: BTreeMap<Call, VerifyingBatch>,
    /// The acknowledgements that wait for the end of the log.
    acks: Vec<Message>,
}

impl Partition {
    pub(super) fn start(index: usize, log: Vec<Entry>) -> Self {
        let mut partition = Self { index, durable_count: log.len(), ..Self::default() };
        log.into_iter().for_each(|entry| partition.append(entry));
        partition
    }

    /// Replaces the leader by one that has the durable entries and maybe more.
    pub(super) fn fail(&mut self, network: &mut Network) {
        self.log.truncate(network.rng.random_range(self.durable_count..=self.log.len()));
        *self = Self::start(self.index, std::mem::take(&mut self.log));
    }

    pub(super) fn sync(&mut self, network: &mut Network) {
        self.durable_count = self.log.len();
        network.messages.append(&mut self.acks);
    }

    /// Forgets the producers if the partition is idle. Returns whether it has.
    pub(super) fn forget(&mut self) -> bool {
        let is_idle = self.durable_count == self.log.len() && self.producers.values().all(|known| !known.view.is_open);
        if !is_idle || self.producers.is_empty() {
            return false;
        }
        self.append(Entry::Forgetting);
        self.durable_count += 1;
        self.verifying.clear();
        self.sessions.values_mut().for_each(|session| session.waiting.clear());
        true
    }

    /// Asks about every ongoing transaction (rule X6), and gives up the earlier questions.
    pub(super) fn tick(&mut self, network: &mut Network) {
        let open = self.producers.iter().filter(|(_, known)| known.view.is_open);
        Vec::from_iter(open.map(|(id, _)| *id)).into_iter().for_each(|id| self.ask_resolve(id, network));
    }

    pub(super) fn receive(&mut self, message: ToPartition, network: &mut Network) {
        match message {
            ToPartition::Batch(Batch { producer, .. }) | ToPartition::Marker(Marker { producer, .. }, _)
                if self.session(producer.id).resolving.is_some() =>
            {
                self.hold(producer.id, message)
            }
            ToPartition::Batch(batch) => self.produce(batch, network),
            ToPartition::Marker(marker, epoch) => self.mark(marker, epoch, network),
            ToPartition::Verified(call, result) => self.verified(call, result, network),
            ToPartition::Resolved(call, verification) => self.resolved(call, verification, network),
        }
    }

    /// Returns the values that a `read_committed` consumer gets. Panics if a range is open.
    pub(super) fn committed_values(&self) -> Vec<u64> {
        let (mut open, mut values) = (Vec::new(), Vec::new());
        for entry in &self.log {
            match entry {
                Entry::Batch(batch) => open.push(batch),
                Entry::Marker(marker) => {
                    let closed: Vec<_> = open.extract_if(.., |batch| batch.producer.id == marker.producer.id).collect();
                    values.extend(closed.iter().filter(|_| marker.outcome == Outcome::Commit).map(|batch| batch.value));
                }
                Entry::Forgetting => {}
            }
        }
        assert!(open.is_empty(), "a range hangs: {open:?}");
        values
    }

    fn produce(&mut self, batch: Batch, network: &mut Network) {
        let (id, view) = (batch.producer.id, self.view(batch.producer.id));
        match self.session(id).participation.batch_step(view, batch.producer.epoch) {
            BatchStep::Fenced => {
                self.acks.push(Message::Client(batch.call, Response::Refused(ErrorCode::InvalidProducerEpoch)));
            }
            BatchStep::Verify => self.ask_verify(batch, None, network),
            BatchStep::AwaitMarker => self.hold(id, ToPartition::Batch(batch)),
            BatchStep::Resolve => {
                self.hold(id, ToPartition::Batch(batch));
                self.ask_resolve(id, network);
            }
            BatchStep::Append(verification) => {
                let is_new_epoch = view.epoch < batch.producer.epoch;
                match self.producers.get(&id).and_then(|known| if is_new_epoch { Some(0) } else { known.next_sequence })
                {
                    Some(due) if batch.sequence > due => return,
                    Some(due) if batch.sequence < due => {}
                    _ => self.append(Entry::Batch(batch)),
                }
                if self.session(id).participation.is_durable(verification) {
                    self.acks.push(Message::Client(batch.call, Response::Done(batch.producer)));
                } else {
                    self.ask_verify(batch, Some(verification), network);
                }
            }
        }
    }

    fn ask_verify(&mut self, batch: Batch, appended: Option<TransactionVerification>, network: &mut Network) {
        let (call, is_stranger) = (network.fresh(), Participation::is_stranger(self.view(batch.producer.id)));
        self.verifying.insert(call, VerifyingBatch { batch, is_stranger, appended });
        let Batch { producer, joins, .. } = batch;
        let partition = PartitionId(self.index as u64);
        let request = VerifyRequest { producer, partition, joins, waits: appended.is_some(), is_stranger };
        network.send(Message::Coordinator(ToCoordinator::Verify(call, request)));
    }

    fn verified(&mut self, call: Call, result: Result<Verified, ErrorCode>, network: &mut Network) {
        let Some(VerifyingBatch { batch, is_stranger, appended }) = self.verifying.remove(&call) else { return };
        let verified = match result {
            Ok(verified) => verified,
            Err(error) => return network.send(Message::Client(batch.call, Response::Refused(error))),
        };
        let view = self.view(batch.producer.id);
        self.session(batch.producer.id).participation.verify(view, verified, is_stranger);
        if appended.is_none() {
            self.receive(ToPartition::Batch(batch), network);
        } else if appended == Some(verified.verification) {
            self.acks.push(Message::Client(batch.call, Response::Done(batch.producer)));
        }
    }

    fn mark(&mut self, marker: Marker, epoch: ProducerEpoch, network: &mut Network) {
        let (id, view) = (marker.producer.id, self.view(marker.producer.id));
        let number = marker.number.expect("a coordinator's marker has a number");
        // A known limit of rule X2: such a marker would let a verification of a deposed coordinator pass for a new one.
        let last_forgotten = self.forgotten.get(&id).and_then(|known| known.view.last_number);
        if view.last_number.is_none() && !view.is_open && last_forgotten.is_some_and(|last| !last.is_at_most(number)) {
            return;
        }
        match self.session(id).participation.marker_step(view, TransactionVerification { epoch, number }) {
            MarkerStep::Resolve => {
                self.hold(id, ToPartition::Marker(marker, epoch));
                return self.ask_resolve(id, network);
            }
            MarkerStep::Skip => {}
            MarkerStep::Append => {
                self.append(Entry::Marker(marker));
                self.session(id).participation.mark(number);
                self.resume(id, network);
            }
        }
        self.acks.push(Message::Coordinator(ToCoordinator::Marked(self.index, marker)));
    }

    fn ask_resolve(&mut self, id: ProducerId, network: &mut Network) {
        let (call, ProducerView { epoch, last_number, .. }) = (network.fresh(), self.view(id));
        self.session(id).resolving = Some(call);
        let partition = PartitionId(self.index as u64);
        let request = ResolveRequest { producer: ProducerIdentity { id, epoch }, partition, last_number };
        network.send(Message::Coordinator(ToCoordinator::Resolve(call, request)));
    }

    fn resolved(&mut self, call: Call, verification: Option<TransactionVerification>, network: &mut Network) {
        let Some((&id, session)) = self.sessions.iter_mut().find(|(_, one)| one.resolving == Some(call)) else {
            return;
        };
        session.resolving = None;
        session.participation.resolve(verification);
        if verification.is_none() {
            let producer = ProducerIdentity { id, epoch: ProducerEpoch(self.view(id).epoch.0 + 1) };
            self.append(Entry::Marker(Marker { producer, outcome: Outcome::Abort, number: None }));
        }
        self.resume(id, network);
    }

    fn hold(&mut self, id: ProducerId, message: ToPartition) {
        let waiting = &mut self.session(id).waiting;
        if !waiting.contains(&message) {
            waiting.push(message);
        }
    }

    fn resume(&mut self, id: ProducerId, network: &mut Network) {
        std::mem::take(&mut self.session(id).waiting).into_iter().for_each(|message| self.receive(message, network));
    }

    /// Appends an entry, and changes its producer as the store does.
    fn append(&mut self, entry: Entry) {
        self.log.push(entry);
        let (Entry::Batch(Batch { producer, .. }) | Entry::Marker(Marker { producer, .. })) = entry else {
            return self.forgotten.append(&mut self.producers);
        };
        let view = ProducerView { epoch: producer.epoch, ..ProducerView::default() };
        let known = self.producers.entry(producer.id).or_insert(Known { view, next_sequence: None });
        if producer.epoch > known.view.epoch {
            (known.view.epoch, known.next_sequence) = (producer.epoch, Some(0));
        }
        known.view.is_open = matches!(entry, Entry::Batch(_));
        match entry {
            Entry::Batch(batch) => known.next_sequence = Some(batch.sequence + 1),
            Entry::Marker(Marker { number: Some(number), .. })
                if known.view.last_number.is_none_or(|last| last.is_at_most(number)) =>
            {
                known.view.last_number = Some(number)
            }
            _ => {}
        }
    }

    fn view(&self, id: ProducerId) -> ProducerView {
        self.producers.get(&id).map(|known| known.view).unwrap_or_default()
    }

    fn session(&mut self, id: ProducerId) -> &mut Session {
        self.sessions.entry(id).or_default()
    }
}
