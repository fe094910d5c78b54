//! Decides deletions. A soft deletion hides a version but keeps its id working, and must precede a permanent one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::record::Status;
use super::{Change, Deleted, Meaning, Record, Registered, RegistryError, Settings, State, VersionSelector, Writer};
use crate::{Mode, SchemaId, Version};

impl State {
    /// Deletes all versions of a subject, and returns their numbers. A permanent deletion also resets its compatibility
    /// level and normalization.
    pub fn delete_subject(
        &self,
        writer: &Writer,
        subject: &str,
        is_permanent: bool,
    ) -> Result<Change<Vec<Version>>, RegistryError> {
        self.version(subject, VersionSelector::Latest, Deleted::Included)?;
        let (deleted, live): (Vec<_>, Vec<_>) =
            self.versions(subject, Deleted::Included).partition(|one| one.is_deleted);
        let doomed = match (is_permanent, live.is_empty()) {
            (false, false) => live,
            (false, true) => return Err(RegistryError::SubjectSoftDeleted(subject.to_owned())),
            (true, false) => return Err(RegistryError::SubjectNotSoftDeleted(subject.to_owned())),
            (true, true) => deleted,
        };

        let mut records = self.deletion_records(subject, &doomed, is_permanent)?;
        if is_permanent && let Some((subject, entry)) = self.settings.get_key_value(subject) {
            let settings = Settings { mode: entry.value.mode, ..Settings::default() };
            records.push(Record::Settings {
                subject: Arc::clone(subject),
                settings,
                holder: entry.holder.as_str().to_owned(),
            });
        }
        self.change(writer, records, doomed.iter().map(|one| one.version).collect())
    }

    /// Deletes one version, and returns its number.
    pub fn delete_version(
        &self,
        writer: &Writer,
        subject: &str,
        version: Version,
        is_permanent: bool,
    ) -> Result<Change<Version>, RegistryError> {
        let doomed = self.version(subject, VersionSelector::Number(version), Deleted::Included)?;
        match (is_permanent, doomed.is_deleted) {
            (false, true) => Err(RegistryError::VersionSoftDeleted(subject.to_owned(), version)),
            (true, false) => Err(RegistryError::VersionNotSoftDeleted(subject.to_owned(), version)),
            _ => self.change(writer, self.deletion_records(subject, &[doomed], is_permanent)?, version),
        }
    }

    /// Returns the records that delete versions of one subject, unless a version that remains refers to one of them.
    fn deletion_records(
        &self,
        subject: &str,
        doomed: &[Registered],
        is_permanent: bool,
    ) -> Result<Vec<Record>, RegistryError> {
        if let Some(mode @ Mode::ReadOnly) = self.inherited_settings(Some(subject)).mode {
            let consequence = "nothing can be deleted";
            return Err(RegistryError::WrongMode { subject: subject.to_owned(), mode, consequence });
        }

        // The id of a soft-deleted version still resolves, so its references must outlive it.
        let (status, deleted) =
            if is_permanent { (Status::Purged, Deleted::Included) } else { (Status::SoftDeleted, Deleted::Hidden) };
        let numbers = BTreeSet::from_iter(doomed.iter().map(|one| one.version));
        let remaining_usage = |id: SchemaId| {
            self.usages(id, deleted).find(|usage| *usage.subject != *subject || !numbers.contains(&usage.version))
        };

        // One schema may refer to hundreds of these versions and have thousands of usages, so it is only checked once.
        let mut checked = BTreeSet::new();
        let mut records = Vec::new();
        for Registered { subject, version, id, .. } in doomed.iter().cloned() {
            let mut unchecked = self.referrers(&subject, version).filter(|referrer| checked.insert(*referrer));
            if let Some(referrer) = unchecked.find_map(remaining_usage) {
                let by = format!("version {} of subject '{}'", referrer.version, referrer.subject);
                return Err(RegistryError::Referenced { subject: subject.to_string(), version, by });
            }
            let holder = self.versions[&(Arc::clone(&subject), version)].holder.as_str().to_owned();
            records.push(Record::Version { subject, version, id, status, holder });
        }

        if is_permanent {
            let ids = BTreeSet::from_iter(doomed.iter().map(|one| one.id));
            records.extend(ids.into_iter().filter(|id| remaining_usage(*id).is_none()).map(|id| self.retirement(id)));
        }
        Ok(records)
    }

    /// Returns the record that drops a schema's text, but remembers what its id meant.
    fn retirement(&self, id: SchemaId) -> Record {
        let entry = &self.schemas[&id];
        let Meaning { fingerprint, spelling, is_imported, .. } = entry.value;
        Record::Schema {
            id,
            fingerprint,
            spelling,
            is_imported,
            schema: None,
            holder: entry.holder.as_str().to_owned(),
        }
    }
}
