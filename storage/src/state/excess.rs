//! The right to exceed the memory of a shard for one large batch. The shards of a node take turns at it, so the excess
//! does not grow with their number. Owns the lines of waiting shards, which all shards of a node share. Ordinary
//! batches never touch them.

use std::cell::{Cell, RefCell};

use ouzel_runtime::sync::{RemoteLock, RemotePermit};

/// How many checks a shard may leave its turn unused. The batch may wait for a client or a peer, and other shards must
/// not wait for those.
const UNUSED_CHECKS_MAX: u32 = 100;

/// The lines of one node for batches that exceed the memory of a shard. Clones share the lines.
#[derive(Clone, Debug, Default)]
pub struct ExcessLines {
    /// Shards that want to append such a batch.
    pub(crate) appends: RemoteLock,
    /// Tasks that want to read such a batch, and keep none of its bytes.
    pub(crate) scans: RemoteLock,
}

/// One shard's part in the lines of its node.
#[derive(Default)]
pub(crate) struct Excess {
    pub(crate) lines: RefCell<ExcessLines>,
    /// The place in the line for appends. All batches of the shard share it, so none waits for another one's turn.
    place: RefCell<Option<RemotePermit>>,
    /// Set once a batch has got its permit in this turn.
    is_used: Cell<bool>,
    unused_checks: Cell<u32>,
}

impl Excess {
    /// Joins the line for appends if necessary. Returns true once in each turn of this shard.
    pub(crate) fn try_use_turn(&self) -> bool {
        let mut place = self.place.borrow_mut();
        place.get_or_insert_with(|| self.lines.borrow().appends.enqueue()).is_granted() && !self.is_used.replace(true)
    }

    /// Returns whether this shard has a turn to append, or waits for one.
    pub(crate) fn is_in_line(&self) -> bool {
        self.place.borrow().is_some()
    }

    /// Leaves the line if the memory of a used turn is free again, or if no batch uses the turn.
    pub(crate) fn check(&self, is_exceeded: bool, is_wanted: bool) {
        let is_over = if self.is_used.get() {
            !is_exceeded
        } else {
            let is_first = self.place.borrow().as_ref().is_some_and(RemotePermit::is_granted);
            self.unused_checks.set(self.unused_checks.get() + u32::from(is_first));
            !is_wanted || self.unused_checks.get() > UNUSED_CHECKS_MAX
        };
        if is_over {
            self.leave();
        }
    }

    /// Leaves the line for appends.
    pub(crate) fn leave(&self) {
        self.place.take();
        self.is_used.set(false);
        self.unused_checks.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_take_turns_and_an_unused_turn_passes_on() {
        let lines = ExcessLines::default();
        let [a, b, c] = [(); 3].map(|()| Excess { lines: RefCell::new(lines.clone()), ..Excess::default() });
        assert_eq!([&a, &b, &c, &a].map(Excess::try_use_turn), [true, false, false, false]);
        a.check(true, true);
        assert!(!b.try_use_turn(), "the batch of the first shard is still in memory");
        a.check(false, true);
        assert!(!a.try_use_turn(), "its next batch is the last in line");
        (0..=UNUSED_CHECKS_MAX).for_each(|_| b.check(false, true));
        assert!(c.try_use_turn());
        a.check(false, false);
        assert!(!a.is_in_line() && !b.is_in_line());
    }
}
