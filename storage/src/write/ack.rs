//! The result of an append: the offsets of the batch, and the future of its acknowledgement. Owns no state: the journal
//! knows which entries are durable. Lives on the owner shard.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use ouzel_protocol::{Durability, Offset};

use crate::core::Core;
use crate::error::StorageError;
use crate::journal::AckLevel;

/// The offsets of an appended batch, and the future of its acknowledgement.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct AppendResult {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// Newest timestamp of the batch in the log, which is the first copy if the producer has sent the batch before.
    pub max_timestamp: i64,
    pub log_start: Offset,
    /// Resolves when the batch has reached the partition's durability level.
    pub ack: Ack,
}

/// Future of an acknowledgement. Resolves to the durability level that the batch has reached, or to the error that
/// prevents it. Dropping the future does not affect the batch.
pub struct Ack {
    pub(crate) core: Rc<Core>,
    /// Index of the batch's entry in the journal.
    pub(crate) index: u64,
    pub(crate) durability: Durability,
}

impl std::fmt::Debug for Ack {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ack").field("index", &self.index).field("durability", &self.durability).finish_non_exhaustive()
    }
}

impl Ack {
    /// Returns the durability level that the future waits for.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.durability
    }
}

impl Future for Ack {
    type Output = Result<Durability, StorageError>;

    fn poll(self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<Self::Output> {
        let level = match self.durability {
            Durability::Disk | Durability::Replicated => AckLevel::Durable,
            Durability::Written => AckLevel::Written,
        };

        // Check the entry first, so that a batch that made it is acknowledged even if the store has stopped since.
        if self.core.journal.poll_reached(self.index, level, ctx.waker()) {
            return Poll::Ready(Ok(self.durability));
        }
        if let Err(error) = self.core.lifecycle.check_running() {
            return Poll::Ready(Err(error));
        }
        Poll::Pending
    }
}
