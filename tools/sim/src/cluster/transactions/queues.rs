//! The additions of `--queues` to a seed: a share group whose jobs are the records of the transactions. Its workers
//! accept, release, reject, renew, stall and die. The promises are in `queues/ledger.rs`.

mod ledger;
mod requests;
mod worker;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::Command;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::holders::Holder;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::history::Read;
use super::test_cluster::TransactionCluster;
use crate::cluster::admin;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Cluster;
pub(super) use ledger::Settings;
use ledger::{Job, Ledger, age};
use requests::Member;
pub(super) use requests::{DEAD_LETTERS_ID, GROUP};
pub(super) use worker::Worker;

const DEAD_LETTERS: &str = "dlq.jobs";
const WORKERS_PER_PLACE: usize = 2;
const HEARTBEAT_MS_MAX: u64 = 1_000;
/// Time in which one worker finishes the backlog of a place. Each job of a key waits for the store of the one before.
const DRAIN: Duration = Duration::from_secs(60);

/// A share group that reads all places.
pub(super) struct Queue {
    test_cluster: Rc<TransactionCluster>,
    ledger: Rc<RefCell<Ledger>>,
    /// The age of the world at which the group had all its places.
    pub(super) created_at: Duration,
}

impl Queue {
    /// Creates a group with random settings, and starts its clients.
    pub(super) fn start(cluster: &mut Cluster, test_cluster: &Rc<TransactionCluster>, rng: &mut SmallRng) -> Self {
        let settings = Settings {
            is_ordered_by_key: rng.random(),
            reads_uncommitted: rng.random_ratio(1, 4),
            has_few_attempts: rng.random_ratio(1, 4),
            backoff_ms: if rng.random() { rng.random_range(10..200) } else { 0 },
        };
        let queue = Self::create(cluster, test_cluster, settings);
        for place in (0..test_cluster.places.len()).flat_map(|place| [place; WORKERS_PER_PLACE]) {
            let worker = queue.worker(place);
            cluster.clients.spawn(async move |_| worker.work_at_random().await);
        }

        let mut member = Member::new(test_cluster);
        cluster.clients.spawn(async move |clients| {
            while !clients.is_ending.get() {
                member.heartbeat().await;
                clients.pause(HEARTBEAT_MS_MAX).await;
            }
        });
        queue
    }

    /// Creates the group and its topic of dead letters. The cluster must be whole and idle.
    pub(super) fn create(cluster: &mut Cluster, test_cluster: &Rc<TransactionCluster>, settings: Settings) -> Self {
        tracing::info!(?settings, "queue created");
        let topic = Command::CreateTopic {
            name: DEAD_LETTERS.to_owned(),
            topic_id: DEAD_LETTERS_ID,
            partitions: 1,
            replication_factor: if cluster.node_count() < 3 { 1 } else { 3 },
            configs: vec![("errors.deadletterqueue.group.enable".to_owned(), "true".to_owned())],
            holder: Holder::UNKNOWN,
        };
        let values = settings.values().into_iter().chain([("errors.deadletterqueue.topic.name", DEAD_LETTERS.into())]);
        let changes = values.map(|(name, value)| (name.to_owned(), Some(value))).collect();
        let group = GROUP.to_owned();
        for command in [topic, Command::AlterGroupSettings { group, changes, holder: Holder::UNKNOWN }] {
            let nodes = Rc::clone(&cluster.nodes);
            let done = ErrorCode::TopicAlreadyExists;
            cluster.clients.spawn(async move |clients| admin::change(&clients, &nodes, command, done).await);
            cluster.settle();
        }

        let mut member = Member::new(test_cluster);
        let place_count = test_cluster.places.len();
        cluster.run("the first member does not get all places".to_owned(), async move |clients| {
            while member.heartbeat().await != Some(place_count) {
                clients.pause(20).await;
            }
        });
        let ledger = Ledger::new(settings, test_cluster.places.iter().map(|place| place.kind).collect());
        Self { test_cluster: Rc::clone(test_cluster), ledger: Rc::new(RefCell::new(ledger)), created_at: age() }
    }

    /// Returns the queue of a cluster whose backup has begun at this age of the world.
    pub(super) fn restored(&self, test_cluster: &Rc<TransactionCluster>, begun_at: Duration) -> Self {
        let ledger = Rc::new(RefCell::new(self.ledger.borrow().rewound(begun_at)));
        Self { test_cluster: Rc::clone(test_cluster), ledger, created_at: self.created_at }
    }

    pub(super) fn worker(&self, place: usize) -> Worker {
        Worker::new(&self.test_cluster, &self.ledger, place)
    }

    /// Accepts jobs until the group has no lag. No transaction may be open.
    pub(super) fn drain(&self, cluster: &mut Cluster) {
        for place in 0..self.test_cluster.places.len() {
            let mut worker = self.worker(place);
            let test_cluster = Rc::clone(&self.test_cluster);
            cluster.run_within(DRAIN, format!("stuck: the queue of place {place} keeps a lag"), async move |_| {
                while worker.accept_some().await || requests::lag(&test_cluster, place).await != Some(0) {}
            });
        }
    }

    /// Checks all promises. `replicas` has one read of each whole replica, from after [`Self::drain`].
    pub(super) fn check(&self, cluster: &mut Cluster, replicas: &[Read]) {
        let test_cluster = Rc::clone(&self.test_cluster);
        let dead = cluster.run("the dead letters cannot be read".to_owned(), async move |_| {
            requests::dead_letters(&test_cluster).await
        });
        let jobs: BTreeSet<_> = replicas.iter().flat_map(|read| self.lasting_jobs(read)).collect();
        self.ledger.borrow().check(&jobs, &dead);
    }

    /// Returns the jobs of a read that no replica can have removed by compaction.
    fn lasting_jobs(&self, read: &Read) -> Vec<Job> {
        let history = self.test_cluster.history.borrow();
        let jobs = read.values.iter().map(|(offset, value)| Job::new(&history, *offset, *value));
        if self.test_cluster.places[read.place].kind != Kind::Compacted {
            return jobs.collect();
        }
        let newest: BTreeMap<_, _> = jobs.map(|job| (job.key, job)).collect();
        newest.into_values().filter(|job| !history.write_of(job.value).is_tombstone).collect()
    }
}
