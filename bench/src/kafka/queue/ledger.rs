//! The state of each job of a turn, in one byte, and the check of each delivery. The topic is new, so the number of a
//! job is its offset.

use std::time::{Duration, Instant};

use ouzel_protocol::PartitionIndex;

use crate::kafka::tally::Counts;

/// The clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) at: Instant,
    /// The time for which the thread of the workers has run, or has waited for a core.
    pub(super) busy: Duration,
    pub(super) broker_cpu_s: Option<f64>,
}

/// The measured time. It leaves out the first response, for which the broker loads the group's state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: Reading,
    pub(super) last: Reading,
    pub(super) jobs: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobState {
    Waiting,
    Delivered,
    /// The broker has confirmed the acceptance.
    Accepted,
}

/// The jobs of all workers.
pub(super) struct Ledger<'a> {
    pub(super) counts: Counts,
    partitions: Vec<Vec<JobState>>,
    waiting: u64,
    span: Option<Span>,
    read_clocks: &'a dyn Fn() -> Reading,
}

impl<'a> Ledger<'a> {
    /// Creates the ledger for partitions with these numbers of jobs.
    pub(super) fn new(jobs: impl Iterator<Item = u64>, read_clocks: &'a dyn Fn() -> Reading) -> Ledger<'a> {
        let partitions: Vec<_> = jobs.map(|jobs| vec![JobState::Waiting; jobs as usize]).collect();
        let waiting = partitions.iter().map(|jobs| jobs.len() as u64).sum();
        Ledger { counts: Counts::default(), partitions, waiting, span: None, read_clocks }
    }

    /// Returns the number of jobs that were never delivered.
    pub(super) fn waiting(&self) -> u64 {
        self.waiting
    }

    /// Counts the jobs of one response.
    pub(super) fn deliver(&mut self, partition: PartitionIndex, numbers: &[u64]) {
        let mut new_jobs = 0;
        for number in numbers {
            match self.partitions[partition.0 as usize].get_mut(*number as usize) {
                Some(state @ JobState::Waiting) => {
                    *state = JobState::Delivered;
                    new_jobs += 1;
                }
                Some(JobState::Delivered) => self.counts.retry("a job was delivered again"),
                Some(JobState::Accepted) => {
                    self.counts.misplaced += 1;
                    self.counts
                        .explain(format!("partition {partition}: job {number} was redelivered after it was accepted"));
                }
                // The producer got no acknowledgement, and has counted the job as failed.
                None => {}
            }
        }
        if new_jobs == 0 {
            return;
        }

        self.counts.received += new_jobs;
        self.waiting -= new_jobs;
        match &mut self.span {
            None => {
                let first = (self.read_clocks)();
                self.span = Some(Span { first, last: first, jobs: self.waiting });
            }
            Some(span) if self.waiting == 0 => span.last = (self.read_clocks)(),
            Some(_) => {}
        }
    }

    /// Notes that the broker has confirmed the acceptance of these jobs.
    pub(super) fn confirm(&mut self, partition: PartitionIndex, numbers: &[u64]) {
        for number in numbers {
            if let Some(state) = self.partitions[partition.0 as usize].get_mut(*number as usize) {
                *state = JobState::Accepted;
            }
        }
    }

    /// Returns the counts, and the measured time if all jobs were delivered.
    pub(super) fn finish(mut self) -> (Counts, Option<Span>) {
        if self.waiting > 0 {
            self.counts.missing += self.waiting;
            self.counts.explain(format!("{} acknowledged jobs were never delivered", self.waiting));
        }
        (self.counts, self.span.filter(|span| self.waiting == 0 && span.jobs > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: PartitionIndex = PartitionIndex(0);

    fn read() -> Reading {
        Reading { at: Instant::now(), busy: Duration::ZERO, broker_cpu_s: None }
    }

    #[test]
    fn a_job_may_come_again_only_before_its_confirmation_and_must_come_once() {
        let mut ledger = Ledger::new([3].into_iter(), &read);
        ledger.deliver(PARTITION, &[0, 1]);
        ledger.confirm(PARTITION, &[0]);
        ledger.deliver(PARTITION, &[0, 1]);

        let (counts, span) = ledger.finish();
        assert_eq!([counts.received, counts.retries, counts.misplaced, counts.missing], [2, 1, 1, 1]);
        assert!(span.is_none());
    }

    #[test]
    fn the_jobs_of_the_first_response_are_not_measured() {
        let mut ledger = Ledger::new([5].into_iter(), &read);
        for numbers in [&[][..], &[3, 4], &[0, 1, 2]] {
            ledger.deliver(PARTITION, numbers);
        }
        assert_eq!(ledger.finish().1.map(|span| span.jobs), Some(3));
    }
}
