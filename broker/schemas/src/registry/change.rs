//! What all changes have in common: they fit into the registry's memory, and the first one after a loss skips ids.

use std::ops::Range;

use ouzel_protocol::holders::{Capacity, Holder};
use ouzel_protocol::mutation::Mutation;

use super::{Deleted, GLOBAL, Record, RegistryError, SKIPPED_ID_COUNT, Settings, State, check_subject};
use crate::{Mode, SchemaId};

/// The random part of a skip is at most the remaining ids divided by this, so that ids never run out.
const RANDOM_SKIP_DIVISOR: u32 = 64;

/// The records that carry out a request, and its result once they have been appended.
#[derive(Debug)]
pub struct Change<T> {
    /// These must be appended as one batch. There are none if nothing has to change.
    pub records: Vec<Record>,
    /// What the client is told.
    pub result: T,
}

/// The user who asks for a change, and the facts that the state does not have.
#[derive(Clone, Debug)]
pub struct Writer {
    /// The holder to which new entries are charged.
    pub holder: Holder,
    /// The registry's memory in bytes.
    pub capacity: Capacity,
    /// Set if the leader epochs show that records after the end of the log may have been lost.
    pub follows_loss: bool,
    /// A random number, which makes two clusters that are restored from one backup continue with different ids.
    pub random: u32,
}

impl<T> Change<T> {
    pub(super) fn none(result: T) -> Self {
        Self { records: Vec::new(), result }
    }
}

impl State {
    /// Changes the settings of a subject, or of the whole registry if `subject` is `None`. Unless `force` is set, an
    /// import can only start where there are no schemas yet. The result is the settings from before the change.
    pub fn configure(
        &self,
        writer: &Writer,
        subject: Option<&str>,
        force: bool,
        edit: impl FnOnce(&mut Settings),
    ) -> Result<Change<Settings>, RegistryError> {
        subject.map(check_subject).transpose()?;
        let before = self.own_settings(subject);
        let mut settings = before;
        edit(&mut settings);
        if settings == before {
            return Ok(Change::none(before));
        }

        let mode = self.inherited_settings(subject).mode.unwrap_or_default();
        if mode == Mode::ReadOnly && settings.mode == before.mode {
            let why = "Settings cannot be changed in READONLY mode; set the mode to READWRITE first";
            return Err(RegistryError::NotPermitted(why.to_owned()));
        }
        if settings.mode == Some(Mode::Import) && mode != Mode::Import && !force && self.has_live_versions(subject) {
            let why = "Cannot import because there are schemas already; set force=true to import anyway";
            return Err(RegistryError::NotPermitted(why.to_owned()));
        }

        let subject = subject.unwrap_or(GLOBAL).into();
        self.change(
            writer,
            vec![Record::Settings { subject, settings, holder: writer.holder.as_str().to_owned() }],
            before,
        )
    }

    /// Completes a change with the ids to skip, and checks that its new entries fit.
    pub(super) fn change<T>(
        &self,
        writer: &Writer,
        mut records: Vec<Record>,
        result: T,
    ) -> Result<Change<T>, RegistryError> {
        let growth =
            records.iter().map(|record| record.memory_bytes().saturating_sub(self.replaced_bytes(record))).sum();
        if growth > 0 && !self.holdings.admits(&writer.holder, growth, writer.capacity) {
            let holder = writer.holder.to_string();
            let held_bytes = self.holdings.of(&writer.holder);
            return Err(RegistryError::Full { holder, used_bytes: self.holdings.total(), held_bytes });
        }

        // Any new batch hides the loss from later writers, so even a change that needs no id has to skip.
        if let Some(Range { start, end }) = self.pending_skip(writer) {
            records.insert(0, Record::Skipped { start, end });
        }
        Ok(Change { records, result })
    }

    /// Returns the id for a new schema.
    pub(super) fn next_id(&self, writer: &Writer) -> Result<SchemaId, RegistryError> {
        let id = self.pending_skip(writer).map_or(SchemaId(self.highest_id.saturating_add(1)), |skipped| skipped.end);
        if id > SchemaId::MAX {
            return Err(RegistryError::NotPermitted("The registry has run out of schema ids".to_owned()));
        }
        Ok(id)
    }

    /// Returns whether a record that has been lost may have used an id.
    pub(super) fn is_skipped(&self, writer: &Writer, id: SchemaId) -> bool {
        self.skipped.range(..=id).next_back().is_some_and(|(_, end)| id < *end)
            || self.pending_skip(writer).is_some_and(|skipped| skipped.contains(&id))
    }

    /// Returns the ids that have to be skipped because of a loss (rule R3).
    fn pending_skip(&self, writer: &Writer) -> Option<Range<SchemaId>> {
        if !(self.has_lost_records || writer.follows_loss) || Mutation::SchemaLossIgnored.is_active() {
            return None;
        }

        let start = self.highest_id.saturating_add(1);
        let random_count = writer.random % (SchemaId::MAX.0.saturating_sub(start) / RANDOM_SKIP_DIVISOR + 1);
        Some(SchemaId(start)..SchemaId(start.saturating_add(SKIPPED_ID_COUNT + random_count)))
    }

    fn replaced_bytes(&self, record: &Record) -> u64 {
        let bytes = match record {
            Record::Schema { id, .. } => self.schemas.get(id).map(|entry| entry.bytes),
            Record::Version { subject, version, .. } => {
                self.versions.get(&(subject.clone(), *version)).map(|entry| entry.bytes)
            }
            Record::Settings { subject, .. } => self.settings.get(subject).map(|entry| entry.bytes),
            Record::Skipped { .. } | Record::Loss {} => None,
        };
        bytes.unwrap_or(0)
    }

    fn has_live_versions(&self, subject: Option<&str>) -> bool {
        match subject {
            Some(subject) => self.versions(subject, Deleted::Hidden).next().is_some(),
            None => self.versions_below("", Deleted::Hidden).next().is_some(),
        }
    }
}
