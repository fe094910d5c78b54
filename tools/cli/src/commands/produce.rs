//! `ouzel produce`: sends each line of stdin as a record. This module turns lines into records, and reports lines that
//! are refused or have to wait. The client does batching, order and retries.

pub(crate) mod args;
mod dead_letter;
mod encoder;
mod input;
mod lines;
mod sink;
mod transactional;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use ouzel_client::{Acks, ClientError, Delivery, PartitionIndex, ProducerConfig, Record, RecordMetadata};
use ouzel_protocol::check_topic_name;
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_protocol::units::counted;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use self::args::{InputFormat, ProduceArgs};
use self::encoder::Encoder;
use self::input::{Input, name_of, unit_of};
use self::lines::split_key;
use self::sink::Sink;
use self::transactional::{in_transaction, is_aborted_by_broker};
use crate::bounds::check_partitions;
use crate::connect::{block_on, connect};
use crate::output::{print_json, print_line, print_note};
use crate::record_json::JsonRecord;
use crate::refusal::{explained, is_broken_pipe};
use crate::units::{exact_bytes, human_bytes};

/// Most records whose offsets `--verbose` has yet to print.
const UNPRINTED_MAX: usize = 64 * 1024;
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
type RefusedLine = (u64, ClientError);

/// The number of records that were sent, and the bytes of their keys and values.
#[derive(Default)]
struct SentTotals {
    records: u64,
    bytes: u64,
}

/// Sends every record, waits until all are acknowledged, and prints a summary.
pub(crate) fn run(args: &ProduceArgs, json: bool) -> Result<()> {
    let topic = args.topic();
    let started = Instant::now();
    check_topic_name(topic)?;
    ensure!(args.transactional_id.is_none() || args.acks == Acks::All, "a transaction needs --acks all");
    let SentTotals { records, bytes } = block_on(send(args, json))?;
    if json {
        return print_json(&json!({ "topic": topic, "records": records, "bytes": bytes }));
    }
    if !args.quiet {
        let records = counted(records, "record");
        let seconds = started.elapsed().as_secs_f64();
        let done = if args.transactional_id.is_some() { "committed" } else { "sent" };
        print_note(&format!("{done} {records} ({}) to {topic} in {seconds:.2} s", human_bytes(bytes)));
    }
    Ok(())
}

async fn send(args: &ProduceArgs, json: bool) -> Result<SentTotals> {
    let client = connect(&args.broker).await?;
    // Refuses an unknown topic before the first line is read, so that an interactive user learns of it before typing.
    let topic = client.admin().describe_topic(args.topic()).await?;
    let count = u32::try_from(topic.partitions.len())?;
    check_partitions(&topic.name, count, args.partition.as_slice())?;
    let mut encoder = Encoder::open(args).await?;
    let limit = topic.configs.iter().find(|(key, ..)| key == "max.message.bytes");
    let limit = limit.and_then(|(_, value, _)| value.parse().ok()).unwrap_or(BATCH_BYTES_MAX);
    let config = ProducerConfig::default()
        .acks(args.acks)
        .compression(args.compression)
        .idempotence(!args.no_idempotence)
        .delivery_timeout(DELIVERY_TIMEOUT)
        .transaction_timeout(Duration::from_millis(args.transaction_timeout_ms))
        // Small records must not add up to a batch that the topic refuses.
        .batch_bytes((limit / 2).clamp(1, ProducerConfig::default().batch_bytes))
        .buffer_bytes(ProducerConfig::default().buffer_bytes.max(limit));
    match &args.transactional_id {
        Some(id) => {
            in_transaction(&client, id, config, async |sink| {
                deliver(args, sink, &mut encoder, count, limit, json).await
            })
            .await
        }
        None => deliver(args, Sink::Plain(client.producer(config)?), &mut encoder, count, limit, json).await,
    }
}

/// Sends all records, and reports progress, offsets and the first refusal. The topic has `count` partitions, and
/// `limit` is its largest batch.
async fn deliver(
    args: &ProduceArgs,
    producer: Sink<'_>,
    encoder: &mut Encoder,
    count: u32,
    limit: usize,
    json: bool,
) -> Result<SentTotals> {
    let bar = progress_bar(args);
    let (refusals, mut refused) = mpsc::channel(1);
    let (deliveries, unprinted) = mpsc::channel(UNPRINTED_MAX);
    let printing = tokio::spawn(print_offsets(args.topic().to_owned(), unprinted, json));
    let outcome = tokio::select! {
        biased;
        Some(refusal) = refused.recv() => Err(refusal),
        loss = until_loss(&producer) => Ok(Err(loss.into())),
        sent = send_records(args, &producer, encoder, count, &bar, refusals, deliveries) => Ok(sent),
        () = report_stalls(&producer, &bar, json) => unreachable!("it never returns"),
    };
    bar.finish_and_clear();
    let error = match outcome {
        Ok(Ok(sent)) => match printing.await? {
            Err(error) if !is_broken_pipe(&error) => return Err(error),
            // A reader of the offsets that has gone away must not abort a transaction.
            _ => return verify(args, &producer, json).await.map(|()| sent),
        },
        Ok(Err(error)) if matches!(error.downcast_ref(), Some(ClientError::RecordsLost { .. })) => {
            // An error of this flush only repeats the loss.
            let _ = timeout(SETTLE_MAX, producer.flush()).await;
            lost(args, &producer, error.downcast_ref().expect("matched above"))
        }
        // The last flush may fail before the refused line is known.
        Ok(Err(error)) => match timeout(SETTLE_MAX, refused.recv()).await {
            Ok(Some(refusal)) => stopped_at(args, refusal, limit, producer).await,
            _ => error,
        },
        Err(refusal) => stopped_at(args, refusal, limit, producer).await,
    };
    // The offsets of the acknowledged records come before the error.
    let _ = timeout(SETTLE_MAX, printing).await;
    Err(error)
}

/// Reads and sends all records, and waits until they are acknowledged.
async fn send_records(
    args: &ProduceArgs,
    producer: &Sink<'_>,
    encoder: &mut Encoder,
    count: u32,
    bar: &ProgressBar,
    refusals: mpsc::Sender<RefusedLine>,
    deliveries: mpsc::Sender<Delivery>,
) -> Result<SentTotals> {
    let headers: Vec<_> = args.headers.iter().map(|text| parse_header(text)).collect();
    let partition = args.partition.map(PartitionIndex);
    let key = args.key.as_deref().map(str::as_bytes);
    let mut blank = Record::to(args.topic()).key(key).headers(&headers);
    blank.partition = partition;
    let mut input = Input::new(args);
    let mut line = Vec::new();
    let mut sent = SentTotals::default();
    while input.next(&mut line).await? {
        let number = sent.records + 1;
        let record = match record_of(args, blank.clone(), &line, count) {
            Ok(record) if encoder.is_used() => encoder.encode(record).await,
            other => other,
        };
        let record = match record {
            Ok(record) => record,
            Err(fault) => {
                // The producer delivers the lines before this one, then the command fails.
                producer.flush().await?;
                let before = match sent.records {
                    0 => "; nothing was sent".to_owned(),
                    1 => "; the record before it was sent".to_owned(),
                    records => format!("; the {records} records before it were sent"),
                };
                let before = unless_aborted(args, before);
                bail!("{} {fault}{before}", name_of(args, number));
            }
        };
        let bytes = [&record.key, &record.value].map(|field| field.as_bytes().map_or(0, <[u8]>::len));
        let delivery =
            producer.enqueue(record).await.with_context(|| format!("cannot send {}", name_of(args, number)))?;
        if delivery.is_first_in_batch() {
            tokio::spawn(watch(delivery.clone(), number, refusals.clone()));
        }
        if args.verbose {
            // If stdout is closed, the remaining records are still sent.
            let _ = deliveries.send(delivery).await;
        }
        sent.records = number;
        sent.bytes += (bytes[0] + bytes[1]) as u64;
        if number.is_multiple_of(DRAW_EVERY) {
            bar.set_position(number);
            // Input may arrive without a pause, so yield to the futures that report rejected records and stalls.
            yield_now().await;
        }
    }
    bar.set_position(sent.records);
    producer.flush().await?;
    Ok(sent)
}

/// Returns the record of a line, for a topic with `count` partitions. An error continues the name of the line.
fn record_of<'a>(args: &ProduceArgs, blank: Record<'a>, line: &'a [u8], count: u32) -> Result<Record<'a>> {
    if let Some(format) = args.format {
        let parsed = JsonRecord::parse(line, args.schemas.encoded_fields())
            .map_err(|fault| anyhow!("is not a record in the format of `ouzel consume --format json`: {fault}"))?;
        let keeps_partition = args.partition.is_none() && !args.repartition;
        let JsonRecord { partition, timestamp, key, value, headers } = match format {
            InputFormat::Json => parsed,
            InputFormat::DeadLetters => dead_letter::job_of(parsed, keeps_partition.then(|| args.topic()))?,
        };

        let mut record = headers.into_iter().fold(blank, |record, (name, value)| record.header(name, value));
        record.timestamp = timestamp;
        if let Some(partition) = partition.filter(|_| keeps_partition) {
            let partitions = counted(count, "partition");
            ensure!(
                partition < count,
                "is for partition {partition}, but the topic has {partitions}: add --repartition"
            );
            record.partition = Some(PartitionIndex(partition));
        }
        return Ok(record.key(key).value(value));
    }
    let (record, value) = match &args.key_separator {
        None => (blank, line),
        Some(separator) => {
            let missing = || anyhow!("has no key separator `{}`", separator.escape_ascii());
            let (key, value) = split_key(line, separator).ok_or_else(missing)?;
            (blank.key(key), value)
        }
    };
    let is_tombstone = value.is_empty() && (args.tombstone || args.empty_as_tombstone);
    Ok(record.value((!is_tombstone).then_some(value)))
}

/// Splits a header at its first `=`, as kcat does, or `:`, as rpk does.
fn parse_header(text: &str) -> (&str, Option<&[u8]>) {
    text.split_once(['=', ':']).map_or((text, None), |(name, value)| (name, Some(value.as_bytes())))
}

/// Prints the partition and the offset of each acknowledged record, in the order of the input.
async fn print_offsets(topic: String, mut deliveries: mpsc::Receiver<Delivery>, json: bool) -> Result<()> {
    while let Some(delivery) = deliveries.recv().await {
        let Ok(RecordMetadata { partition, offset, durability, .. }) = delivery.await else { continue };
        let line = match durability.map(|_| offset.0) {
            offset if json => json!({ "topic": topic, "partition": partition.0, "offset": offset }).to_string(),
            Some(offset) => format!("{topic} partition {partition} offset {offset}"),
            None => format!("{topic} partition {partition} offset unknown"),
        };
        print_line(&line)?;
    }
    Ok(())
}

/// Waits for a batch, and reports its first line if the batch is refused.
async fn watch(delivery: Delivery, line: u64, refusals: mpsc::Sender<RefusedLine>) {
    if let Err(error) = delivery.await {
        // One refusal is enough, because the command stops there.
        let _ = refusals.try_send((line, error));
    }
}

/// Waits for the lines in flight. Returns an error that names the refused line and counts the others.
async fn stopped_at(
    args: &ProduceArgs,
    (number, reason): RefusedLine,
    limit: usize,
    producer: Sink<'_>,
) -> anyhow::Error {
    if args.transactional_id.is_some() && is_aborted_by_broker(&reason) {
        // The line is not at fault. `in_transaction` words this error.
        return reason.into();
    }
    // An error of this flush only repeats the refusal.
    let _ = timeout(SETTLE_MAX, producer.flush()).await;
    let status = producer.statistics();
    let reason = match &reason {
        ClientError::BatchTooLarge { bytes, .. } if *bytes <= limit => format!(
            "{reason}; use --compression, or raise memory.bytes.max and journal.bytes.max; run `ouzel config` on the \
             node to see its limit"
        ),
        ClientError::BatchTooLarge { topic, partition, bytes } => format!(
            "topic {topic} partition {partition}: a batch of {bytes} bytes exceeds the topic's max.message.bytes of \
             {limit}; use --compression, or raise the limit with `ouzel topic alter {topic} --config \
             max.message.bytes={}`",
            exact_bytes(bytes.next_power_of_two() as u64)
        ),
        reason => explained(reason),
    };
    let counts = format!("; {}s acknowledged: {}, refused: {}", unit_of(args), status.acknowledged, status.failed);
    anyhow!("{} was refused: {reason}{}", name_of(args, number), unless_aborted(args, counts))
}

/// Waits until a batch reveals that earlier records were lost, which may happen while no input is arriving.
async fn until_loss(producer: &Sink<'_>) -> ClientError {
    loop {
        if let Some(loss) = producer.statistics().last_loss {
            return loss;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Checks that a crash has not lost the last records, if they were acknowledged before their fsync.
async fn verify(args: &ProduceArgs, producer: &Sink<'_>, json: bool) -> Result<()> {
    const UNVERIFIED: &str = "all records were acknowledged, but some only before their fsync, and the broker cannot \
                              confirm that it still has them";
    let Sink::Plain(plain) = producer else { return Ok(()) };
    match plain.verify().await {
        Ok(()) => Ok(()),
        Err(loss @ ClientError::RecordsLost { .. }) => Err(lost(args, producer, &loss)),
        // The cluster is running, so its disks are probably just stalled, which the topic has chosen not to wait for.
        Err(ClientError::Partition { topic, partition, .. }) => {
            let line = format!("{UNVERIFIED}: topic {topic} partition {partition} is not readable");
            print_note(&if json { json!({ "warning": line }).to_string() } else { format!("warning: {line}") });
            Ok(())
        }
        Err(error) => Err(error).context(UNVERIFIED),
    }
}

/// Returns the error for a loss of acknowledged records.
fn lost(args: &ProduceArgs, producer: &Sink<'_>, loss: &ClientError) -> anyhow::Error {
    let acknowledged = counted(producer.statistics().acknowledged, unit_of(args));
    anyhow!(
        "{loss}; it acknowledged {acknowledged} in all, so check which are missing and send them again; a crash can do \
         this unless the topic has ouzel.durability=disk"
    )
}

/// Returns an error's words about the records that were sent. Returns none for a transaction, which the error aborts.
fn unless_aborted(args: &ProduceArgs, words: String) -> String {
    if args.transactional_id.is_some() { String::new() } else { words }
}

/// Prints the error that the producer keeps retrying, once for each stall. Never returns.
async fn report_stalls(producer: &Sink<'_>, bar: &ProgressBar, json: bool) {
    let mut since = None;
    let mut is_reported = false;
    loop {
        match producer.statistics().last_error {
            None => (since, is_reported) = (None, false),
            Some(error) if !is_reported && since.get_or_insert_with(Instant::now).elapsed() >= SILENCE => {
                let line = format!("waiting until this error clears: {error}");
                bar.suspend(|| print_note(&if json { json!({ "warning": line }).to_string() } else { line }));
                is_reported = true;
            }
            Some(_) => {}
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Returns a progress line on stderr that counts lines. It is hidden if stderr is not a terminal, or if a user types
/// the lines.
fn progress_bar(args: &ProduceArgs) -> ProgressBar {
    if args.verbose || args.quiet || std::io::stdin().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new_spinner();
    let style = ProgressStyle::with_template("{spinner} {human_pos} lines, {per_sec}");
    bar.set_style(style.expect("a constant template"));
    bar
}
