//! Scenarios of queues: one fixed schedule for each of their mutations. Each ends with the checks of a random seed,
//! whose last worker gets every job that is not finished.

use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::AcknowledgeType::{self, Accept, Reject, Release};
use ouzel_protocol::share::{OffsetRange, ShareKey, ShareSequence};
use ouzel_protocol::{ErrorCode, NodeId, Offset, Outcome, PartitionId, PartitionIndex};
use ouzel_runtime::sync::oneshot;

use super::fixture::{COORDINATOR, Fixture};
use super::queues::{DEAD_LETTERS_ID, GROUP, Queue, Settings, Worker};
use super::requests::Style;
use super::test_cluster::partition_of;
use crate::cluster::ledger::Kind;
use crate::cluster::nemesis;

/// The place of the scenarios, and the node that leads it.
const PLACE: usize = 1;
const LEADER: usize = 1;
/// The node that has the dead letters.
const ARCHIVE: usize = 0;
/// Time in which a request and its calls between the nodes have arrived.
const ARRIVAL_MS: u64 = 60;

/// An acceptance cannot be stored, and then its leader dies. Meanwhile another worker asks for the key's next job.
pub(in crate::cluster) fn lost_acceptance() {
    let mut test = QueueFixture::new(Settings { is_ordered_by_key: true, ..Settings::default() });
    test.fixture.act(async |producer| {
        producer.begin().await?;
        producer.write(PLACE, &[vec![(0, Some(10))]]).await?;
        producer.end(Outcome::Commit).await
    });
    let mut first = test.take();
    let second = test.fetch(test.worker());

    test.kill(COORDINATOR);
    test.fixture.cluster.clients.spawn(async move |_| _ = first.acknowledge_all(Accept).await);
    test.fixture.run_ms(ARRIVAL_MS);
    test.fetch(second);
    test.kill(LEADER);
    test.finish();
}

/// The store of an earlier leader arrives after an acceptance (rule S2).
pub(in crate::cluster) fn store_of_an_earlier_leader() {
    let mut test = QueueFixture::new(Settings::default());
    let earlier = test.load();
    test.confirm(Accept);
    test.kill(LEADER);
    _ = test.store(earlier, ShareSequence(100));
    test.finish();
}

/// The store of an acceptance overtakes an earlier store with the same ticket (rule S3).
pub(in crate::cluster) fn repeated_store() {
    let mut test = QueueFixture::new(Settings::default());
    let unfinished = test.load().state;
    test.confirm(Accept);
    test.kill(LEADER);

    let present = test.load();
    let late = LoadedShare { state: unfinished, ..present };
    test.store(present, ShareSequence(2)).expect("the ticket is the newest");
    _ = test.store(late, ShareSequence(1));
    test.finish();
}

/// A leader sleeps while its successor confirms a job. It wakes up without peers, and has a fetch (rule S5).
pub(in crate::cluster) fn deposed_leader() {
    let mut test = QueueFixture::with_replicas(Settings::default(), [&[0, 1, 2], &[1, 0, 2]]);
    let mut stale = test.confirm(Release);
    let machine = test.fixture.cluster.machines[LEADER];
    test.fixture.cluster.world.freeze(machine);
    nemesis::cut_off(&mut test.fixture.cluster, LEADER);
    test.confirm(Accept);

    test.fixture.cluster.clients.spawn(async move |_| _ = stale.accept_some().await);
    test.fixture.run_ms(ARRIVAL_MS);
    test.fixture.cluster.world.thaw(machine);
    test.fixture.until_clients_end();
    test.finish();
}

/// A worker accepts a job after the end of its lock, while another worker has the job.
pub(in crate::cluster) fn expired_lock() {
    let mut test = QueueFixture::new(Settings::default());
    let slow = test.take();
    let other = test.take();
    test.acknowledge(slow, Accept, ErrorCode::InvalidRecordState);
    test.acknowledge(other, Release, ErrorCode::None);
    test.finish();
}

/// An aborted batch lies between two jobs.
pub(in crate::cluster) fn aborted_job() {
    let mut test = QueueFixture::new(Settings::default());
    test.fixture.transact(&[PLACE], Some(Outcome::Abort));
    test.fixture.transact(&[PLACE], Some(Outcome::Commit));
    test.finish();
}

/// A job is rejected while the topic of dead letters is down, and then its leader dies.
pub(in crate::cluster) fn lost_dead_letter() {
    let mut test = QueueFixture::new(Settings::default());
    test.kill(ARCHIVE);
    test.confirm(Reject);
    test.fixture.run_ms(1_500);
    test.kill(LEADER);
    test.finish();
}

/// A rescue gives up the only replica of an accepted job. A new job gets its offset.
pub(in crate::cluster) fn reused_offset() {
    let mut test = QueueFixture::new(Settings::default());
    test.confirm(Accept);
    test.kill(LEADER);
    test.fixture.run_ms(500);

    let rescued = test.fixture.cluster.nodes.of(0).shards()[0].unclean_election(&[NodeId(LEADER as u32)]);
    let outcome = test.fixture.cluster.run("a rescue does not end".to_owned(), async move |_| rescued.await.ok());
    assert_eq!(outcome, Some(Ok(1)));
    test.fixture.test_cluster.history.borrow_mut().note_loss(PLACE);
    // The log becomes longer than it was, so only its leader epochs show the loss.
    (0..2).for_each(|_| test.fixture.transact(&[PLACE], Some(Outcome::Commit)));
    test.finish();
}

/// The fixture of transactions with a queue. [`PLACE`] has one job, whose key is 0.
struct QueueFixture {
    fixture: Fixture,
    queue: Queue,
    coordinator: PartitionId,
}

impl QueueFixture {
    fn new(settings: Settings) -> Self {
        Self::with_replicas(settings, [&[0], &[LEADER as u32]])
    }

    fn with_replicas(settings: Settings, assignments: [&[u32]; 2]) -> Self {
        let mut fixture = Fixture::with_topic(Style::Protocol2, Kind::Plain, Vec::new(), assignments);
        let queue = Queue::create(&mut fixture.cluster, &fixture.test_cluster, settings);

        let image = fixture.image();
        let coordinator = partition_of(&image, OFFSETS_TOPIC, GROUP).expect("the topic exists").partition_id;
        let archive = image.partition(DEAD_LETTERS_ID, PartitionIndex(0)).expect("the topic exists").partition_id;
        let targets =
            [(coordinator, COORDINATOR), (archive, ARCHIVE)].map(|(id, node)| (id, vec![NodeId(node as u32)]));
        fixture.change(Command::QueueMoves { cause: Cause::Reassignment, targets: targets.into() });
        Self { fixture, queue, coordinator }
    }

    fn finish(self) {
        self.fixture.finish_with(Some(self.queue));
    }

    /// Lets a new worker take jobs, and waits for the confirmation of their verdict.
    fn confirm(&mut self, verdict: AcknowledgeType) -> Worker {
        let worker = self.take();
        self.acknowledge(worker, verdict, ErrorCode::None)
    }

    /// Returns a new worker as soon as it has a job.
    fn take(&mut self) -> Worker {
        self.act(self.worker(), async |worker| while !worker.accept_some().await {})
    }

    fn fetch(&mut self, worker: Worker) -> Worker {
        self.act(worker, async |worker| _ = worker.accept_some().await)
    }

    fn acknowledge(&mut self, worker: Worker, verdict: AcknowledgeType, expected: ErrorCode) -> Worker {
        self.act(worker, async move |worker| assert_eq!(worker.acknowledge_all(verdict).await, expected))
    }

    fn act(&mut self, mut worker: Worker, steps: impl AsyncFnOnce(&mut Worker) + 'static) -> Worker {
        self.fixture.cluster.run("a worker still waits".to_owned(), async move |_| {
            steps(&mut worker).await;
            worker
        })
    }

    fn worker(&self) -> Worker {
        let mut worker = self.queue.worker(PLACE);
        worker.connection.node = LEADER;
        worker
    }

    /// Loads the state in place of the leader.
    fn load(&mut self) -> LoadedShare {
        let key = self.key();
        let partition = *self.fixture.image().partition(key.topic_id, key.partition).expect("the topic stays");
        let leader_epoch = self.fixture.cluster.nodes.of(COORDINATOR).shards()[0].epoch(&partition);
        let request = LoadShareRequest { key, leader_epoch, awaits_close: false };
        let loaded = self.fixture.cluster.nodes.of(COORDINATOR).shards()[0].load_share(self.coordinator, request);
        match self.finish_call(loaded) {
            Ok(Some(loaded)) => loaded,
            other => panic!("a load gets {other:?}"),
        }
    }

    fn store(&mut self, loaded: LoadedShare, sequence: ShareSequence) -> Result<bool, ErrorCode> {
        let request = StoreShareRequest {
            key: self.key(),
            ticket: loaded.ticket,
            sequence,
            base: ShareSequence(0),
            replaced: vec![OffsetRange { start: Offset::ZERO, end: Offset::MAX }],
            state: loaded.state,
            is_closed: false,
        };
        let stored = self.fixture.cluster.nodes.of(COORDINATOR).shards()[0].store_share(self.coordinator, request);
        self.finish_call(stored)
    }

    fn key(&self) -> ShareKey {
        let place = self.fixture.test_cluster.places[PLACE];
        ShareKey { group: GROUP.to_owned(), topic_id: place.topic_id, partition: place.index }
    }

    fn finish_call<T: 'static>(&mut self, called: oneshot::Receiver<T>) -> T {
        self.fixture.cluster.run("a call does not end".to_owned(), async move |_| called.await.expect("the node runs"))
    }

    fn kill(&mut self, node: usize) {
        self.fixture.cluster.world.kill(self.fixture.cluster.machines[node]);
    }
}
