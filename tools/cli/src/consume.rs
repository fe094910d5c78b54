//! `ouzel consume`: prints a line for each record. This module decides where to start, when to end, and how a record is
//! printed. The client fetches the records. Runs on the CLI's main thread.

use std::time::Duration;

use anyhow::{Result, bail};
use ouzel_client::{
    Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, GroupConsumer, GroupConsumerConfig, Offset,
    OutOfRange, PartitionIndex, Partitions, StartAt, Subscription,
};
use ouzel_protocol::check_topic_name;
use serde_json::{Value, json};

use crate::args::{ConsumeArgs, FormatArg, FromArg};
use crate::connect::{block_on, connect};
use crate::output::Output;

/// Reason why reading ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Counted,
    TimedOut,
    Interrupted,
}

/// Prints records until there are `--count` of them, none comes within `--timeout-ms`, or Ctrl-C is pressed.
pub(crate) fn run(mut args: ConsumeArgs, json: bool) -> Result<()> {
    check_topic_name(&args.topic)?;
    if args.group.is_some() && !matches!(args.from, FromArg::Earliest | FromArg::Latest) {
        bail!(
            "a group resumes at its committed offsets: --from earliest or latest applies to partitions without one, \
             and `ouzel group reset-offsets` moves the offsets"
        );
    }
    if matches!(args.from, FromArg::Offset(_)) && args.partition.is_none() {
        bail!("an offset belongs to one partition: name it with --partition, or start at earliest, latest or a time");
    }
    if json {
        args.format = FormatArg::Json;
    }
    let mut output = Output::new();
    let (end, printed) = block_on(async {
        let client = connect(&args.broker).await?;
        let mut source = match &args.group {
            Some(group) => member_of(&client, group, &args).await?,
            None => Source::Alone(assigned(&client, &args).await?),
        };
        let mut printed = 0;
        let end = tokio::select! {
            end = print_records(&args, &mut source, &mut output, &mut printed) => end?,
            // Without this handler, Ctrl-C would end the process at once, with records in the buffer and the member in
            // its group.
            _ = tokio::signal::ctrl_c() => End::Interrupted,
        };
        // `close` commits the offsets, so the records are printed first.
        output.flush()?;
        if let Source::Member(consumer) = source {
            consumer.close().await?;
        }
        Ok((end, printed))
    })?;
    match (end, args.count) {
        (End::TimedOut, Some(count)) => {
            let timeout_ms = args.timeout_ms.unwrap_or_default();
            bail!("{printed} of {count} records came from topic {}, then none for {timeout_ms} ms", args.topic)
        }
        _ => Ok(()),
    }
}

/// Source of the records.
enum Source {
    /// Partitions that the command line names.
    Alone(Consumer),
    /// Partitions that the group's coordinator assigns.
    Member(Box<GroupConsumer>),
}

impl Source {
    async fn next(&mut self) -> Result<ConsumedRecord, ClientError> {
        match self {
            Source::Alone(consumer) => consumer.next().await,
            Source::Member(consumer) => consumer.recv().await,
        }
    }
}

async fn assigned(client: &Client, args: &ConsumeArgs) -> Result<Consumer> {
    let mut consumer = client.consumer(ConsumerConfig::default())?;
    let partitions = match args.partition {
        Some(partition) => Partitions::Only(vec![PartitionIndex(partition)]),
        None => Partitions::All,
    };
    let start = match args.from {
        FromArg::Earliest => StartAt::Earliest,
        FromArg::Latest => StartAt::Latest,
        FromArg::Offset(offset) => StartAt::Offset(Offset(offset)),
        FromArg::Timestamp(timestamp) => StartAt::Timestamp(timestamp),
    };
    consumer.assign(&args.topic, partitions, start).await?;
    Ok(consumer)
}

async fn member_of(client: &Client, group: &str, args: &ConsumeArgs) -> Result<Source> {
    // A member would wait for a missing topic, but its name is probably misspelt.
    client.admin().partition_count(&args.topic).await?;
    let offset_reset = if args.from == FromArg::Earliest { OutOfRange::Earliest } else { OutOfRange::Latest };
    let subscription = Subscription::topics([&args.topic]);
    let config = GroupConsumerConfig { offset_reset, ..GroupConsumerConfig::new(group, subscription) };
    Ok(Source::Member(Box::new(client.group_consumer(config)?)))
}

async fn print_records(args: &ConsumeArgs, source: &mut Source, output: &mut Output, printed: &mut u64) -> Result<End> {
    let timeout = args.timeout_ms.map(Duration::from_millis);
    let mut line = Vec::new();
    while args.count.is_none_or(|count| *printed < count) {
        let at_hand = tokio::select! {
            biased;
            record = source.next() => Some(record?),
            () = std::future::ready(()) => None,
        };
        let record = match at_hand {
            Some(record) => record,
            None => {
                // No record is ready, so the reader of stdout gets everything that has come so far.
                if output.is_dirty() {
                    output.flush()?;
                }
                match timeout {
                    None => source.next().await?,
                    Some(timeout) => match tokio::time::timeout(timeout, source.next()).await {
                        Ok(record) => record?,
                        Err(_) => return Ok(End::TimedOut),
                    },
                }
            }
        };
        line.clear();
        format(&record, args, &mut line)?;
        output.write(&line)?;
        *printed += 1;
    }
    Ok(End::Counted)
}

/// Appends a record and a newline to `line`.
fn format(record: &ConsumedRecord, args: &ConsumeArgs, line: &mut Vec<u8>) -> Result<()> {
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    match args.format {
        FormatArg::Value => line.extend_from_slice(value.unwrap_or_default()),
        FormatArg::KeyValue => {
            line.extend_from_slice(key.unwrap_or_default());
            line.push(b'\t');
            line.extend_from_slice(value.unwrap_or_default());
        }
        FormatArg::Json => {
            let headers = record.headers.iter().map(|header| {
                let name = String::from_utf8_lossy(header.key.as_ref());
                with_bytes(json!({ "name": name }), "value", header.value.as_deref())
            });
            let object = json!({
                "topic": args.topic,
                "partition": record.partition.0,
                "offset": record.offset.0,
                "timestamp": record.timestamp,
                "headers": headers.collect::<Vec<_>>(),
            });
            serde_json::to_writer(&mut *line, &with_bytes(with_bytes(object, "key", key), "value", value))?;
        }
    }
    line.push(b'\n');
    Ok(())
}

/// Adds bytes to an object as text. Bytes that are not UTF-8 are added in hexadecimal, with `_hex` at the end of the
/// name, so that nothing is lost.
fn with_bytes(mut object: Value, name: &str, bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => object[name] = Value::Null,
        Some(Ok(text)) => object[name] = text.into(),
        Some(Err(bytes)) => {
            object[format!("{name}_hex")] = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into();
        }
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf_8_are_shown_in_hexadecimal() {
        let object = with_bytes(json!({}), "a", Some(b"tea"));
        let object = with_bytes(with_bytes(object, "b", Some(&[0xff, 0x01])), "c", None);
        assert_eq!(object, json!({ "a": "tea", "b_hex": "ff01", "c": null }));
    }
}
