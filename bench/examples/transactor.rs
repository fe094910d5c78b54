//! The transactional producer of the native client, as a program that the suites drive and check.
//!
//! `transactor BOOTSTRAP drive` reads commands from stdin: `init ID TIMEOUT_MS`, `begin`, `send TOPIC PARTITION KEY
//! VALUE`, `flush`, `commit` and `abort`. It prints one line for each: `ok`, `aborted REASON`, `unknown REASON`,
//! `fenced` or `error REASON`.
//!
//! `transactor BOOTSTRAP copy ID GROUP FROM TO` copies a topic exactly once, until it is killed. It prints one line for
//! each transaction. If it is fenced, its exit code is 3.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ouzel_client::{
    Client, ClientConfig, ClientError, CommitError, GroupConsumerConfig, OutOfRange, PartitionIndex, ProducerConfig,
    Record, Subscription, Transaction, TransactionalProducer,
};
use tokio::sync::mpsc;

const COPY_RECORDS_MAX: usize = 100;
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
const EXIT_FENCED: u8 = 3;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let ended = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [bootstrap, "drive"] => {
            drive(bootstrap).await;
            return ExitCode::SUCCESS;
        }
        [bootstrap, "copy", id, group, from, to] => copy(bootstrap, id, group, from, to).await,
        _ => Err(anyhow!("usage: transactor BOOTSTRAP drive | transactor BOOTSTRAP copy ID GROUP FROM TO")),
    };
    let line = spelled(ended);
    println!("{line}");
    if line == "fenced" { ExitCode::from(EXIT_FENCED) } else { ExitCode::FAILURE }
}

/// Returns the line for the result of a command.
fn spelled(result: Result<()>) -> String {
    let Err(error) = result else { return "ok".to_owned() };
    let line = match error.downcast_ref() {
        Some(CommitError::Aborted(reason)) => format!("aborted {reason}"),
        Some(CommitError::Unknown(pending)) => format!("unknown {}", pending.error()),
        Some(CommitError::Fenced) => "fenced".to_owned(),
        _ if error.downcast_ref().is_some_and(ClientError::is_fenced) => "fenced".to_owned(),
        _ => format!("error {error}"),
    };
    line.replace('\n', " ")
}

async fn drive(bootstrap: &str) {
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line))
    });
    let mut producer = None;
    let mut next = lines.recv().await;
    while let Some(line) = next {
        let result = match (&line.split_whitespace().collect::<Vec<_>>()[..], &mut producer) {
            (["init", id, timeout_ms], _) => {
                producer = None;
                let started = async { init(bootstrap, id, Duration::from_millis(timeout_ms.parse()?)).await };
                started.await.map(|(_, started)| producer = Some(started))
            }
            (["begin"], Some(producer)) => {
                println!("ok");
                next = transact(producer.begin(), &mut lines).await;
                continue;
            }
            (_, Some(_)) => Err(anyhow!("expected init or begin")),
            (_, None) => Err(anyhow!("expected init")),
        };
        println!("{}", spelled(result));
        next = lines.recv().await;
    }
}

/// Runs the commands of one transaction. Returns the first line after it.
async fn transact(transaction: Transaction<'_>, lines: &mut mpsc::Receiver<String>) -> Option<String> {
    let ended = loop {
        let line = lines.recv().await?;
        let result = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["send", topic, partition, key, value] => match partition.parse() {
                Ok(index) => {
                    let record = Record::to(topic).partition(PartitionIndex(index));
                    let record = record.key(key.as_bytes()).value(value.as_bytes());
                    transaction.enqueue(record).await.map(drop).map_err(Into::into)
                }
                Err(_) => Err(anyhow!("{partition} is not a partition")),
            },
            ["flush"] => transaction.flush().await.map_err(Into::into),
            ["commit"] => break transaction.commit().await.map_err(Into::into),
            ["abort"] => break transaction.abort().await.map_err(Into::into),
            ["init", ..] => return Some(line),
            _ => Err(anyhow!("expected send, flush, commit, abort or init")),
        };
        println!("{}", spelled(result));
    };
    println!("{}", spelled(ended));
    lines.recv().await
}

async fn init(bootstrap: &str, id: &str, transaction_timeout: Duration) -> Result<(Client, TransactionalProducer)> {
    let client = Client::connect(bootstrap, ClientConfig::default()).await?;
    let config = ProducerConfig::default().transaction_timeout(transaction_timeout);
    let producer = client.transactional_producer(id, config).await?;
    Ok((client, producer))
}

/// Copies each record to the partition with the same index, modulo the partition count. Returns only with an error.
async fn copy(bootstrap: &str, id: &str, group: &str, from: &str, to: &str) -> Result<()> {
    let (client, mut producer) = init(bootstrap, id, COPY_TIMEOUT).await?;
    let partitions = client.admin().partition_count(to).await?;
    let mut consumer = client.group_consumer(
        GroupConsumerConfig::new(group, Subscription::topics([from]))
            .auto_commit_interval(None)
            .offset_reset(OutOfRange::Earliest),
    )?;
    loop {
        let records = consumer.poll(COPY_RECORDS_MAX).await?;
        let transaction = producer.begin();
        for record in &records {
            let copy = Record::to(to).key(record.key.as_ref()).value(record.value.as_ref());
            if transaction.enqueue(copy.partition(PartitionIndex(record.partition.0 % partitions))).await.is_err() {
                // The commit returns the error.
                break;
            }
        }
        transaction.consumed(&consumer)?;
        let mut outcome = transaction.commit().await;
        loop {
            match outcome {
                Ok(()) => break println!("committed {}", records.len()),
                Err(CommitError::Aborted(reason)) => {
                    println!("aborted {reason}");
                    break consumer.rewind_to_committed().await?;
                }
                Err(CommitError::Unknown(pending)) if pending.error().is_retriable() => {
                    println!("unknown {}", pending.error());
                    outcome = pending.retry().await;
                }
                Err(CommitError::Unknown(pending)) => bail!("the commit is refused: {}", pending.error()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
