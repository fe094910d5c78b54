//! The durable part of a replica set's log: its state, and the entries that are not applied yet. Owns their bytes in
//! journal entries and checkpoints, and the effect of each write. Any thread may call these functions.
//!
//! | Journal entry | Partition field | Base offset | Segment base | Position | Payload |
//! |---|---|---|---|---|---|
//! | set entry | set | index | term | 1 for a change of members | the body |
//! | set state | set | 0 | 0 | 1 for a snapshot | `ReplicaState` |
//! | applied | as in a data entry | | | | [`BatchOrigin`] |
//!
//! In a checkpoint: u32 x (set u32, form of the state u8, `ReplicaState`, u32 x (index u64, term u64, change of members
//! u8, length u32, body)).
//!
//! A state has its short form (1) unless it has a metadata version, is recovering or may owe entries (2). The short
//! form ends before these three fields. Form 0 says that a set has no state.

use std::collections::BTreeMap;

use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::{LogEntry, LogPosition, Payload, ReplicaState, Write};
use ouzel_protocol::{LeaderEpoch, MetadataVersion, Offset, PartitionId, SetId};

use super::commit::{EntryHeader, EntryKind};
use crate::format::assignment_epoch::AssignmentEpoch;

const NO_STATE: u8 = 0;
const SHORT_FORM: u8 = 1;
const LONG_FORM: u8 = 2;

/// The replica sets of one journal or one node.
pub type StoredSets = BTreeMap<SetId, StoredSet>;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSet {
    /// `None` before the first state is written.
    pub state: Option<ReplicaState>,
    /// The entries by index, each with the number of its journal file. That is 0 if only a checkpoint has the entry.
    pub entries: BTreeMap<u64, (u64, LogEntry)>,
}

/// The Raft entry that contains a batch, and the byte range of the batch in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub struct BatchOrigin {
    pub set: SetId,
    pub index: u64,
    /// Byte in the entry's body.
    pub position: usize,
    pub bytes: usize,
}

impl BatchOrigin {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(20);
        ((self.set, self.index), (self.position, self.bytes)).write(&mut out);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((set, index), (position, bytes)) = Reader::new("applied batch", bytes).read("origin")?;
        Ok(Self { set, index, position, bytes })
    }

    /// Returns the batch, if `sets` has its entry.
    pub(crate) fn find(self, sets: &StoredSets) -> Option<&[u8]> {
        self.body(sets)?.get(self.position..self.position + self.bytes)
    }

    /// Returns the body of the entry, if `sets` has it.
    pub(crate) fn body(self, sets: &StoredSets) -> Option<&[u8]> {
        Some(sets.get(&self.set)?.entries.get(&self.index)?.1.body.bytes())
    }
}

impl StoredSet {
    /// Returns the entry with this index and term.
    pub(crate) fn entry(&self, index: u64, term: u64) -> Option<&LogEntry> {
        self.entries.get(&index).map(|(_, entry)| entry).filter(|entry| entry.term == term)
    }

    /// Applies a write that is in journal file `file`, or 0 for none. An entry replaces the log from its index on,
    /// while a state drops the entries that it has applied, or all of them if it is a snapshot.
    pub fn apply(&mut self, write: Write, file: u64) {
        match write {
            Write::Entry { index, entry } => {
                while let Some(last) = self.entries.last_entry().filter(|last| *last.key() >= index) {
                    last.remove();
                }
                self.entries.insert(index, (file, entry));
            }
            Write::State { state, is_snapshot } => {
                while let Some(first) =
                    self.entries.first_entry().filter(|first| is_snapshot || *first.key() <= state.applied)
                {
                    first.remove();
                }
                self.state = Some(state);
            }
        }
    }

    /// Returns the position of the last entry; the lowest position without entries.
    pub fn last_entry(&self) -> LogPosition {
        let last = self.entries.last_key_value();
        last.map(|(index, (_, entry))| LogPosition { term: entry.term, index: *index }).unwrap_or_default()
    }

    /// Returns whether the set has a state and no missing entries: they must follow the applied index without a gap,
    /// and reach at least the commit index.
    pub fn is_complete(&self) -> bool {
        self.clone().into_log().is_some_and(|(state, entries)| {
            state.commit.checked_sub(state.applied).is_some_and(|committed| committed <= entries.len() as u64)
        })
    }

    /// Returns the state and the entries behind it; `None` if one of them is missing.
    pub fn into_log(self) -> Option<(ReplicaState, Vec<LogEntry>)> {
        let state = self.state?;
        let entries = self.entries.into_iter().zip(state.applied.checked_add(1)?..);
        let entries = entries.map(|((index, (_, entry)), expected)| (index == expected).then_some(entry));
        Some((state, entries.collect::<Option<_>>()?))
    }
}

/// Returns the journal entry of a write.
pub(crate) fn encode_write(set: SetId, write: &Write) -> (EntryHeader, Payload) {
    let (kind, index, term, flag, payload) = match write {
        Write::Entry { index, entry } => {
            (EntryKind::SetEntry, *index, entry.term, entry.is_membership, entry.body.clone())
        }
        Write::State { state, is_snapshot } => {
            (EntryKind::SetState, 0, 0, *is_snapshot, Payload::new(encode_state(state).1))
        }
    };
    let header = EntryHeader {
        kind,
        first_fragment: true,
        last_fragment: true,
        partition: PartitionId(set.0.into()),
        base_offset: Offset(index),
        end_offset: Offset(index),
        segment_base: Offset(term),
        position: flag.into(),
        assignment_epoch: AssignmentEpoch::FIRST,
        leader_epoch: LeaderEpoch(0),
    };
    (header, payload)
}

pub(crate) fn decode_write(header: &EntryHeader, payload: Vec<u8>) -> Result<(SetId, Write), DecodeError> {
    let index = header.base_offset.0;
    let term = header.segment_base.0;
    let flag = header.position != 0;
    let write = match header.kind {
        // The body of a sparse entry is its payload, until replay has read the blocks.
        EntryKind::SetEntry | EntryKind::ReplicatedDirectWrite | EntryKind::SparseSetEntry => {
            Write::Entry { index, entry: LogEntry { term, is_membership: flag, body: Payload::new(payload) } }
        }
        _ => {
            let mut reader = Reader::new("state of a replica", &payload);
            let short = read_short_state(&mut reader)?;
            let state = if reader.finish().is_ok() { short } else { ReplicaState::decode(&payload)? };
            Write::State { state, is_snapshot: flag }
        }
    };
    Ok((SetId(header.partition.0 as u32), write))
}

/// Returns the form and the bytes of a state.
fn encode_state(state: &ReplicaState) -> (u8, Vec<u8>) {
    let mut bytes = Vec::new();
    state.encode(&mut bytes);
    if state.metadata_version > MetadataVersion(0) || state.recovery.is_some() || state.may_owe_entries {
        return (LONG_FORM, bytes);
    }
    bytes.truncate(bytes.len() - <(MetadataVersion, Option<LogPosition>)>::BYTES_MIN - bool::BYTES_MIN);
    (SHORT_FORM, bytes)
}

fn read_short_state(reader: &mut Reader<'_>) -> Result<ReplicaState, DecodeError> {
    Ok(ReplicaState {
        term: reader.read("term")?,
        vote: reader.read("vote")?,
        commit: reader.read("commit")?,
        applied: reader.read("applied")?,
        applied_term: reader.read("applied_term")?,
        members: reader.read("members")?,
        ..ReplicaState::default()
    })
}

/// Returns the part of a checkpoint behind its partitions, which is empty without sets.
pub(super) fn encode_all(sets: &StoredSets) -> Vec<u8> {
    let mut out = Vec::new();
    if !sets.is_empty() {
        sets.len().write(&mut out);
    }
    for (id, set) in sets {
        let (form, state) = set.state.as_ref().map_or((NO_STATE, Vec::new()), encode_state);
        (*id, form).write(&mut out);
        out.extend(state);
        set.entries.len().write(&mut out);
        for (index, (_, entry)) in &set.entries {
            ((*index, entry.term), (entry.is_membership, entry.body.bytes().len())).write(&mut out);
            out.extend_from_slice(entry.body.bytes());
        }
    }
    out
}

pub(super) fn decode_all(bytes: &[u8]) -> Result<StoredSets, DecodeError> {
    let mut reader = Reader::new("replica sets", bytes);
    let mut sets = StoredSets::new();
    for _ in 0..reader.read::<usize>("sets")? {
        let (id, form) = reader.read("set")?;
        let state = match form {
            NO_STATE => None,
            SHORT_FORM => Some(read_short_state(&mut reader)?),
            LONG_FORM => Some(reader.read("state")?),
            got => return Err(reader.unknown("form of a state", "0 to 2", got)),
        };
        let mut entries = BTreeMap::new();
        for _ in 0..reader.read::<usize>("entries")? {
            let ((index, term), (is_membership, length)) = reader.read("entry")?;
            let body = Payload::new(reader.take("body", length)?.to_vec());
            entries.insert(index, (0, LogEntry { term, is_membership, body }));
        }
        sets.insert(id, StoredSet { state, entries });
    }
    reader.finish().map(|()| sets)
}
