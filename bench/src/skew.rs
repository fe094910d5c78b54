//! The choice of the partition for the next batch: in turn, or at random with a few partitions that get most batches
//! (Zipf). The choice is deterministic for a worker, so that two runs offer the same load. Runs on the generator's
//! thread.

use ouzel_protocol::PartitionIndex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The distribution of batches over partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Skew {
    /// Round-robin
    Uniform,
    /// Partition n gets 1/(n + 1) as many batches as partition 0
    Zipf,
}

/// The sequence of partitions of one worker.
#[derive(Debug)]
pub(crate) struct PartitionPicker<'a> {
    partitions: &'a [PartitionIndex],
    turn: usize,
    /// For each partition the sum of its weight and all weights before it. Empty if the partitions take turns.
    weights: Vec<f64>,
    random: SmallRng,
}

impl<'a> PartitionPicker<'a> {
    /// Creates the sequence for `partitions`, which must not be empty.
    pub(crate) fn new(skew: Skew, partitions: &'a [PartitionIndex]) -> PartitionPicker<'a> {
        let mut total = 0.0;
        let weights = match skew {
            Skew::Uniform => Vec::new(),
            Skew::Zipf => partitions
                .iter()
                .map(|partition| {
                    total += 1.0 / (f64::from(partition.0) + 1.0);
                    total
                })
                .collect(),
        };
        PartitionPicker { partitions, turn: 0, weights, random: SmallRng::seed_from_u64(partitions.len() as u64) }
    }

    /// Returns the partition of the next batch.
    pub(crate) fn next(&mut self) -> PartitionIndex {
        let index = match self.weights.last() {
            None => {
                self.turn += 1;
                (self.turn - 1) % self.partitions.len()
            }
            Some(total) => {
                let drawn = self.random.random_range(0.0..*total);
                self.weights.partition_point(|weight| *weight <= drawn).min(self.partitions.len() - 1)
            }
        };
        self.partitions[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(skew: Skew, partitions: u32, draws: usize) -> Vec<usize> {
        let partitions: Vec<PartitionIndex> = (0..partitions).map(PartitionIndex).collect();
        let mut counts = vec![0; partitions.len()];
        let mut picker = PartitionPicker::new(skew, &partitions);
        for _ in 0..draws {
            counts[picker.next().0 as usize] += 1;
        }
        counts
    }

    #[test]
    fn a_uniform_distribution_picks_partitions_in_turn() {
        assert_eq!(counts(Skew::Uniform, 3, 8), [3, 3, 2]);
    }

    #[test]
    fn zipf_gives_partition_n_its_share() {
        let counts = counts(Skew::Zipf, 100, 100_000);
        // The harmonic number of 100 is 5.187. So the first partition gets 19.3 %, and the tenth gets a tenth of that.
        assert!((18_500..20_100).contains(&counts[0]), "{}", counts[0]);
        assert!((1_700..2_200).contains(&counts[9]), "{}", counts[9]);
        assert!(counts.iter().all(|count| *count > 0));
    }
}
