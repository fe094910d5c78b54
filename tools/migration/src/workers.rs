//! Compares all partitions. Each thread has its own connections, and takes one partition after another.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ouzel_protocol::Offset;
use ouzel_toolkit::blocking::block_on;
use ouzel_toolkit::host::now_ms;

use crate::args::CheckArgs;
use crate::error::CheckError;
use crate::partition::{self, Job, PartitionResult, Policy};
use crate::reader::{ReadError, Reader};
use crate::report::{Finding, Kind, Report};
use crate::side::Side;
use crate::snapshot::Snapshot;
use crate::topics::Place;
use crate::{Step, positions};

/// Longest time between two reports of the progress.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// The state that the threads share.
struct Queue<'a> {
    jobs: Vec<Job<'a>>,
    /// The index of the next job.
    next: AtomicUsize,
    fetched_bytes: AtomicU64,
    keys_max: usize,
}

type Done<'a> = Result<(&'a Place, PartitionResult), CheckError>;

/// Reports the differences in records and positions. Returns the offset of the first copy in each partition.
pub(crate) fn compare(
    snapshot: &Snapshot,
    sides: [&Side; 2],
    args: &CheckArgs,
    report: &mut Report,
    show: &mut dyn FnMut(Step),
) -> Result<BTreeMap<Place, Offset>, CheckError> {
    let (next, fetched_bytes) = Default::default();
    let queue = &Queue { jobs: jobs(snapshot), next, fetched_bytes, keys_max: args.keys_max as usize };
    let (partitions, mut partitions_done) = (queue.jobs.len(), 0);
    let mut first_copies = BTreeMap::new();
    std::thread::scope(|scope| {
        // A thread ends when it cannot send a result, so an error here stops all threads after their present partition.
        let (sender, results) = channel();
        for _ in 0..partitions.min(args.parallel.into()) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (sides, sender) = (sides.map(Side::sibling), sender.clone());
            let thread = std::thread::Builder::new().name("compare".to_owned());
            thread.spawn_scoped(scope, move || block_on(&runtime, queue.work(sides, sender)))?;
        }
        drop(sender);
        loop {
            show(Step::Comparing { partitions_done, partitions, bytes: queue.fetched_bytes.load(Ordering::Relaxed) });
            let (place, result) = match results.recv_timeout(SHOW_EVERY) {
                Ok(done) => done?,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return Ok::<(), CheckError>(()),
            };
            partitions_done += 1;
            report.records += result.copied;
            first_copies.extend(result.first_copy.map(|offset| (place.clone(), offset)));
            report.findings.extend(result.findings.into_iter().map(|one| one.of_partition(&place.0, place.1)));
        }
    })?;
    assert_eq!(partitions_done, partitions, "each partition has a result");
    report.partitions = partitions as u64;
    Ok(first_copies)
}

/// Returns the partitions to compare. The comparison of topics reports those that are left out.
fn jobs(snapshot: &Snapshot) -> Vec<Job<'_>> {
    let mut positions = positions::by_place(snapshot);
    let mut jobs = Vec::new();
    for (name, topic) in &snapshot.kafka {
        let copy = snapshot.ouzel.get(name).filter(|copy| copy.settings.is_ok());
        let (Ok(settings), Some(copy)) = (&topic.settings, copy) else { continue };
        let policy = Policy::of(settings, now_ms());
        for (index, kafka) in &topic.partitions {
            let Some(ouzel) = copy.partitions.get(index) else { continue };
            let place = (name.clone(), *index);
            let positions = positions.remove(&place).unwrap_or_default();
            jobs.push(Job { place, kafka: *kafka, ouzel: *ouzel, policy, positions });
        }
    }
    jobs
}

impl Queue<'_> {
    async fn work<'q>(&'q self, [mut kafka, mut ouzel]: [Side; 2], results: Sender<Done<'q>>) {
        while let Some(job) = self.jobs.get(self.next.fetch_add(1, Ordering::Relaxed)) {
            let mut original = Reader::new("Kafka", &mut kafka, &job.place, job.kafka, &self.fetched_bytes);
            let mut copy = Reader::new("ouzel", &mut ouzel, &job.place, job.ouzel, &self.fetched_bytes);
            let result = match partition::compare(job, &mut original, &mut copy, self.keys_max).await {
                Ok(result) => Ok(result),
                Err(ReadError::Partition(reason)) => Ok(PartitionResult {
                    findings: vec![Finding::new(Kind::Unchecked, reason)],
                    ..PartitionResult::default()
                }),
                Err(ReadError::Cluster(error)) => Err(error),
            };
            if results.send(result.map(|result| (&job.place, result))).is_err() {
                return;
            }
        }
    }
}
