//! `bench produce`: sends batches and measures the time until they are acknowledged. Never reads a record. Runs on the
//! generator's thread.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::Result;

use crate::args::{LoadArgs, ProduceArgs};
use crate::load::{Limits, ProduceSettings, Run, pace};
use crate::progress::Progress;
use crate::report::Report;
use crate::session::{ReportHead, Session, block_on, connect_producers, report, run_workers};
use crate::templates::{self, Templates};
use crate::transactions;

/// Runs the benchmark on this thread. Refused batches are in the report.
pub fn run(args: &ProduceArgs, progress: &Arc<Progress>) -> Result<Report> {
    if let Some(records) = args.transaction_records {
        return block_on(transactions::run(args, records, progress));
    }
    let load = &args.load;
    let batches_per_request = args.batches_per_request as usize;
    block_on(async {
        let mut session = Session::open(load).await?;
        let is_idempotent = !load.no_idempotence && args.acks != 0;
        let workers = connect_producers(session.workers(load, false), &load.security, is_idempotent).await?;
        let connections = workers.len();
        let templates = Rc::new(Templates::build(load.shape(), load.records)?);
        let run = Rc::new(Run::start(load.limits(), progress.clone()));
        let mut tasks = Vec::with_capacity(connections);
        for (index, worker) in workers.into_iter().enumerate() {
            let records_per_request = load.records_per_batch() * batches_per_request as u64;
            let (interval, phase) = pace(args.rate, records_per_request, connections, index);
            let settings = ProduceSettings {
                acks: args.acks,
                interval,
                phase,
                batches_per_request,
                ..load.produce_settings(session.topic.topic_id)
            };
            tasks.push(templates::produce(&run, worker, settings, &templates, index));
        }
        let cost = run_workers(&run, session.broker_probe(), tasks).await?;
        let head = ReportHead {
            bench: "produce",
            latency_of: if args.rate.is_some() { "intended send to ack" } else { "send to ack" },
            connections,
            rate: args.rate,
            acks: None,
        };
        let report = report(&head, load, &session, &run.finish(), cost, progress);
        session.close().await?;
        Ok(Report { batches_per_request, ..report })
    })
}

/// Writes `records` records to the session's topic at full speed.
pub(crate) async fn fill(session: &mut Session, load: &LoadArgs, records: u64, progress: &Arc<Progress>) -> Result<()> {
    let limits = Limits { records: Some(records), ..Limits::default() };
    let workers = connect_producers(session.workers(load, false), &load.security, false).await?;
    let templates = Rc::new(Templates::build(load.shape(), Some(records))?);
    let run = Rc::new(Run::start(limits, progress.clone()));
    let settings = load.produce_settings(session.topic.topic_id);
    let workers = workers
        .into_iter()
        .enumerate()
        .map(|(index, worker)| templates::produce(&run, worker, settings, &templates, index));
    run_workers(&run, session.broker_probe(), workers.collect()).await?;
    let result = run.finish();
    match result.first_error {
        Some(error) => anyhow::bail!("cannot fill topic {}: {error}", session.topic.name),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the flags of a load with these sizes.
    fn load_for_tests(record_bytes: usize, batch_bytes: usize) -> LoadArgs {
        #[derive(clap::Parser)]
        struct Flags {
            #[command(flatten)]
            load: LoadArgs,
        }
        let sizes = [format!("--record-bytes={record_bytes}"), format!("--batch-bytes={batch_bytes}")];
        <Flags as clap::Parser>::parse_from(["test", &sizes[0], &sizes[1]]).load
    }

    #[test]
    fn a_record_longer_than_a_batch_is_a_batch_of_one() {
        assert_eq!(load_for_tests(100_000, 16 * 1024).records_per_batch(), 1);
        assert_eq!(load_for_tests(1024, 16 * 1024).records_per_batch(), 16);
    }

    #[test]
    fn there_are_enough_connections_for_the_requests_and_the_shards() {
        let load = load_for_tests(1024, 16 * 1024);
        assert_eq!(load.connections(1), 4);
        assert_eq!(load.connections(8), 8);
    }
}
