//! Syncs and heartbeats of a classic group. The leader sends the assignment, every member fetches its part, and
//! heartbeats renew the sessions. Owns the responses to both. Lives on the shard that owns the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::{MonotonicMs, Now, Waiter};

use super::{ClassicGroup, Context, Phase};
use crate::effects::{Effects, Response, SyncOutcome};
use crate::error::GroupError;
use crate::limits::GROUP_ASSIGNMENT_BYTES_MAX;
use crate::request::{Caller, SyncRequest};
use crate::room::MemoryHeadroom;
use crate::topics::Topics;

impl ClassicGroup {
    /// Handles a sync: responds at once, or when the leader has assigned. All waiting members get their responses when
    /// the assignment is in the log.
    pub(crate) fn sync(
        &mut self,
        ctx: Context<'_>,
        topics: &dyn Topics,
        room: &MemoryHeadroom,
        waiter: Waiter,
        request: SyncRequest<'_>,
        effects: &mut Effects,
    ) {
        if let Err(error) = self.check_sync(room, &request) {
            effects.respond(waiter, Response::Sync(Err(error)));
            return;
        }
        let member_id = request.caller.member_id;
        match self.phase {
            Phase::Empty => unreachable!("an empty group has no member"),
            Phase::Preparing { .. } => effects.respond(waiter, Response::Sync(Err(GroupError::RebalanceInProgress))),
            Phase::Completing { .. } => {
                self.mark_synced(member_id);
                let member = self.members.get_mut(member_id).expect("it was checked to be a member");
                if let Some(older) = member.syncing.replace(waiter) {
                    effects.respond(older, Response::Sync(Err(GroupError::RebalanceInProgress)));
                }
                if self.is_leader(member_id) {
                    self.assign(ctx, topics, &request.assignments, effects);
                }
            }
            Phase::Stable { .. } => {
                self.mark_synced(member_id);
                let outcome = self.part_of(member_id);
                effects.respond(waiter, Response::Sync(Ok(outcome)));
            }
        }
    }

    fn check_sync(&self, room: &MemoryHeadroom, request: &SyncRequest<'_>) -> Result<(), GroupError> {
        self.check_member(request.caller.member_id, request.caller.instance_id)?;
        self.check_generation(request.caller.generation)?;
        let differs = |theirs: Option<&str>, ours: &Option<Arc<str>>| {
            theirs.zip(ours.as_deref()).is_some_and(|(theirs, ours)| theirs != ours)
        };
        if differs(request.protocol_type, &self.protocol_type) || differs(request.protocol, &self.protocol) {
            return Err(GroupError::InconsistentProtocol);
        }
        let got = request.assignments.iter().map(|(_, part)| part.len()).sum();
        if got > GROUP_ASSIGNMENT_BYTES_MAX {
            let what = "the group's assignment";
            let max = GROUP_ASSIGNMENT_BYTES_MAX;
            return Err(GroupError::TooLarge { what, got, max });
        }
        let assigns = matches!(self.phase, Phase::Completing { .. }) && self.is_leader(request.caller.member_id);
        if assigns { self.admit_assignments(room, &request.assignments) } else { Ok(()) }
    }

    /// Notes that a member has asked for its assignment. After the last member, the deadline for syncs ends.
    fn mark_synced(&mut self, member_id: &str) {
        let member = self.members.get_mut(member_id).expect("it was checked to be a member");
        if std::mem::take(&mut member.is_unsynced) {
            self.unsynced_count -= 1;
        }
        if let (0, Phase::Stable { deadline }) = (self.unsynced_count, &mut self.phase) {
            *deadline = MonotonicMs::NEVER;
        }
    }

    /// Stores the assignment, writes the generation and responds to all waiting members. Members that the leader does
    /// not name get nothing.
    fn assign(
        &mut self,
        ctx: Context<'_>,
        topics: &dyn Topics,
        assignments: &[(&str, Arc<[u8]>)],
        effects: &mut Effects,
    ) {
        let nothing: Arc<[u8]> = Arc::from([]);
        for member in self.members.values_mut() {
            member.assignment = Arc::clone(&nothing);
        }
        for (member_id, part) in assignments {
            // A member that has left since the leader joined gets nothing.
            if let Some(member) = self.members.get_mut(*member_id) {
                member.assignment = Arc::clone(part);
            }
        }
        self.withhold_revoked(topics);

        let deadline = if self.unsynced_count == 0 { MonotonicMs::NEVER } else { self.phase_deadline() };
        self.enter(Phase::Stable { deadline }, ctx.now);
        self.store(effects);
        let (protocol_type, protocol) = self.protocols();
        for member in self.members.values_mut() {
            // Sessions were paused for waiting members.
            member.renew(ctx.now.monotonic);
            let Some(waiter) = member.syncing.take() else { continue };
            let protocol_type = Arc::clone(&protocol_type);
            let protocol = Arc::clone(&protocol);
            let outcome = SyncOutcome { protocol_type, protocol, assignment: Arc::clone(&member.assignment) };
            effects.respond(waiter, Response::Sync(Ok(outcome)));
        }
        self.arm_sessions();
    }

    fn part_of(&self, member_id: &str) -> SyncOutcome {
        let (protocol_type, protocol) = self.protocols();
        let member = self.members.get(member_id).expect("it was checked to be a member");
        SyncOutcome { protocol_type, protocol, assignment: Arc::clone(&member.assignment) }
    }

    fn protocols(&self) -> (Arc<str>, Arc<str>) {
        let protocol_type = self.protocol_type.clone().expect("a generation has a protocol type");
        (protocol_type, self.protocol.clone().expect("a generation has a protocol"))
    }

    /// Renews the session of a member. Allocates nothing, and moves no deadline but the member's own.
    pub(crate) fn heartbeat(&mut self, now: Now, caller: Caller<'_>) -> Result<(), GroupError> {
        self.check_member(caller.member_id, caller.instance_id)?;
        self.check_generation(caller.generation)?;
        if let Some(member) = self.members.get_mut(caller.member_id) {
            member.renew(now.monotonic);
        }
        if matches!(self.phase, Phase::Preparing { .. }) { Err(GroupError::RebalanceInProgress) } else { Ok(()) }
    }
}
