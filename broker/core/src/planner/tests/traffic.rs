//! Clusters under load, period by period, with real meters and all plans of the driver.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use ouzel_protocol::holders::Holder;

use super::*;
use crate::planner::traffic::{TrafficError, of_nodes};
use crate::traffic::{ByteCounts, PERIOD_COUNT, TrafficMeter};

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 100_000 * MIB;
const SEED_COUNT: u64 = 16;

/// The produced bytes per second of some partitions.
type Workload = Vec<(PartitionId, u64)>;

struct Cluster {
    image: MetadataImage,
    meters: BTreeMap<NodeId, TrafficMeter>,
    /// Other partitions have one MiB.
    sizes: BTreeMap<PartitionId, u64>,
    free_bytes: u64,
}

impl Cluster {
    fn new(mut image: MetadataImage) -> Self {
        let meters: BTreeMap<_, _> = image.staying().map(|node| (node, TrafficMeter::default())).collect();
        meters.keys().for_each(|&node| run(&mut image, Command::SetDiskSize { node, bytes: DISK_BYTES }));
        let mut cluster = Self { image, meters, sizes: BTreeMap::new(), free_bytes: DISK_BYTES };
        cluster.run(PERIOD_COUNT, &[]);
        cluster
    }

    /// Returns a cluster of equal nodes with topics of these sizes.
    fn of(nodes: u32, shards: u16, factor: u16, topics: &[u32]) -> Self {
        let mut image = cluster(0, &[]);
        (0..nodes).for_each(|node| join(&mut image, node, shards, None));
        topics.iter().for_each(|partitions| create(&mut image, *partitions, factor));
        Self::new(image)
    }

    fn random(rng: &mut SmallRng) -> Self {
        let mut image = cluster(0, &[]);
        let has_racks = rng.random_ratio(1, 3);
        let shards_min = rng.random_range(2..=3);
        for node in 0..rng.random_range(3..=7) {
            let rack = has_racks.then(|| rng.random_range('a'..='c'));
            join(&mut image, node, rng.random_range(shards_min..=3), rack);
        }
        for _ in 0..rng.random_range(2..=7) {
            create(&mut image, [1, 2, 6, 15][rng.random_range(0..4)], if rng.random_ratio(1, 4) { 1 } else { 3 });
        }

        let mut cluster = Self::new(image);
        cluster.sizes = cluster.ids().map(|id| (id, rng.random_range(0..2_000) * MIB)).collect();
        cluster.run(PERIOD_COUNT, &[]);
        cluster
    }

    fn random_workload(&self, rng: &mut SmallRng) -> Workload {
        let busy = Vec::from_iter(self.ids().filter(|_| rng.random_ratio(1, 4)));
        busy.into_iter().map(|id| (id, rng.random_range(MIB..10 * MIB))).collect()
    }

    /// Returns a load on the first partitions that node 0 leads.
    fn hot_spot(&self, count: usize) -> Workload {
        let hot: Vec<_> = self.ids().filter(|id| self.place(*id).0 == NodeId(0)).map(|id| (id, MIB)).collect();
        hot[..count].to_vec()
    }

    fn ids(&self) -> impl Iterator<Item = PartitionId> {
        self.image.partitions().map(|(.., partition)| partition.partition_id)
    }

    /// Returns the leader, the nodes and the slot.
    fn place(&self, id: PartitionId) -> (NodeId, BTreeSet<NodeId>, u16) {
        let (.., partition) = self.image.locate(id).unwrap();
        let nodes = self.image.replicas(partition);
        (nodes[0], nodes.iter().copied().collect(), self.image.slot(partition))
    }

    fn leaders(&self, workload: &Workload) -> BTreeSet<NodeId> {
        workload.iter().map(|(id, _)| self.place(*id).0).collect()
    }

    /// Runs some periods, each with a new leader of the metadata. Returns the moves for disks and traffic.
    fn run(&mut self, period_count: usize, workload: &[(PartitionId, u64)]) -> Vec<ExplainedMove> {
        let mut all = Vec::new();
        for _ in 0..period_count {
            self.measure(workload);
            while let moves = Balancer::default().plan(&self.image, &BTreeSet::new(), true)
                && !moves.is_empty()
            {
                carry_out(&mut self.image, moves);
            }

            let moves = plan_by_usage(&self.image, &self.usage());
            let Some(first) = moves.first() else { continue };
            carry_out(&mut self.image, moves.iter().map(|one| one.planned.clone()).collect());

            // After a move between nodes, the counts may ask for other slots. They never ask for more.
            let is_of_slots = |one: &PlannedMove| matches!(one.cause, Cause::Cores { .. });
            let by_count = plan(&self.image, &BTreeSet::new(), Some(DRIFT));
            assert!(by_count.iter().all(|one| is_of_slots(one) && !is_of_slots(&first.planned)), "{by_count:?}");
            all.extend(moves);
        }
        all
    }

    fn measure(&mut self, workload: &[(PartitionId, u64)]) {
        for node in self.image.staying() {
            let led = workload.iter().filter(|(id, _)| self.place(*id).0 == node);
            let counts = Vec::from_iter(led.map(|&(id, produced)| (id, ByteCounts { produced, fetched: 0 })));
            self.meters.get_mut(&node).unwrap().end_period(1_000, counts);
        }
    }

    fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for (&node, meter) in &self.meters {
            let stored = self.image.partitions().filter(|(.., one)| self.image.replicas(one).contains(&node));
            let ids = stored.map(|(.., partition)| partition.partition_id);
            let largest = Vec::from_iter(ids.map(|id| (id, self.sizes.get(&id).copied().unwrap_or(MIB))));
            let disk = Some(DiskSpace { free_bytes: self.free_bytes, total_bytes: DISK_BYTES });
            usage.disks.insert(node, DiskUse { stored_bytes: largest.iter().map(|(_, bytes)| bytes).sum(), largest });
            usage.reports.insert(node, NodeReport { disk, ..Default::default() });
            usage.traffic.extend(meter.report().map(|report| (node, report)));
        }
        usage
    }
}

fn create(image: &mut MetadataImage, partitions: u32, replication_factor: u16) {
    let id = image.topics().count() as u128 + 1;
    let name = format!("t{id}");
    run(
        image,
        Command::CreateTopic {
            name,
            topic_id: TopicId(id),
            partitions,
            replication_factor,
            configs: vec![],
            holder: Holder::UNKNOWN,
        },
    );
}

/// Runs a scenario on random clusters. Most of them must have moves, so that it proves something.
fn for_each_seed(scenario: impl Fn(&mut Cluster, &mut SmallRng)) {
    let has_moves = |seed: &u64| {
        println!("seed {seed}");
        let mut rng = SmallRng::seed_from_u64(*seed);
        let mut cluster = Cluster::random(&mut rng);
        let version = cluster.image.version();
        scenario(&mut cluster, &mut rng);
        cluster.image.version() > version
    };
    assert!((0..SEED_COUNT).filter(has_moves).count() as u64 > SEED_COUNT / 2);
}

#[test]
fn three_hot_partitions_of_one_node_end_on_three_and_then_nothing_moves() {
    for (nodes, factor) in [(3, 1), (3, 3), (4, 3), (5, 1), (5, 3), (5, 5), (7, 3)] {
        let count = nodes as usize;
        for topics in [vec![3 * nodes], vec![nodes; 3], vec![1; 3 * count], vec![2; 2 * count], vec![120]] {
            let mut cluster = Cluster::of(nodes, 2, factor, &topics);
            let hot = cluster.hot_spot(3);
            assert_eq!(cluster.run(PERIOD_COUNT - 1, &hot), []);

            let moves = cluster.run(3, &hot);
            assert_eq!(cluster.leaders(&hot).len(), 3, "{factor} of {nodes} nodes, {topics:?}: {moves:#?}");
            assert_eq!(cluster.run(2 * PERIOD_COUNT, &hot), []);
            assert_eq!(cluster.run(2 * PERIOD_COUNT, &[]), []);
        }
    }
}

#[test]
fn hot_partitions_of_one_shard_spread_over_the_shards() {
    let mut cluster = Cluster::of(1, 4, 1, &[16]);
    let hot = Vec::from_iter(cluster.ids().filter(|id| cluster.place(*id).2 == 0).map(|id| (id, MIB)));
    let moves = cluster.run(PERIOD_COUNT, &hot);
    assert_eq!(BTreeSet::from_iter(hot.iter().map(|(id, _)| cluster.place(*id).2)).len(), 4);
    assert!(moves[0].reason.starts_with("shard 0 of node 0 has 4"), "{moves:?}");
}

#[test]
fn a_change_of_leaders_comes_before_a_copy() {
    let mut cluster = Cluster::of(5, 1, 3, &[60]);
    let mut workload = cluster.hot_spot(6);
    workload.extend(cluster.ids().map(|id| (id, MIB)));
    let moves = cluster.run(2 * PERIOD_COUNT, &workload);
    assert!(!moves.is_empty() && moves.iter().all(|one| one.copy_bytes == Some(0)), "{moves:#?}");
}

#[test]
fn the_smallest_partitions_are_copied() {
    for small in [[0, 1], [2, 3], [0, 3]] {
        let mut cluster = Cluster::of(2, 1, 1, &[4]);
        cluster.sizes =
            (0..).zip(cluster.ids()).filter(|(at, _)| !small.contains(at)).map(|(_, id)| (id, 9 * MIB)).collect();
        let moves = cluster.run(PERIOD_COUNT, &cluster.hot_spot(2));
        assert_eq!(Vec::from_iter(moves.iter().map(|one| one.copy_bytes)), [Some(MIB); 2]);
    }
}

#[test]
fn the_traffic_follows_the_weights_and_avoids_a_drained_node() {
    let mut image = cluster(0, &[]);
    (0..).zip([1, 3, 3]).for_each(|(node, shards)| join(&mut image, node, shards, None));
    run(&mut image, Command::SetDecommission { node: NodeId(2), departure: Some(Decommission::Drain) });
    create(&mut image, 16, 1);

    let mut cluster = Cluster::new(image);
    cluster.run(PERIOD_COUNT, &cluster.hot_spot(4));
    let expected = [(NodeId(0), MIB), (NodeId(1), 3 * MIB)];
    assert_eq!(of_nodes(&cluster.image, &cluster.usage(), &[]), Ok(expected.into()));
}

#[test]
fn maintenance_pins_full_disks_uneven_disks_and_little_traffic_prevent_a_move() {
    let blockers: [fn(&mut Cluster, &mut Workload); 5] = [
        |cluster, _| run(&mut cluster.image, Command::SetMaintenance { node: NodeId(1), is_on: true }),
        |cluster, hot| {
            let targets = hot.iter().map(|(id, _)| (*id, vec![NodeId(0)])).collect();
            run(&mut cluster.image, Command::QueueMoves { cause: Cause::Reassignment, targets });
        },
        |cluster, _| cluster.free_bytes = DISK_BYTES / 20,
        |cluster, hot| {
            cluster.sizes = cluster.ids().map(|id| (id, DISK_BYTES / 10)).collect();
            let of_first = cluster.hot_spot(3).into_iter().map(|(id, _)| id);
            cluster.sizes.extend(of_first.zip([0, 0, 3 * DISK_BYTES / 10]));
            assert_eq!(cluster.sizes[&hot[0].0], 0);
        },
        |_, hot| hot.iter_mut().for_each(|(_, rate)| *rate = 50_000),
    ];
    for blocker in blockers {
        let mut cluster = Cluster::of(2, 1, 1, &[6]);
        let mut hot = cluster.hot_spot(2);
        blocker(&mut cluster, &mut hot);
        assert_eq!(cluster.run(2 * PERIOD_COUNT, &hot), []);
    }
}

#[test]
fn a_node_without_a_whole_report_does_not_count_as_idle() {
    let mut cluster = Cluster::of(3, 1, 3, &[9]);
    let hot = cluster.hot_spot(3);
    (0..PERIOD_COUNT).for_each(|_| cluster.measure(&hot));
    assert_ne!(plan_by_usage(&cluster.image, &cluster.usage()), []);

    let node = NodeId(2);
    for (meter, expected) in
        [(None, TrafficError::Silent(node)), (Some(TrafficMeter::default()), TrafficError::Unmeasured(node))]
    {
        cluster.meters.remove(&node);
        cluster.meters.extend(meter.map(|meter| (node, meter)));
        assert_eq!(of_nodes(&cluster.image, &cluster.usage(), &[]), Err(expected));
        assert_eq!(plan_by_usage(&cluster.image, &cluster.usage()), []);
    }
}

#[test]
fn a_steady_load_settles_and_neither_restarts_nor_its_end_move_anything() {
    for_each_seed(|cluster, rng| {
        let workload = cluster.random_workload(rng);
        cluster.run(2 * PERIOD_COUNT, &workload);

        let version = cluster.image.version();
        for node in 0..2 {
            cluster.meters.insert(NodeId(node), TrafficMeter::default());
            cluster.run(PERIOD_COUNT + 1, &workload);
        }
        cluster.run(PERIOD_COUNT + 1, &[]);
        assert_eq!(cluster.image.version(), version);
    });
}

#[test]
fn noise_never_brings_back_an_earlier_layout() {
    for_each_seed(|cluster, rng| {
        let workload = cluster.random_workload(rng);
        let layout = |cluster: &Cluster| Vec::from_iter(workload.iter().map(|(id, _)| cluster.place(*id)));
        let mut layouts = vec![layout(cluster)];
        for _ in 0..40 {
            let noisy = workload.iter().map(|(id, rate)| (*id, rate * rng.random_range(70..=130) / 100));
            cluster.run(1, &Vec::from_iter(noisy));
            layouts.push(layout(cluster));
        }

        layouts.dedup();
        assert_eq!(BTreeSet::from_iter(&layouts).len(), layouts.len());
    });
}

#[test]
#[ignore = "slow: a long search"]
fn short_bursts_move_nothing_and_long_ones_that_take_turns_settle() {
    for_each_seed(|cluster, rng| {
        let bursts = [(); 3].map(|()| cluster.random_workload(rng));
        for burst in &bursts {
            assert_eq!(cluster.run(rng.random_range(1..PERIOD_COUNT), burst), []);
            assert_eq!(cluster.run(1, &[]), []);
        }

        // The first round shows the peaks. From then on, no layout returns.
        bursts.iter().for_each(|burst| _ = cluster.run(PERIOD_COUNT + 2, burst));
        let mut layouts = BTreeSet::new();
        let mut quiet_count = 0;
        for burst in bursts.iter().cycle().take(60) {
            quiet_count = if cluster.run(PERIOD_COUNT + 2, burst).is_empty() { quiet_count + 1 } else { 0 };
            let layout = Vec::from_iter(bursts.iter().flatten().map(|(id, _)| cluster.place(*id)));
            assert!(layouts.insert(layout) || quiet_count > 0, "a layout returns");
            if quiet_count > bursts.len() {
                return;
            }
        }
        panic!("the moves do not end");
    });
}
