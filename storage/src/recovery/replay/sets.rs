//! The logs of the replica sets during replay. A sparse entry holds its payload in place of its body.
//! Nearly all are applied and dropped again. Only the others are read from their segments, at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ouzel_protocol::SetId;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{Payload, Write};
use ouzel_runtime::{AlignedBuf, Fs, OpenMode};

use super::assignment_epochs::AssignmentEpochs;
use super::partition::{FragmentOutcome, assemble};
use crate::error::{IoContext, StorageError};
use crate::format::commit::{EntryHeader, EntryKind};
use crate::format::replicated_direct_write::ReplicatedDirectWriteRef;
use crate::format::sets::{BatchOrigin, StoredSets, decode_write};
use crate::format::sparse_entry::{self, Part};
use crate::recovery::scan::LossPolicy;
use crate::segment::segment_path;

pub(super) struct ReplayedSets {
    sets: StoredSets,
    /// The sets of the checkpoint. They have the bodies of settled direct writes.
    checkpointed: StoredSets,
    /// Set, index and kind of each entry that was last written as a sparse one.
    sparse: BTreeMap<(SetId, u64), EntryKind>,
    /// An entry whose last fragment has not been read yet.
    open: Option<(EntryHeader, Vec<u8>)>,
    /// The sets that have writes behind a gap; `None` before the first gap.
    pub(super) continued: Option<BTreeSet<SetId>>,
}

impl ReplayedSets {
    pub(super) fn new(checkpointed: &StoredSets) -> Self {
        Self {
            sets: checkpointed.clone(),
            checkpointed: checkpointed.clone(),
            sparse: BTreeMap::new(),
            open: None,
            continued: None,
        }
    }

    /// Forgets an entry whose next fragment is lost.
    pub(super) fn note_gap(&mut self) {
        self.open = None;
        self.continued.get_or_insert_default();
    }

    /// Applies row m. An entry that begins before the start of replay is applied, replaced or in the checkpoint.
    pub(super) fn apply(&mut self, header: &EntryHeader, payload: &[u8]) -> Result<(), DecodeError> {
        let FragmentOutcome::Whole(header, payload) = assemble(&mut self.open, header, payload) else { return Ok(()) };
        if !header.last_fragment {
            tracing::debug!(set = header.partition.0, "replaying an entry of a replica set from fragments");
        }
        let (set, mut write) = decode_write(&header, payload.into_owned())?;
        if let Some(continued) = &mut self.continued {
            continued.insert(set);
        }
        if let Write::Entry { index, entry } = &mut write {
            self.sparse.remove(&(set, *index));
            if header.kind.is_sparse() {
                match self.checkpointed.get(&set).and_then(|log| log.entry(*index, entry.term)) {
                    Some(settled) => entry.clone_from(settled),
                    None => drop(self.sparse.insert((set, *index), header.kind)),
                }
            }
        }
        self.sets.entry(set).or_default().apply(write, 0);
        Ok(())
    }

    /// Turns an applied batch into a data entry (row n), or into the replicated direct write that has it (row p).
    /// Returns its size alone if its bytes are gone.
    pub(super) fn resolve<'a>(&'a self, header: &mut EntryHeader, payload: &'a [u8]) -> Result<&'a [u8], usize> {
        if header.kind != EntryKind::Applied {
            return Ok(payload);
        }
        header.kind = EntryKind::Data;
        let origin = BatchOrigin::decode(payload).map_err(|_| u32::MAX as usize)?;
        let part = match self.sparse.get(&(origin.set, origin.index)) {
            Some(kind) => origin.body(&self.sets).and_then(|payload| sparse_entry::find_batch(*kind, payload, origin)),
            None => origin.find(&self.sets).map(Part::Verbatim),
        };
        let (kind, bytes, batch) = match part.ok_or(origin.bytes)? {
            Part::Verbatim(bytes) => (EntryKind::Data, bytes, parse_header(bytes).ok()),
            Part::Reference(bytes) => {
                (EntryKind::ReplicatedDirectWrite, bytes, ReplicatedDirectWriteRef::batch_of(bytes))
            }
        };

        // If a commit was given up, the index may still have the entry of an earlier leader.
        batch.filter(|batch| batch.leader_epoch == header.leader_epoch).ok_or(origin.bytes)?;
        header.kind = kind;
        Ok(bytes)
    }

    /// Returns the sets with the bodies of all entries. Call it after the last write of replay, which may have torn and
    /// then restored the blocks of an applied direct write. A set with a damaged direct write is no longer sound.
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
            if let Some(body) = if losses == LossPolicy::Refuse { read? } else { read.ok().flatten() } {
                tracing::debug!(set = id.0, index, "read an entry of a replica set from its segment");
                entry.body = Payload::new(body);
            } else {
                tracing::error!(set = id.0, index, "an entry of a replica set is damaged in its segment");
                // The term and the last entry stay, as evidence of the entries that the replica had.
                set.state.iter_mut().for_each(|state| state.commit = u64::MAX);
            }
        }
        Ok(self.sets)
    }
}

/// Returns the body of a sparse entry; `None` if the blocks of one of its batches are damaged or missing.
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

/// Returns the operation that a reference stands for; `None` if its blocks are damaged or missing.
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
