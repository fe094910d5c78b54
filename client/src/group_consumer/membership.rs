//! The client's state of its group membership: the member id and epoch, the assigned partitions, the partitions it
//! reads, and the content of the next heartbeat. It decides when all partitions are lost. Pure: no clock, no socket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::{ErrorCode, MemberEpoch, TopicId};

use crate::control::index_of;
use crate::error::ClientError;
use crate::group_config::{GroupConsumerConfig, Subscription};
use crate::topic_partition::TopicPartition;

/// Partitions with their topic ids. If a topic is deleted and created again, it has another id.
pub(crate) type Assignment = BTreeMap<TopicPartition, TopicId>;

/// A heartbeat, with the changes since the last one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Heartbeat {
    pub(crate) group_id: String,
    pub(crate) member_id: String,
    pub(crate) member_epoch: MemberEpoch,
    pub(crate) instance_id: Option<String>,
    pub(crate) rebalance_timeout_ms: Option<i32>,
    pub(crate) topics: Option<Vec<String>>,
    /// A regular expression for topic names. An empty one removes an earlier one.
    pub(crate) pattern: Option<String>,
    pub(crate) assignor: Option<String>,
    /// The partitions that the member reads or may begin to read, as [`by_topic`] returns them. The broker may give all
    /// others to other members.
    pub(crate) owned: Option<BTreeMap<TopicId, Vec<i32>>>,
}

/// The response to a heartbeat.
#[derive(Debug)]
pub(crate) struct HeartbeatResponse {
    pub(crate) epoch: MemberEpoch,
    /// Time until the next heartbeat.
    pub(crate) interval: Duration,
    /// The partitions that the member should read. `None` for no change.
    pub(crate) assignment: Option<Assignment>,
}

/// The member that commits offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupMember {
    pub(crate) member_id: String,
    pub(crate) epoch: MemberEpoch,
    pub(crate) instance_id: Option<String>,
}

/// The number of a membership. After each loss of all partitions the client starts a new one, and the old one's
/// partitions and offsets no longer count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct MembershipId(u64);

/// The phase of the membership.
#[derive(Debug, Clone)]
enum Phase {
    Joining,
    Member,
    /// The program made no call for records for too long. Its next call joins the group again.
    Lapsed,
    /// The client cannot be a member any more.
    Failed(ClientError),
}

/// The next step after a failed heartbeat.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FailureAction {
    /// Send the heartbeat again after a backoff.
    Retry,
    /// Join again. All partitions are lost.
    Rejoin,
    /// Send nothing more.
    End,
}

/// The client's state of its group membership.
#[derive(Debug)]
pub(crate) struct Membership {
    config: GroupConsumerConfig,
    member_id: String,
    phase: Phase,
    epoch: MemberEpoch,
    membership_id: MembershipId,
    target: Arc<Assignment>,
    /// The partitions that the program has seen since it last acknowledged. It may read them, even outside `target`.
    settling: Assignment,
    /// The partitions that the program reads, as it last said.
    owned: Assignment,
    /// The partitions in the last heartbeat that had any. `None` if the assignment has changed since.
    reported: Option<Assignment>,
    /// These flags select the parts of the next heartbeat: those that the broker may not know yet.
    says_everything: bool,
    says_subscription: bool,
}

impl Membership {
    /// Creates the state of a member that will join. `member_id` must be unique.
    pub(crate) fn new(config: GroupConsumerConfig, member_id: String) -> Membership {
        Membership {
            config,
            member_id,
            phase: Phase::Joining,
            epoch: MemberEpoch::JOIN,
            membership_id: MembershipId::default(),
            target: Arc::default(),
            settling: Assignment::new(),
            owned: Assignment::new(),
            reported: None,
            says_everything: true,
            says_subscription: false,
        }
    }

    pub(crate) fn member_id(&self) -> &str {
        &self.member_id
    }

    pub(crate) fn epoch(&self) -> MemberEpoch {
        self.epoch
    }

    /// Returns the assigned partitions, and the number of the membership.
    pub(crate) fn wanted(&self) -> (MembershipId, Arc<Assignment>) {
        (self.membership_id, Arc::clone(&self.target))
    }

    /// The same as [`wanted`](Self::wanted), for the program, which may now begin to read these partitions. The broker
    /// gives none of them to another member before [`acknowledge`](Self::acknowledge).
    pub(crate) fn settle(&mut self) -> (MembershipId, Arc<Assignment>) {
        self.settling.extend(Assignment::clone(&self.target));
        self.wanted()
    }

    /// Returns the error that has ended the membership.
    pub(crate) fn failure(&self) -> Option<&ClientError> {
        if let Phase::Failed(error) = &self.phase { Some(error) } else { None }
    }

    /// Returns whether the member reads exactly the assigned partitions.
    pub(crate) fn owns_its_target(&self) -> bool {
        *self.target == self.owned
    }

    /// Returns whether the client is a member or is joining.
    pub(crate) fn may_lapse(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Member)
    }

    pub(crate) fn has_lapsed(&self) -> bool {
        matches!(self.phase, Phase::Lapsed)
    }

    /// Returns the member to commit as, or `None` if that membership is over.
    pub(crate) fn committer(&self, membership_id: MembershipId) -> Option<GroupMember> {
        (self.membership_id == membership_id && matches!(self.phase, Phase::Member)).then(|| GroupMember {
            member_id: self.member_id.clone(),
            epoch: self.epoch,
            instance_id: self.config.instance_id.clone(),
        })
    }

    /// Sets the partitions that the program reads. It begins to read others only after the next
    /// [`settle`](Self::settle). Has no effect if that membership is over. Returns whether the broker must be
    /// told.
    pub(crate) fn acknowledge(&mut self, membership_id: MembershipId, owned: &Assignment) -> bool {
        if self.membership_id != membership_id {
            return false;
        }
        self.settling.clear();
        self.owned.clone_from(owned);
        self.reported.as_ref() != Some(&self.claimed())
    }

    /// Returns the partitions that the program reads, or may begin to read before the next heartbeat.
    fn claimed(&self) -> Assignment {
        let mut claimed = self.owned.clone();
        for (at, topic_id) in self.settling.iter().chain(&*self.target) {
            claimed.insert(at.clone(), *topic_id);
        }
        claimed
    }

    /// Changes the subscription.
    pub(crate) fn subscribe(&mut self, subscription: Subscription) {
        self.config.subscription = subscription;
        self.says_subscription = true;
    }

    /// Returns the next heartbeat.
    pub(crate) fn heartbeat(&mut self) -> Heartbeat {
        let everything = std::mem::take(&mut self.says_everything);
        let claimed = self.claimed();
        let owned = (everything || self.reported.as_ref() != Some(&claimed)).then(|| by_topic(&claimed));
        self.reported = Some(claimed);
        let subscription = std::mem::take(&mut self.says_subscription) || everything;
        let Subscription { topics, pattern } = &self.config.subscription;
        let timeout_ms = i32::try_from(self.config.rebalance_timeout.as_millis()).unwrap_or(i32::MAX);
        Heartbeat {
            group_id: self.config.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.config.instance_id.clone(),
            rebalance_timeout_ms: everything.then_some(timeout_ms),
            topics: subscription.then(|| topics.clone()),
            pattern: subscription.then(|| pattern.clone().unwrap_or_default()),
            assignor: if everything { self.config.assignor.clone() } else { None },
            owned,
        }
    }

    /// Returns the request to leave the group, if there is a membership. A static member leaves for a while, any other
    /// for good.
    pub(crate) fn farewell(&self) -> Option<Heartbeat> {
        let is_static = self.config.instance_id.is_some();
        // Once the join is sent, the broker may count us as a member even though we have not seen its response.
        let has_sent_join = matches!(self.phase, Phase::Joining) && self.reported.is_some();
        let may_be_member = has_sent_join || matches!(self.phase, Phase::Member);
        may_be_member.then(|| Heartbeat {
            group_id: self.config.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch: if is_static { MemberEpoch::LEAVE_FOR_A_WHILE } else { MemberEpoch::LEAVE },
            instance_id: self.config.instance_id.clone(),
            ..Heartbeat::default()
        })
    }

    /// Handles the response to a heartbeat. Returns the time until the next heartbeat.
    pub(crate) fn on_response(&mut self, response: HeartbeatResponse) -> Duration {
        self.phase = Phase::Member;
        self.epoch = response.epoch;
        if let Some(assignment) = response.assignment
            && *self.target != assignment
        {
            self.target = Arc::new(assignment);
            // The broker waits for a report after each change, even if partitions came and went unseen by the program.
            self.reported = None;
        }
        response.interval
    }

    /// Handles a failed heartbeat.
    pub(crate) fn failed(&mut self, error: ClientError) -> FailureAction {
        // The request or the response may be lost, so the next heartbeat contains everything.
        self.says_everything = true;
        match error.code() {
            Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                self.lose(Phase::Joining);
                FailureAction::Rejoin
            }
            // The group was deleted. To a member that joins, the code says that the group is of another kind.
            Some(ErrorCode::GroupIdNotFound) if self.epoch != MemberEpoch::JOIN => {
                self.lose(Phase::Joining);
                FailureAction::Rejoin
            }
            // Another member with this instance id disappeared without leaving. Its session will soon expire.
            Some(ErrorCode::UnreleasedInstanceId) if matches!(self.phase, Phase::Joining) => FailureAction::Retry,
            _ if error.is_retriable() => FailureAction::Retry,
            _ => {
                self.lose(Phase::Failed(error));
                FailureAction::End
            }
        }
    }

    /// Ends the membership after an error that did not pass in time.
    pub(crate) fn give_up(&mut self, error: ClientError) {
        self.lose(Phase::Failed(error));
    }

    /// Ends the membership because the program is stuck.
    pub(crate) fn lapse(&mut self) {
        self.lose(Phase::Lapsed);
    }

    /// Prepares to join again after the program has called for records.
    pub(crate) fn revive(&mut self) {
        if self.has_lapsed() {
            self.phase = Phase::Joining;
        }
    }

    fn lose(&mut self, phase: Phase) {
        self.phase = phase;
        self.epoch = MemberEpoch::JOIN;
        self.membership_id = MembershipId(self.membership_id.0 + 1);
        self.target = Arc::default();
        self.settling.clear();
        self.owned.clear();
        self.reported = None;
        self.says_everything = true;
    }
}

/// Returns the indexes of the partitions by topic, as Kafka's messages need them.
pub(crate) fn by_topic(partitions: &Assignment) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for (at, topic_id) in partitions {
        topics.entry(*topic_id).or_default().push(index_of(at.partition));
    }
    topics
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::PartitionIndex;

    use super::*;

    fn member(instance_id: Option<&str>) -> Membership {
        let config = GroupConsumerConfig {
            instance_id: instance_id.map(str::to_owned),
            ..GroupConsumerConfig::new("g", Subscription::topics(["orders"]))
        };
        Membership::new(config, "m".to_owned())
    }

    fn response(epoch: i32, partitions: Option<&[u32]>) -> HeartbeatResponse {
        let at = |index: &u32| (TopicPartition::new("orders", PartitionIndex(*index)), TopicId(5));
        let assignment = partitions.map(|indexes| indexes.iter().map(at).collect());
        HeartbeatResponse { epoch: MemberEpoch(epoch), interval: Duration::from_secs(5), assignment }
    }

    fn refusal(code: ErrorCode) -> ClientError {
        ClientError::Group { group: "g".to_owned(), code, message: String::new() }
    }

    fn owned(heartbeat: &Heartbeat) -> Option<Vec<i32>> {
        Some(heartbeat.owned.as_ref()?.values().flatten().copied().collect())
    }

    #[test]
    fn the_first_heartbeat_is_complete_and_later_ones_contain_only_changes() {
        let mut member = member(None);
        let join = member.heartbeat();
        assert_eq!((join.member_epoch, owned(&join)), (MemberEpoch::JOIN, Some(Vec::new())));
        assert!(join.topics.is_some() && join.rebalance_timeout_ms == Some(300_000));
        assert_eq!(member.on_response(response(3, Some(&[0, 1]))), Duration::from_secs(5));
        let (membership_id, target) = member.settle();
        assert!(member.acknowledge(membership_id, &target), "the broker must be told");
        let next = member.heartbeat();
        assert_eq!((next.member_epoch, owned(&next), next.topics), (MemberEpoch(3), Some(vec![0, 1]), None));
        assert!(!member.acknowledge(membership_id, &target), "it was told");
        assert_eq!(owned(&member.heartbeat()), None);
        member.subscribe(Subscription::pattern("o.*"));
        let changed = member.heartbeat();
        assert_eq!((changed.topics, changed.pattern), (Some(Vec::new()), Some("o.*".to_owned())));
    }

    #[test]
    fn partitions_that_the_program_never_saw_are_given_back() {
        let mut member = member(None);
        member.heartbeat();
        member.on_response(response(3, Some(&[0, 1])));
        assert_eq!(owned(&member.heartbeat()), Some(vec![0, 1]), "the program may begin to read them at any time");
        member.on_response(response(3, Some(&[1])));
        assert_eq!(owned(&member.heartbeat()), Some(vec![1]));
    }

    #[test]
    fn partitions_in_use_are_kept_until_the_application_releases_them() {
        let mut member = member(None);
        member.heartbeat();
        member.on_response(response(3, Some(&[0])));
        let (membership_id, _) = member.settle();
        member.on_response(response(3, Some(&[])));
        // The first attempt failed half-way, and the application tries again.
        member.settle();
        assert_eq!(owned(&member.heartbeat()), Some(vec![0]));
        assert!(member.acknowledge(membership_id, &Assignment::new()), "the broker waits for this");
        assert_eq!(owned(&member.heartbeat()), Some(Vec::new()));
    }

    #[test]
    fn after_a_lost_response_the_next_heartbeat_is_complete_and_keeps_the_epoch() {
        let mut member = member(None);
        member.heartbeat();
        member.on_response(response(3, Some(&[0])));
        let (membership_id, target) = member.settle();
        member.acknowledge(membership_id, &target);
        member.heartbeat();
        let lost =
            ClientError::Group { group: "g".to_owned(), code: ErrorCode::NotCoordinator, message: String::new() };
        assert_eq!(member.failed(lost), FailureAction::Retry);
        let again = member.heartbeat();
        assert_eq!((again.member_epoch, owned(&again)), (MemberEpoch(3), Some(vec![0])));
        assert!(again.topics.is_some());
        assert_eq!(member.wanted(), (membership_id, target), "it is still the same member");
    }

    #[test]
    fn a_fenced_member_loses_its_partitions_and_can_no_longer_commit_them() {
        let mut member = member(None);
        member.heartbeat();
        member.on_response(response(3, Some(&[0])));
        let (membership_id, target) = member.wanted();
        assert_eq!(member.committer(membership_id).map(|caller| caller.epoch), Some(MemberEpoch(3)));
        assert_eq!(member.failed(refusal(ErrorCode::FencedMemberEpoch)), FailureAction::Rejoin);
        assert!(!member.acknowledge(membership_id, &target), "of another membership");
        assert_eq!(member.committer(membership_id), None);
        let (next_id, next) = member.wanted();
        assert!(next_id != membership_id && next.is_empty());
        let join = member.heartbeat();
        assert_eq!((join.member_epoch, owned(&join)), (MemberEpoch::JOIN, Some(Vec::new())));
        member.on_response(response(9, Some(&[])));
        assert_eq!(member.committer(membership_id), None, "not even once it is a member again");
        assert!(member.committer(next_id).is_some());
    }

    #[test]
    fn a_permanent_error_ends_the_membership() {
        for code in [ErrorCode::FencedInstanceId, ErrorCode::InvalidRegularExpression, ErrorCode::GroupMaxSizeReached] {
            let mut member = member(Some("i"));
            member.heartbeat();
            assert_eq!(member.failed(refusal(code)), FailureAction::End);
            assert_eq!(member.failure().and_then(ClientError::code), Some(code));
        }
        let mut waiting = member(Some("i"));
        assert_eq!(waiting.failed(refusal(ErrorCode::UnreleasedInstanceId)), FailureAction::Retry);
    }

    #[test]
    fn a_dynamic_member_leaves_for_good_and_a_static_one_for_a_while() {
        assert_eq!(member(None).farewell(), None, "it has not joined");
        for (instance_id, epoch) in [(None, MemberEpoch::LEAVE), (Some("i"), MemberEpoch::LEAVE_FOR_A_WHILE)] {
            let mut member = member(instance_id);
            member.heartbeat();
            assert_eq!(member.farewell().map(|request| request.member_epoch), Some(epoch), "the join is in flight");
            member.on_response(response(3, None));
            assert_eq!(member.farewell().map(|request| request.member_epoch), Some(epoch));
            member.lapse();
            assert!(member.has_lapsed() && member.farewell().is_none());
            member.revive();
            assert_eq!(member.heartbeat().member_epoch, MemberEpoch::JOIN);
        }
    }
}
