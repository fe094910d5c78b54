//! `ouzel produce`: sends each line of stdin as a record. This module turns lines into records, and reports lines that
//! are refused or have to wait. The client does batching, order and retries.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use indicatif::{ProgressBar, ProgressStyle};
use ouzel_client::{ClientError, Delivery, PartitionIndex, Producer, ProducerConfig, Record};
use ouzel_protocol::check_topic_name;
use serde_json::json;
use tokio::io::BufReader;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::args::ProduceArgs;
use crate::connect::{block_on, connect};
use crate::lines::{next_line, split_key};
use crate::output::print_json;
use crate::printable::printable;

/// Most bytes that are read from stdin at once.
const READ_BYTES: usize = 256 * 1024;
/// Longest line, in bytes. A batch cannot be longer.
const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Number of lines between two updates of the progress line.
const DRAW_EVERY: u64 = 4096;
/// Delivery timeout. It is so long that the user decides how long lines wait for a full disk or an unreachable broker.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time that lines may wait before the reason is printed. A broker that restarts is back sooner.
const SILENCE: Duration = Duration::from_secs(1);
/// Interval between two checks whether lines wait.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// After a refusal, time for the lines in flight to be acknowledged.
const SETTLE_MAX: Duration = Duration::from_secs(5);

/// The number of a refused line, and the reason.
type Refusal = (u64, ClientError);

/// Sends every line and waits until all are acknowledged.
pub(crate) fn run(args: &ProduceArgs, json: bool) -> Result<()> {
    check_topic_name(&args.topic)?;
    let sent = block_on(send(args))?;
    if json {
        return print_json(&json!({ "topic": args.topic, "records": sent }));
    }
    Ok(())
}

async fn send(args: &ProduceArgs) -> Result<u64> {
    let client = connect(&args.broker).await?;
    // Refuses an unknown topic before the first line is read, so that an interactive user learns of it before typing.
    let topic = client.admin().describe_topic(&args.topic).await?;
    let partition = args.partition.map(PartitionIndex);
    if let Some(partition) = partition
        && partition.0 as usize >= topic.partitions.len()
    {
        let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        return Err(ClientError::UnknownPartition { topic: args.topic.clone(), partition, count }.into());
    }
    let producer = client.producer(ProducerConfig {
        acks: args.acks,
        compression: args.compression,
        idempotence: !args.no_idempotence,
        delivery_timeout: DELIVERY_TIMEOUT,
        ..ProducerConfig::default()
    })?;

    let bar = progress_bar();
    let (refusals, mut refused) = mpsc::channel(1);
    let outcome = tokio::select! {
        biased;
        Some(refusal) = refused.recv() => Err(refusal),
        sent = send_lines(args, &producer, &bar, refusals) => Ok(sent),
        () = tell_of_obstacles(&producer, &bar) => unreachable!("it looks for ever"),
    };
    let refusal = match outcome {
        Ok(Ok(sent)) => {
            bar.finish_and_clear();
            return Ok(sent);
        }
        // The last flush may fail before the refused line is known.
        Ok(Err(error)) => match timeout(SETTLE_MAX, refused.recv()).await {
            Ok(Some(refusal)) => refusal,
            _ => return Err(error),
        },
        Err(refusal) => refusal,
    };
    bar.finish_and_clear();
    Err(stopped_at(refusal, producer).await)
}

/// Reads and sends all lines of stdin, and waits until they are acknowledged.
async fn send_lines(
    args: &ProduceArgs,
    producer: &Producer,
    bar: &ProgressBar,
    refusals: mpsc::Sender<Refusal>,
) -> Result<u64> {
    let mut stdin = BufReader::with_capacity(READ_BYTES, tokio::io::stdin());
    let mut line = Vec::new();
    let mut sent: u64 = 0;
    while next_line(&mut stdin, &mut line, LINE_BYTES_MAX).await? {
        let number = sent + 1;
        let mut record = Record::to(&args.topic);
        record.partition = args.partition.map(PartitionIndex);
        record = match &args.key_separator {
            None => record.value(&line),
            Some(separator) => {
                let Some((key, value)) = split_key(&line, separator.as_bytes()) else {
                    // The producer delivers the lines before this one, then the command fails.
                    producer.flush().await?;
                    bail!("line {number} has no key separator `{separator}`; the {sent} lines before it were sent");
                };
                record.key(key).value(value)
            }
        };
        let delivery = producer.enqueue(record).await.with_context(|| format!("cannot send line {number}"))?;
        if delivery.opens_batch() {
            tokio::spawn(watch(delivery, number, refusals.clone()));
        }
        sent = number;
        if sent.is_multiple_of(DRAW_EVERY) {
            bar.set_position(sent);
            // Lets the other futures run, which report refusals and obstacles. Lines may arrive without a pause.
            yield_now().await;
        }
    }
    bar.set_position(sent);
    producer.flush().await?;
    Ok(sent)
}

/// Waits for a batch, and reports its first line if the batch is refused.
async fn watch(delivery: Delivery, line: u64, refusals: mpsc::Sender<Refusal>) {
    if let Err(error) = delivery.await {
        // One refusal is enough, because the command stops there.
        let _ = refusals.try_send((line, error));
    }
}

/// Waits for the lines in flight. Returns an error that names the refused line and counts the others.
async fn stopped_at((line, reason): Refusal, producer: Producer) -> anyhow::Error {
    // An error of this flush only repeats the refusal.
    let _ = timeout(SETTLE_MAX, producer.flush()).await;
    let status = producer.status();
    anyhow!(
        "line {line} was refused: {reason}; lines acknowledged: {}, refused: {}",
        status.acknowledged,
        status.failed
    )
}

/// Prints why lines have to wait, once for each interruption.
async fn tell_of_obstacles(producer: &Producer, bar: &ProgressBar) {
    let mut since = None;
    let mut is_told = false;
    loop {
        match producer.status().obstacle {
            None => (since, is_told) = (None, false),
            Some(obstacle) if !is_told && since.get_or_insert_with(Instant::now).elapsed() >= SILENCE => {
                bar.suspend(|| eprintln!("waiting until this error clears: {}", printable(&obstacle.to_string())));
                is_told = true;
            }
            Some(_) => {}
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Returns a progress line on stderr that counts lines. It is hidden if stderr is not a terminal, or if a user types
/// the lines.
fn progress_bar() -> ProgressBar {
    if std::io::stdin().is_terminal() {
        // A user types the lines.
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new_spinner();
    let style = ProgressStyle::with_template("{spinner} {human_pos} lines, {per_sec}");
    bar.set_style(style.expect("a constant template"));
    bar
}
