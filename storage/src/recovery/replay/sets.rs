//! Rebuilds the Raft logs of the replica sets during replay.
//!
//! The journal stores a *sparse* entry with references in place of the batches that were written straight to a segment.
//! Nearly all entries are applied and discarded again before replay ends, so we keep the references as the entry's
//! body, and only read the segments at the end, for the few entries that are left.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ouzel_protocol::SetId;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{Payload, Write};
use ouzel_runtime::{AlignedBuf, Fs, OpenMode};

use super::assignment_epochs::AssignmentEpochs;
use super::partition::{FragmentOutcome, PartialEntry, assemble};
use crate::error::{IoContext, StorageError};
use crate::format::commit::{EntryHeader, EntryKind};
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::format::sets::{BatchOrigin, StoredSets, decode_write};
use crate::format::sparse_entry::{self, Part};
use crate::recovery::scan::LossPolicy;
use crate::segment::segment_path;

/// The replica sets of one journal during replay.
pub(super) struct ReplayedSets {
    sets: StoredSets,
    /// The sets as the checkpoint has them. Its entries have their whole bodies, even if the journal's copy is sparse.
    checkpointed: StoredSets,
    /// The kind of each entry whose body still contains references, by set and index.
    sparse: BTreeMap<(SetId, u64), EntryKind>,
    partial_entry: Option<PartialEntry>,
    is_after_gap: bool,
    /// The sets that have writes after a gap.
    pub(super) continued: BTreeSet<SetId>,
}

/// The payload of a partition's entry, after following any reference into a replica set's log.
#[derive(Clone, Copy)]
pub(super) enum ResolvedPayload<'a> {
    Present(&'a [u8]),
    /// An applied batch of this size, whose Raft entry we do not have.
    Missing {
        bytes: usize,
    },
}

impl ResolvedPayload<'_> {
    pub(super) fn size(self) -> usize {
        match self {
            Self::Present(payload) => payload.len(),
            Self::Missing { bytes } => bytes,
        }
    }
}

impl ReplayedSets {
    pub(super) fn new(checkpointed: &StoredSets) -> Self {
        Self {
            sets: checkpointed.clone(),
            checkpointed: checkpointed.clone(),
            sparse: BTreeMap::new(),
            partial_entry: None,
            is_after_gap: false,
            continued: BTreeSet::new(),
        }
    }

    /// Notes that commits were lost, and discards a partial entry, whose next fragment went with them.
    pub(super) fn note_gap(&mut self) {
        self.partial_entry = None;
        self.is_after_gap = true;
    }

    /// Applies a Raft entry or a state change to its set (row m in `recover.rs`). It is safe to ignore a fragment whose
    /// start precedes the replay, because that entry has been applied, replaced or checkpointed.
    pub(super) fn apply(&mut self, header: &EntryHeader, payload: &[u8]) -> Result<(), DecodeError> {
        let FragmentOutcome::Whole(header, payload) = assemble(&mut self.partial_entry, header, payload) else {
            return Ok(());
        };
        if !header.last_fragment {
            tracing::debug!(set = header.partition.0, "replaying an entry of a replica set from fragments");
        }

        let (set, mut write) = decode_write(&header, payload.into_owned())?;
        if self.is_after_gap {
            self.continued.insert(set);
        }

        if let Write::Entry { index, entry } = &mut write {
            self.sparse.remove(&(set, *index));
            if header.kind.is_sparse() {
                // Prefer the checkpoint's whole copy, because the segment's blocks may have been overwritten since.
                if let Some(whole) = self.checkpointed.get(&set).and_then(|log| log.entry(*index, entry.term)) {
                    entry.clone_from(whole);
                } else {
                    self.sparse.insert((set, *index), header.kind);
                }
            }
        }
        // File number 0 says that the new journal has no copy, so its checkpoints must hold the entry.
        self.sets.entry(set).or_default().apply(write, 0);
        Ok(())
    }

    /// Looks up the batch that an `Applied` entry points to, and changes the header's kind to match what it finds:
    /// plain data (row n in `recover.rs`) or a replicated direct write (row p). Any other entry keeps its own payload.
    pub(super) fn resolve<'a>(&'a self, header: &mut EntryHeader, payload: &'a [u8]) -> ResolvedPayload<'a> {
        if header.kind != EntryKind::Applied {
            return ResolvedPayload::Present(payload);
        }

        // A batch that we cannot find also counts as data, so that the caller checks whether a segment has it.
        header.kind = EntryKind::Data;
        let Ok(origin) = BatchOrigin::decode(payload) else {
            // The size is unknown, so use one that no segment can cover.
            return ResolvedPayload::Missing { bytes: u32::MAX as usize };
        };

        let part = match self.sparse.get(&(origin.set, origin.index)) {
            Some(kind) => origin.body(&self.sets).and_then(|payload| sparse_entry::find_batch(*kind, payload, origin)),
            None => origin.find(&self.sets).map(Part::Verbatim),
        };
        let (kind, bytes, batch) = match part {
            Some(Part::Verbatim(bytes)) => (EntryKind::Data, bytes, parse_header(bytes).ok()),
            Some(Part::Reference(bytes)) => {
                (EntryKind::ReplicatedDirectWrite, bytes, ReplicatedDirectWriteRef::batch_of(bytes))
            }
            None => return ResolvedPayload::Missing { bytes: origin.bytes },
        };

        // If the right entry was lost in a gap, we may still have an earlier leader's entry at the same index.
        if batch.is_none_or(|batch| batch.leader_epoch != header.leader_epoch) {
            return ResolvedPayload::Missing { bytes: origin.bytes };
        }
        header.kind = kind;
        ResolvedPayload::Present(bytes)
    }

    /// Reads the bodies of the remaining sparse entries from their segments, and returns the sets. If a body is damaged
    /// or missing, marks its set as incomplete. A read error does the same, except that it fails under
    /// [`LossPolicy::Refuse`].
    ///
    /// Call it after replay's last write, because replay may be what restores a block that the crash has torn.
    pub(super) async fn finish(
        mut self,
        fs: &Fs,
        data_dir: &Path,
        assignment_epochs: &AssignmentEpochs,
        losses: LossPolicy,
    ) -> Result<StoredSets, StorageError> {
        for ((id, index), kind) in self.sparse {
            let Some(set) = self.sets.get_mut(&id) else { continue };
            let Some((_, entry)) = set.entries.get_mut(&index) else { continue };

            let read = read_body(fs, data_dir, assignment_epochs, kind, entry.body.bytes()).await;
            let body = match read {
                Ok(body) => body,
                Err(error) if losses == LossPolicy::Refuse => return Err(error),
                Err(_) => None,
            };

            if let Some(body) = body {
                tracing::debug!(set = id.0, index, "read an entry of a replica set from its segment");
                entry.body = Payload::new(body);
            } else {
                tracing::error!(set = id.0, index, "an entry of a replica set is damaged in its segment");
                // An impossible commit index makes `StoredSet::is_complete` fail, which tells the broker that the
                // replica has lost writes. We keep the term and the entries as evidence of how far its log reached.
                if let Some(state) = &mut set.state {
                    state.commit = u64::MAX;
                }
            }
        }
        Ok(self.sets)
    }
}

/// Rebuilds a sparse entry's body by reading its referenced batches. Returns `None` if any is damaged or missing.
async fn read_body(
    fs: &Fs,
    data_dir: &Path,
    assignment_epochs: &AssignmentEpochs,
    kind: EntryKind,
    payload: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    let Ok(parts) = sparse_entry::parts(kind, payload) else { return Ok(None) };
    let mut body = Vec::new();
    for part in parts {
        match part {
            Part::Verbatim(bytes) => body.extend_from_slice(bytes),
            Part::Reference(reference) => match read_operation(fs, data_dir, assignment_epochs, reference).await? {
                Some(operation) => body.extend(operation),
                None => return Ok(None),
            },
        }
    }
    Ok(Some(body))
}

/// Reads the blocks of a replicated direct write, and rebuilds its operation. Returns `None` if they are damaged or
/// missing.
async fn read_operation(
    fs: &Fs,
    data_dir: &Path,
    assignment_epochs: &AssignmentEpochs,
    reference: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    let Ok(reference) = ReplicatedDirectWriteRef::decode(reference) else { return Ok(None) };
    let location = reference.location;
    let path = segment_path(data_dir, location.segment(assignment_epochs.of(location.partition).arrival()), "segment");

    let file = match fs.open(&path, OpenMode::ReadWrite).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.during("open segment", &path)?,
    };
    if file.len().await.during("size segment", &path)? < location.inner().end {
        return Ok(None);
    }

    let (read, inner) =
        file.read_at(AlignedBuf::zeroed(location.inner_bytes()), location.inner_bytes(), location.inner().start).await;
    Ok(reference.operation(&inner[..read.during("read segment", &path)?]))
}
