//! The holders of groups (`docs/design/memory.md`). Owns the rule by which a group passes to another holder, and the
//! purge of a holder's groups. Lives on the shard that owns the partition.

use std::ops::Bound;

use ouzel_broker_core::coordination::Waiter;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{HeldEntries, PurgeRequest};

use super::GroupCoordinator;
use super::ledgers::GroupSize;
use crate::effects::{Effects, Response};
use crate::ids::GroupId;
use crate::limits::PURGE_SLICE_COUNT;

impl GroupCoordinator {
    /// Names the client of the next events, or the holder that is stored with the next record of the log.
    pub fn used_by(&mut self, caller: &Holder) -> &mut Self {
        self.room.caller = caller.clone();
        self
    }

    /// Returns the holder of a group, also of one that has only pending offsets.
    pub fn holder(&self, group_id: &str) -> Holder {
        let of_group = self.groups.get(group_id).map(|group| &group.holder);
        of_group.or_else(|| self.pending.holder(group_id)).cloned().unwrap_or_default()
    }

    /// Adds the holder's groups in the slice behind `after` to `found`, and deletes the idle ones if the request says
    /// so. Returns whether groups may be left.
    pub fn purge_slice(
        &mut self,
        request: &PurgeRequest,
        after: &mut Option<GroupId>,
        found: &mut HeldEntries,
    ) -> (bool, Effects) {
        let mut effects = Effects::new();
        let mut group_count = 0;
        while group_count + effects.records.len() < PURGE_SLICE_COUNT {
            let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            let Some((group_id, group)) = self.groups.range::<GroupId, _>((from, Bound::Unbounded)).next() else {
                return (false, effects);
            };
            let group_id = after.insert(group_id.clone());
            group_count += 1;
            if group.holder.as_str() != request.holder {
                continue;
            }

            let is_idle = group.has_no_member() && !self.pending.has_group(group_id);
            found.add(group_id.as_str(), is_idle);
            if is_idle && request.deletes {
                self.remove_group(group_id, &mut effects);
            }
        }
        (true, effects)
    }

    /// Charges the growth in this event to the holder of a group. If the caller `claims` the group or the holder is
    /// unknown, charges a caller that has room for the group instead, and returns true. The group must then pass to the
    /// caller once the request is accepted.
    pub(super) fn charge_group(&mut self, group_id: &str, claims: bool) -> bool {
        let group = self.groups.get(group_id);
        let may_pass = group.is_some_and(|group| {
            (claims || group.holder == Holder::UNKNOWN)
                && group.holder != self.room.caller
                && self.room.caller != Holder::UNKNOWN
                && self.room.admits_transfer(group.counted.footprint)
        });
        let holder = group.filter(|_| !may_pass).map_or(&self.room.caller, |group| &group.holder).clone();
        self.room.charge_to(&holder);
        may_pass
    }

    /// Makes the caller the holder of a group, unless `effects` refuse its join or its sync.
    pub(super) fn pass_unless_refused(&mut self, group_id: &str, waiter: Waiter, effects: &Effects) {
        let mut own = effects.responses.iter().filter(|(to, _)| *to == waiter);
        if !own.any(|(_, response)| matches!(response, Response::Join(Err(_)) | Response::Sync(Err(_)))) {
            self.pass_to_caller(group_id);
        }
    }

    /// Makes a known caller the holder of a group, if the group exists.
    pub(super) fn pass_to_caller(&mut self, group_id: &str) {
        let caller = &self.room.caller;
        if *caller != Holder::UNKNOWN
            && let Some(group) = self.groups.get_mut(group_id).filter(|group| group.holder != *caller)
        {
            self.ledgers.replace(&group.holder, group.counted, GroupSize::default());
            group.holder = self.ledgers.group_counts.shared(caller);
            self.ledgers.replace(&group.holder, GroupSize::default(), group.counted);
            // The ledgers then have the holder during a load too, so its groups share the name.
            self.recount(group_id);
        }
    }
}
