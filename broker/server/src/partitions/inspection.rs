//! Validates the records of produced batches before they are appended, because consumers receive them exactly as they
//! are stored. This runs on the connection's shard, and the connection waits for it so that its produce requests stay
//! in order.

use bytes::Bytes;
use ouzel_protocol::records::{Inspection, Inspector, InvalidRecord, RecordRules};
use ouzel_protocol::{BatchError, BatchHeader, Codec};
use ouzel_runtime::Instant;
use ouzel_storage::{CodecRunner, Workspace};

use crate::limits;
use crate::shard::state::ShardState;

/// The result of [`inspect`].
pub(super) struct InspectedBatch {
    pub(super) findings: Inspection,
    pub(super) invalid: Vec<InvalidRecord>,
    /// Size of the records without compression, about.
    pub(super) unpacked_bytes: usize,
}

/// Inspects a batch to its last record, and lists the first `invalid_count_max` records that break `rules`.
pub(super) async fn inspect(
    state: &ShardState,
    (header, batch): (BatchHeader, &Bytes),
    rules: RecordRules,
    invalid_count_max: usize,
) -> Result<InspectedBatch, BatchError> {
    let held_bytes_max = state.memory.work.unpacked_bytes_max();
    let job = |mut workspace: Workspace| {
        let batch = batch.clone();
        async move {
            workspace.inspector().begin(&header, &batch, None)?;
            workspace.inspector().list_invalid(rules, invalid_count_max);
            let findings = workspace.inspect(&header, &batch, held_bytes_max).await?;
            let unpacked_bytes = workspace.inspector().inspected_bytes().max(batch.len());
            Ok(InspectedBatch { findings, invalid: workspace.inspector().take_invalid(), unpacked_bytes })
        }
    };
    let codecs = state.codecs();
    // Without a codec, the job holds no memory, and takes time only for bytes that the client has sent.
    if header.codec() == Ok(Codec::None) { job(codecs.workspace()).await } else { codecs.run(&header, job).await }
}

/// Runs a pass that reads a whole batch in one step, such as that of its checksum. A large batch is read off the shard.
pub(super) async fn read_whole<T: Send + 'static>(
    state: &ShardState,
    batch: &Bytes,
    pass: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> T {
    if batch.len() <= CodecRunner::SHARD_BATCH_BYTES_MAX {
        return pass(batch);
    }
    let batch = batch.clone();
    Box::pin(state.shard.offload(async move { pass(&batch) })).await
}

/// The inspection of the batches of one request that is read in the receive buffer. It has one slice of time. The turn
/// of the task would not do: earlier requests may have used it up, and the other way for a request allocates.
pub(super) struct InlineInspector<'s> {
    state: &'s ShardState,
    workspace: Option<Workspace>,
    until: Option<Instant>,
    /// Bytes that were inspected since the clock was read.
    bytes: usize,
}

impl<'s> InlineInspector<'s> {
    pub(super) fn new(state: &'s ShardState) -> Self {
        Self { state, workspace: None, until: None, bytes: 0 }
    }

    /// Inspects the next batch, which may be unchecked bytes. If it is a native batch that needs no inspection, its
    /// keys are looked at only with `needs_keys`. `None` means that only [`inspect`] can tell: the slice is over, or
    /// the batch is malformed. A compressed batch that may take longer than a slice is not begun here, because
    /// `inspect` would begin it again.
    pub(super) fn inspect(&mut self, header: &BatchHeader, batch: &[u8], needs_keys: bool) -> Option<Inspection> {
        if !needs_keys && !Inspector::is_needed(header) {
            return Some(Inspection { newest_timestamp: header.max_timestamp, ..Inspection::default() });
        }
        let is_compressed = header.codec() != Ok(Codec::None);
        if is_compressed && batch.len() > limits::INLINE_INSPECTION_BYTES_MAX {
            return None;
        }

        let inspector = self.workspace.get_or_insert_with(|| self.state.codecs().workspace()).inspector();
        inspector.begin(header, batch, None).ok()?;
        loop {
            let before = inspector.inspected_bytes();
            if let Some(inspected) = inspector.step(batch).ok()? {
                return Some(inspected);
            }
            self.bytes += inspector.inspected_bytes() - before;
            // A codec may take time without any output.
            if is_compressed || self.bytes >= limits::INSPECTING_CLOCK_BYTES {
                self.bytes = 0;
                let now = self.state.shard.now();
                if now >= *self.until.get_or_insert(now + limits::INSPECTING_SLICE) {
                    return None;
                }
            }
        }
    }
}
