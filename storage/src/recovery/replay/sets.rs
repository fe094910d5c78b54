//! The logs of the replica sets during replay. The entry of a replicated direct write holds its reference in place of
//! its body. Nearly all are applied and dropped again. Only the others are read from their segments, at the end.

use std::collections::BTreeSet;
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
use crate::recovery::scan::LossPolicy;
use crate::segment::segment_path;

pub(super) struct ReplayedSets {
    sets: StoredSets,
    /// The sets of the checkpoint. They have the bodies of settled direct writes.
    checkpointed: StoredSets,
    /// Set and index of each entry that was last written as a reference.
    references: BTreeSet<(SetId, u64)>,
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
            references: BTreeSet::new(),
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
            self.references.remove(&(set, *index));
            if header.kind == EntryKind::ReplicatedDirectWrite {
                match self.checkpointed.get(&set).and_then(|log| log.entry(*index, entry.term)) {
                    Some(settled) => entry.clone_from(settled),
                    None => drop(self.references.insert((set, *index))),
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
        let is_reference = self.references.contains(&(origin.set, origin.index));
        let (bytes, batch) = if is_reference {
            let reference = origin.body(&self.sets).ok_or(origin.bytes)?;
            (reference, ReplicatedDirectWriteRef::decode(reference).ok().map(|reference| reference.batch))
        } else {
            let batch = origin.find(&self.sets).ok_or(origin.bytes)?;
            (batch, parse_header(batch).ok())
        };
        // If a commit was given up, the index may still have the entry of an earlier leader.
        batch.filter(|batch| batch.leader_epoch == header.leader_epoch).ok_or(origin.bytes)?;
        if is_reference {
            header.kind = EntryKind::ReplicatedDirectWrite;
        }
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
        for (id, index) in self.references {
            let Some(set) = self.sets.get_mut(&id) else { continue };
            let Some((_, entry)) = set.entries.get_mut(&index) else { continue };
            let read = read_body(fs, data_dir, assignment_epochs, entry.body.bytes()).await;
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

/// Returns the body of the entry that a replicated direct write refers to; `None` if its blocks are damaged or missing.
async fn read_body(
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
    Ok(reference.body(&inner[..read.during("read segment", &path)?]))
}
