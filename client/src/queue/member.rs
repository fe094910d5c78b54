//! The membership in a share group. A member takes each assignment at once, and gives nothing back. Its locks belong to
//! its sessions, so they outlast a rejoin.

use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::kafka::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ouzel_protocol::{ErrorCode, MemberEpoch};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::control::version;
use crate::error::ClientError;
use crate::group_calls::check_group;
use crate::group_consumer::Assignment;

/// The facts that each request of a worker needs.
pub(super) struct Identity {
    pub(super) cluster: Arc<Cluster>,
    pub(super) group: String,
    pub(super) member_id: String,
}

/// A member of a share group.
pub(super) struct Member {
    pub(super) identity: Arc<Identity>,
    topics: Vec<String>,
    epoch: MemberEpoch,
    /// The time between two heartbeats that the coordinator has named.
    interval: Duration,
    assignment: watch::Sender<Assignment>,
    /// Set while a response may be lost. A heartbeat that names the topics gets the assignment again.
    needs_assignment: bool,
}

impl Member {
    /// Joins the group. Retries until the operation timeout.
    pub(super) async fn join(cluster: Arc<Cluster>, group: &str, topics: Vec<String>) -> Result<Member, ClientError> {
        let mut retries = cluster.retries();
        let member_id = format!("{:032x}", rand::random::<u128>());
        let mut member = Member::new(Identity { cluster, group: group.to_owned(), member_id }, topics);
        while let Err(error) = member.heartbeat().await {
            retries.pause(error).await?;
        }
        Ok(member)
    }

    fn new(identity: Identity, topics: Vec<String>) -> Member {
        Member {
            identity: Arc::new(identity),
            topics,
            epoch: MemberEpoch::JOIN,
            interval: Duration::ZERO,
            assignment: watch::Sender::default(),
            needs_assignment: true,
        }
    }

    /// Returns a receiver of the assignments.
    pub(super) fn assignment(&self) -> watch::Receiver<Assignment> {
        self.assignment.subscribe()
    }

    /// Sends heartbeats until the coordinator refuses the member for good. Returns that refusal.
    pub(super) async fn stay(&mut self) -> ClientError {
        let backoff = self.identity.cluster.config.backoff();
        let mut attempts: u32 = 0;
        loop {
            let is_settled = !self.needs_assignment && !self.assignment.borrow().is_empty();
            attempts = if is_settled { 0 } else { attempts.saturating_add(1) };
            sleep(if is_settled { self.interval } else { backoff.random_delay(attempts) }).await;

            let Err(error) = self.heartbeat().await else { continue };
            tracing::debug!(group = %self.identity.group, %error, "heartbeat failed");
            match error.code() {
                // A coordinator that has lost the group refuses a member with an epoch. It accepts a new member.
                Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound)
                    if self.epoch != MemberEpoch::JOIN =>
                {
                    self.epoch = MemberEpoch::JOIN;
                }
                _ if error.is_retriable() => {}
                _ => return error,
            }
        }
    }

    /// Leaves the group, with one attempt. After a failure, the membership expires.
    pub(super) async fn leave(mut self) {
        self.epoch = MemberEpoch::LEAVE;
        if let Err(error) = self.heartbeat().await {
            tracing::debug!(group = %self.identity.group, %error, "could not leave the group");
        }
    }

    /// Leaves the group over a new connection. Acknowledgements cannot be sent this way, because locks belong to the
    /// connection that acquired them, and the broker releases them when it closes.
    pub(super) async fn reconnect_and_leave(identity: Arc<Identity>) -> Result<(), ClientError> {
        let cluster = identity.cluster.reconnect().await?;
        let identity = Identity { cluster, group: identity.group.clone(), member_id: identity.member_id.clone() };
        let mut member = Member::new(identity, Vec::new());
        member.epoch = MemberEpoch::LEAVE;
        member.needs_assignment = false;
        member.heartbeat().await
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let Identity { cluster, group, member_id } = &*self.identity;
        let names_topics = std::mem::replace(&mut self.needs_assignment, true);
        let request = ShareGroupHeartbeatRequest {
            group_id: group,
            member_id,
            member_epoch: self.epoch.0,
            rack_id: cluster.config.rack.as_deref(),
            subscribed_topic_names: names_topics.then(|| self.topics.iter().map(String::as_str).collect()),
        };
        let response = cluster.ask_coordinator(group, version::SHARE_GROUP_HEARTBEAT, &request).await?;
        let response: ShareGroupHeartbeatResponse<'_> = response.decode()?;
        check_group(group, response.error_code, response.error_message)?;

        self.epoch = MemberEpoch(response.member_epoch);
        self.interval = Duration::from_millis(response.heartbeat_interval_ms.cast_unsigned().into());
        let Some(assigned) = response.assignment else {
            self.needs_assignment = false;
            return Ok(());
        };

        let assignment = cluster.named(&assigned.topic_partitions).await?;
        // A node that is behind may not know the name of a new topic yet.
        let assigned_count: usize = assigned.topic_partitions.iter().map(|topic| topic.partitions.len()).sum();
        self.needs_assignment = assignment.len() < assigned_count;
        self.assignment.send_replace(assignment);
        Ok(())
    }
}
