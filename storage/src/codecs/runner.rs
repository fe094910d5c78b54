//! Chooses where a job on the records of a batch runs. Lives on every shard.
//!
//! The cost of a batch is known only afterwards. So a job begins on its shard, in slices. If it exceeds that workspace,
//! it begins again on a worker thread: first as a *large* job, and then as the node's one *outsized* job. A job holds
//! no workspace while it waits for a slot.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use ouzel_protocol::records::{Inspection, RecordQuery};
use ouzel_protocol::{BatchError, BatchHeader, Codec};
use ouzel_runtime::{Shard, pace};

use super::memory::CodecMemory;
use super::workspace::{SHARD_BYTES_MAX, SHARD_JOB_COUNT_MAX, Spares, Workspace, exceeded, is_exceeded};
use crate::account_slots::AccountSlots;

/// Turns after which a job leaves its shard. The default level of gzip compresses 1 MiB in 64 turns at most.
const SHARD_TURN_COUNT_MAX: usize = 128;
/// A compressed batch above this size seldom ends within one turn, so its job takes a slot before it begins.
const SHORT_BATCH_BYTES_MAX: usize = 64 * 1024;

/// The runner of one shard's jobs.
pub struct CodecRunner {
    shard: Shard,
    memory: Arc<CodecMemory>,
    /// Limits the jobs on this shard that keep their workspace beyond one turn.
    slots: AccountSlots,
    spares: Arc<Spares>,
}

impl CodecRunner {
    /// The largest batch whose checksum or columns a shard reads in one step, in bytes.
    pub const SHARD_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

    pub(crate) fn new(shard: &Shard, memory: &Arc<CodecMemory>) -> Self {
        let slots = AccountSlots::new(SHARD_JOB_COUNT_MAX);
        Self { shard: shard.clone(), memory: Arc::clone(memory), slots, spares: Arc::default() }
    }

    /// Runs a job on the batch with this header, for the account of the calling task. The job may be dropped and begun
    /// again. It must return the errors of its workspace, and await only that workspace and [`pace`]. Dropping the
    /// returned future ends the job.
    ///
    /// # Errors
    /// The job failed.
    pub async fn run<T, F>(&self, header: &BatchHeader, job: impl Fn(Workspace) -> F) -> Result<T, BatchError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, BatchError>> + Send + 'static,
    {
        if header.total_bytes() <= Self::SHARD_BATCH_BYTES_MAX {
            match self.run_on_shard(header, &job).await {
                Err(error) if is_exceeded(&error, SHARD_BYTES_MAX) => {}
                ended => return ended,
            }
        }

        let memory = &self.memory;
        let on_worker = async |slots: &AccountSlots, bytes_max| {
            let slot = slots.acquire(self.shard.account()).await;
            self.shard.offload(job(Workspace::on_worker(memory, slot, bytes_max))).await
        };
        // On the heap, because each connection would otherwise have memory for this rare case.
        match Box::pin(on_worker(&memory.large, memory.large_bytes_max)).await {
            Err(error) if is_exceeded(&error, memory.large_bytes_max) => {}
            ended => return ended,
        }
        Box::pin(on_worker(&memory.outsized, usize::MAX)).await
    }

    /// Searches a stored batch for a record. If the batch cannot be decoded, returns its own offset, so that at worst a
    /// reader begins one batch too early.
    pub async fn search(&self, header: BatchHeader, batch: Bytes, query: RecordQuery) -> Inspection {
        let searched = self.run(&header, |mut workspace| {
            let batch = batch.clone();
            async move {
                workspace.inspector().begin(&header, &batch, Some(query))?;
                workspace.inspect(&header, &batch, usize::MAX).await
            }
        });
        let newest_timestamp = header.max_timestamp;
        let found = Some((header.base_offset.max(query.offset), newest_timestamp));
        searched.await.unwrap_or(Inspection { newest_timestamp, found, ..Inspection::default() })
    }

    /// Returns a workspace without a slot, for work that ends within this turn or holds no records.
    pub fn workspace(&self) -> Workspace {
        Workspace::on_shard(&self.memory, &self.spares)
    }

    /// Frees the spare decompressors that count as used memory. Call it periodically.
    pub fn trim(&self) {
        self.spares.trim();
    }

    /// Returns the memory of all shards' codecs.
    pub fn memory(&self) -> &CodecMemory {
        &self.memory
    }

    async fn run_on_shard<T, F>(&self, header: &BatchHeader, job: &impl Fn(Workspace) -> F) -> Result<T, BatchError>
    where
        F: Future<Output = Result<T, BatchError>>,
    {
        let account = self.shard.account();
        let mut needs_slot = header.total_bytes() > SHORT_BATCH_BYTES_MAX && header.codec() != Ok(Codec::None);
        loop {
            pace().await;
            let mut slot = if needs_slot { Some(self.slots.acquire(account).await) } else { None };
            let mut attempt = pin!(job(self.workspace()));
            let mut turn_count = 0;
            let ended = poll_fn(|context| {
                if let Poll::Ready(ended) = attempt.as_mut().poll(context) {
                    return Poll::Ready(Some(ended));
                }
                turn_count += 1;
                if turn_count == SHARD_TURN_COUNT_MAX {
                    return Poll::Ready(Some(Err(exceeded(SHARD_BYTES_MAX))));
                }
                slot = slot.take().or_else(|| self.slots.try_acquire(account));
                if slot.is_some() { Poll::Pending } else { Poll::Ready(None) }
            });
            match ended.await {
                Some(ended) => return ended,
                None => needs_slot = true,
            }
        }
    }
}
