//! Says on stderr why `ouzel consume` gets no records. The search for the reason runs beside the consumer, and never
//! holds up a record.

use std::cell::Cell;
use std::io::IsTerminal;
use std::time::Duration;

use ouzel_client::{Admin, ClientError, IsolationLevel, OffsetSpec, PartitionIndex};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::args::ConsumeArgs;
use crate::output::print_note;
use crate::position::Position;
use crate::selection::Selection;

/// Time without a record after which a terminal gets the reason.
const SILENCE: Duration = Duration::from_millis(700);
/// The same for a file or a pipe. A broker that restarts is back sooner.
const SILENCE_OF_SCRIPT: Duration = Duration::from_secs(3);
/// Interval between two looks at the clock.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Pause between two searches for the reason.
const SEARCH_EVERY: Duration = Duration::from_secs(5);
/// Time after which a node counts as silent.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
const STATUS: &str = "`ouzel cluster status` shows the nodes that are down";

/// The state of the printer.
#[derive(Default)]
pub(super) struct Progress {
    /// The beginning of the current wait.
    pub(super) waits_since: Cell<Option<Instant>>,
    pub(super) printed: Cell<u64>,
}

/// The consumer whose waits are explained.
pub(super) struct Waiting<'a> {
    pub(super) args: &'a ConsumeArgs,
    pub(super) selection: &'a Selection,
    pub(super) admin: Admin,
    pub(super) member_id: Option<String>,
}

impl Waiting<'_> {
    /// Prints each new obstacle. A terminal is also told once that there are no new records. Never returns.
    pub(super) async fn explain(&self, progress: &Progress, json: bool) {
        let is_terminal = std::io::stderr().is_terminal();
        let silence = if is_terminal { SILENCE } else { SILENCE_OF_SCRIPT };
        let mut may_tell_of_end = is_terminal;
        let mut told = None;
        loop {
            sleep(LOOK_EVERY).await;
            let Some(since) = progress.waits_since.get().filter(|since| since.elapsed() >= silence) else { continue };
            // The consumer reports a lasting error itself.
            let obstacle = self.obstacle().await.unwrap_or_default();
            if progress.waits_since.get() == Some(since) {
                let line = match &obstacle {
                    Some(obstacle) => Some(obstacle.as_str()).filter(|_| told.as_ref() != Some(obstacle)),
                    None => std::mem::take(&mut may_tell_of_end).then(|| self.at_end(progress.printed.get())),
                };
                if let Some(line) = line {
                    print_warning(line, json);
                }
                told = obstacle;
            }
            sleep(SEARCH_EVERY).await;
        }
    }

    /// Returns the first reason that keeps existing records from the consumer.
    async fn obstacle(&self) -> Result<Option<String>, ClientError> {
        let Some(mut topics) = in_time(self.admin.list_topics()).await? else {
            return Ok(Some(format!("waiting for a broker, because none responds; {STATUS}")));
        };
        if let Some((group, id)) = self.args.group.as_ref().zip(self.member_id.as_ref())
            && let Some(obstacle) = self.obstacle_of_member(group, id).await?
        {
            return Ok(Some(obstacle));
        }
        topics.retain(|(topic, ..)| self.selection.has(topic));
        if topics.is_empty() {
            return Ok(Some("waiting for a topic, because all selected topics were deleted".to_owned()));
        }
        for (topic, _, count) in topics {
            if let Some(obstacle) = self.obstacle_of_topic(&topic, count).await? {
                return Ok(Some(obstacle));
            }
        }
        Ok(None)
    }

    async fn obstacle_of_member(&self, group: &str, id: &str) -> Result<Option<String>, ClientError> {
        let Some(described) = in_time(self.admin.describe_group(group)).await? else {
            return Ok(Some(format!("waiting for the coordinator of group {group}; {STATUS}")));
        };
        let reason = match described.members.iter().find(|member| member.member_id == id) {
            None => "the coordinator has not admitted this member yet",
            Some(member) if member.target.iter().any(|topic| !member.assignment.contains(topic)) => {
                "other members have yet to give them up, or to expire"
            }
            Some(member) if member.target.is_empty() && described.members.len() > 1 => "other members have all of them",
            Some(_) => return Ok(None),
        };
        Ok(Some(format!("waiting for partitions of group {group}: {reason}; see `ouzel group describe {group}`")))
    }

    async fn obstacle_of_topic(&self, topic: &str, count: u32) -> Result<Option<String>, ClientError> {
        let only = &self.args.partitions;
        let partitions = (0..count).filter(|partition| only.is_empty() || only.contains(partition));
        let wanted: Vec<_> = partitions.map(|partition| (PartitionIndex(partition), OffsetSpec::Latest)).collect();
        let Some(ends) = in_time(self.admin.list_offsets(topic, &wanted)).await? else {
            return Ok(Some(format!("waiting for a leader of topic {topic}; {STATUS}")));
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
            "waiting for records; Ctrl-C stops"
        } else if self.args.queue.is_some() {
            "waiting for jobs; a new queue starts at the end, and `ouzel group describe` shows its jobs"
        } else if self.args.group.is_some() {
            "waiting for new records; `ouzel group describe` shows the offsets of the group"
        } else if printed == 0 && self.args.start() != Position::EARLIEST {
            "waiting for new records; --from earliest reads those that are there"
        } else {
            "waiting for new records; --until end stops after those that are there"
        }
    }
}

/// Prints a line on stderr, as text or as an object.
pub(super) fn print_warning(line: &str, json: bool) {
    print_note(&if json { json!({ "warning": line }).to_string() } else { line.to_owned() });
}

/// Returns `None` if a request gets no response in time.
async fn in_time<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<Option<T>, ClientError> {
    timeout(RESPONSE_MAX, request).await.ok().transpose()
}
