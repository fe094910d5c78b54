//! The tier of a partition: its records in the bucket, as a chain of chunks. Owns the value, its steps and its bytes.
//! `docs/rules/tiers.md` has the rules.
//!
//! Layout, little-endian:
//!
//! | Value | Fields |
//! |---|---|
//! | tier | generation u32, start u64, end u64, bytes u64, 0 or 1 and the entry of the newest chunk |
//! | entry | id u128, base u64, end u64, size u32, position of the footer u32, highest timestamp i64, upload time i64, last leader epoch u32 |

use std::fmt;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId, choices, structures};

/// The records of a partition that are in the bucket. The default is the tier of a partition that has never had one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tier {
    /// Number that rises when all chunks are given up, although the replicas keep their records.
    pub generation: u32,
    /// All records below this offset are deleted. It never falls, and may lie within a chunk or a batch.
    pub start: Offset,
    /// The offset after the last tiered record, or else `start`. It never falls within a generation.
    pub end: Offset,
    /// The bytes of the batches in its chunks. After DeleteRecords it is too high until the leader has counted again.
    pub bytes: u64,
    /// The chunk that ends at `end`, and whose footer lists the others; `None` if the tier is empty.
    pub newest: Option<ChunkEntry>,
}

/// The description of one chunk, in a tier or in a footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkEntry {
    /// The last part of the object's name.
    pub id: ChunkId,
    /// Its first offset: the end of the chunk before. The first batch of a chain may begin earlier.
    pub base: Offset,
    /// The offset after its last one.
    pub end: Offset,
    /// The size of the object.
    pub bytes: u32,
    /// The position of the footer in the object, behind the batches.
    pub footer_position: u32,
    /// The highest timestamp of its records.
    pub max_timestamp: i64,
    /// The time of the upload, in milliseconds since 1970.
    pub uploaded_ms: i64,
    /// The leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
}

/// The id of a chunk: the generation of its tier, and 96 random bits. It is shown as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkId(pub u128);

/// A request to change the tier of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct TierChange {
    pub partition: PartitionId,
    /// The partition's leader epoch in the metadata, before the sender looked at its log (rule B2).
    pub first_epoch: LeaderEpoch,
    pub step: TierStep,
}

/// A step of a tier. A step with `seen` has no effect unless that is still the newest chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments explain the fields")]
pub enum TierStep {
    /// Adds a chain of chunks from the offset `base` up to `newest`, with `bytes` in their batches.
    Extend { seen: Option<ChunkId>, base: Offset, newest: ChunkEntry, bytes: u64 },
    /// Deletes the records below `start`, which leaves `bytes`.
    Expire { seen: ChunkId, start: Offset, bytes: u64 },
    /// Deletes the records below `start`, whether they are tiered or not.
    Delete { start: Offset },
    /// Gives up all chunks, and begins the next generation.
    Discard { seen: ChunkId },
}

impl Tier {
    /// Returns whether the tier has no records.
    pub fn is_empty(&self) -> bool {
        self.newest.is_none()
    }

    /// Returns whether the bucket has an offset that is not deleted.
    pub fn contains(&self, offset: Offset) -> bool {
        (self.start..self.end).contains(&offset)
    }

    /// Returns the log start that clients see at a replica whose own log begins at `local_start`.
    pub fn visible_start(&self, local_start: Offset) -> Offset {
        if self.is_empty() { self.start.max(local_start) } else { self.start }
    }

    /// Returns the id of the newest chunk.
    pub fn newest_id(&self) -> Option<ChunkId> {
        self.newest.map(|newest| newest.id)
    }

    /// Returns the tier after a step; `None` if the step was made for another state (rule B2).
    pub fn after(self, step: TierStep) -> Option<Self> {
        let next = match step {
            TierStep::Extend { seen, base, newest, bytes } => {
                let follows = seen == self.newest_id() && (base == self.end || (self.is_empty() && base > self.end));
                let start = if self.is_empty() { base.max(self.start) } else { self.start };
                let bytes = self.bytes.saturating_add(bytes);
                let fits = (follows && base <= newest.base) || Mutation::TierWithoutCompare.is_active();
                fits.then_some(Self { start, end: newest.end, bytes, newest: Some(newest), ..self })
            }
            TierStep::Expire { seen, start, bytes } => {
                (Some(seen) == self.newest_id()).then(|| Self { bytes, ..self }.starting_at(start))
            }
            TierStep::Delete { start } => Some(self.starting_at(start)),
            TierStep::Discard { seen } => (Some(seen) == self.newest_id()).then(|| self.discarded()),
        };
        next.filter(Self::is_valid)
    }

    /// Returns the next generation, which has no chunks. A chunk of this one can never join it.
    pub(super) fn discarded(self) -> Self {
        Self { generation: self.generation.saturating_add(1), start: self.start, end: self.start, ..Self::default() }
    }

    /// Returns whether the fields agree with each other.
    pub(super) fn is_valid(&self) -> bool {
        let Some(newest) = self.newest else { return self.start == self.end && self.bytes == 0 };
        self.start.max(newest.base) < self.end
            && newest.end == self.end
            && newest.footer_position < newest.bytes
            && newest.id.generation() == self.generation
    }

    fn starting_at(self, start: Offset) -> Self {
        let start = start.max(self.start);
        if start < self.end {
            Self { start, ..self }
        } else {
            Self { generation: self.generation, start, end: start, ..Self::default() }
        }
    }
}

impl ChunkId {
    const RANDOM_BITS: u32 = 96;

    /// Returns an id for a new chunk of a tier.
    pub fn new(generation: u32, random: u128) -> Self {
        Self(u128::from(generation) << Self::RANDOM_BITS | random & ((1 << Self::RANDOM_BITS) - 1))
    }

    /// Returns the only generation of its tier to which the chunk can belong.
    pub fn generation(self) -> u32 {
        (self.0 >> Self::RANDOM_BITS) as u32
    }
}

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Field for ChunkId {
    const BYTES_MIN: usize = size_of::<u128>();

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.read(what).map(Self)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }
}

structures! {
    impl Tier { generation, start, end, bytes, newest }
    impl ChunkEntry { id, base, end, bytes, footer_position, max_timestamp, uploaded_ms, last_epoch }
    impl TierChange { partition, first_epoch, step }
}

choices! {
    impl TierStep {
        1: Extend { seen, base, newest, bytes };
        2: Expire { seen, start, bytes };
        3: Delete { start };
        4: Discard { seen };
    }
}
