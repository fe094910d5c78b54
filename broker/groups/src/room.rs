//! The memory that groups take, and the room that the node has left for them. Owns the rule by which growth is refused.
//! The shard tells the coordinator the room before each event, and reads its footprint afterwards.
//!
//! A request that adds nothing always passes, so groups work on a node that has more of them than its limit allows.

use std::cell::Cell;
use std::ops::{Add, Sub};

use ouzel_broker_core::StateKind;

use crate::error::GroupError;
use crate::limits::NEWCOMER_QUARTERS;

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

impl Sub for Footprint {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { group_bytes: self.group_bytes - other.group_bytes, member_bytes: self.member_bytes - other.member_bytes }
    }
}

/// The group or the member that asks for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claimant {
    /// A new group or member. It may fill [`NEWCOMER_QUARTERS`] of a limit.
    Newcomer,
    /// A group or member that exists. It may fill all of a limit.
    Resident,
}

/// The memory that one event may add to the groups of a node.
#[derive(Clone, Debug)]
pub struct Room {
    groups: Account,
    members: Account,
    /// Memory that pending offsets may add although the groups have none left.
    pending_bytes: Cell<usize>,
    refused: Cell<Option<StateKind>>,
}

#[derive(Clone, Debug)]
struct Account {
    used_bytes: Cell<usize>,
    bytes_max: usize,
}

impl Room {
    /// Creates the room of a node whose groups take `used` and may take `limit`.
    pub fn new(used: Footprint, limit: Footprint) -> Self {
        Self {
            groups: Account { used_bytes: Cell::new(used.group_bytes), bytes_max: limit.group_bytes },
            members: Account { used_bytes: Cell::new(used.member_bytes), bytes_max: limit.member_bytes },
            pending_bytes: Cell::new(0),
            refused: Cell::new(None),
        }
    }

    /// Lets transactions replace offsets with this much memory, however much the groups take (rule X12).
    #[must_use]
    pub fn with_pending_bytes(self, bytes: usize) -> Self {
        Self { pending_bytes: Cell::new(bytes), ..self }
    }

    /// Returns the kind of state whose growth was refused, if there is one.
    pub fn refused(&self) -> Option<StateKind> {
        self.refused.get()
    }

    /// Grants more memory for a group or its offsets.
    pub(crate) fn grow_group(&self, claimant: Claimant, bytes: usize) -> Result<(), GroupError> {
        self.grant(&self.groups, StateKind::Groups, claimant, bytes)
    }

    /// Grants memory for a pending offset that leaves nothing more behind when its transaction ends.
    pub(crate) fn grow_pending(&self, bytes: usize) -> Result<(), GroupError> {
        let Some(left) = self.pending_bytes.get().checked_sub(bytes) else {
            return self.grow_group(Claimant::Resident, bytes);
        };
        self.pending_bytes.set(left);
        self.groups.used_bytes.update(|used| used + bytes);
        Ok(())
    }

    /// Grants more memory for members.
    pub(crate) fn grow_members(&self, claimant: Claimant, bytes: usize) -> Result<(), GroupError> {
        self.grant(&self.members, StateKind::Members, claimant, bytes)
    }

    /// Checks that members have any memory left, for growth whose size is known only afterwards. Such growth exceeds
    /// the limit at most once.
    pub(crate) fn check_members(&self) -> Result<(), GroupError> {
        self.grow_members(Claimant::Resident, 1)
    }

    fn grant(&self, account: &Account, kind: StateKind, claimant: Claimant, bytes: usize) -> Result<(), GroupError> {
        let bytes_max = match claimant {
            Claimant::Newcomer => account.bytes_max / 4 * NEWCOMER_QUARTERS,
            Claimant::Resident => account.bytes_max,
        };
        if bytes > bytes_max.saturating_sub(account.used_bytes.get()) {
            self.refused.set(Some(kind));
            return Err(GroupError::MemoryFull { kind });
        }
        account.used_bytes.set(account.used_bytes.get() + bytes);
        Ok(())
    }
}

impl Default for Room {
    /// Returns room without a limit.
    fn default() -> Self {
        Self::new(Footprint::default(), Footprint { group_bytes: usize::MAX, member_bytes: usize::MAX })
    }
}
