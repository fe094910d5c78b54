//! `bench consume`: reads a topic from its first to its last record, once or repeatedly, and measures each fetch.
//! Runs on the generator's thread.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use ouzel_protocol::{Offset, OffsetSpec, PartitionIndex};

use crate::args::{ConsumeArgs, LoadArgs};
use crate::counter::{Counter, Range};
use crate::fetch::FetchSettings;
use crate::load::{Limits, Run};
use crate::produce::fill;
use crate::progress::{Phase, Progress};
use crate::report::Report;
use crate::session::{ReportHead, Session, block_on, connect_workers, report, run_workers};

/// Limits on what is written first if the topic is empty and no number of records is given.
const FILL_RECORDS_MAX: usize = 262_144;
const FILL_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Longest wait of a fetch. The records are already there, so no fetch should wait.
const WAIT_MS_MAX: u32 = 1_000;

/// Runs the benchmark on this thread. Without a limit of records or seconds, the topic is read once. Refused fetches
/// and damaged batches are in the report.
pub fn run(args: &ConsumeArgs, progress: &Arc<Progress>) -> Result<Report> {
    let load = &args.load;
    let bytes_max = u32::try_from(args.fetch_bytes).context("--fetch-bytes exceeds the maximum fetch size")?;
    block_on(async {
        let mut session = Session::open(load).await?;
        let mut ranges = ranges(&mut session).await?;
        if ranges.values().all(Range::is_empty) {
            progress.enter(Phase::Filling);
            let records = FILL_RECORDS_MAX.min(FILL_BYTES_MAX / load.record_bytes) as u64;
            fill(&mut session, load, load.records.unwrap_or(records), progress).await?;
            progress.enter(Phase::Starting);
        }
        if args.cold {
            session.restart().await?;
        }
        ranges = self::ranges(&mut session).await?;
        if ranges.values().all(Range::is_empty) {
            bail!("topic {} is empty", session.topic.name);
        }
        let workers = connect_workers(session.workers(load, true), &load.security).await?;
        let connections = workers.len();
        let run = Rc::new(Run::start(limits(load), progress.clone()));
        let settings = FetchSettings { topic_id: session.topic.topic_id, bytes_max, wait_ms_max: WAIT_MS_MAX };
        let is_repeated = load.seconds.is_some() || load.records.is_some();
        let tasks = workers
            .into_iter()
            .map(|(worker, wire)| {
                let mine = worker.partitions.iter().map(|partition| (*partition, ranges[partition])).collect();
                let sink = Counter {
                    run: run.clone(),
                    ranges: mine,
                    is_repeated,
                    check: args.check,
                    record_bytes: load.record_bytes as u64,
                };
                sink.consume((worker, wire), settings)
            })
            .collect();
        let cost = run_workers(&run, session.broker_probe(), tasks).await?;
        let head =
            ReportHead { bench: "consume", latency_of: "fetch to response", connections, rate: None, acks: None };
        let report = report(&head, load, &session, &run.finish(), cost, progress);
        session.close().await?;
        Ok(report)
    })
}

/// Returns the limits of the reading. If both records and seconds are given, the number of records only says how much
/// to write first, because records in memory would be read in a moment.
fn limits(load: &LoadArgs) -> Limits {
    let records = load.records.filter(|_| load.seconds.is_none());
    Limits { records, seconds: load.seconds, warmup: load.warmup }
}

async fn ranges(session: &mut Session) -> Result<BTreeMap<PartitionIndex, Range>> {
    let starts = session.topic.offsets(&session.admin, OffsetSpec::Earliest).await?;
    let ends = session.topic.offsets(&session.admin, OffsetSpec::Latest).await?;
    let range = |(partition, start): (&PartitionIndex, &Offset)| (*partition, Range::new(*start, ends[partition]));
    Ok(starts.iter().map(range).collect())
}
