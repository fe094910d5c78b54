//! Turns a member's assignment into partitions that are read. A member gives partitions back before it takes new ones,
//! and commits their offsets first.
//!
//! The work is a series of steps. Calls for records begin a step and apply its outcome. A step that must wait is a
//! task, and borrows nothing from the consumer. So the program may stop polling at any moment: the step is neither lost
//! nor repeated, and holds no lock for longer than it needs.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ouzel_protocol::Offset;
use tokio::task::{JoinError, JoinHandle};

use super::GroupConsumer;
use super::membership::{Assignment, MembershipId};
use super::starts::{self, Start};
use crate::error::ClientError;
use crate::group_config::GroupConsumerConfig;
use crate::topic_partition::TopicPartition;

type Step = BoxFuture<'static, Outcome>;

/// The result of a step.
enum Outcome {
    /// The listener knows of assigned or lost partitions.
    Told,
    /// Revoked partitions are committed, and the listener has released them.
    GivenBack,
    /// These named topics do not exist.
    Missing(Vec<String>),
    /// The starts of new partitions, and the error that has ended their lookup.
    Starts(Vec<Start>, Option<ClientError>),
}

/// The unfinished work of a rebalance.
#[derive(Default)]
pub(super) struct Rebalance {
    task: Option<JoinHandle<Outcome>>,
    /// Set if the last step only reads, and so may be aborted.
    is_lookup: bool,
    /// Named topics whose existence must still be checked.
    unchecked: Vec<String>,
    /// Named topics that do not exist. The program must still be told.
    missing: Vec<String>,
    /// New partitions. The listener must still be told that they are assigned.
    announcing: Vec<TopicPartition>,
    /// Number of lookups of starts that have failed in a row.
    failures: u32,
    /// Set if a topic of the assignment is deleted. The next news leads to another lookup.
    skips_lookup: bool,
    /// Set once the program was told of the error that has ended the membership.
    pub(super) has_reported_failure: bool,
}

impl Rebalance {
    pub(super) fn new(config: &GroupConsumerConfig) -> Rebalance {
        let mut rebalance = Rebalance::default();
        rebalance.check_topics_of(config);
        rebalance
    }

    /// Makes the next call for records report the named topics that do not exist.
    pub(super) fn check_topics_of(&mut self, config: &GroupConsumerConfig) {
        self.missing.clear();
        if !config.wait_for_topics {
            self.unchecked.clone_from(&config.subscription.topics);
        }
    }

    /// Ends the step in progress.
    pub(super) fn abort(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

impl Drop for Rebalance {
    fn drop(&mut self) {
        self.abort();
    }
}

impl GroupConsumer {
    /// Handles news: offsets to be committed, and changes of the assignment.
    pub(super) fn poll_rebalance(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        loop {
            if let Some(task) = &mut self.rebalance.task {
                let ended = ready!(task.poll_unpin(context));
                self.rebalance.task = None;
                self.apply(outcome_of(ended))?;
            }
            let Some(mut step) = self.next_step()? else { return Poll::Ready(Ok(())) };
            match step.poll_unpin(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(outcome) => self.apply(outcome)?,
                Poll::Pending => self.rebalance.task = Some(tokio::spawn(step)),
            }
        }
    }

    /// Aborts a lookup in progress, and waits for any other step.
    pub(super) async fn end_step(&mut self) {
        if self.rebalance.is_lookup {
            self.rebalance.abort();
        }
        if let Some(task) = &mut self.rebalance.task {
            outcome_of(task.await);
            self.rebalance.task = None;
        }
    }

    /// Gives all partitions back without a commit.
    pub(super) async fn give_back_all(&mut self) {
        let revoked: Vec<_> = self.owned.keys().cloned().collect();
        if !revoked.is_empty() {
            self.give_back(revoked, Vec::new()).await;
        }
    }

    /// Returns the next step, or `None` if the member reads its assignment.
    fn next_step(&mut self) -> Result<Option<Step>, ClientError> {
        self.news.mark_unchanged();
        self.recall_failed_commits();
        if self.shared.commit_due.swap(false, Ordering::AcqRel) {
            drop(self.commit_in_background());
        }
        self.rebalance.is_lookup = false;
        let (membership_id, target) = self.shared.membership().settle();
        if membership_id != self.membership_id
            && let Some(step) = self.lose_all(membership_id)
        {
            return Ok(Some(step));
        }
        if let Some(error) = self.shared.membership().failure() {
            self.rebalance.has_reported_failure = true;
            return Err(error.clone());
        }
        if let Some(topic) = self.rebalance.missing.pop() {
            return Err(ClientError::UnknownTopic { topic });
        }
        if !self.rebalance.unchecked.is_empty() {
            return Ok(Some(self.check_topics()));
        }
        // A topic with the same name and another id is another topic.
        let revoked = self.owned.iter().filter(|(at, id)| target.get(*at) != Some(*id));
        let revoked: Vec<_> = revoked.map(|(at, _)| at.clone()).collect();
        if !revoked.is_empty() {
            // Includes unchanged positions, because a commit in the background may now be too late.
            let offsets = revoked.iter().filter(|_| self.config.auto_commit_interval.is_some());
            let offsets = offsets.filter_map(|at| Some((at.clone(), self.consumer.done_position(at)?))).collect();
            return Ok(Some(self.give_back(revoked, offsets)));
        }
        let added = target.iter().filter(|(at, _)| !self.owned.contains_key(*at));
        let added: Assignment = added.map(|(at, id)| (at.clone(), *id)).collect();
        if !added.is_empty() && !self.rebalance.skips_lookup {
            return Ok(Some(self.look_up_starts(added)));
        }
        if !self.rebalance.announcing.is_empty() {
            return Ok(Some(self.announce()));
        }
        self.rebalance.skips_lookup = false;
        self.acknowledge();
        Ok(None)
    }

    fn apply(&mut self, outcome: Outcome) -> Result<(), ClientError> {
        match outcome {
            Outcome::Told => {}
            Outcome::GivenBack => self.acknowledge(),
            Outcome::Missing(mut topics) => {
                // The subscription may have changed meanwhile.
                topics.retain(|topic| self.config.subscription.topics.contains(topic));
                self.rebalance.missing = topics;
            }
            Outcome::Starts(starts, error) => {
                starts.into_iter().for_each(|start| self.own(start));
                let failures = std::mem::take(&mut self.rebalance.failures);
                match error {
                    None => {}
                    // A deleted topic will soon disappear from the assignment. Meanwhile the other partitions are read.
                    Some(ClientError::UnknownTopic { .. } | ClientError::UnknownPartition { .. }) => {
                        self.rebalance.skips_lookup = true;
                    }
                    Some(error) if error.is_retriable() => self.rebalance.failures = failures.saturating_add(1),
                    Some(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Reports the partitions that are read to the coordinator, if they have changed.
    fn acknowledge(&self) {
        if self.shared.membership().acknowledge(self.membership_id, &self.owned) {
            self.shared.heartbeat.notify_one();
        }
    }

    /// Stops reading all partitions, because the member has lost them. If it had any, the step calls the listener.
    fn lose_all(&mut self, membership_id: MembershipId) -> Option<Step> {
        self.membership_id = membership_id;
        self.order.count_revocation();
        let lost: Vec<_> = self.owned.keys().cloned().collect();
        if lost.is_empty() {
            return None;
        }
        self.stop_reading(&lost);
        tracing::info!(group = %self.group, partitions = lost.len(), "partitions were lost");
        let listener = self.listener.clone();
        Some(Box::pin(async move {
            if let Some(listener) = listener {
                listener.lock().await.lost(&lost).await;
            }
            Outcome::Told
        }))
    }

    /// Stops reading partitions. The step commits `offsets`, and then calls the listener.
    fn give_back(&mut self, revoked: Vec<TopicPartition>, offsets: Vec<(TopicPartition, Offset)>) -> Step {
        self.stop_reading(&revoked);
        self.order.count_revocation();
        let committer = self.committer();
        let listener = self.listener.clone();
        let group = Arc::clone(&self.group);
        let order = Arc::clone(&self.order);
        Box::pin(async move {
            if let Err(error) = committer.commit(&offsets).await {
                // The next owner starts at the last committed offset. Some records are read twice, but none is lost.
                tracing::warn!(%group, %error, "could not commit offsets for revoked partitions");
            }
            tracing::debug!(%group, partitions = revoked.len(), "partitions were revoked");
            if let Some(listener) = listener {
                listener.lock().await.revoked(&revoked, &committer).await;
            }
            order.give_back(&revoked).await;
            Outcome::GivenBack
        })
    }

    fn stop_reading(&mut self, partitions: &[TopicPartition]) {
        for at in partitions {
            self.consumer.release(at);
            self.owned.remove(at);
            self.committed.remove(at);
            self.starts.remove(at);
        }
        self.rebalance.announcing.retain(|at| self.owned.contains_key(at));
    }

    fn check_topics(&mut self) -> Step {
        self.rebalance.is_lookup = true;
        let topics = std::mem::take(&mut self.rebalance.unchecked);
        let cluster = Arc::clone(&self.shared.cluster);
        Box::pin(async move { Outcome::Missing(starts::missing_topics(&cluster, topics).await) })
    }

    fn look_up_starts(&mut self, added: Assignment) -> Step {
        self.rebalance.is_lookup = true;
        let fetches = Arc::clone(&self.consumer.shared);
        let group = Arc::clone(&self.group);
        let offset_reset = self.config.offset_reset;
        let failures = self.rebalance.failures;
        Box::pin(async move {
            let mut found = Vec::new();
            let error = starts::look_up(&fetches, &group, offset_reset, &added, &mut found).await.err();
            if let Some(error) = &error {
                tracing::debug!(%group, %error, failures, "assigned partitions cannot be read yet");
                if error.is_retriable() {
                    tokio::time::sleep(fetches.cluster.config.backoff().random_delay(failures.saturating_add(1))).await;
                }
            }
            Outcome::Starts(found, error)
        })
    }

    fn own(&mut self, start: Start) {
        let Start { at, topic_id, offset, is_committed } = start;
        self.consumer.move_to(&at.topic, Some(topic_id), [(at.partition, offset)].into_iter());
        self.order.take(&at, topic_id);
        if is_committed {
            self.committed.insert(at.clone(), offset);
        }
        self.starts.insert(at.clone(), offset);
        self.owned.insert(at.clone(), topic_id);
        self.rebalance.announcing.push(at);
    }

    fn announce(&mut self) -> Step {
        let assigned = std::mem::take(&mut self.rebalance.announcing);
        let listener = self.listener.clone();
        Box::pin(async move {
            if let Some(listener) = listener {
                listener.lock().await.assigned(&assigned).await;
            }
            Outcome::Told
        })
    }
}

/// Returns the outcome of a step's task. A panic of the listener continues in the caller.
fn outcome_of(ended: Result<Outcome, JoinError>) -> Outcome {
    ended.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(error) => panic!("the group consumer's runtime has shut down: {error}"),
    })
}
