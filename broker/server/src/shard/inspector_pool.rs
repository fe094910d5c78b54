//! Inspects the records of produced batches before they are appended, because consumers get them as they are stored.
//!
//! Owns the order of the inspections. A batch that takes one slice is inspected at once. Longer ones are inspected side
//! by side, a few at a time, and other tasks run after every slice. Very long ones are inspected one at a time. A codec
//! may need as much memory as the records have bytes: such an [outsized](Outsized) batch also needs the lock of the
//! node. The connection waits meanwhile, so its produce requests stay in order. Lives on the connection's shard.

use std::cell::RefCell;

use ouzel_protocol::records::{Inspection, Inspector, InvalidRecord, RecordRules};
use ouzel_protocol::{BatchError, BatchHeader, Codec, CodecError};
use ouzel_runtime::sync::{Permit, RemotePermit, Semaphore};
use ouzel_runtime::{Instant, Shard};
use ouzel_storage::Outsized;

use crate::limits;

/// The permits and the memory for the inspections of one shard.
pub(crate) struct InspectorPool {
    shard: Shard,
    /// Memory of finished inspections, for the next ones.
    spare: RefCell<Vec<Inspector>>,
    /// Limits the batches that take longer than a slice.
    long: Semaphore,
    /// Limits the very long batches and the outsized ones to one.
    very_long: Semaphore,
    outsized: Outsized,
    /// The most decompressed bytes of one batch that the node holds at once.
    held_bytes_max: usize,
}

impl InspectorPool {
    pub(crate) fn new(shard: &Shard, outsized: &Outsized, held_bytes_max: usize) -> Self {
        Self {
            shard: shard.clone(),
            spare: RefCell::default(),
            long: Semaphore::new(limits::INSPECTING_COUNT_MAX),
            very_long: Semaphore::new(1),
            outsized: outsized.clone(),
            held_bytes_max,
        }
    }

    /// Inspects a batch to its last record, and lists the first `invalid_count_max` records that break `rules`. `turn`
    /// is the turn of the request.
    pub(crate) async fn inspect(
        &self,
        (header, batch): (&BatchHeader, &[u8]),
        rules: RecordRules,
        invalid_count_max: usize,
        turn: &mut Turn,
    ) -> Result<InspectedBatch, BatchError> {
        if turn.is_over {
            turn.end(&self.shard).await;
        }
        let mut task = Task::new(self, rules, invalid_count_max);
        let findings = task.run(header, batch, turn).await?;
        let unpacked_bytes = task.inspector.inspected_bytes().max(batch.len());
        Ok(InspectedBatch { findings, invalid: task.inspector.take_invalid(), unpacked_bytes })
    }

    /// Returns the most decompressed bytes of one batch that the node holds at once.
    pub(crate) fn held_bytes_max(&self) -> usize {
        self.held_bytes_max
    }

    /// Waits until this shard may unpack a whole batch to `bytes`. The caller must not wait while it has the result.
    pub(crate) async fn admit(&self, bytes: usize) -> Option<RemotePermit> {
        if bytes > self.outsized.free_bytes_max { Some(self.outsized.requests.lock().await) } else { None }
    }

    /// Begins to inspect the batches of one request within one slice.
    pub(crate) fn inline(&self) -> InlineInspector<'_> {
        InlineInspector { inspectors: self, task: None, turn: Turn::default() }
    }
}

/// The result of [`InspectorPool::inspect`].
pub(crate) struct InspectedBatch {
    pub(crate) findings: Inspection,
    pub(crate) invalid: Vec<InvalidRecord>,
    /// Size of the records without compression, about.
    pub(crate) unpacked_bytes: usize,
}

/// Inspects the batches of one request that are read in the receive buffer.
pub(crate) struct InlineInspector<'s> {
    inspectors: &'s InspectorPool,
    task: Option<Task<'s>>,
    turn: Turn,
}

impl InlineInspector<'_> {
    /// Inspects the next batch, which may be unchecked bytes. If it is a native batch that needs no inspection, its
    /// keys are looked at only with `needs_keys`. `None` means that only [`InspectorPool::inspect`] can tell: the slice
    /// is over, or the batch is malformed. A compressed batch that may take longer than a slice is not begun here,
    /// because `inspect` would begin it again.
    pub(crate) fn inspect(&mut self, header: &BatchHeader, batch: &[u8], needs_keys: bool) -> Option<Inspection> {
        if !needs_keys && !Inspector::is_needed(header) {
            return Some(Inspection { newest_timestamp: header.max_timestamp, ..Inspection::default() });
        }
        if header.codec() != Ok(Codec::None) && batch.len() > limits::INLINE_INSPECTION_BYTES_MAX {
            return None;
        }
        let task = self.task.get_or_insert_with(|| Task::new(self.inspectors, RecordRules::NONE, 0));
        task.begin(header, batch).ok()?;
        let inspected = task.slice(batch, &mut self.turn).ok()??;
        (!self.turn.is_over).then_some(inspected)
    }
}

/// The time in which the batches of one request are inspected before other tasks run.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    until: Option<Instant>,
    /// Bytes that were inspected since the clock was read.
    bytes: usize,
    is_over: bool,
}

impl Turn {
    /// Counts inspected bytes. Most requests have so few that the clock is not read.
    fn count(&mut self, shard: &Shard, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= limits::INSPECTING_CLOCK_BYTES {
            self.bytes = 0;
            let now = shard.now();
            self.is_over = now >= *self.until.get_or_insert(now + limits::INSPECTING_SLICE);
        }
    }

    /// Lets other tasks run, and begins a new turn.
    async fn end(&mut self, shard: &Shard) {
        shard.yield_now().await;
        *self = Self::default();
    }
}

/// The inspection of one batch.
struct Task<'s> {
    inspectors: &'s InspectorPool,
    inspector: Inspector,
    rules: RecordRules,
    invalid_count_max: usize,
    /// The lock of the node, if the batch is outsized. It is released after the memory is freed.
    guard: Option<RemotePermit>,
}

impl<'s> Task<'s> {
    fn new(inspectors: &'s InspectorPool, rules: RecordRules, invalid_count_max: usize) -> Self {
        let inspector = inspectors.spare.borrow_mut().pop().unwrap_or_default();
        Self { inspectors, inspector, rules, invalid_count_max, guard: None }
    }

    /// Inspects a batch to its last record, in as many turns as that takes.
    async fn run(&mut self, header: &BatchHeader, batch: &[u8], turn: &mut Turn) -> Result<Inspection, BatchError> {
        let pool = self.inspectors;
        self.begin(header, batch)?;
        if let Some(inspected) = self.slice(batch, turn)? {
            return Ok(inspected);
        }
        let long = self.enter(&pool.long, header, batch).await?;
        while self.inspector.inspected_bytes() < limits::INSPECTING_BYTES_MAX && !self.is_outsized() {
            turn.end(&pool.shard).await;
            if let Some(inspected) = self.slice(batch, turn)? {
                return Ok(inspected);
            }
        }
        drop(long);
        let _very_long = self.enter(&pool.very_long, header, batch).await?;
        loop {
            if self.guard.is_none() && self.is_outsized() {
                self.lock_node(header, batch).await?;
            }
            if self.inspector.held_bytes() > pool.held_bytes_max {
                return Err(CodecError::TooLarge { codec: header.codec()?, bytes_max: pool.held_bytes_max }.into());
            }
            turn.end(&pool.shard).await;
            if let Some(inspected) = self.slice(batch, turn)? {
                return Ok(inspected);
            }
        }
    }

    fn begin(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        self.inspector.begin(header, batch, None)?;
        self.inspector.list_invalid(self.rules, self.invalid_count_max);
        Ok(())
    }

    /// Inspects records until the turn is over. Returns the findings after the last record.
    fn slice(&mut self, batch: &[u8], turn: &mut Turn) -> Result<Option<Inspection>, BatchError> {
        loop {
            let before = self.inspector.inspected_bytes();
            let inspected = self.inspector.step(batch)?;
            turn.count(&self.inspectors.shard, self.inspector.inspected_bytes() - before);
            if inspected.is_some() {
                return Ok(inspected);
            }
            if turn.is_over {
                return Ok(None);
            }
        }
    }

    /// Takes a permit of `permits`. If the task has to wait for the permit, it gives its memory back and begins again.
    async fn enter(&mut self, permits: &Semaphore, header: &BatchHeader, batch: &[u8]) -> Result<Permit, BatchError> {
        if let Some(permit) = permits.try_acquire(1) {
            return Ok(permit);
        }
        self.give_back();
        let permit = permits.acquire(1).await;
        self.inspector = self.inspectors.spare.borrow_mut().pop().unwrap_or_default();
        self.begin(header, batch)?;
        Ok(permit)
    }

    /// Takes the lock of the node, as [`enter`](Self::enter) takes a permit.
    async fn lock_node(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), BatchError> {
        let lock = &self.inspectors.outsized.requests;
        self.guard = lock.try_lock();
        if self.guard.is_none() {
            self.give_back();
            self.guard = Some(lock.lock().await);
            self.begin(header, batch)?;
        }
        Ok(())
    }

    fn is_outsized(&self) -> bool {
        self.inspector.held_bytes() > self.inspectors.outsized.free_bytes_max
    }

    /// Keeps the memory for the next batch, or frees it if this batch is outsized.
    fn give_back(&mut self) {
        let is_outsized = self.is_outsized();
        let mut inspector = std::mem::take(&mut self.inspector);
        inspector.shrink();
        let mut spare = self.inspectors.spare.borrow_mut();
        if !is_outsized && spare.len() < limits::INSPECTING_COUNT_MAX {
            spare.push(inspector);
        }
    }
}

impl Drop for Task<'_> {
    fn drop(&mut self) {
        self.give_back();
    }
}
