//! The steps of a job on the records of a batch: inspect, unpack, compress. Each step lets other work run, counts its
//! memory, and fails if the job needs a larger workspace. Lives with its job, on a shard or on a worker thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ouzel_protocol::codec::Compressor;
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use ouzel_protocol::records::{BatchRewriter, Inspection, Inspector, Payload};
use ouzel_protocol::{BatchError, BatchHeader, Codec, CodecError, DecodeLimits, DecodedBatch, Record};
use ouzel_runtime::pace;

use super::memory::{Charge, CodecMemory};
use crate::account_slots::Slot;

const MIB: usize = 1024 * 1024;

/// The largest batch that a shard holds unpacked, in bytes. Twice that fits the window of zstd's default level.
pub(super) const SHARD_BYTES_MAX: usize = 3 * MIB / 2;
/// Jobs that a shard runs side by side. It keeps as many decompressors for the next ones.
pub(super) const SHARD_JOB_COUNT_MAX: usize = 4;
/// Unpacked bytes after which an inspection leaves its shard.
const SHARD_INSPECTED_BYTES_MAX: usize = 8 * MIB;
/// Headers of one record that a shard handles. A record is handled in one step.
const SHARD_HEADER_COUNT_MAX: usize = 4096;
/// Records, headers and KiB of keys and values between two readings of the clock.
const PACED_ITEM_COUNT: usize = 64;
/// The largest window or block that is held beside the unpacked batch.
const WINDOW_BYTES_MAX: usize = 4 * MIB;
/// The most bytes that get a level above the codec's default. At the highest levels, each MiB may take seconds.
const HIGH_LEVEL_BYTES_MAX: usize = 4 * MIB;
/// A capacity at which a buffer is a mapping of its own (`runtime/src/allocator.rs`).
const MAPPED_BYTES: usize = 17 * MIB;

/// The memory and the limits of one job. The job may hold its unpacked batch twice.
pub struct Workspace {
    /// `None` only during the drop.
    tools: Option<Box<ReusedCodecs>>,
    /// The largest unpacked batch, in bytes.
    bytes_max: usize,
    item_count: usize,
    place: Place,
}

enum Place {
    Shard(Arc<Spares>),
    Worker { _slot: Slot },
}

/// The part of a workspace that a shard keeps for its next job.
struct ReusedCodecs {
    inspector: Inspector,
    charge: Charge,
}

/// The tools that no job of a shard uses now.
#[derive(Default)]
pub(super) struct Spares(Mutex<[Option<Box<ReusedCodecs>>; SHARD_JOB_COUNT_MAX]>);

/// A batch without compression. It may exceed [`BATCH_BYTES_MAX`].
pub struct UnpackedBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Workspace {
    pub(super) fn on_shard(memory: &Arc<CodecMemory>, spares: &Arc<Spares>) -> Self {
        let spare = spares.lock().iter_mut().find_map(Option::take);
        let tools = spare.or_else(|| Some(ReusedCodecs::new(memory, SHARD_BYTES_MAX)));
        Self { tools, bytes_max: SHARD_BYTES_MAX, item_count: 0, place: Place::Shard(Arc::clone(spares)) }
    }

    pub(super) fn on_worker(memory: &Arc<CodecMemory>, slot: Slot, bytes_max: usize) -> Self {
        let tools = Some(ReusedCodecs::new(memory, bytes_max));
        Self { tools, bytes_max, item_count: 0, place: Place::Worker { _slot: slot } }
    }

    /// Returns the inspector, with which the caller begins an inspection.
    pub fn inspector(&mut self) -> &mut Inspector {
        &mut self.tools().inspector
    }

    /// Runs the inspection that the caller has begun to its end.
    ///
    /// # Errors
    /// The records are malformed, or their codec holds more than `held_bytes_max`.
    pub async fn inspect(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        held_bytes_max: usize,
    ) -> Result<Inspection, BatchError> {
        let codec = header.codec()?;
        loop {
            if let Some(inspected) = self.inspector().step(batch)? {
                return Ok(inspected);
            }

            let held_bytes = self.inspector().held_bytes();
            if held_bytes > held_bytes_max {
                return Err(CodecError::TooLarge { codec, bytes_max: held_bytes_max }.into());
            }
            self.hold(0);
            self.need_bytes(held_bytes / 2)?;
            if codec != Codec::None && self.inspector().inspected_bytes() > SHARD_INSPECTED_BYTES_MAX {
                self.need_worker()?;
            }
            pace().await;
        }
    }

    /// Unpacks a batch whose checksum is correct. A batch without compression is not copied.
    ///
    /// # Errors
    /// The batch is malformed, or exceeds the limits of all batches.
    pub async fn unpack(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<UnpackedBatch, BatchError> {
        self.need_bytes(batch.len())?;
        let codec = header.codec()?;
        if codec == Codec::None {
            return Ok(UnpackedBatch { header: *header, bytes: batch.clone() });
        }

        let payload = Payload::of(header, batch)?;
        let bytes_max = DecodeLimits::default().cap(payload.bytes.len()).min(self.bytes_max);
        let mut out = Vec::with_capacity(capacity_for((4 * batch.len()).min(bytes_max)));
        out.extend_from_slice(payload.before);
        self.inspector().decompressor().begin(codec, bytes_max);
        while let Some(piece) = self.inspector().decompressor().next_piece(payload.bytes)? {
            out.reserve(capacity_for(out.len()) - out.len());
            out.extend_from_slice(piece);
            self.hold(out.len());
            if self.inspector().held_bytes() > WINDOW_BYTES_MAX {
                // Only a worker gets this far. A decompression in one step needs no window.
                *self.inspector() = Inspector::default();
                drop(out);
                self.hold(bytes_max);
                out = codec.decompress(payload.bytes, bytes_max)?;
                out.splice(..0, payload.before.iter().copied());
                break;
            }
            pace().await;
        }

        let header = payload.complete(Codec::None, &mut out);
        Ok(UnpackedBatch { header, bytes: out.into() })
    }

    /// Returns a batch in `codec`. Records that the codec does not shrink, or shrinks beyond the limit on the ratio,
    /// stay uncompressed.
    ///
    /// # Errors
    /// The result exceeds `bytes_max`. The compression ends as soon as that is certain.
    pub async fn compress(
        &mut self,
        batch: UnpackedBatch,
        (codec, level): (Codec, Option<i32>),
        bytes_max: usize,
    ) -> Result<Bytes, BatchError> {
        let payload = Payload::of(&batch.header, &batch.bytes)?;
        let mut result = batch.bytes.clone();
        if codec != Codec::None
            && let Some(mut out) = self.compress_payload(&payload, (codec, level), bytes_max.min(result.len())).await?
            && DecodeLimits::default().is_worth_compressing(payload.bytes.len(), out.len() - payload.before.len())
        {
            payload.complete(codec, &mut out);
            out.shrink_to_fit();
            result = out.into();
        }
        let got = result.len();
        if got <= bytes_max { Ok(result) } else { Err(BatchError::TooLarge { max: bytes_max, got }) }
    }

    /// Returns a batch in Kafka's dialect and in `codec`, with the records whose index `keeps` accepts. Returns `None`
    /// if no record stays.
    ///
    /// # Errors
    /// The records are malformed, or the result exceeds [`BATCH_BYTES_MAX`].
    pub async fn rewrite(
        &mut self,
        batch: UnpackedBatch,
        mut rewriter: BatchRewriter,
        codec: Codec,
        keeps: impl Fn(usize) -> bool,
    ) -> Result<Option<Bytes>, BatchError> {
        self.hold(2 * batch.bytes.len());
        rewriter.reserve(capacity_for(batch.bytes.len()));
        for (index, record) in batch.decode()?.records().enumerate() {
            let record = record?;
            self.admit(&record).await?;
            if keeps(index) {
                rewriter.push(&record);
            }
        }
        drop(batch);

        let Some((header, bytes)) = rewriter.build() else { return Ok(None) };
        self.compress(UnpackedBatch { header, bytes: bytes.into() }, (codec, None), BATCH_BYTES_MAX).await.map(Some)
    }

    /// Lets other work run if that is due. Call it before each record is handled.
    ///
    /// # Errors
    /// This workspace is too small. The job then begins again in a larger one.
    pub async fn admit(&mut self, record: &Record<'_>) -> Result<(), BatchError> {
        if record.headers.len() > SHARD_HEADER_COUNT_MAX {
            self.need_worker()?;
        }
        let bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
        self.item_count += 1 + record.headers.len() + bytes / 1024;
        if self.item_count >= PACED_ITEM_COUNT {
            self.item_count = 0;
            pace().await;
        }
        Ok(())
    }

    /// Demands a workspace for a batch that has `bytes` when it is unpacked.
    ///
    /// # Errors
    /// This workspace is too small. The job then begins again in a larger one.
    pub fn need_bytes(&self, bytes: usize) -> Result<(), BatchError> {
        if bytes <= self.bytes_max { Ok(()) } else { Err(exceeded(self.bytes_max)) }
    }

    fn need_worker(&self) -> Result<(), BatchError> {
        if matches!(self.place, Place::Shard(_)) { Err(exceeded(self.bytes_max)) } else { Ok(()) }
    }

    /// Returns the start of a batch up to the end of its compressed payload. Gives up beyond `bytes_max`.
    async fn compress_payload(
        &mut self,
        payload: &Payload<'_>,
        (codec, level): (Codec, Option<i32>),
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, BatchError> {
        let bytes = payload.bytes.len();
        let level = level.filter(|_| bytes <= HIGH_LEVEL_BYTES_MAX || !Compressor::is_high_level(codec, level));
        let piece_bytes = Compressor::piece_bytes(codec, level);
        let mut out = payload.before.to_vec();
        if bytes <= piece_bytes {
            codec.compress_into(payload.bytes, level, &mut out)?;
            return Ok(Some(out));
        }
        if Compressor::is_high_level(codec, level) {
            self.need_worker()?;
        }

        let fixed_bytes = payload.before.len() + bytes + Compressor::memory_bytes(codec, level, bytes);
        let mut compressor = Compressor::new(codec, level, bytes, out)?;
        for piece in payload.bytes.chunks(piece_bytes) {
            let written = compressor.push(piece)?;
            if written > bytes_max {
                return Ok(None);
            }
            self.hold(fixed_bytes + written);
            pace().await;
        }
        Ok(Some(compressor.finish()?))
    }

    /// Counts that the job holds `bytes` beside the memory of its decompressor.
    fn hold(&mut self, bytes: usize) {
        let ReusedCodecs { inspector, charge } = self.tools();
        charge.raise(bytes + inspector.held_bytes());
    }

    fn tools(&mut self) -> &mut ReusedCodecs {
        self.tools.as_mut().expect("only the drop takes the tools")
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.hold(0);
        self.inspector().shrink();
        if let Place::Shard(spares) = &self.place
            && let Some(free) = spares.lock().iter_mut().find(|spare| spare.is_none())
        {
            *free = self.tools.take();
        }
    }
}

impl UnpackedBatch {
    /// Prepares the records for reading.
    ///
    /// # Errors
    /// The batch is malformed.
    pub fn decode(&self) -> Result<DecodedBatch<'_>, BatchError> {
        DecodedBatch::decode_checked(self.header, &self.bytes, &DecodeLimits::default())
    }
}

impl ReusedCodecs {
    fn new(memory: &Arc<CodecMemory>, block_bytes_max: usize) -> Box<Self> {
        let mut inspector = Inspector::default();
        inspector.decompressor().limit_blocks(block_bytes_max);
        Box::new(Self { inspector, charge: Charge::new(memory) })
    }
}

impl Spares {
    pub(super) fn trim(&self) {
        self.lock().iter_mut().for_each(|spare| drop(spare.take_if(|tools| tools.charge.bytes > 0)));
    }

    fn lock(&self) -> MutexGuard<'_, [Option<Box<ReusedCodecs>>; SHARD_JOB_COUNT_MAX]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the capacity of a buffer for `bytes`. The allocator keeps the freed blocks of an idle worker thread. A
/// mapping takes memory only as it is filled, and returns it to the kernel.
fn capacity_for(bytes: usize) -> usize {
    if bytes > SHARD_BYTES_MAX { bytes.max(MAPPED_BYTES) } else { bytes }
}

/// Returns the error of a job that exceeds a workspace of `bytes_max`. A decompressor with that limit fails alike.
pub(super) fn exceeded(bytes_max: usize) -> BatchError {
    CodecError::TooLarge { codec: Codec::None, bytes_max }.into()
}

/// Returns whether a job has failed at the limit of a workspace of `bytes_max`.
pub(super) fn is_exceeded(error: &BatchError, bytes_max: usize) -> bool {
    matches!(error, BatchError::Codec(CodecError::TooLarge { bytes_max: limit, .. }) if *limit == bytes_max)
}
