//! Leaves of a classic group. Owns the effect of a leave on each member in the request. Lives on the shard that owns
//! the group.

use std::sync::Arc;

use ouzel_broker_core::coordination::Waiter;

use super::{ClassicGroup, Context};
use crate::effects::{Effects, LeftMember, Response};
use crate::error::GroupError;
use crate::record::{ClassicGroupState, ClassicMemberState, GroupRecord};
use crate::request::LeavingMember;

impl ClassicGroup {
    /// Removes members, each on its own: an unknown member does not keep the others from leaving.
    pub(crate) fn leave(
        &mut self,
        ctx: Context<'_>,
        waiter: Waiter,
        leaving: &[LeavingMember<'_>],
        effects: &mut Effects,
    ) {
        let member_count = self.members.len();
        let mut results = Vec::with_capacity(leaving.len());
        for one in leaving {
            let outcome = self.leave_one(*one, effects);
            results.push(LeftMember { outcome });
        }
        effects.respond(waiter, Response::Leave(Ok(results)));
        if self.members.len() < member_count {
            self.rebalance_or_complete(ctx, effects);
            self.store_leave(effects);
        } else {
            // The group may have waited only for a member id that now never joins.
            self.complete_join_if_all_are_in(ctx, effects);
        }
    }

    /// Writes the last stored generation without the members that have left, if the log still has them. Otherwise a
    /// crash before the next generation is written would bring them back, and the others would wait for them until
    /// their sessions expire.
    fn store_leave(&mut self, effects: &mut Effects) {
        let is_here = |member: &ClassicMemberState| {
            let is_replaced = member.instance_id.as_ref().is_some_and(|id| self.instances.contains_key(id));
            is_replaced || self.members.contains_key(&member.member_id)
        };
        let Some(stored) = self.stored.as_ref().filter(|stored| !stored.members.iter().all(is_here)) else { return };
        let members: Vec<_> = stored.members.iter().filter(|member| is_here(member)).cloned().collect();
        let protocol = stored.protocol.clone().filter(|_| !members.is_empty());
        let protocol_type = Arc::clone(&stored.protocol_type);
        let generation = stored.generation;
        let state = Arc::new(ClassicGroupState {
            protocol_type,
            generation,
            protocol,
            leader: None,
            since: self.since,
            members,
        });
        self.stored = Some(Arc::clone(&state));
        effects.record(GroupRecord::ClassicGroup { group_id: self.group_id.clone(), state });
    }

    fn leave_one(&mut self, leaving: LeavingMember<'_>, effects: &mut Effects) -> Result<(), GroupError> {
        if leaving.member_id.is_empty() {
            // An operator removes a static member by its instance id.
            let member_id = leaving.instance_id.and_then(|instance_id| self.instances.get(instance_id)).cloned();
            let member_id = member_id.ok_or(GroupError::UnknownMember)?;
            self.remove(member_id.as_str(), effects);
            return Ok(());
        }
        if !self.pending.contains_key(leaving.member_id) {
            self.check_member(leaving.member_id, leaving.instance_id)?;
        }
        self.remove(leaving.member_id, effects);
        Ok(())
    }
}
