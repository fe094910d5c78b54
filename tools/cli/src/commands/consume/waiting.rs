//! Says on stderr why `ouzel consume` gets no records. The search for the reason runs beside the consumer, and never
//! holds up a record.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io::IsTerminal;
use std::time::Duration;

use ouzel_client::{Admin, ClientError, ConsumerStatistics, ErrorCode, IsolationLevel, OffsetSpec, PartitionIndex};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::args::ConsumeArgs;
use crate::output::print_note;
use crate::position::Position;
use crate::refusal::explained;
use crate::selection::Selection;

/// Time without a record after which a terminal gets the reason.
const SILENCE: Duration = Duration::from_millis(700);
/// The same for a file or a pipe. A broker that restarts is back sooner.
const SILENCE_OF_SCRIPT: Duration = Duration::from_secs(3);
/// Interval between two looks at the clock.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Pause between two searches for the reason.
const SEARCH_EVERY: Duration = Duration::from_secs(5);
/// Time after which a node counts as silent.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// Time after which a read error is printed again if it persists.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
const STATUS: &str = "run `ouzel cluster status` to see which nodes are down";

/// Reason why reading ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    Reached,
    TimedOut,
    Interrupted,
}

/// The state of the printer.
#[derive(Default)]
pub(super) struct Progress {
    /// The beginning of the current wait.
    pub(super) waits_since: Cell<Option<Instant>>,
    pub(super) printed: Cell<u64>,
    pub(super) fetch_status: RefCell<FetchStatus>,
}

/// What the consumer's own fetches say about why no records arrive.
#[derive(Clone, Default)]
pub(super) enum FetchStatus {
    /// A partition's first fetch has not returned yet.
    #[default]
    Starting,
    Retrying(ClientError),
    /// The broker has more records, but responds without them.
    Behind,
    CaughtUp,
}

impl Progress {
    /// Returns the error that the consumer is retrying, if it means that the broker cannot read the records.
    pub(super) fn read_error(&self) -> Option<ClientError> {
        let FetchStatus::Retrying(error) = self.fetch_status.borrow().clone() else { return None };
        let code = error.code()?;
        (code.is_storage_error() || code == ErrorCode::CorruptMessage).then_some(error)
    }
}

impl From<ConsumerStatistics> for FetchStatus {
    fn from(statistics: ConsumerStatistics) -> Self {
        let mut fetched = statistics.partitions.iter().filter(|partition| !partition.is_paused);
        match statistics.last_error {
            Some(error) => Self::Retrying(error),
            None if fetched.clone().any(|partition| partition.lag() > Some(0)) => Self::Behind,
            None if fetched.any(|partition| partition.end.is_none()) => Self::Starting,
            None => Self::CaughtUp,
        }
    }
}

/// The consumer whose waits are explained.
pub(super) struct Waiting<'a> {
    pub(super) args: &'a ConsumeArgs,
    pub(super) selection: &'a Selection,
    pub(super) admin: Admin,
    pub(super) member_id: Option<String>,
}

impl Waiting<'_> {
    /// Prints why records are not arriving. Never returns.
    pub(super) async fn explain(&self, progress: &Progress, json: bool) {
        tokio::join!(report_read_errors(progress, json), self.explain_silence(progress, json));
    }

    /// Prints why the consumer is waiting, whenever the reason changes. On a terminal, it also says once that there are
    /// no new records. Never returns.
    async fn explain_silence(&self, progress: &Progress, json: bool) {
        let is_terminal = std::io::stderr().is_terminal();
        let silence = if is_terminal { SILENCE } else { SILENCE_OF_SCRIPT };
        let mut may_tell_of_end = is_terminal;
        let mut told = None;
        loop {
            sleep(LOOK_EVERY).await;
            let Some(since) = progress.waits_since.get().filter(|since| since.elapsed() >= silence) else { continue };
            // Ignore errors here, because the consumer reports those that persist.
            let reason = self.wait_reason().await.unwrap_or_default();
            let status = progress.fetch_status.borrow().clone();
            let is_starting = matches!(status, FetchStatus::Starting);
            let reason = reason.or_else(|| match status {
                FetchStatus::Retrying(error) => Some(retrying(&error)),
                FetchStatus::Behind => {
                    Some("waiting for the broker, which has more records but is slow to send them".to_owned())
                }
                FetchStatus::Starting | FetchStatus::CaughtUp => None,
            });
            if progress.waits_since.get() == Some(since) && progress.read_error().is_none() {
                let line = match &reason {
                    Some(reason) => (told.as_ref() != Some(reason)).then_some(reason.as_str()),
                    None if is_starting => None,
                    None => std::mem::take(&mut may_tell_of_end).then(|| self.at_end(progress.printed.get())),
                };
                if let Some(line) = line {
                    print_warning(line, json);
                }
                told = reason;
            }
            sleep(if is_starting { silence } else { SEARCH_EVERY }).await;
        }
    }

    /// Asks the cluster why records may not be reaching the consumer, and returns the first reason that it finds.
    async fn wait_reason(&self) -> Result<Option<String>, ClientError> {
        let Some(mut topics) = in_time(self.admin.list_topics()).await? else {
            return Ok(Some(format!("waiting for a broker to respond; {STATUS}")));
        };
        if let Some((group, id)) = self.args.group.as_ref().zip(self.member_id.as_ref())
            && let Some(reason) = self.member_wait_reason(group, id).await?
        {
            return Ok(Some(reason));
        }
        topics.retain(|(topic, ..)| self.selection.has(topic));
        if topics.is_empty() {
            return Ok(Some("waiting for a topic, because all selected topics were deleted".to_owned()));
        }
        for (topic, _, count) in topics {
            if let Some(reason) = self.topic_wait_reason(&topic, count).await? {
                return Ok(Some(reason));
            }
        }
        Ok(None)
    }

    /// Returns why this member of a group is still waiting for partitions, if it is.
    async fn member_wait_reason(&self, group: &str, id: &str) -> Result<Option<String>, ClientError> {
        let Some(described) = in_time(self.admin.describe_group(group)).await? else {
            return Ok(Some(format!("waiting for the coordinator of group {group}; {STATUS}")));
        };
        let reason = match described.members.iter().find(|member| member.member_id == id) {
            None => "this consumer has not joined the group yet",
            Some(member) if member.target.iter().any(|topic| !member.assignment.contains(topic)) => {
                "other members must release them or time out first"
            }
            Some(member) if member.target.is_empty() && described.members.len() > 1 => {
                "they are all assigned to other members"
            }
            Some(_) => return Ok(None),
        };
        Ok(Some(format!("waiting for partitions in group {group}: {reason}; see `ouzel group describe {group}`")))
    }

    /// Returns a reason if one of the topic's leaders does not respond, or if an open transaction holds back records.
    async fn topic_wait_reason(&self, topic: &str, count: u32) -> Result<Option<String>, ClientError> {
        let only = &self.args.partitions;
        let partitions = (0..count).filter(|partition| only.is_empty() || only.contains(partition));
        let wanted: Vec<_> = partitions.map(|partition| (PartitionIndex(partition), OffsetSpec::Latest)).collect();
        let Some(ends) = in_time(self.admin.list_offsets(topic, &wanted)).await? else {
            return Ok(Some(format!("waiting for a partition leader in topic {topic}; {STATUS}")));
        };
        // A consumer with an end stops before an open transaction. A worker has the isolation level of its group.
        if self.args.isolation == IsolationLevel::ReadUncommitted
            || self.args.stop().is_some()
            || self.args.queue.is_some()
        {
            return Ok(None);
        }
        let stable = in_time(self.admin.stable_offsets(topic, &wanted)).await?.unwrap_or_default();
        Ok(stable.iter().zip(&ends).any(|(stable, end)| stable < end).then(|| {
            format!(
                "waiting for an open transaction in topic {topic}; see `ouzel transaction list`, or add --isolation \
                 read_uncommitted"
            )
        }))
    }

    fn at_end(&self, printed: u64) -> &'static str {
        if self.args.stop().is_some() {
            "waiting for records; press Ctrl-C to stop"
        } else if self.args.queue.is_some() {
            "waiting for jobs; `ouzel queue describe` shows the backlog, and a new group may skip existing records"
        } else if self.args.group.is_some() {
            "waiting for new records; `ouzel group describe` shows the group's offsets"
        } else if printed == 0 && self.args.start() != Position::EARLIEST {
            "waiting for new records; use --from earliest to read existing ones"
        } else {
            "waiting for new records; use --until end to exit after the existing ones"
        }
    }
}

/// Prints why the broker cannot read a partition. Unlike a failover, that rarely clears by itself, so it is reported
/// immediately, even while other partitions deliver records. Never returns.
async fn report_read_errors(progress: &Progress, json: bool) {
    let mut printed_at = HashMap::<Option<ErrorCode>, Instant>::new();
    loop {
        sleep(LOOK_EVERY).await;
        if let Some(error) = progress.read_error()
            && printed_at.get(&error.code()).is_none_or(|at| at.elapsed() >= REPEAT_AFTER)
        {
            printed_at.insert(error.code(), Instant::now());
            print_warning(&retrying(&error), json);
        }
    }
}

fn retrying(error: &ClientError) -> String {
    format!("waiting until this error clears: {}", explained(error))
}

/// Prints a line on stderr, as text or as an object.
pub(super) fn print_warning(line: &str, json: bool) {
    print_note(&if json { json!({ "warning": line }).to_string() } else { line.to_owned() });
}

/// Returns `None` if a request gets no response in time.
async fn in_time<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<Option<T>, ClientError> {
    timeout(RESPONSE_MAX, request).await.ok().transpose()
}
