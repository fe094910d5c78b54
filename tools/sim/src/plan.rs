//! The plan of one round, drawn from its seed: limits that are so small that all segments roll and all journals wrap,
//! the load, and the end of each incarnation of the node. Runs nothing.

use ouzel_storage::{ProducerLimits, StoreConfig};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const KIB: usize = 1024;

/// End of one incarnation of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The power is cut at this disk event, or when the load has ended.
    PowerCut(u64),
    /// The process is killed at this disk event, or when the load has ended.
    Kill(u64),
    Close,
}

/// One incarnation of the node, from start to end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IncarnationPlan {
    pub(crate) seed: u64,
    pub(crate) shards: u16,
    pub(crate) end: End,
    /// Number of batches to send. With 0, the incarnation only reads.
    pub(crate) batches: u32,
    pub(crate) producers: u32,
    pub(crate) readers: u32,
    /// Number of changes: log-start moves, and topics that are created, dropped or altered.
    pub(crate) changes: u32,
    /// Number of tasks that make these changes concurrently.
    pub(crate) changers: u32,
    /// Largest number of unacknowledged batches of a producer.
    pub(crate) in_flight: usize,
    /// Longest pause of a producer between batches, in microseconds of simulated time; 0 for none.
    pub(crate) pause_us_max: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct RoundPlan {
    pub(crate) store: StoreConfig,
    pub(crate) segment_bytes: u64,
    pub(crate) topics: u32,
    /// Largest number of partitions of a node at one time.
    pub(crate) partitions_max: usize,
    pub(crate) batch_bytes_typical: usize,
    /// Number of batches out of 64 that are larger than one commit.
    pub(crate) large_of_64: u32,
    /// Number of topics out of 8 at level `written`.
    pub(crate) written_of_8: u32,
    pub(crate) incarnations: Vec<IncarnationPlan>,
}

impl RoundPlan {
    pub(crate) fn draw(seed: u64) -> RoundPlan {
        let mut rng = SmallRng::seed_from_u64(seed);
        let commit_bytes_max = [8, 16, 32][rng.random_range(0..3usize)] * KIB;
        // This is small enough to wrap often. It is large enough for two things: the file that producers leave free
        // holds a carry of every partition, and the end of a file that is too short for a commit is not most of the
        // file.
        let file_bytes = (commit_bytes_max * 8).max([128, 192, 256][rng.random_range(0..3usize)] * KIB);
        let files = rng.random_range(4..=6usize);
        let journal_bytes_max = file_bytes * files;
        let dirty_bytes_max = rng.random_range(2..=8usize) * 64 * KIB;
        let store = StoreConfig {
            journal_bytes_max: journal_bytes_max as u64,
            journal_file_bytes: file_bytes as u64,
            commit_bytes_max,
            dirty_bytes_max,
            cache_bytes_max: dirty_bytes_max + rng.random_range(0..8usize) * 64 * KIB,
            commits_in_flight: Some([1, 1, 2, 4][seed as usize % 4]),
            direct_write_bytes_min: [0, 16 * KIB, usize::MAX][seed as usize % 3],
            remainder_percent_max: [0, 62][seed as usize / 3 % 2],
            compaction_bytes_max: 0,
            codec_memory: StoreConfig::default().codec_memory,
            throttle: Default::default(),
            disk_watch: Default::default(),
            background_bytes_per_second_max: None,
            segments_open_max: rng.random_range(2..=16),
            syncs_apart_max: [0, 2, usize::MAX][rng.random_range(0..3usize)],
            witness_after_ms: rng.random_range(1..=100),
            segment_bytes_max: 1 << 31,
            producers_max: 1024,
            producers: ProducerLimits::default(),
        };
        store.assert_sane();
        let incarnations = rng.random_range(4..=8usize);
        let mut shards = rng.random_range(1..=3u16);
        let incarnations = (0..incarnations)
            .map(|_| {
                if rng.random_bool(0.3) {
                    shards = rng.random_range(1..=4);
                }
                IncarnationPlan::draw(&mut rng, shards)
            })
            .collect();
        RoundPlan {
            store,
            segment_bytes: [64, 96, 128][rng.random_range(0..3usize)] * KIB as u64,
            topics: rng.random_range(1..=5),
            partitions_max: [12, 12, 40][rng.random_range(0..3usize)],
            batch_bytes_typical: [200, 2 * KIB, 6 * KIB][rng.random_range(0..3usize)],
            large_of_64: [0, 1, 4][rng.random_range(0..3usize)],
            written_of_8: [0, 2, 4, 8][rng.random_range(0..4usize)],
            incarnations,
        }
    }

    /// Returns the size of the next batch, in bytes.
    pub(crate) fn batch_bytes(&self, rng: &mut SmallRng) -> usize {
        if rng.random_range(0..64) < self.large_of_64 {
            let most = (self.store.commit_bytes_max * 5).min(self.store.journal_bytes_max as usize / 3);
            let most = most.min(self.store.batch_bytes_max());
            return rng.random_range(self.store.commit_bytes_max..=most);
        }
        match rng.random_range(0..8u32) {
            0 => 61,
            1 => rng.random_range(61..=self.batch_bytes_typical * 4),
            _ => rng.random_range(61..=self.batch_bytes_typical.max(62)),
        }
    }
}

impl IncarnationPlan {
    fn draw(rng: &mut SmallRng, shards: u16) -> IncarnationPlan {
        let event = match rng.random_range(0..8u32) {
            // During a start, and often enough in its very first steps.
            0 | 1 => rng.random_range(1..=250),
            2..=5 => rng.random_range(100..=1_500),
            _ => rng.random_range(500..=5_000),
        };
        let end = match rng.random_range(0..8u32) {
            0..=4 => End::PowerCut(event),
            5 | 6 => End::Kill(event),
            _ => End::Close,
        };
        IncarnationPlan {
            seed: rng.random(),
            shards,
            end,
            batches: [0, 30, 200, 600][rng.random_range(0..4usize)],
            producers: rng.random_range(1..=6),
            readers: rng.random_range(0..=3),
            changes: [0, 3, 12, 40][rng.random_range(0..4usize)],
            changers: [1, 4, 8][rng.random_range(0..3usize)],
            in_flight: [1, 4, 16][rng.random_range(0..3usize)],
            pause_us_max: [0, 300, 20_000][rng.random_range(0..3usize)],
        }
    }

    /// Returns an incarnation for the end of a round: it starts, reads everything, sends a few batches and stops in
    /// good order.
    pub(crate) fn last(seed: u64, shards: u16) -> IncarnationPlan {
        IncarnationPlan {
            seed,
            shards,
            end: End::Close,
            batches: 20,
            producers: 2,
            readers: 1,
            changes: 0,
            changers: 1,
            in_flight: 4,
            pause_us_max: 300,
        }
    }
}
