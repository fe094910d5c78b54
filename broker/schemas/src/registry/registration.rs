//! Decides registrations. Parsing and comparing schemas is the worker's job, so a registration takes several steps:
//!
//! 1. [`Submission::new`] checks the request, and [`State::resolve`] pins its references to versions.
//! 2. The worker validates the schema, and [`State::candidate`] fingerprints the result.
//! 3. [`State::register`] either returns the records to append, or asks for comparisons and is then called again.

use std::collections::HashSet;
use std::sync::Arc;

use super::record::{Fingerprint, Status};
use super::{
    Change, Deleted, Meaning, Record, Registered, RegistryError, SCHEMA_BYTES_MAX, SKIPPED_ID_COUNT, SUBJECT_BYTES_MAX,
    Schema, State, VERSION_COUNT_MAX, VersionSelector, Writer, check_subject,
};
use crate::api::{SchemaRequest, is_blank};
use crate::{Compatibility, Forms, Mode, Reference, SchemaId, SchemaType, Sources, Version, compact_json};

/// The longest name of a reference, which may be a URL.
const REFERENCE_NAME_BYTES_MAX: usize = 2048;
/// The highest id that can be imported. It leaves room for the ids that we issue ourselves afterwards.
const IMPORTED_ID_MAX: SchemaId = SchemaId(SchemaId::MAX.0 - 100 * SKIPPED_ID_COUNT);

/// A schema as a client has sent it. Nobody has parsed its text yet.
#[derive(Clone, Debug)]
pub struct Submission {
    schema_type: SchemaType,
    text: String,
    /// The versions that it refers to.
    pub references: Vec<Reference>,
    /// The ids that those versions had when the references were resolved.
    referenced_ids: Vec<SchemaId>,
}

/// A valid schema that may be registered.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The schema as it would be stored.
    pub schema: Arc<Schema>,
    fingerprint: Fingerprint,
    spelling: Fingerprint,
    referenced_ids: Vec<SchemaId>,
}

/// The id and version that a request asks for, which usually means that it is an import.
#[derive(Clone, Copy, Debug, Default)]
pub struct Placement {
    /// The id that the schema must get.
    pub id: Option<SchemaId>,
    /// The version that it must get. Without one, it gets the next.
    pub version: Option<Version>,
    /// Allows an id that may have been in use before a restore.
    pub force: bool,
}

/// The result of [`State::register`].
#[derive(Debug)]
pub enum Outcome {
    /// The schema has this id.
    Id(SchemaId),
    /// The schema has to pass these comparisons first.
    Compare(Vec<Comparison>),
}

/// An earlier version that a new schema has to be compatible with.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The earlier version.
    pub old: Registered,
    /// The rule to apply.
    pub level: Compatibility,
}

impl Submission {
    /// Checks what can be checked without parsing the schema.
    pub fn new(request: SchemaRequest) -> Result<Self, RegistryError> {
        let SchemaRequest { schema, schema_type, references, metadata, rule_set, .. } = request;
        let invalid = |why: &str| RegistryError::InvalidSchema(why.to_owned());
        if !is_blank(&rule_set) || !is_blank(&metadata) {
            // Ignoring a rule could leave a field unencrypted.
            return Err(invalid("this registry does not support data contracts; remove the ruleSet and the metadata"));
        }
        let schema_type = match schema_type.as_deref() {
            None | Some("") => SchemaType::default(),
            Some(name) => name.parse().map_err(|_| invalid("schemaType must be AVRO, JSON or PROTOBUF"))?,
        };
        if schema.trim().is_empty() {
            return Err(invalid("the request has no schema"));
        }
        if schema.len() > SCHEMA_BYTES_MAX {
            return Err(too_large());
        }

        let is_legal = |one: &Reference| {
            (1..=REFERENCE_NAME_BYTES_MAX).contains(&one.name.len()) && one.subject.len() <= SUBJECT_BYTES_MAX
        };
        if references.len() > Sources::IMPORT_COUNT_MAX || !references.iter().all(is_legal) {
            return Err(invalid("it has too many references, or one whose name is empty or too long"));
        }
        Ok(Self { schema_type, text: schema, references, referenced_ids: Vec::new() })
    }
}

impl Placement {
    /// Takes the id and version from a request, in which 0 and -1 mean that there is none.
    #[must_use]
    pub fn new(request: &SchemaRequest, force: bool) -> Self {
        let positive = |number: Option<i32>| number.filter(|number| *number > 0).map(i32::cast_unsigned);
        Self { id: positive(request.id).map(SchemaId), version: positive(request.version).map(Version), force }
    }
}

impl State {
    /// Pins the references of a submission to the versions that they mean now.
    pub fn resolve(&self, submission: &mut Submission) -> Result<(), RegistryError> {
        submission.referenced_ids.clear();
        for reference in &mut submission.references {
            let referenced = self.referenced(reference)?;
            reference.version = referenced.version.0.cast_signed();
            submission.referenced_ids.push(referenced.id);
        }
        Ok(())
    }

    /// Returns the candidate for a resolved submission if its subject already has exactly this text. That is the usual
    /// request of a serializer, which then does not have to wait for the worker.
    #[must_use]
    pub fn known_candidate(&self, subject: &str, submission: &Submission) -> Option<Candidate> {
        let Submission { schema_type, text, references, referenced_ids } = submission;
        let compact = (*schema_type != SchemaType::Protobuf).then(|| compact_json(text));
        let text = compact.as_deref().unwrap_or(text);
        let known = self.versions(subject, Deleted::Included).rfind(|Registered { schema, .. }| {
            schema.schema_type == *schema_type
                && schema.references == *references
                && (*schema.text == *text || schema.source() == text)
        })?;

        let Meaning { fingerprint, spelling, .. } = self.schemas[&known.id].value;
        Some(Candidate { schema: known.schema, fingerprint, spelling, referenced_ids: referenced_ids.clone() })
    }

    /// Returns everything that the worker needs to validate a resolved submission.
    pub fn submitted_sources(&self, submission: &Submission) -> Result<Sources, RegistryError> {
        self.check_unchanged(&submission.references, &submission.referenced_ids)?;
        self.sources_of_text(submission.schema_type, &submission.text, &submission.references)
    }

    /// Returns the candidate for a resolved submission that the worker has accepted.
    pub fn candidate(&self, submission: &Submission, forms: Forms) -> Result<Candidate, RegistryError> {
        let Submission { schema_type, references, referenced_ids, .. } = submission;
        let Forms { text, descriptor, identity, spelling } = forms;
        if text.len().max(descriptor.as_ref().map_or(0, String::len)) > SCHEMA_BYTES_MAX {
            return Err(too_large());
        }

        self.check_unchanged(references, referenced_ids)?;
        let fingerprints = referenced_ids.iter().map(|id| self.schemas[id].value.fingerprint);
        let fingerprint = Fingerprint::new(*schema_type, &identity, references.iter().zip(fingerprints).collect());
        let schema = Schema {
            schema_type: *schema_type,
            text: text.into(),
            descriptor: descriptor.map(Into::into),
            references: references.clone(),
        };
        let spelling = fingerprint.with_spelling(&spelling);
        Ok(Candidate { schema: Arc::new(schema), fingerprint, spelling, referenced_ids: referenced_ids.clone() })
    }

    /// Returns the newest version of a subject that has a candidate's schema, preferring live ones.
    #[must_use]
    pub fn find(&self, subject: &str, candidate: &Candidate, deleted: Deleted) -> Option<Registered> {
        let equal = self.versions(subject, deleted).filter(|one| self.means(one.id, candidate));
        equal.max_by_key(|one| !one.is_deleted)
    }

    /// Returns the comparisons that a new version of a subject has to pass, the newest version first.
    #[must_use]
    pub fn comparisons(&self, subject: &str) -> Vec<Comparison> {
        let level = self.inherited_settings(Some(subject)).compatibility.unwrap_or_default();
        let count = match level {
            Compatibility::None => 0,
            _ if level.is_transitive() => VERSION_COUNT_MAX,
            _ => 1,
        };
        self.versions(subject, Deleted::Hidden).rev().take(count).map(|old| Comparison { old, level }).collect()
    }

    /// Registers a schema unless the subject has it already. `passed` lists the comparisons that it has passed so far.
    pub fn register(
        &self,
        writer: &Writer,
        subject: &str,
        candidate: &Candidate,
        placement: Placement,
        passed: &HashSet<(SchemaId, Compatibility)>,
    ) -> Result<Change<Outcome>, RegistryError> {
        check_subject(subject)?;
        self.check_unchanged(&candidate.schema.references, &candidate.referenced_ids)?;
        // This works in every mode, so that running producers don't notice a migration.
        if let Some(id) = self.existing_id(subject, candidate, placement) {
            return Ok(Change::none(Outcome::Id(id)));
        }

        let mode = self.inherited_settings(Some(subject)).mode.unwrap_or_default();
        let consequence = match (mode, placement.id) {
            (Mode::ReadWrite, None) => return self.register_new(writer, subject, candidate, placement, passed),
            (Mode::Import, Some(id)) => return self.import(writer, subject, candidate, id, placement),
            (Mode::ReadWrite, Some(_)) => {
                "the registry chooses the ids; set the mode to IMPORT to choose them yourself"
            }
            (Mode::Import, None) => "a new schema needs an id; set the mode to READWRITE once the import has finished",
            (Mode::ReadOnly, _) => "no schema can be registered",
        };
        Err(RegistryError::WrongMode { subject: subject.to_owned(), mode, consequence })
    }

    /// Returns the id if a request asks for nothing new. An import may also repeat a version that is soft-deleted.
    fn existing_id(&self, subject: &str, candidate: &Candidate, placement: Placement) -> Option<SchemaId> {
        let is_exact = placement.id.is_some() && placement.version.is_some();
        let existing =
            self.versions(subject, if is_exact { Deleted::Included } else { Deleted::Hidden }).rfind(|one| {
                self.means(one.id, candidate)
                    && placement.id.is_none_or(|id| id == one.id)
                    && (!is_exact || placement.version == Some(one.version))
            });
        existing.map(|one| one.id)
    }

    fn register_new(
        &self,
        writer: &Writer,
        subject: &str,
        candidate: &Candidate,
        placement: Placement,
        passed: &HashSet<(SchemaId, Compatibility)>,
    ) -> Result<Change<Outcome>, RegistryError> {
        for reference in &candidate.schema.references {
            if self.referenced(reference)?.is_deleted {
                let why = format!("reference '{}' points to a version that has been deleted", reference.name);
                return Err(RegistryError::InvalidSchema(why));
            }
        }
        let version = self.next_version(subject)?;
        if placement.version.is_some_and(|wanted| wanted != version) {
            return Err(RegistryError::InvalidSchema(format!("the next version of the subject is {version}")));
        }

        let mut comparisons = self.comparisons(subject);
        comparisons.retain(|comparison| !passed.contains(&(comparison.old.id, comparison.level)));
        if !comparisons.is_empty() {
            return Ok(Change::none(Outcome::Compare(comparisons)));
        }

        let id = match self.by_spelling.get(&candidate.spelling) {
            Some(id) => *id,
            // A subject's own mode must not let it take an id that the import is about to need.
            None if self.own_settings(None).mode == Some(Mode::Import) => {
                let why = "The registry issues no new ids while its global mode is IMPORT";
                return Err(RegistryError::NotPermitted(why.to_owned()));
            }
            None => self.next_id(writer)?,
        };
        self.add_version(writer, (subject, version), candidate, id, false)
    }

    fn import(
        &self,
        writer: &Writer,
        subject: &str,
        candidate: &Candidate,
        id: SchemaId,
        placement: Placement,
    ) -> Result<Change<Outcome>, RegistryError> {
        let conflict = match self.schemas.get(&id).map(|entry| &entry.value) {
            Some(meaning) if meaning.fingerprint == candidate.fingerprint => None,
            Some(meaning) if meaning.schema.is_some() => Some("it belongs to a different schema"),
            Some(_) => Some("it belonged to a different schema, which consumers may still have cached"),
            None if id > IMPORTED_ID_MAX => Some("it would leave too few ids for new schemas"),
            None if self.is_skipped(writer, id) && !placement.force => Some(
                "it may have belonged to a different schema before this cluster was restored or lost data; set \
                 force=true if you know that it did not",
            ),
            None => None,
        };
        if let Some(why) = conflict {
            return Err(RegistryError::NotPermitted(format!("Cannot import id {id}, because {why}")));
        }

        let version = placement.version.map_or_else(|| self.next_version(subject), Ok)?;
        if let Ok(taken) = self.version(subject, VersionSelector::Number(version), Deleted::Included) {
            return Err(RegistryError::NotPermitted(format!(
                "Cannot import version {version} of subject '{subject}', because that version is schema {}",
                taken.id
            )));
        }
        self.add_version(writer, (subject, version), candidate, id, true)
    }

    fn add_version(
        &self,
        writer: &Writer,
        (subject, version): (&str, Version),
        candidate: &Candidate,
        id: SchemaId,
        is_imported: bool,
    ) -> Result<Change<Outcome>, RegistryError> {
        if self.versions(subject, Deleted::Included).count() >= VERSION_COUNT_MAX {
            return Err(RegistryError::NotPermitted(format!(
                "Subject '{subject}' has {VERSION_COUNT_MAX} versions already; delete some of them permanently"
            )));
        }

        let holder = writer.holder.as_str().to_owned();
        let mut records = Vec::new();
        if self.schema(id).is_none() {
            // The state must not depend on whether compaction has removed the id's earlier record.
            let earlier = self.schemas.get(&id).map(|entry| &entry.value);
            let is_imported = earlier.map_or(is_imported, |earlier| earlier.is_imported);
            let spelling = earlier.map_or(candidate.spelling, |earlier| earlier.spelling);
            let (fingerprint, schema) = (candidate.fingerprint, Some(Arc::clone(&candidate.schema)));
            records.push(Record::Schema { id, fingerprint, spelling, is_imported, schema, holder: holder.clone() });
        }
        records.push(Record::Version { subject: subject.into(), version, id, status: Status::Live, holder });
        self.change(writer, records, Outcome::Id(id))
    }

    fn next_version(&self, subject: &str) -> Result<Version, RegistryError> {
        match self.versions(subject, Deleted::Included).next_back().map(|latest| latest.version) {
            None => Ok(Version(1)),
            Some(Version::MAX) => Err(RegistryError::NotPermitted(format!("Subject '{subject}' has no versions left"))),
            Some(Version(latest)) => Ok(Version(latest + 1)),
        }
    }

    fn means(&self, id: SchemaId, candidate: &Candidate) -> bool {
        self.schemas.get(&id).is_some_and(|entry| entry.value.fingerprint == candidate.fingerprint)
    }

    /// Fails if a referenced version has been deleted or replaced while the request was waiting.
    fn check_unchanged(&self, references: &[Reference], ids: &[SchemaId]) -> Result<(), RegistryError> {
        for (reference, id) in references.iter().zip(ids) {
            if self.referenced(reference)?.id != *id {
                let why = format!("reference '{}' was replaced during the request; try again", reference.name);
                return Err(RegistryError::InvalidSchema(why));
            }
        }
        Ok(())
    }
}

fn too_large() -> RegistryError {
    RegistryError::InvalidSchema(format!("it is larger than {} MiB", SCHEMA_BYTES_MAX >> 20))
}
