//! The slab of operations that the kernel works on. It owns every byte that the kernel may touch, from submission to
//! the last completion, even if the operation's future is dropped. Stays on its core.

use std::task::Waker;

use super::ops::Memory;
use super::owner::Owner;

/// The key of an operation. A stale key finds nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpKey {
    index: u32,
    generation: u32,
}

/// The meaning of a completion, encoded in its user data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    Op(OpKey),
    /// A cancel request, or a message from another ring. It has no effect but to wake this shard.
    Nothing,
    /// A message to the shard with this id could not be delivered.
    MessageFailed(u32),
}

const KIND_SHIFT: u32 = 56;
const GENERATION_MASK: u32 = 0x00FF_FFFF;

impl Token {
    pub(super) fn encode(self) -> u64 {
        match self {
            Self::Op(key) => (u64::from(key.generation) << 32) | u64::from(key.index),
            Self::Nothing => 1 << KIND_SHIFT,
            Self::MessageFailed(shard) => (2 << KIND_SHIFT) | u64::from(shard),
        }
    }

    pub(super) fn decode(data: u64) -> Self {
        let low = (data & u64::from(u32::MAX)) as u32;
        match data >> KIND_SHIFT {
            0 => Self::Op(OpKey { index: low, generation: (data >> 32) as u32 & GENERATION_MASK }),
            2 => Self::MessageFailed(low),
            _ => Self::Nothing,
        }
    }
}

/// An operation in the slab. Its memory and owner cannot be changed.
pub(super) struct ActiveOp {
    memory: Memory,
    owner: Owner,
    /// The kernel's result, after the last completion.
    result: Option<i32>,
    /// The task that waits for the result.
    pub(super) waker: Option<Waker>,
    /// Set if no future waits for the result (any longer).
    pub(super) is_orphan: bool,
}

impl ActiveOp {
    pub(super) fn owner(&self) -> &Owner {
        &self.owner
    }
}

/// An operation that the kernel is done with.
pub(super) struct CompletedOp {
    pub(super) memory: Memory,
    pub(super) owner: Owner,
    pub(super) result: i32,
}

struct Slot {
    generation: u32,
    op: Option<ActiveOp>,
}

/// Operations by key. `live` counts those that the kernel still works on.
#[derive(Default)]
pub(super) struct OpSlab {
    slots: Vec<Slot>,
    free: Vec<u32>,
    live: usize,
}

impl OpSlab {
    /// Returns the number of operations whose last completion has not arrived.
    pub(super) fn live(&self) -> usize {
        self.live
    }

    /// Returns the number of entries: live ones, and completed ones whose result nobody has taken yet.
    pub(super) fn occupied(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn insert(&mut self, memory: Memory, owner: Owner) -> OpKey {
        self.live += 1;
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, op: None });
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 operations in flight")
        });
        let slot = &mut self.slots[index as usize];
        slot.op = Some(ActiveOp { memory, owner, result: None, waker: None, is_orphan: false });
        OpKey { index, generation: slot.generation }
    }

    pub(super) fn get_mut(&mut self, key: OpKey) -> Option<&mut ActiveOp> {
        let slot = self.slots.get_mut(key.index as usize)?;
        if slot.generation == key.generation { slot.op.as_mut() } else { None }
    }

    /// Takes the result of an operation's last completion. The operation remains until [`remove`](Self::remove).
    ///
    /// # Safety
    /// The kernel must be done with the operation, and `result` must be its result.
    pub(super) unsafe fn complete(&mut self, key: OpKey, result: i32) {
        let Some(op) = self.get_mut(key) else { return };
        assert!(op.result.replace(result).is_none(), "an operation has completed twice");
        // SAFETY: as the caller promises. An error has written nothing that counts.
        unsafe { op.memory.fill(usize::try_from(result).unwrap_or(0)) };
        self.live -= 1;
    }

    /// Removes an operation if the kernel is done with it.
    pub(super) fn remove(&mut self, key: OpKey) -> Option<CompletedOp> {
        let slot = self.slots.get_mut(key.index as usize).filter(|slot| slot.generation == key.generation)?;
        let ActiveOp { memory, owner, result, .. } = slot.op.take_if(|op| op.result.is_some())?;
        slot.generation = (slot.generation + 1) & GENERATION_MASK;
        self.free.push(key.index);
        Some(CompletedOp { memory, owner, result: result? })
    }
}

impl Drop for OpSlab {
    fn drop(&mut self) {
        if self.live > 0 {
            // The kernel may still write to this memory.
            std::mem::forget(std::mem::take(&mut self.slots));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn a_decoded_token_equals_the_encoded_one() {
        let key = OpKey { index: u32::MAX, generation: GENERATION_MASK };
        for token in
            [Token::Op(key), Token::Op(OpKey { index: 0, generation: 0 }), Token::Nothing, Token::MessageFailed(7)]
        {
            assert_eq!(Token::decode(token.encode()), token);
        }
    }

    #[test]
    fn a_stale_key_finds_nothing_in_a_reused_slot() {
        let mut slab = OpSlab::default();
        let first = slab.insert(Memory::None, Owner::Other(Rc::new(())));
        assert!(slab.remove(first).is_none(), "the kernel still works on it");
        // SAFETY: the kernel never got the operation.
        unsafe { slab.complete(first, 0) };
        assert!(slab.remove(first).is_some());
        let second = slab.insert(Memory::None, Owner::Other(Rc::new(())));
        assert_eq!((second.index, slab.live()), (first.index, 1));
        assert!(slab.get_mut(first).is_none() && slab.remove(first).is_none());
        assert!(slab.get_mut(second).is_some());
    }
}
