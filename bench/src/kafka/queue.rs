//! The second half of a turn of `queue`: the workers of a share group finish the jobs that the producers have written.
//! All workers run on the main thread.

mod group;
mod ledger;
mod worker;

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_util::future::try_join_all;
use ouzel_protocol::PartitionIndex;
use ouzel_toolkit::kafka::{Cluster, RunError};
use serde::Serialize;

pub(crate) use self::group::ShareGroup;
use self::ledger::{Ledger, Reading};
use self::worker::Worker;
use super::client::TurnState;
use super::tally::Tally;
use crate::latencies::rounded;
use crate::process::{ThreadTime, total_cpu_s};

/// The figures of the workers, from their first response with jobs to the last.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct JobFigures {
    pub(crate) jobs_per_s: f64,
    /// Null without `--broker-pid`.
    pub(crate) broker_cpu_us_per_job: Option<f64>,
}

/// Runs the workers until each job was delivered, and adds their counts to `tally`. Returns `None` if the jobs did not
/// fill two responses.
pub(crate) async fn work(
    stage: &TurnState<'_>,
    cluster: &Cluster,
    group: &mut ShareGroup<'_>,
    broker_pids: &[u32],
    tally: &mut Tally,
) -> Result<Option<JobFigures>, RunError> {
    let member_ids = group.join().await?;
    let read =
        || Reading { at: Instant::now(), busy: ThreadTime::now().busy(), broker_cpu_s: total_cpu_s(broker_pids) };
    let ledger = RefCell::new(Ledger::new(stage.acknowledged.iter().map(|jobs| jobs.load(Ordering::SeqCst)), &read));
    let partitions = (0..stage.load.partitions).map(PartitionIndex).cycle();
    let workers = member_ids.iter().zip(partitions);
    let workers = workers.map(|(member_id, partition)| Worker { stage, ledger: &ledger, member_id, partition });
    tokio::select! {
        ended = try_join_all(workers.map(|worker| worker.run(cluster.sibling()))) => drop(ended?),
        error = group.stay() => return Err(error),
    }

    let (counts, span) = ledger.into_inner().finish();
    tally.counts.add(&counts);
    let Some(span) = span else { return Ok(None) };

    let time = span.last.at - span.first.at;
    tally.busy_share = span.last.busy.saturating_sub(span.first.busy).div_duration_f64(time).min(1.0);
    let cpu_s = span.last.broker_cpu_s.zip(span.first.broker_cpu_s).map(|(last, first)| last - first);
    Ok(Some(JobFigures {
        jobs_per_s: rounded(span.jobs as f64 / time.as_secs_f64(), 1),
        broker_cpu_us_per_job: cpu_s.map(|cpu_s| rounded(cpu_s * 1e6 / span.jobs as f64, 3)),
    }))
}
