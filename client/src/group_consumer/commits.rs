//! Commits of one member. They keep the order of the calls, and use the member epoch at the time of sending. This
//! module also finds the positions that are not committed yet.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use ouzel_protocol::{ErrorCode, Offset, TopicId};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::GroupConsumer;
use super::heartbeats::Shared;
use super::membership::MembershipId;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;
use crate::transaction::TransactionStamp;

/// Longest wait for a new member epoch before a commit is retried.
const EPOCH_WAIT: Duration = Duration::from_millis(500);

/// A handle that commits offsets on behalf of a group member, for example from another task. Clones are cheap, and
/// commit for the same member.
#[derive(Clone)]
pub struct OffsetCommitter {
    shared: Arc<Shared>,
    group: Arc<str>,
    membership_id: MembershipId,
    order: Arc<CommitOrder>,
}

/// The order of a member's commits. An older commit never overwrites a newer one.
#[derive(Default)]
pub(super) struct CommitOrder {
    next: AtomicU64,
    /// The number of times that the member has given back or lost partitions.
    revocations: AtomicU64,
    /// The number of the last successful commit of each partition.
    last: Mutex<HashMap<TopicPartition, u64>>,
    /// Partitions that the member has given back.
    given_back: std::sync::Mutex<HashSet<TopicPartition>>,
    /// The topic ids of assigned partitions. Offsets are never committed to another topic with the same name.
    topic_ids: std::sync::Mutex<HashMap<TopicPartition, TopicId>>,
}

impl CommitOrder {
    /// Waits for the commit in progress and then refuses all further commits of `partitions`, even those already
    /// requested.
    pub(super) async fn give_back(&self, partitions: &[TopicPartition]) {
        let _nothing_under_way = self.last.lock().await;
        self.given_back().extend(partitions.iter().cloned());
    }

    /// Allows commits of a newly assigned partition, for the topic with this id.
    pub(super) fn take(&self, at: &TopicPartition, topic_id: TopicId) {
        self.topic_ids().insert(at.clone(), topic_id);
        self.given_back().remove(at);
    }

    /// Counts that the member stops reading some partitions.
    pub(super) fn count_revocation(&self) {
        self.revocations.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn revocations(&self) -> u64 {
        self.revocations.load(Ordering::Relaxed)
    }

    // Ignores a poisoned lock: set and map are plain values and stay valid.
    fn given_back(&self) -> MutexGuard<'_, HashSet<TopicPartition>> {
        self.given_back.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn topic_ids(&self) -> MutexGuard<'_, HashMap<TopicPartition, TopicId>> {
        self.topic_ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the topic ids of the assigned partitions. Partitions that were never assigned are left out.
    fn topics_of(&self, offsets: &[(TopicPartition, Offset)]) -> HashMap<TopicPartition, TopicId> {
        let known = self.topic_ids();
        offsets.iter().filter_map(|(at, _)| Some((at.clone(), *known.get(at)?))).collect()
    }
}

impl GroupConsumer {
    /// Returns the ends of the done records that differ from the last commit.
    fn uncommitted(&self) -> impl Iterator<Item = (TopicPartition, Offset)> + '_ {
        self.owned.keys().filter_map(|at| {
            let position = self.consumer.done_position(at)?;
            (self.committed.get(at) != Some(&position)).then(|| (at.clone(), position))
        })
    }

    /// Marks all positions as uncommitted if a commit in the background has failed.
    pub(super) fn recall_failed_commits(&mut self) {
        if self.shared.commit_failed.swap(false, Ordering::AcqRel) {
            self.committed.clear();
        }
    }

    /// Returns a handle that can commit offsets for this member until it loses its partitions.
    #[must_use]
    pub fn committer(&self) -> OffsetCommitter {
        OffsetCommitter::new(
            Arc::clone(&self.shared),
            Arc::clone(&self.group),
            self.membership_id,
            Arc::clone(&self.order),
        )
    }

    /// Commits the offsets of all records that are [done](crate::Done), which by default means every record returned so
    /// far. The offsets are durable when this returns.
    ///
    /// # Errors
    /// Same as [`OffsetCommitter::commit`].
    ///
    /// # Cancel safety
    /// If you drop the future, the offsets may or may not be committed. The next commit includes them again.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.recall_failed_commits();
        let offsets: Vec<_> = self.uncommitted().collect();
        self.committer().commit(&offsets).await?;
        self.committed.extend(offsets);
        Ok(())
    }

    /// Commits like [`commit`](Self::commit), but in a background task. Await the returned handle for the result, or
    /// drop it to let the commit finish on its own.
    pub fn commit_in_background(&mut self) -> JoinHandle<Result<(), ClientError>> {
        let offsets: Vec<_> = self.uncommitted().collect();
        self.committed.extend(offsets.iter().cloned());
        let shared = Arc::clone(&self.shared);
        let committer = self.committer();
        let number = committer.number();
        let group = Arc::clone(&self.group);
        tokio::spawn(async move {
            let committed = committer.commit_as(number, &offsets).await;
            if let Err(error) = &committed {
                tracing::warn!(%group, %error, "background offset commit failed");
                shared.commit_failed.store(true, Ordering::Release);
            }
            committed
        })
    }
}

impl std::fmt::Debug for OffsetCommitter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OffsetCommitter").field("group", &self.group).finish_non_exhaustive()
    }
}

impl OffsetCommitter {
    pub(super) fn new(
        shared: Arc<Shared>,
        group: Arc<str>,
        membership_id: MembershipId,
        order: Arc<CommitOrder>,
    ) -> OffsetCommitter {
        OffsetCommitter { shared, group, membership_id, order }
    }

    /// Commits the given offsets, each of which is the next offset to read in its partition. They are durable when this
    /// returns.
    ///
    /// # Errors
    /// Fails with [`ErrorCode::UnknownMemberId`] or [`ErrorCode::FencedMemberEpoch`] if the member was fenced or has
    /// lost the partitions, whose new owner then reads the records again. Fails if a topic was deleted or recreated,
    /// although the other topics' offsets are still committed. Also fails if no broker responds within the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the offsets may or may not be committed.
    pub async fn commit(&self, offsets: &[(TopicPartition, Offset)]) -> Result<(), ClientError> {
        let number = self.number();
        self.commit_as(number, offsets).await
    }

    /// Returns the number of a new commit, which fixes its position in the order.
    pub(super) fn number(&self) -> u64 {
        self.order.next.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Commits, except for partitions that a later commit has already covered.
    pub(super) async fn commit_as(&self, number: u64, offsets: &[(TopicPartition, Offset)]) -> Result<(), ClientError> {
        let mut last = self.order.last.lock().await;
        let given_back = offsets.iter().find(|(at, _)| self.order.given_back().contains(at)).map(|(at, _)| at);
        if let Some(at) = given_back {
            return Err(self.refused(format!("{at} was revoked")));
        }
        let is_newest = |at: &TopicPartition| last.get(at).is_none_or(|other| *other < number);
        let offsets: Vec<_> = offsets.iter().filter(|(at, _)| is_newest(at)).cloned().collect();
        if offsets.is_empty() {
            return Ok(());
        }
        self.send(&offsets, None).await?;
        last.extend(offsets.into_iter().map(|(at, _)| (at, number)));
        Ok(())
    }

    /// Returns whether both objects commit for the same consumer.
    pub(super) fn has_member_of(&self, other: &OffsetCommitter) -> bool {
        Arc::ptr_eq(&self.order, &other.order)
    }

    /// Returns an error if the member has given up partitions since it had this count of revocations.
    pub(super) fn check_revocations(&self, revocations: u64) -> Result<(), ClientError> {
        if self.order.revocations() == revocations {
            return Ok(());
        }
        Err(self.refused("partitions were revoked during the transaction".to_owned()))
    }

    fn refused(&self, message: String) -> ClientError {
        ClientError::Group { group: self.group.to_string(), code: ErrorCode::UnknownMemberId, message }
    }

    /// Commits offsets, or writes them as a part of `transaction` while its count of revocations is current.
    pub(super) async fn send(
        &self,
        offsets: &[(TopicPartition, Offset)],
        transaction: Option<(&TransactionStamp, u64)>,
    ) -> Result<(), ClientError> {
        let cluster = &self.shared.cluster;
        let assigned = self.order.topics_of(offsets);
        let mut news = self.shared.news();
        let mut retries = cluster.retries();
        loop {
            news.mark_unchanged();
            let Some(member) = self.shared.membership().committer(self.membership_id) else {
                return Err(self.refused("the member was fenced and lost its partitions".to_owned()));
            };
            // With a newer member epoch, the broker would accept offsets of partitions that another member reads now.
            let (stamp, revocations) = transaction.unzip();
            revocations.map_or(Ok(()), |revocations| self.check_revocations(revocations))?;
            let error = match cluster.commit_offsets(&self.group, Some(member), offsets, &assigned, stamp).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            match error.code() {
                // The member epoch is out of date, or was when the request was sent. A heartbeat returns the current
                // one. TxnOffsetCommit has the second code for this.
                Some(ErrorCode::StaleMemberEpoch | ErrorCode::IllegalGeneration) if retries.has_time() => {
                    self.shared.heartbeat.notify_one();
                    let _ = timeout(EPOCH_WAIT, news.changed()).await;
                }
                Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                    self.shared.heartbeat.notify_one();
                    return Err(error);
                }
                _ => retries.pause(error).await?,
            }
        }
    }
}
