//! `ouzel consume`: prints records until the end that the command line asks for. The client fetches the records. Runs
//! on the CLI's main thread.

mod format;
mod ranges;
mod selection;

use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Result, bail};
use ouzel_client::{Client, ClientError, ConsumedRecord, GroupConsumer, GroupConsumerConfig, OutOfRange};
use ouzel_protocol::units::counted;
use tokio::time::{Instant, timeout};

use crate::connect::{block_on, connect_from};
use crate::interrupt::Interrupt;
use crate::output::{Output, print_note};
use crate::position::Position;
use crate::record_args::ConsumeArgs;
use format::Format;
use ranges::Ranges;
use selection::Selection;

/// Time without a record after which a terminal is told that the command waits.
const SILENCE: Duration = Duration::from_millis(700);
/// Interval between two looks at the clock while no record arrives.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Number of records between two looks at the clock while records arrive without a pause.
const LOOK_EVERY_RECORDS: u64 = 1024;
/// Most records that a member takes at once. It prints all of them before it handles a signal.
const POLL_RECORDS_MAX: u64 = 256;

/// Reason why reading ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Reached,
    TimedOut,
    Interrupted,
}

/// Prints records until `--count` or `--until` is reached, none comes within `--timeout-ms`, or Ctrl-C is pressed.
pub(crate) fn run(args: &ConsumeArgs, json: bool) -> Result<()> {
    let selection = Selection::parse(args.names.iter().chain(&args.topics))?;
    check_group(args)?;
    let format = Format::new(args, json, std::io::stdout().is_terminal())?;
    let may_tell = !args.quiet && std::io::stderr().is_terminal();
    let mut printer = Printer { args, format, output: Output::new(), printed: 0, may_tell };
    let end = block_on(async {
        let client = connect_from(&args.broker, args.rack.clone()).await?;
        // A member would wait for a missing topic, but its name is probably misspelt.
        let topics = selection.existing(&client.admin()).await?;
        let mut source = match &args.group {
            Some(group) => Source::Member(Box::new(member_of(&client, group, args, &selection)?), VecDeque::new()),
            None => Source::Alone(Box::new(Ranges::start(&client, args, &selection, topics).await?)),
        };
        let interrupt = Interrupt::watch()?;
        let end = tokio::select! {
            end = printer.print_records(&mut source, &interrupt) => end,
            () = interrupt.signalled() => Ok(End::Interrupted),
        };
        // `close` commits the offsets, so the records are printed first.
        let flushed = printer.output.flush();
        let end = end.and_then(|end| flushed.map(|()| end));
        interrupt.note_printed();
        match source {
            Source::Member(consumer, _) if end.is_ok() => consumer.close().await?,
            Source::Member(consumer, _) => consumer.leave().await,
            Source::Alone(_) => {}
        }
        end
    })?;
    if let (End::TimedOut, Some(count), Some(timeout_ms)) = (end, args.count, args.timeout_ms) {
        bail!(
            "{} of {} came from {}, then none for {timeout_ms} ms; check --from, or raise --timeout-ms",
            printer.printed,
            counted(count, "record"),
            [&args.names[..], &args.topics].concat().join(", ")
        );
    }
    Ok(())
}

/// Refuses positions that a member of a group cannot keep to.
fn check_group(args: &ConsumeArgs) -> Result<()> {
    if args.group.is_none() {
        return Ok(());
    }
    if args.stop().is_some() {
        bail!(
            "--until and --last do not work with --group, because a member's partitions can change; end with --count \
             or --timeout-ms, or leave --group out"
        );
    }
    if !matches!(args.start(), Position::EARLIEST | Position::END) {
        bail!(
            "a group resumes at its committed offsets: --from earliest or latest applies to partitions without one, \
             and `ouzel group reset-offsets` moves the offsets"
        );
    }
    Ok(())
}

fn member_of(client: &Client, group: &str, args: &ConsumeArgs, selection: &Selection) -> Result<GroupConsumer> {
    let offset_reset = if args.start() == Position::EARLIEST { OutOfRange::Earliest } else { OutOfRange::Latest };
    let mut config = GroupConsumerConfig { offset_reset, ..GroupConsumerConfig::new(group, selection.subscription()) };
    config.fetch.isolation = args.isolation;
    Ok(client.group_consumer(config)?)
}

/// Source of the records.
enum Source<'a> {
    /// Partitions that the command line names.
    Alone(Box<Ranges<'a>>),
    /// Partitions that the group's coordinator assigns, and the records of the last poll that are not printed yet.
    Member(Box<GroupConsumer>, VecDeque<ConsumedRecord>),
}

impl Source<'_> {
    /// Returns the next of at most `left` records; `None` after the last one. A member may commit all earlier records,
    /// so stdout must have them. Cancel-safe.
    async fn next(&mut self, left: u64) -> Result<Option<ConsumedRecord>, ClientError> {
        match self {
            Source::Alone(ranges) => ranges.next().await,
            Source::Member(consumer, polled) => {
                polled.extend(consumer.poll(left.min(POLL_RECORDS_MAX) as usize).await?);
                Ok(polled.pop_front())
            }
        }
    }
}

/// The output of one run.
struct Printer<'a> {
    args: &'a ConsumeArgs,
    format: Format,
    output: Output,
    printed: u64,
    /// Whether the line about waiting is still to be printed.
    may_tell: bool,
}

impl Printer<'_> {
    async fn print_records(&mut self, source: &mut Source<'_>, interrupt: &Interrupt) -> Result<End> {
        let mut line = Vec::new();
        while self.left() > 0 {
            let at_hand = match source {
                Source::Member(_, polled) if !polled.is_empty() => polled.pop_front(),
                // A consumer that is behind never waits, so it must look for a signal itself.
                _ if interrupt.is_signalled() => return Ok(End::Interrupted),
                Source::Member(..) => None,
                Source::Alone(ranges) => tokio::select! {
                    biased;
                    record = ranges.next(), if !self.printed.is_multiple_of(LOOK_EVERY_RECORDS) => record?,
                    () = std::future::ready(()) => None,
                },
            };
            let record = match at_hand {
                Some(record) => record,
                None => match self.wait(source).await? {
                    Ok(record) => record,
                    Err(end) => return Ok(end),
                },
            };
            line.clear();
            self.format.append(&record, &mut line)?;
            self.output.write(&line)?;
            self.printed += 1;
        }
        Ok(End::Reached)
    }

    /// Returns the number of records that `--count` still allows.
    fn left(&self) -> u64 {
        self.args.count.map_or(u64::MAX, |count| count - self.printed)
    }

    /// Waits for the next record, or for the end.
    async fn wait(&mut self, source: &mut Source<'_>) -> Result<Result<ConsumedRecord, End>> {
        // The reader of stdout gets everything that has come so far.
        if self.output.is_dirty() {
            self.output.flush()?;
        }
        let since = Instant::now();
        let patience = self.args.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        loop {
            let pause = match source {
                Source::Alone(ranges) => ranges.update().await.map(|()| LOOK_EVERY)?,
                // A member repeats its requests after each interruption.
                Source::Member(..) if self.may_tell => SILENCE,
                Source::Member(..) => Duration::MAX,
            };
            if let Ok(record) =
                timeout(pause.min(patience.saturating_sub(since.elapsed())), source.next(self.left())).await
            {
                return Ok(record?.ok_or(End::Reached));
            }
            if since.elapsed() >= patience {
                return Ok(Err(End::TimedOut));
            }
            if since.elapsed() >= SILENCE && std::mem::take(&mut self.may_tell) {
                print_note(self.waiting_line());
            }
        }
    }

    fn waiting_line(&self) -> &'static str {
        if self.args.stop().is_some() {
            "waiting for records; Ctrl-C stops"
        } else if self.args.group.is_some() {
            "waiting for new records; `ouzel group describe` shows the offsets of the group"
        } else if self.printed == 0 && self.args.start() != Position::EARLIEST {
            "waiting for new records; --from earliest reads those that are there"
        } else {
            "waiting for new records; --until end stops after those that are there"
        }
    }
}
