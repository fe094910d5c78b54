//! `bench e2e`: produces and consumes at the same time. Measures the time from the intended send to the receipt, and
//! checks that every acknowledged record arrives exactly once and in the order of its partition. The check uses numbers
//! inside the records, and offsets that it has counted itself. Runs on the generator's thread.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Result, bail};
use ouzel_protocol::OffsetSpec;

use crate::args::EndToEndArgs;
use crate::fetch::FetchSettings;
use crate::load::{ProduceSettings, Run, pace};
use crate::progress::Progress;
use crate::report::Report;
use crate::session::{ReportHead, Session, block_on, connect_producers, connect_workers, report, run_workers};
use crate::stamped::{self, Shared};
use crate::stamps::{STAMP_BYTES, Stamper};

/// Largest response to a fetch, in bytes.
const FETCH_BYTES: u32 = 4 * 1024 * 1024;
/// Longest wait of a fetch for records. The end of the run is noticed after this time at the latest.
const WAIT_MS_MAX: u32 = 100;
/// Fetches in flight on one connection at most. Each covers several partitions.
const FETCHES_PER_WORKER: usize = 8;

/// Runs the benchmark on this thread. Lost, repeated and misplaced records are in the report.
pub fn run(args: &EndToEndArgs, progress: &Arc<Progress>) -> Result<Report> {
    let load = &args.load;
    if load.record_bytes < STAMP_BYTES {
        bail!(
            "--record-bytes must be at least {STAMP_BYTES}, because e2e puts a sequence number and a timestamp in \
             each record"
        );
    }
    block_on(async {
        let mut session = Session::open(load).await?;
        let starts = session.topic.offsets(&session.admin, OffsetSpec::Latest).await?;
        let workers = session.workers(load, true);
        let consuming = connect_workers(workers.clone(), &load.security).await?;
        let workers = connect_producers(workers, &load.security, !load.no_idempotence).await?;
        let stampers: Vec<Stamper> = workers.iter().map(|_| Stamper::new(load.shape())).collect();
        let connections = workers.len();
        let shared = Rc::new(Shared::new(connections));
        // Acknowledgements have a run of their own, because only records that arrive count for the result.
        let acks = Rc::new(Run::start_hidden(load.limits(), progress.clone()));
        let run = Rc::new(Run::start_unlimited(&acks, progress.clone()));
        let mut tasks = Vec::new();
        for (index, ((worker, stamper), (mut fetched, wire))) in
            workers.into_iter().zip(stampers).zip(consuming).enumerate()
        {
            let (interval, phase) = pace(args.rate, load.records_per_batch(), connections, index);
            let settings = ProduceSettings { interval, phase, ..load.produce_settings(session.topic.topic_id) };
            tasks.push(stamped::produce(acks.clone(), worker, settings, stamper, shared.clone()));
            fetched.in_flight = FETCHES_PER_WORKER;
            let settings =
                FetchSettings { topic_id: session.topic.topic_id, bytes_max: FETCH_BYTES, wait_ms_max: WAIT_MS_MAX };
            tasks.push(stamped::consume(run.clone(), (fetched, wire), settings, &starts, shared.clone()));
        }
        let cost = run_workers(&run, session.broker_probe(), tasks).await?;
        let acks = acks.finish();
        let mut result = run.finish();
        result.errors += acks.errors;
        result.first_error = acks.first_error.or(result.first_error);
        let head = ReportHead {
            bench: "e2e",
            latency_of: if args.rate.is_some() { "intended send to receipt" } else { "send to receipt" },
            // Each worker has one connection to produce and one to consume.
            connections: connections * 2,
            rate: args.rate,
            acks: Some(&acks.latencies),
        };
        let report = report(&head, load, &session, &result, cost, progress);
        session.close().await?;
        Ok(report)
    })
}
