//! The registry's state machine. Every node builds the same [`State`] from the records of one compacted log.
//!
//! A request that changes something is decided against that state, which returns a [`Change`] with the records to
//! append. The caller appends them only if the log still ends where it has read to, so a decision can never rest on
//! an outdated state (rule R2). The state itself only changes when those records are read back.

mod change;
mod deletion;
mod error;
mod queries;
mod record;
mod registration;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ouzel_protocol::holders::{Holder, Holdings};

use crate::{SchemaId, Version};
pub use change::{Change, Writer};
pub use error::RegistryError;
pub use queries::{Deleted, Registered, VersionSelector, check_subject};
use record::{Fingerprint, Status};
pub use record::{Record, Schema, Settings};
pub use registration::{Candidate, Comparison, Outcome, Placement, Submission};

/// The largest text of a schema.
pub const SCHEMA_BYTES_MAX: usize = 1024 * 1024;
/// The longest name of a subject, which is enough for the longest topic name and `-value`.
pub const SUBJECT_BYTES_MAX: usize = 255;
/// The most versions of one subject, including soft-deleted ones.
pub const VERSION_COUNT_MAX: usize = 10_000;
/// The ids that we leave out after imported or lost ones, because more may have been issued than we know of (rule R3).
const SKIPPED_ID_COUNT: u32 = 100_000;
/// The subject under which the settings of the whole registry are stored.
const GLOBAL: &str = "";

/// All schemas, subjects and settings.
///
/// Each record replaces the entry with the same key, and a deletion only shrinks its entry. So the state does not
/// depend on which records compaction has removed, and its size also bounds the size of the compacted log.
#[derive(Debug, Default)]
pub struct State {
    schemas: BTreeMap<SchemaId, SchemaEntry>,
    versions: BTreeMap<(Arc<str>, Version), VersionEntry>,
    settings: BTreeMap<Arc<str>, Charged<Settings>>,
    /// The start and the end of each range of ids that may have been issued by records that were lost.
    skipped: BTreeMap<SchemaId, SchemaId>,
    /// The highest id that has been issued, skipped or kept free for imports.
    highest_id: u32,
    /// Set if records were lost, and no ids have been skipped since.
    has_lost_records: bool,

    by_spelling: HashMap<Fingerprint, SchemaId>,
    /// The live and soft-deleted versions of each schema.
    usages: BTreeSet<(SchemaId, Arc<str>, Version)>,
    /// The schemas that refer to each version.
    referrers: BTreeSet<(Arc<str>, Version, SchemaId)>,
    holdings: Holdings,
}

/// An entry with the memory that is charged for it.
#[derive(Debug)]
struct Charged<T> {
    value: T,
    holder: Holder,
    bytes: u64,
}

type SchemaEntry = Charged<Meaning>;
type VersionEntry = Charged<(SchemaId, Status)>;

/// What an id means, or once meant.
#[derive(Debug)]
struct Meaning {
    fingerprint: Fingerprint,
    spelling: Fingerprint,
    is_imported: bool,
    /// `None` once all of its versions have been deleted permanently.
    schema: Option<Arc<Schema>>,
}

impl State {
    /// Applies the next record of the log. Records may refer to entries that only come later in a compacted log.
    pub fn apply(&mut self, record: Record) {
        let bytes = record.memory_bytes();
        match record {
            Record::Schema { id, fingerprint, spelling, is_imported, schema, holder } => {
                let entry = self.charge(Meaning { fingerprint, spelling, is_imported, schema }, &holder, bytes);
                self.apply_schema(id, entry);
            }
            Record::Version { subject, version, id, status, holder } => {
                let entry = self.charge((id, status), &holder, bytes);
                if let Some(old) = self.versions.insert((Arc::clone(&subject), version), entry) {
                    self.usages.remove(&(old.value.0, Arc::clone(&subject), version));
                    self.holdings.remove(&old.holder, old.bytes);
                }
                if status != Status::Purged {
                    self.usages.insert((id, subject, version));
                }
            }
            Record::Settings { subject, settings, holder } => {
                let entry = self.charge(settings, &holder, bytes);
                if let Some(old) = self.settings.insert(subject, entry) {
                    self.holdings.remove(&old.holder, old.bytes);
                }
            }
            Record::Skipped { start, end } => {
                self.skipped.insert(start, end);
                self.highest_id = self.highest_id.max(end.0.saturating_sub(1));
                self.has_lost_records = false;
            }
            Record::Loss {} => self.has_lost_records = true,
        }
    }

    /// Returns an estimate of the memory that the state takes, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.holdings.total()
    }

    fn apply_schema(&mut self, id: SchemaId, entry: SchemaEntry) {
        if let Some(old) = self.schemas.remove(&id) {
            for (subject, version) in old.value.schema.iter().flat_map(|schema| schema.referenced()) {
                self.referrers.remove(&(subject, version, id));
            }
            self.holdings.remove(&old.holder, old.bytes);
        }

        let Meaning { spelling, is_imported, schema, .. } = &entry.value;
        for (subject, version) in schema.iter().flat_map(|schema| schema.referenced()) {
            self.referrers.insert((subject, version, id));
        }
        // Another registry may have given one schema several ids. All nodes must prefer the same one.
        self.by_spelling.entry(*spelling).and_modify(|known| *known = id.min(*known)).or_insert(id);
        let kept_free = if *is_imported { SKIPPED_ID_COUNT } else { 0 };
        self.highest_id = self.highest_id.max(id.0.saturating_add(kept_free));
        self.schemas.insert(id, entry);
    }

    fn charge<T>(&mut self, value: T, holder: &str, bytes: u64) -> Charged<T> {
        let holder = Holder::named(holder);
        self.holdings.add(&holder, bytes);
        Charged { value, holder: self.holdings.shared(&holder), bytes }
    }
}
