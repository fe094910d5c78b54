//! The load of `bench produce --transaction-records`: producers of the native client that commit one transaction after
//! another. Runs on the generator's thread.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use ouzel_client::{CommitError, PartitionIndex, ProducerConfig, Record, TransactionalProducer};

use crate::args::ProduceArgs;
use crate::latencies::rounded;
use crate::load::{Run, WorkerTask};
use crate::payload::Payloads;
use crate::progress::Progress;
use crate::report::Report;
use crate::session::{ReportHead, Session, report, run_workers};

/// The transactions of one producer.
struct Workload {
    topic: String,
    partitions: u64,
    transaction_records: u64,
    batch_records: u64,
    value: Vec<u8>,
    /// The number of the next batch, which selects its partition.
    batch: u64,
}

/// Runs the benchmark with transactions of `records` records. Aborted transactions are errors in the report.
pub(crate) async fn run(args: &ProduceArgs, records: u64, progress: &Arc<Progress>) -> Result<Report> {
    let load = &args.load;
    ensure!(!load.no_idempotence, "transactions need idempotence; remove --no-idempotence");
    let mut session = Session::open(load).await?;
    let defaults = ProducerConfig::default();
    let config = ProducerConfig::default()
        .compression(load.compression)
        .dialect(load.dialect)
        // The client also counts the overhead of each record. A commit sends its batches at once.
        .batch_bytes(defaults.batch_bytes.max(2 * load.batch_bytes).min(defaults.buffer_bytes));
    let mut producers = Vec::new();
    for index in 0..args.transactional_producers {
        let id = format!("{}-{index}", session.topic.name);
        producers.push(session.connect_client().await?.transactional_producer(&id, config.clone()).await?);
    }
    let connections = producers.len();
    let values: Vec<_> = (0..connections as u64).map(|seed| Payloads::new(seed).make(load.record_bytes)).collect();
    let run = Rc::new(Run::start(load.limits(), progress.clone()));
    let tasks = (0..).zip(producers).zip(values).map(|((index, producer), value)| {
        let workload = Workload {
            topic: session.topic.name.clone(),
            partitions: session.topic.partitions.len() as u64,
            transaction_records: records,
            batch_records: load.records_per_batch(),
            value,
            batch: index,
        };
        Box::pin(workload.commit_until_over(Rc::clone(&run), producer)) as WorkerTask
    });
    let tasks = tasks.collect();
    let cost = run_workers(&run, session.broker_probe(), tasks).await?;
    let head = ReportHead { bench: "produce", latency_of: "begin to commit", connections, rate: None, acks: None };
    let result = run.finish();
    let report = report(&head, load, &session, &result, cost, progress);
    session.close().await?;
    // Only the last transaction of a run can be smaller.
    let transactions = result.records.div_ceil(records);
    Ok(Report {
        transaction_records: Some(records),
        transactions_per_s: Some(rounded(transactions as f64 / result.seconds, 1)),
        in_flight: connections,
        ..report
    })
}

impl Workload {
    async fn commit_until_over(mut self, run: Rc<Run>, mut producer: TransactionalProducer) -> Result<()> {
        while !run.is_over(Instant::now()) {
            let records = run.take(self.transaction_records);
            let began = Instant::now();
            let transaction = producer.begin();
            for index in 0..records {
                self.batch += u64::from(index.is_multiple_of(self.batch_records));
                let partition = PartitionIndex(u32::try_from(self.batch % self.partitions)?);
                if transaction.enqueue(Record::to(&self.topic).partition(partition).value(&self.value)).await.is_err() {
                    // The commit returns the error.
                    break;
                }
            }
            match transaction.commit().await {
                Ok(()) => {
                    let now = Instant::now();
                    run.done(now, now - began, records, records * self.value.len() as u64);
                }
                Err(error @ CommitError::Aborted(_)) => run.fail(1, || error.to_string()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
