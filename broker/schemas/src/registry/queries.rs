//! Answers questions about the state.

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;

use super::record::Status;
use super::{GLOBAL, RegistryError, SUBJECT_BYTES_MAX, Schema, Settings, State, VersionEntry};
use crate::{Import, Reference, SchemaId, SchemaType, Sources, Version};

/// A version of a subject, with its schema.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct Registered {
    pub subject: Arc<str>,
    pub version: Version,
    pub id: SchemaId,
    pub is_deleted: bool,
    pub schema: Arc<Schema>,
}

/// Whether a query sees soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum Deleted {
    Hidden,
    Included,
}

/// A version as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum VersionSelector {
    Latest,
    Number(Version),
}

/// The imports of a schema that have been collected so far.
struct ImportWalk {
    sources: Sources,
    bytes: usize,
    names: HashSet<String>,
    /// The schemas whose own references have been visited.
    expanded: HashSet<SchemaId>,
}

/// Checks the name of a subject that is about to be stored.
pub fn check_subject(subject: &str) -> Result<(), RegistryError> {
    let why = if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX {
        "a name must be 1 to 255 bytes long"
    } else if subject.contains(char::is_control) {
        "a name must not contain control characters"
    } else if subject.starts_with(":.") {
        "this registry does not support contexts"
    } else if [".", ".."].contains(&subject) {
        "clients cannot put this name into a URL"
    } else {
        return Ok(());
    };
    Err(RegistryError::InvalidSubject(why))
}

impl State {
    /// Returns the schema with this id, unless all of its versions have been deleted permanently.
    #[must_use]
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<Schema>> {
        self.schemas.get(&id)?.value.schema.as_ref()
    }

    /// Returns the number of schemas, and the number of subjects that have live versions.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let schema_count = self.schemas.values().filter(|entry| entry.value.schema.is_some()).count();
        let live = self.versions.iter().filter(|(_, entry)| entry.value.1 == Status::Live);
        let mut previous = None;
        (schema_count, live.filter(|((subject, _), _)| previous.replace(subject) != Some(subject)).count())
    }

    /// Returns the versions of a subject, the oldest first.
    pub fn versions(&self, subject: &str, deleted: Deleted) -> impl DoubleEndedIterator<Item = Registered> + use<'_> {
        let subject = Arc::<str>::from(subject);
        let entries = self.versions.range((Arc::clone(&subject), Version(0))..=(subject, Version::MAX));
        entries.filter_map(move |(key, entry)| self.registered(key, entry, deleted))
    }

    /// Returns the versions of all subjects that start with `prefix`, ordered by subject and version.
    pub fn versions_below<'a>(&'a self, prefix: &'a str, deleted: Deleted) -> impl Iterator<Item = Registered> + 'a {
        let entries = self.versions.range((prefix.into(), Version(0))..);
        let entries = entries.take_while(move |((subject, _), _)| subject.starts_with(prefix));
        entries.filter_map(move |(key, entry)| self.registered(key, entry, deleted))
    }

    /// Returns one version of a subject.
    pub fn version(
        &self,
        subject: &str,
        selector: VersionSelector,
        deleted: Deleted,
    ) -> Result<Registered, RegistryError> {
        let latest = self.versions(subject, deleted).next_back();
        let latest = latest.ok_or_else(|| RegistryError::SubjectNotFound(subject.to_owned()))?;
        let VersionSelector::Number(version) = selector else { return Ok(latest) };

        let found = self.versions.get_key_value(&(latest.subject, version));
        found
            .and_then(|(key, entry)| self.registered(key, entry, deleted))
            .ok_or(RegistryError::VersionNotFound(version))
    }

    /// Returns the versions in which a schema is registered, ordered by subject and version.
    pub fn usages(&self, id: SchemaId, deleted: Deleted) -> impl Iterator<Item = Registered> + '_ {
        self.usage_keys(id).filter_map(move |(subject, version)| {
            let (key, entry) = self.versions.get_key_value(&(Arc::clone(subject), version))?;
            self.registered(key, entry, deleted)
        })
    }

    /// Returns the schemas that refer directly to a version.
    pub fn referrers(&self, subject: &Arc<str>, version: Version) -> impl Iterator<Item = SchemaId> + use<'_> {
        let bound = |id| (Arc::clone(subject), version, id);
        self.referrers.range(RangeInclusive::new(bound(SchemaId(0)), bound(SchemaId::MAX))).map(|(.., id)| *id)
    }

    /// Returns whether any of the schemas is in a subject that a user `may_read`, or is needed by a schema that is. A
    /// consumer has to read the referenced schemas too, whatever their subjects are called.
    pub fn is_readable(&self, ids: impl IntoIterator<Item = SchemaId>, may_read: impl Fn(&str) -> bool) -> bool {
        let mut pending = Vec::from_iter(ids);
        let mut visited = BTreeSet::new();
        while let Some(id) = pending.pop() {
            if self.usage_keys(id).any(|(subject, _)| may_read(subject)) {
                return true;
            }
            let referrers = self.usage_keys(id).flat_map(|(subject, version)| self.referrers(subject, version));
            pending.extend(referrers.filter(|referrer| visited.insert(*referrer)));
        }
        false
    }

    /// Returns the settings that have been set for a subject, or for the whole registry if `subject` is `None`.
    #[must_use]
    pub fn own_settings(&self, subject: Option<&str>) -> Settings {
        self.settings.get(subject.unwrap_or(GLOBAL)).map(|entry| entry.value).unwrap_or_default()
    }

    /// Returns the settings of a subject, completed by those of the whole registry.
    #[must_use]
    pub fn inherited_settings(&self, subject: Option<&str>) -> Settings {
        let own = self.own_settings(subject);
        let global = self.own_settings(None);
        Settings {
            compatibility: own.compatibility.or(global.compatibility),
            mode: own.mode.or(global.mode),
            normalize: own.normalize.or(global.normalize),
        }
    }

    /// Returns everything that the worker needs to parse a schema.
    pub fn sources(&self, schema: &Schema) -> Result<Sources, RegistryError> {
        self.sources_of_text(schema.schema_type, schema.source(), &schema.references)
    }

    pub(super) fn sources_of_text(
        &self,
        schema_type: SchemaType,
        text: &str,
        references: &[Reference],
    ) -> Result<Sources, RegistryError> {
        let sources = Sources { schema_type, text: text.to_owned(), imports: Vec::new() };
        let mut walk = ImportWalk { sources, bytes: text.len(), names: HashSet::new(), expanded: HashSet::new() };
        self.add_imports(&mut walk, references)?;
        Ok(walk.sources)
    }

    /// Returns the version that a reference points to, even if it has been soft-deleted.
    pub(super) fn referenced(&self, reference: &Reference) -> Result<Registered, RegistryError> {
        let Reference { name, subject, version } = reference;
        let found = match u32::try_from(*version) {
            Ok(version) => self.version(subject, VersionSelector::Number(Version(version)), Deleted::Included).ok(),
            Err(_) if *version == -1 => self.versions(subject, Deleted::Hidden).next_back(),
            Err(_) => None,
        };
        found.ok_or_else(|| {
            RegistryError::InvalidSchema(format!(
                "reference '{name}' points to version {version} of subject '{subject}', which does not exist; register \
                 that schema first"
            ))
        })
    }

    /// Adds the referenced schemas, each after its own references. If two have the same name, the first one wins.
    fn add_imports(&self, walk: &mut ImportWalk, references: &[Reference]) -> Result<(), RegistryError> {
        for reference in references {
            if walk.names.contains(&reference.name) {
                continue;
            }

            let Registered { id, schema, .. } = self.referenced(reference)?;
            if schema.schema_type != walk.sources.schema_type {
                let why = format!("reference '{}' points to a schema of type {}", reference.name, schema.schema_type);
                return Err(RegistryError::InvalidSchema(why));
            }
            walk.names.insert(reference.name.clone());
            walk.bytes += reference.name.len() + schema.source().len();
            if walk.names.len() > Sources::IMPORT_COUNT_MAX {
                let why = format!("it has more than {} direct and indirect references", Sources::IMPORT_COUNT_MAX);
                return Err(RegistryError::InvalidSchema(why));
            }
            if walk.bytes > Sources::BYTES_MAX {
                let why = format!("it is larger than {} MiB together with its references", Sources::BYTES_MAX >> 20);
                return Err(RegistryError::InvalidSchema(why));
            }

            if walk.expanded.insert(id) {
                // Many schemas may repeat the same long names, and each of those takes time to compare.
                walk.bytes += schema.references.iter().map(|nested| nested.name.len()).sum::<usize>();
                self.add_imports(walk, &schema.references)?;
            }
            walk.sources.imports.push(Import { name: reference.name.clone(), text: schema.source().to_owned() });
        }
        Ok(())
    }

    fn usage_keys(&self, id: SchemaId) -> impl Iterator<Item = (&Arc<str>, Version)> {
        let usages = self.usages.range((id, Arc::default(), Version(0))..);
        usages.take_while(move |(used, ..)| *used == id).map(|(_, subject, version)| (subject, *version))
    }

    /// Returns a version unless it is hidden, or its schema has not been read yet.
    fn registered(&self, key: &(Arc<str>, Version), entry: &VersionEntry, deleted: Deleted) -> Option<Registered> {
        let (id, status) = entry.value;
        let is_deleted = match (status, deleted) {
            (Status::Live, _) => false,
            (Status::SoftDeleted, Deleted::Included) => true,
            _ => return None,
        };
        let schema = Arc::clone(self.schema(id)?);
        Some(Registered { subject: Arc::clone(&key.0), version: key.1, id, is_deleted, schema })
    }
}

impl FromStr for VersionSelector {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self, RegistryError> {
        match text.parse::<i32>() {
            Ok(number @ 1..) => Ok(Self::Number(Version(number.cast_unsigned()))),
            Ok(-1) => Ok(Self::Latest),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(RegistryError::InvalidVersion(text.to_owned())),
        }
    }
}
