//! Inspects the records of produced batches before they are appended, because consumers get them as they are stored.
//!
//! Owns the order of the inspections. A batch that takes one slice is inspected at once. Longer ones are inspected side
//! by side, a few at a time, and other tasks run after every slice. Outsized ones are inspected one at a time, because
//! their codecs may need as much memory as the records have bytes. The connection waits meanwhile, so its produce
//! requests stay in order. Lives on the connection's shard.

use std::cell::RefCell;

use ouzel_protocol::records::{Inspection, Inspector, InvalidRecord, RecordRules};
use ouzel_protocol::{BatchError, BatchHeader, Codec};
use ouzel_runtime::sync::{Permit, Semaphore};
use ouzel_runtime::{Instant, Shard};

use crate::limits;

/// The permits and the memory for the inspections of one shard.
pub(crate) struct InspectorPool {
    shard: Shard,
    /// Memory of finished inspections, for the next ones.
    spare: RefCell<Vec<Inspector>>,
    /// Limits the batches that take longer than a slice.
    long: Semaphore,
    /// Limits the outsized batches to one.
    outsized: Semaphore,
}

impl InspectorPool {
    pub(crate) fn new(shard: &Shard) -> Self {
        Self {
            shard: shard.clone(),
            spare: RefCell::default(),
            long: Semaphore::new(limits::INSPECTING_COUNT_MAX),
            outsized: Semaphore::new(1),
        }
    }

    /// Returns the findings about the records of a batch, after the last record, and the first `invalid_count_max`
    /// records that break `rules`. `turn` is the turn of the request.
    pub(crate) async fn inspect(
        &self,
        (header, batch): (&BatchHeader, &[u8]),
        rules: RecordRules,
        invalid_count_max: usize,
        turn: &mut Turn,
    ) -> Result<(Inspection, Vec<InvalidRecord>), BatchError> {
        if turn.is_over {
            turn.end(&self.shard).await;
        }
        let mut task = Task::new(self, rules, invalid_count_max);
        let inspected = task.run(header, batch, turn).await?;
        Ok((inspected, task.inspector.take_invalid()))
    }

    /// Begins to inspect the batches of one request within one slice.
    pub(crate) fn inline(&self) -> InlineInspector<'_> {
        InlineInspector { inspectors: self, task: None, turn: Turn::default() }
    }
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
}

impl<'s> Task<'s> {
    fn new(inspectors: &'s InspectorPool, rules: RecordRules, invalid_count_max: usize) -> Self {
        let inspector = inspectors.spare.borrow_mut().pop().unwrap_or_default();
        Self { inspectors, inspector, rules, invalid_count_max }
    }

    /// Inspects a batch to its last record, in as many turns as that takes.
    async fn run(&mut self, header: &BatchHeader, batch: &[u8], turn: &mut Turn) -> Result<Inspection, BatchError> {
        let pool = self.inspectors;
        self.begin(header, batch)?;
        if let Some(inspected) = self.slice(batch, turn)? {
            return Ok(inspected);
        }
        let long = self.enter(&pool.long, header, batch).await?;
        while self.inspector.inspected_bytes() < limits::INSPECTING_BYTES_MAX {
            turn.end(&pool.shard).await;
            if let Some(inspected) = self.slice(batch, turn)? {
                return Ok(inspected);
            }
        }
        drop(long);
        let _outsized = self.enter(&pool.outsized, header, batch).await?;
        loop {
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

    fn give_back(&mut self) {
        let mut inspector = std::mem::take(&mut self.inspector);
        inspector.shrink();
        let mut spare = self.inspectors.spare.borrow_mut();
        if spare.len() < limits::INSPECTING_COUNT_MAX {
            spare.push(inspector);
        }
    }
}

impl Drop for Task<'_> {
    fn drop(&mut self) {
        self.give_back();
    }
}
