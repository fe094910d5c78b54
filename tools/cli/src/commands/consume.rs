//! `ouzel consume`: prints records, or passes them to a command, until the end that the command line asks for. The
//! client fetches the records. Runs on the CLI's main thread.

pub(crate) mod args;
mod batch;
mod format;
mod member;
mod own_subjects;
mod pipe;
mod ranges;
mod renderer;
mod schemas;
mod sink;
mod waiting;
mod worker;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use ouzel_client::ConsumedRecord;
use ouzel_protocol::units::counted;
use tokio::time::{Instant, sleep, timeout};

use self::args::ConsumeArgs;
use self::format::Format;
use self::member::Member;
use self::pipe::Pipe;
use self::ranges::Ranges;
use self::renderer::Renderer;
use self::schemas::Schemas;
use self::sink::Sink;
use self::waiting::{End, FetchStatus, LOOK_EVERY, Progress, Waiting};
use self::worker::Worker;
use crate::connect::{block_on, connect_from};
use crate::interrupt::{Interrupt, OUTPUT_WAIT};
use crate::output::{Output, warn};
use crate::position::Position;
use crate::refusal::is_broken_pipe;
use crate::selection::Selection;
use crate::user_command::Launcher;

/// Number of records between two looks at the clock while records arrive without a pause.
const LOOK_EVERY_RECORDS: u64 = 1024;
const PIPE_WARNING: &str = "records are committed once they have been read from the pipe, even if the reader then \
                            fails; use --exec CMD to commit only after the command has succeeded";

/// Prints records until `--count` or `--until` is reached, none comes within `--timeout-ms`, or Ctrl-C is pressed.
pub(crate) fn run(args: &ConsumeArgs, json: bool) -> Result<()> {
    print(args, json, true).map(drop)
}

/// Prints records, and returns their number. With `needs_count`, a timeout is an error if it comes before `--count`, or
/// while the broker cannot read the records.
pub(crate) fn print(args: &ConsumeArgs, json: bool, needs_count: bool) -> Result<u64> {
    let selection = Selection::parse(args.names.iter().chain(&args.topics))?;
    check_group(args)?;
    check_queue(args)?;
    worker::warn_of_pipe(args, json);
    let format = Format::new(args, json, args.exec.is_none() && std::io::stdout().is_terminal())?;
    let mut renderer = Renderer { format, schemas: None };
    let progress = Progress::default();
    let end = block_on(async {
        let client = connect_from(&args.broker, args.rack.clone()).await?;
        renderer.schemas = Schemas::open(args, json).await?;
        // A member would wait for a missing topic, but its name is probably misspelt.
        let topics = selection.existing(&client.admin()).await?;
        let source = match (&args.group, &args.queue) {
            (Some(group), _) => Source::Member(Box::new(Member::join(&client, group, args, &selection, topics).await?)),
            (_, Some(group)) => Source::Worker(Box::new(Worker::join(&client, group, topics, json).await?)),
            (None, None) => Source::Alone(Box::new(Ranges::start(&client, args, &selection, topics).await?)),
        };
        let member_id = match &source {
            Source::Member(member) => Some(member.consumer.member_id()),
            Source::Alone(_) | Source::Worker(_) => None,
        };
        let waiting = Waiting { args, selection: &selection, admin: client.admin(), member_id };
        let work = async {
            let renderer = &mut renderer;
            match (source, &args.exec) {
                (Source::Member(member), Some(script)) => {
                    let launcher = Launcher::new(args.broker.target()?)?;
                    Sink { args, script, launcher, member: *member, renderer, progress: &progress, json }.run().await
                }
                (source, _) => Printer::new(args, renderer, &progress, json).run(source).await,
            }
        };
        tokio::select! {
            end = work => end,
            () = waiting.explain(&progress, json), if !args.quiet => unreachable!("it looks for ever"),
        }
    })?;
    // Records exist but could not be read, so a script must not take the timeout for the end of the topic.
    if needs_count
        && end == End::TimedOut
        && let Some(error) = progress.read_error()
    {
        return Err(error.into());
    }
    if needs_count && let (End::TimedOut, Some(count), Some(timeout_ms)) = (&end, args.count, args.timeout_ms) {
        let start = if args.queue.is_some() { "`ouzel group describe`" } else { "--from" };
        bail!(
            "received {} of {} from {}, then timed out after {timeout_ms} ms; check {start}, or raise --timeout-ms",
            progress.printed.get(),
            counted(count, "record"),
            [&args.names[..], &args.topics].concat().join(", ")
        );
    }
    let is_caught_up = matches!(*progress.fetch_status.borrow(), FetchStatus::CaughtUp);
    if needs_count && end == End::TimedOut && args.stop() == Some(Position::END) && !is_caught_up {
        bail!("timed out before reaching the end of the topic; check `ouzel cluster status`, or raise --timeout-ms");
    }
    renderer.schemas.as_ref().map_or(Ok(()), Schemas::check)?;
    Ok(progress.printed.get())
}

/// Refuses positions that a member of a group cannot keep to.
fn check_group(args: &ConsumeArgs) -> Result<()> {
    if args.group.is_none() {
        return Ok(());
    }
    if args.last.is_some() || args.stop().is_some_and(|stop| stop != Position::END) {
        bail!(
            "a group member cannot stop at a specific position, because its partitions can change; use -e, --count \
             or --timeout-ms, or remove --group"
        );
    }
    if !matches!(args.start(), Position::EARLIEST | Position::END) {
        bail!(
            "with --group, --from must be earliest or latest, and only applies to partitions with no committed \
             offset; use `ouzel group reset-offsets` to move the group"
        );
    }
    Ok(())
}

/// Refuses positions, because a worker has none.
fn check_queue(args: &ConsumeArgs) -> Result<()> {
    let Some(group) = &args.queue else { return Ok(()) };
    if args.stop().is_some() {
        bail!("a queue has no end, because released jobs are redelivered; use --count or --timeout-ms");
    }
    if args.from.is_some() {
        bail!(
            "--from does not work with --queue; to start from the beginning, run `ouzel group alter {group} --config \
             share.auto.offset.reset=earliest` before you start the first worker"
        );
    }
    Ok(())
}

/// Source of the records.
enum Source<'a> {
    /// Partitions that the command line names.
    Alone(Box<Ranges<'a>>),
    /// Partitions that the group's coordinator assigns.
    Member(Box<Member<'a>>),
    /// Jobs of a share group.
    Worker(Box<Worker>),
}

impl Source<'_> {
    fn status(&self) -> FetchStatus {
        match self {
            Self::Alone(ranges) => ranges.consumer.statistics().into(),
            Self::Member(member) => member.consumer.statistics().into(),
            Self::Worker(worker) => worker.queue.last_error().map_or(FetchStatus::CaughtUp, FetchStatus::Retrying),
        }
    }
}

/// The output of one run.
struct Printer<'a> {
    args: &'a ConsumeArgs,
    renderer: &'a mut Renderer,
    output: Output,
    /// Stdout, if it has to be drained before records are committed or jobs are accepted.
    pipe: Option<Pipe>,
    progress: &'a Progress,
    /// When the fetch status in `progress` was last updated.
    sampled_at: Instant,
    json: bool,
}

impl<'a> Printer<'a> {
    fn new(args: &'a ConsumeArgs, renderer: &'a mut Renderer, progress: &'a Progress, json: bool) -> Printer<'a> {
        let pipe = if args.group.is_some() || args.queue.is_some() { Pipe::of_stdout() } else { None };
        Printer { args, renderer, output: Output::new(), pipe, progress, sampled_at: Instant::now(), json }
    }

    /// Prints records until the end, and then leaves the group, if there is one.
    async fn run(mut self, mut source: Source<'_>) -> Result<End> {
        let interrupt = Interrupt::watch()?;
        let end = self.print_records(&mut source, &interrupt).await;
        self.progress.waits_since.set(None);

        // `close` commits the offsets, so the reader must have the records first.
        let flushed = self.output.flush();
        interrupt.note_printed();
        let end = match end.and_then(|end| flushed.map(|()| end)) {
            Ok(end) => self.drain_at_end(&interrupt).await.map(|()| end),
            Err(error) if self.pipe.is_some() && is_broken_pipe(&error) => Err(anyhow!(pipe::CLOSED)),
            Err(error) => Err(error),
        };

        match source {
            Source::Member(member) if end.is_ok() => member.consumer.close().await?,
            Source::Member(member) => member.consumer.leave().await,
            Source::Worker(worker) => worker.close(end.is_ok()).await,
            Source::Alone(_) => {}
        }
        end
    }

    /// Waits until the last records have been read, but only briefly after a signal.
    async fn drain_at_end(&self, interrupt: &Interrupt) -> Result<()> {
        let Some(pipe) = &self.pipe else { return Ok(()) };
        let out_of_time = async {
            interrupt.signalled().await;
            sleep(OUTPUT_WAIT).await;
        };
        tokio::select! {
            drained = pipe.drain() => drained,
            () = out_of_time => bail!("stopped with unread records in the pipe, so the next run will get them again"),
        }
    }

    /// Prints records until the end. A signal ends only a wait, because a member commits all polled records.
    async fn print_records(&mut self, source: &mut Source<'_>, interrupt: &Interrupt) -> Result<End> {
        let Progress { printed, waits_since, .. } = self.progress;
        let mut line = Vec::new();
        while self.left() > 0 {
            let at_hand = match source {
                Source::Member(member) if !member.polled.is_empty() => member.polled.pop_front(),
                Source::Worker(worker) if !worker.polled.is_empty() => worker.polled.pop_front(),
                // A consumer that is behind never waits, so it must look for a signal itself.
                _ if interrupt.is_signalled() => return Ok(End::Interrupted),
                Source::Member(_) | Source::Worker(_) => None,
                Source::Alone(ranges) => tokio::select! {
                    biased;
                    record = ranges.next(), if !printed.get().is_multiple_of(LOOK_EVERY_RECORDS) => record?,
                    () = std::future::ready(()) => None,
                },
            };
            let record = match at_hand {
                Some(record) => record,
                None => tokio::select! {
                    waited = self.wait(source) => match waited? {
                        Ok(record) => record,
                        Err(end) => return Ok(end),
                    },
                    () = interrupt.signalled() => return Ok(End::Interrupted),
                },
            };
            waits_since.set(None);
            if let Source::Member(member) = source {
                member.commit_starts().await;
                if printed.get() == 0 && self.pipe.is_some() && !self.args.quiet {
                    warn(PIPE_WARNING, self.json);
                }
            }

            self.renderer.render(&record, &mut line).await?;
            self.output.write(&line)?;
            printed.set(printed.get() + 1);
        }
        Ok(End::Reached)
    }

    /// Returns the number of records that `--count` still allows.
    fn left(&self) -> u64 {
        self.args.count.map_or(u64::MAX, |count| count - self.progress.printed.get())
    }

    /// Waits for the next record, or for the end. Cancel-safe.
    async fn wait(&mut self, source: &mut Source<'_>) -> Result<Result<ConsumedRecord, End>> {
        // The reader of stdout gets everything that has come so far.
        if self.output.is_dirty() {
            self.output.flush()?;
        }
        // Every commit starts in a poll, including the periodic ones and those of a rebalance.
        if let Some(pipe) = &self.pipe {
            pipe.drain().await?;
        }
        let since = Instant::now();
        self.progress.waits_since.set(Some(since));
        let patience = self.args.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        let at_most = |pause: Duration| pause.min(patience.saturating_sub(since.elapsed()));
        loop {
            if self.sampled_at.elapsed() >= LOOK_EVERY {
                self.sampled_at = Instant::now();
                self.progress.fetch_status.replace(source.status());
            }
            match source {
                Source::Alone(ranges) => {
                    ranges.update().await?;
                    if let Ok(record) = timeout(at_most(LOOK_EVERY), ranges.next()).await {
                        return Ok(record?.ok_or(End::Reached));
                    }
                }
                Source::Worker(worker) => {
                    if let Ok(record) = timeout(at_most(LOOK_EVERY), worker.poll(self.left())).await {
                        return Ok(Ok(record?));
                    }
                }
                Source::Member(member) => {
                    member.poll(self.left(), at_most(LOOK_EVERY)).await?;
                    if let Some(record) = member.polled.pop_front() {
                        return Ok(Ok(record));
                    }
                    if timeout(at_most(Duration::MAX), member.is_done()).await.unwrap_or(Ok(false))? {
                        return Ok(Err(End::Reached));
                    }
                }
            }
            if since.elapsed() >= patience {
                self.progress.fetch_status.replace(source.status());
                return Ok(Err(End::TimedOut));
            }
        }
    }
}
