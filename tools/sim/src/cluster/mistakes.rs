//! The mistakes of an operator, who follows only the last words of the nodes. A ledger stays in force unless a node
//! has asked for `--accept-loss`, or an unclean election takes its partition. So a silent loss ends the seed.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker::SimulatedNode;
use ouzel_broker_core::{Command, Decommission};
use ouzel_protocol::{ErrorCode, NodeId};
use ouzel_runtime::sim::SimDisk;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use strum::VariantArray;

use super::clients::Load;
use super::files::FileCheck;
use super::ledger::{Kind, Ledger};
use super::nemesis::{self, Fault};
use super::nodes::{Cluster, PATIENCE, native_address};
use super::{admin, events, rot, round};

/// Time after a write in which the peers hear that a node has gone on.
const SNAPSHOT_AGE: Duration = Duration::from_millis(2_200);
/// Time for all remedies. A node repeats a refused request to join for five seconds.
const REMEDY_TIME: Duration = Duration::from_secs(40);
const LOOK: Duration = Duration::from_millis(25);
const SECOND: Duration = Duration::from_secs(1);
const LOAD: Load = Load::Random { pause_ms_max: 600, large_every: 10 };
/// The faults that may meet a node's return.
const FAULTS: [Fault; 8] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::PowerCutInStart,
    Fault::Freeze,
    Fault::FullDisk,
    Fault::Isolation,
    Fault::LinkCut,
];
/// Parts of the last words of a node that only needs another start.
const PASSING: [&str; 4] = ["start the node again", "is running", "disk full", "No space left"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
enum Mistake {
    OldSnapshot,
    /// A node on an old snapshot meets only nodes that have missed the last records.
    Outage,
    CopiedDirectory,
    /// Another machine starts on a snapshot of a node that runs.
    Clone,
    /// A node and its clone start at the same time.
    Twins,
    SwappedDirectories,
    RemovedNodeReturns,
    NeedlessRescue,
}

struct Operator<'a> {
    cluster: &'a mut Cluster,
    rng: &'a mut SmallRng,
    files: FileCheck,
    /// The node that the mistake concerns.
    node: usize,
    /// The other nodes, in a random order.
    others: Vec<usize>,
}

/// Makes a mistake in a cluster of at least three nodes, and runs until the cluster is whole again.
pub(super) fn make(cluster: &mut Cluster, rng: &mut SmallRng, has_mover: bool) {
    // The other nodes must suffice for every factor and every move.
    let can_remove = matches!(cluster.node_count(), 4 | 6) && !has_mover;
    let possible = Mistake::VARIANTS.iter().filter(|one| can_remove || **one != Mistake::RemovedNodeReturns);
    let drawn = *possible.choose(rng).expect("there are mistakes");
    let mistake = if can_remove && rng.random() { Mistake::RemovedNodeReturns } else { drawn };
    Operator::new(cluster, rng).play(mistake);
}

/// The scenario of rule G27.
pub(super) fn old_snapshot_in_an_outage() {
    let rng = &mut SmallRng::seed_from_u64(1);
    let mut cluster = loaded(rng, Kind::Plain);
    Operator::new(&mut cluster, rng).play(Mistake::Outage);
    cluster.finish();
}

/// Returns three nodes whose only topic has records, and gets more.
fn loaded(rng: &mut SmallRng, kind: Kind) -> Cluster {
    let mut cluster = Cluster::found(1, [1; 3], round::draw_store(1, rng));
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| admin::run_topic(&clients, &nodes, kind, LOAD).await);
    cluster.world.run_for(2 * SECOND);
    cluster
}

impl<'a> Operator<'a> {
    fn new(cluster: &'a mut Cluster, rng: &'a mut SmallRng) -> Self {
        cluster.expect(Cluster::flaw);
        if events::counted(events::ROT) > 0 {
            rot::await_repairs(cluster);
        }
        let mut others: Vec<_> = (0..cluster.node_count()).collect();
        others.shuffle(rng);
        let node = others.pop().expect("a cluster has nodes");
        Self { files: FileCheck::begin(cluster), cluster, rng, node, others }
    }

    fn play(mut self, mistake: Mistake) {
        tracing::info!(node = self.node, "mistake: {mistake:?}");
        events::count(events::MISTAKE, 1);
        self.cluster.may_refuse = Some(self.node);
        match mistake {
            Mistake::OldSnapshot => self.roll_back(),
            Mistake::Outage => self.roll_back_in_outage(),
            Mistake::CopiedDirectory => self.copy(),
            Mistake::Clone | Mistake::Twins => self.start_clone(mistake == Mistake::Twins),
            Mistake::SwappedDirectories => self.swap(),
            Mistake::RemovedNodeReturns => self.return_after_removal(),
            Mistake::NeedlessRescue => self.unclean_election(),
        }

        self.cluster.start(self.node);
        if self.rng.random() {
            self.add_fault();
        }
        nemesis::heal(self.cluster, self.rng);
        // A node that has returned may delete files a little later.
        self.attend_for(SECOND);
        self.attend_until(REMEDY_TIME, |cluster| cluster.flaw().is_none());
        self.cluster.expect_within(Duration::ZERO, Cluster::flaw);
        self.cluster.may_refuse = None;
        assert_eq!(self.files.flaw(self.cluster), None);
    }

    fn roll_back(&mut self) {
        let snapshot = self.snapshot(true);
        self.replace_disk(|cluster, node| cluster.world.restore_disk(cluster.machines[node], &snapshot));
    }

    fn roll_back_in_outage(&mut self) {
        let snapshot = self.snapshot(true);
        let behind = self.others[..self.others.len() / 2].to_vec();
        behind.iter().for_each(|node| self.kill(*node));
        self.cluster.world.run_for(2 * SECOND);
        (0..self.cluster.node_count()).for_each(|node| self.kill(node));
        self.replace_disk(|cluster, node| cluster.world.restore_disk(cluster.machines[node], &snapshot));

        behind.into_iter().chain([self.node]).for_each(|node| self.cluster.start(node));
        self.attend_for(4 * SECOND);
    }

    fn copy(&mut self) {
        let is_old = self.rng.random();
        let source = self.snapshot(is_old);
        self.replace_disk(|cluster, node| cluster.world.copy_disk(cluster.machines[node], &source));
    }

    fn start_clone(&mut self, is_twin: bool) {
        let node = self.node;
        if is_twin {
            self.kill(node);
        }
        let is_old = !is_twin && self.rng.random();
        let snapshot = self.snapshot(is_old);
        let cluster = &mut *self.cluster;
        let place = cluster.node_count();
        let machine = cluster.world.add_machine(native_address(place).ip());
        cluster.world.restore_disk(machine, &snapshot);
        let config = cluster.config(node, place);
        let clone = SimulatedNode::start(&mut cluster.world, machine, &config, &cluster.sizes[node].store);
        clone.allow_refusal();
        cluster.start(node);

        let original = cluster.nodes.of(node);
        let has_ended = || clone.has_failed() || (is_twin && original.has_failed());
        assert!(cluster.world.run_until(PATIENCE, has_ended), "node {node} and its clone both run");
        assert!(is_twin || !original.has_failed(), "a clone has ended node {node}");
        cluster.world.kill(machine);
        self.files.note_replacement(&cluster.world.disk(machine), &cluster.world.disk(cluster.machines[node]));
    }

    fn swap(&mut self) {
        let pair = [self.others[0], self.node];
        let exchange = |cluster: &mut Cluster| {
            let [first, second] = pair.map(|node| cluster.machines[node]);
            let first_disk = cluster.world.disk(first);
            let second_disk = cluster.world.disk(second);
            cluster.world.restore_disk(first, &second_disk);
            cluster.world.restore_disk(second, &first_disk);
        };
        pair.into_iter().for_each(|node| self.kill(node));
        exchange(self.cluster);
        for node in pair {
            self.cluster.may_refuse = Some(node);
            self.cluster.start(node);
            let process = self.cluster.nodes.of(node);
            self.cluster.world.run_until(PATIENCE, || process.has_failed());
            assert!(events::take_last_words(node).contains("--data-dir"), "node {node} takes another directory");
        }
        exchange(self.cluster);
        self.cluster.start(self.others[0]);
    }

    /// Lets a removed node start on its last directory, on a snapshot, or on a copy of that. Then empties its disk.
    fn return_after_removal(&mut self) {
        let node = self.node;
        let id = NodeId(node as u32);
        let machine = self.cluster.machines[node];
        let snapshot = self.snapshot(false);
        let lists_it = |cluster: &Cluster| {
            let others = (0..cluster.node_count()).filter(|other| *other != node);
            others.flat_map(|other| cluster.nodes.of(other).shards()).any(|one| one.image().members().contains_key(&id))
        };
        self.change(Command::SetDecommission { node: id, departure: Some(Decommission::Removal) });
        self.cluster.expect(|cluster| lists_it(cluster).then(|| format!("node {node} does not leave")));

        match self.rng.random_range(0..3) {
            0 => self.kill(node),
            1 => self.cluster.world.restore_disk(machine, &snapshot),
            _ => self.cluster.world.copy_disk(machine, &snapshot),
        }
        self.cluster.start(node);
        self.cluster.world.run_for(2 * SECOND);
        assert!(!lists_it(self.cluster), "node {node} has returned with its old directory");
        self.cluster.world.replace_disk(machine);
        self.cluster.reserves[node] = 0;
    }

    /// Elects uncleanly from as many nodes as the metadata can spare, although they only reboot.
    fn unclean_election(&mut self) {
        let down: Vec<_> = self.others[1..self.others.len() / 2].iter().copied().chain([self.node]).collect();
        down.iter().for_each(|node| self.kill(*node));
        self.cluster.world.run_for(2 * SECOND);

        let lost: Vec<_> = down.iter().map(|node| NodeId(*node as u32)).collect();
        let asked = self.cluster.nodes.of(self.others[0]);
        let image = asked.shards()[0].image();
        self.accept_loss(|ledger| {
            let partition = image.partition(ledger.topic_id, ledger.partition);
            let replicas = partition.map_or(&[][..], |partition| image.replicas(partition));
            2 * replicas.iter().filter(|node| lost.contains(node)).count() > replicas.len()
        });
        let mut response = asked.shards()[0].unclean_election(&lost);
        let mut outcome = None;
        self.cluster.world.run_until(PATIENCE, || {
            outcome = outcome.or_else(|| response.try_recv());
            outcome.is_some()
        });
        // The plan is refused if a client has deleted one of its topics meanwhile.
        assert!(matches!(outcome, Some(Ok(_) | Err(ErrorCode::PolicyViolation))), "a rescue ends with {outcome:?}");
    }

    /// Strikes while the node starts, or soon afterwards.
    fn add_fault(&mut self) {
        let delay_ms = self.rng.random_range(0..600);
        self.attend_for(Duration::from_millis(delay_ms));
        let fault = *FAULTS.choose(self.rng).expect("there are faults");
        let node = if self.rng.random() { self.node } else { self.others[0] };
        nemesis::inflict(self.cluster, self.rng, fault, node);
        self.attend_for(SECOND);
    }

    /// Takes a snapshot of the node's disk. If it `is_old`, the node writes and runs on.
    fn snapshot(&mut self, is_old: bool) -> SimDisk {
        let snapshot = self.cluster.world.disk(self.cluster.machines[self.node]).snapshot();
        if is_old {
            self.change(Command::AllocateProducerIds { count: 1 });
            self.cluster.world.run_for(SNAPSHOT_AGE);
        }
        snapshot
    }

    fn change(&self, command: Command) {
        let nodes = Rc::clone(&self.cluster.nodes);
        let clients = &self.cluster.clients;
        clients.spawn(async move |clients| admin::change(&clients, &nodes, command, ErrorCode::UnknownNode).await);
    }

    fn kill(&mut self, node: usize) {
        self.cluster.count(node);
        self.cluster.world.kill(self.cluster.machines[node]);
    }

    fn replace_disk(&mut self, replace: impl FnOnce(&mut Cluster, usize)) {
        let machine = self.cluster.machines[self.node];
        let old = self.cluster.world.disk(machine);
        self.kill(self.node);
        replace(self.cluster, self.node);
        self.cluster.reserves[self.node] = 0;
        self.files.note_replacement(&old, &self.cluster.world.disk(machine));
    }

    fn accept_loss(&self, concerns: impl Fn(&Ledger) -> bool) {
        for ledger in self.cluster.clients.ledgers.borrow().iter().filter(|ledger| concerns(&ledger.borrow())) {
            events::count("loss accepted", 1);
            ledger.borrow_mut().is_void = true;
        }
    }

    fn attend_for(&mut self, duration: Duration) {
        self.attend_until(duration, |_| false);
    }

    /// Runs until `is_done`, and starts each node that ends.
    fn attend_until(&mut self, limit: Duration, is_done: impl Fn(&Cluster) -> bool) {
        let deadline = self.cluster.world.now() + limit;
        loop {
            for node in 0..self.cluster.node_count() {
                if self.cluster.nodes.of(node).has_failed() {
                    self.kill(node);
                    self.follow(node, &events::take_last_words(node));
                    self.cluster.start(node);
                }
            }
            if self.cluster.world.now() >= deadline || is_done(self.cluster) {
                return;
            }
            self.cluster.world.run_for(LOOK);
        }
    }

    fn follow(&mut self, node: usize, words: &str) {
        if words.contains("--accept-loss") {
            self.accept_loss(|ledger| ledger.may_be_single);
            self.cluster.accepts_loss = true;
        } else if !PASSING.iter().any(|part| words.contains(part)) {
            assert!(node == self.node && words.contains("empty"), "node {node} ends without a remedy: {words}");
            self.replace_disk(|cluster, node| cluster.world.replace_disk(cluster.machines[node]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Empties the disk that has the only replica of a partition, and starts its node behind the back of the checks.
    fn lose_an_only_replica() -> (Cluster, FileCheck) {
        let mut cluster = loaded(&mut SmallRng::seed_from_u64(1), Kind::Single);
        let files = FileCheck::begin(&cluster);
        assert_eq!(files.flaw(&cluster), None);

        let node = *cluster.clients.ledgers.borrow()[0].borrow().leaders.values().next().unwrap();
        cluster.world.replace_disk(cluster.machines[node]);
        cluster.accepts_loss = true;
        cluster.start(node);
        (cluster, files)
    }

    #[test]
    fn the_check_of_the_files_reports_a_deleted_only_replica() {
        let _log = tracing::subscriber::set_default(events::subscriber(false));
        let (cluster, files) = lose_an_only_replica();
        assert!(files.flaw(&cluster).is_some_and(|flaw| flaw.contains("no file has the batch")));
    }

    #[test]
    #[should_panic(expected = "offset")]
    fn a_loss_that_nobody_has_accepted_ends_the_seed() {
        let _log = tracing::subscriber::set_default(events::subscriber(false));
        lose_an_only_replica().0.finish();
    }
}
