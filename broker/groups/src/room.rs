//! The memory that groups take, and the room that the node has left for them. Owns the rule by which growth is refused.
//! The shard tells the coordinator the room before each event, and reads its footprint afterwards.
//!
//! A request that adds nothing always passes, so groups work on a node that has more of them than its limit allows.

use std::cell::Cell;
use std::ops::Add;

use ouzel_broker_core::StateKind;
use ouzel_broker_core::allowance::Allowance;
use ouzel_protocol::holders::Holder;

use crate::error::GroupError;

pub(crate) use ouzel_broker_core::allowance::MemoryRequester;

/// An amount of memory for each kind of state that groups have, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Memory of groups and their committed offsets.
    pub group_bytes: usize,
    /// Memory of members, with their subscriptions and assignments.
    pub member_bytes: usize,
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { group_bytes: self.group_bytes + other.group_bytes, member_bytes: self.member_bytes + other.member_bytes }
    }
}

/// The memory that one event may add to the groups of a node. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct MemoryHeadroom {
    groups: Allowance,
    members: Allowance,
    pending: Allowance,
    /// The client of the event; unknown if the event has none.
    pub(crate) caller: Holder,
    refused: Cell<Option<StateKind>>,
}

impl MemoryHeadroom {
    /// Creates the room. Transactions may replace offsets within `pending`, however much the groups take (rule X12).
    pub fn new(groups: Allowance, members: Allowance, pending: Allowance) -> Self {
        Self { groups, members, pending, ..Self::default() }
    }

    /// Names the holder of the group that may grow.
    pub(crate) fn charge_to(&mut self, holder: &Holder) {
        for allowance in [&mut self.groups, &mut self.members, &mut self.pending] {
            allowance.charge_to(holder, &self.caller);
        }
    }

    /// Returns whether a group of this size may pass to the caller.
    pub(crate) fn admits_transfer(&mut self, size: Footprint) -> bool {
        self.charge_to(&self.caller.clone());
        self.groups.admits_transfer(size.group_bytes) && self.members.admits_transfer(size.member_bytes)
    }

    /// Returns the kind of state whose growth was refused, if there is one.
    pub fn refused(&self) -> Option<StateKind> {
        self.refused.get()
    }

    /// Returns whether a group that exists could grow by this much.
    pub(crate) fn admits_growth(&self, bytes: usize) -> bool {
        self.groups.admits(MemoryRequester::Resident, bytes)
    }

    /// Grants more memory for a group or its offsets.
    pub(crate) fn grow_group(&self, claimant: MemoryRequester, bytes: usize) -> Result<(), GroupError> {
        self.grant(&self.groups, StateKind::Groups, claimant, bytes)
    }

    /// Grants memory for a pending offset that leaves nothing more behind when its transaction ends.
    pub(crate) fn grow_pending(&self, bytes: usize) -> Result<(), GroupError> {
        if !self.pending.admits(MemoryRequester::Resident, bytes) {
            return self.grow_group(MemoryRequester::Resident, bytes);
        }
        self.pending.grant(bytes);
        self.groups.grant(bytes);
        Ok(())
    }

    /// Grants more memory for members.
    pub(crate) fn grow_members(&self, claimant: MemoryRequester, bytes: usize) -> Result<(), GroupError> {
        self.grant(&self.members, StateKind::Members, claimant, bytes)
    }

    /// Checks that members have any memory left, for growth whose size is known only afterwards. Such growth exceeds
    /// the limit at most once.
    pub(crate) fn check_members(&self) -> Result<(), GroupError> {
        self.grow_members(MemoryRequester::Resident, 1)
    }

    fn grant(
        &self,
        from: &Allowance,
        kind: StateKind,
        claimant: MemoryRequester,
        bytes: usize,
    ) -> Result<(), GroupError> {
        if !from.admits(claimant, bytes) {
            self.refused.set(Some(kind));
            return Err(GroupError::MemoryFull { kind });
        }
        from.grant(bytes);
        Ok(())
    }
}
