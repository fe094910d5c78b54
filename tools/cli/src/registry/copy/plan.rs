//! Compares two registries, and lists the changes that a copy has to make. It changes nothing itself. The source is not
//! trusted, so its names and numbers are checked, and the memory for its schemas is limited.
//!
//! A subject is *foreign* if the target has versions of it, but none of them is one of the source's. It probably
//! belongs to somebody else, so it gets neither versions nor settings. Otherwise, whoever can use that name in the
//! source could choose its latest schema, without a compatibility check.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use ouzel_protocol::units::counted;
use ouzel_schemas::api::{SchemaRequest, SchemaResponse, is_blank};
use ouzel_schemas::{Mode, Reason, Reference, SchemaId, Sources, Version, Worker, lookup};

use super::report::{CopyReport, NotCopied};
use crate::registry::client::{Registry, Settings, VersionChoice, VersionState, segment};
use crate::shell::shell_word;

/// The memory for the source's versions, and for the schemas that have yet to be imported.
const PLAN_BYTES_MAX: usize = 1 << 30;
/// An estimate of the memory for a version or a reference, without its texts.
const ENTRY_BYTES: usize = 256;
const DO_NOT_DELETE: &str = "do not delete the target's schema, because records may use it";
const HAS_RULES: &str = "it has a rule set or metadata, which cannot be copied; if no application relies on them, for \
                         example to encrypt fields, add --drop-rules";
const IS_FOREIGN: &str = "the target has a subject with this name, but none of its versions is one of the source's; if \
                          it is the same subject, run `ouzel schema copy` with --force";

/// The choices of the user.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CopyOptions {
    /// Only report what would be changed.
    pub(crate) dry_run: bool,
    /// Import ids that the target has skipped after a restore, and change subjects that have no version in common.
    pub(crate) force: bool,
    /// Copy schemas without their rule sets and metadata, instead of refusing them.
    pub(crate) drop_rules: bool,
}

/// The changes to the target, in the order in which they have to be made.
#[derive(Default)]
pub(super) struct Plan {
    /// Each schema comes after those that it refers to.
    pub(super) imports: Vec<(VersionKey, SchemaRequest)>,
    /// Each version comes before those that it refers to, because a registry protects referenced versions.
    pub(super) deletions: Vec<VersionKey>,
    pub(super) settings: Vec<SettingsChange>,
    /// The versions that are the same on both sides already.
    pub(super) equal: BTreeSet<VersionKey>,
    /// The target's global mode.
    pub(super) default_mode: Mode,
    pub(super) report: CopyReport,
}

/// One version of one subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionKey {
    pub(super) subject: String,
    pub(super) version: Version,
}

/// New settings for a subject, or for the whole registry.
pub(super) struct SettingsChange {
    pub(super) subject: Option<String>,
    pub(super) settings: Settings,
    /// Whether the target has a setting that it must lose.
    pub(super) needs_reset: bool,
}

struct Planner<'a> {
    source: &'a Registry,
    target: &'a Registry,
    options: CopyOptions,
    /// The versions that were equal at the end of the previous copy.
    known: &'a BTreeSet<VersionKey>,
    /// Set if the target has subjects that are foreign, or that the source does not have.
    is_target_shared: bool,
    /// The subjects whose settings are to be copied.
    configured: Vec<&'a str>,
    /// The source's global settings that each subject must get as its own.
    inherited: Settings,
    missing: BTreeMap<VersionKey, SchemaRequest>,
    /// The versions to delete. Only the references of their schemas are set.
    deleted: BTreeMap<VersionKey, SchemaRequest>,
    worker: Worker,
    bytes: usize,
    plan: Plan,
}

/// Returns the changes that give the target all schemas and settings of the source.
pub(super) async fn compare(
    source: &Registry,
    target: &Registry,
    options: CopyOptions,
    known: &BTreeSet<VersionKey>,
    progress: &mut impl FnMut(String),
) -> Result<Plan> {
    let subjects = source.subjects(true).await?;
    let is_target_shared = !target.subjects(false).await?.is_subset(&subjects);
    let default_mode = target.mode(None).await?.unwrap_or_default();
    let mut planner = Planner {
        source,
        target,
        options,
        known,
        is_target_shared,
        configured: Vec::new(),
        inherited: Settings::default(),
        missing: BTreeMap::new(),
        deleted: BTreeMap::new(),
        worker: Worker::default(),
        bytes: 0,
        plan: Plan { default_mode, ..Plan::default() },
    };

    for (index, subject) in subjects.iter().enumerate() {
        progress(format!("compared {index} of {}", counted(subjects.len(), "subject")));
        let outcome = planner.compare_subject(subject).await;
        planner.plan.report.note(outcome, Some(subject), None)?;
    }

    let outcome = planner.compare_global_settings().await;
    planner.plan.report.note(outcome, None, None)?;
    let configured = std::mem::take(&mut planner.configured);
    for (index, &subject) in configured.iter().enumerate() {
        progress(format!("compared the settings of {index} of {}", counted(configured.len(), "subject")));
        let outcome = planner.compare_settings(subject).await;
        planner.plan.report.note(outcome, Some(subject), None)?;
    }

    let Planner { missing, deleted, mut plan, .. } = planner;
    plan.imports = references_first(missing);
    plan.deletions = references_first(deleted).into_iter().rev().map(|(key, _)| key).collect();
    plan.report.subjects = subjects.len();
    plan.report.present = plan.equal.len();
    Ok(plan)
}

impl VersionKey {
    /// Returns the referenced version. A negative one becomes 0, which no subject has.
    pub(super) fn of(reference: &Reference) -> VersionKey {
        let version = Version(u32::try_from(reference.version).unwrap_or(0));
        VersionKey { subject: reference.subject.clone(), version }
    }
}

impl<'a> Planner<'a> {
    /// Plans to copy the global settings. If the target also has other subjects, their settings must not change, so
    /// the copied subjects get the source's global settings as their own instead.
    async fn compare_global_settings(&mut self) -> Result<()> {
        let (wanted, has_rules) = self.source.settings_and_rules(None).await?;
        let current = self.target.settings(None).await?;

        let mut settings = Settings::default();
        if wanted.compatibility != current.compatibility {
            settings.compatibility = wanted.compatibility;
        }
        let normalize = wanted.normalize.unwrap_or(false);
        if normalize != current.normalize.unwrap_or(false) {
            settings.normalize = Some(normalize);
        }

        if self.is_target_shared {
            self.inherited = settings;
        } else if settings != Settings::default() {
            self.plan.settings.push(SettingsChange { subject: None, settings, needs_reset: false });
        }
        self.check_rules(has_rules)
    }

    async fn compare_subject(&mut self, subject: &'a str) -> Result<()> {
        segment(subject).map_err(|error| NotCopied(error.to_string()))?;
        if subject.starts_with(":.") {
            bail!(NotCopied("it is in a context, whose ids are separate from those of other subjects".to_owned()));
        }
        let history = self.source.history(subject).await?;
        let target_history = self.target.history(subject).await?;
        self.charge(history.len() * (ENTRY_BYTES + subject.len()))?;

        let mut is_complete = true;
        let newest = history.keys().next_back().copied();
        // The versions that the target has come first, because they show whether the subject is foreign.
        let (present, absent): (Vec<_>, Vec<_>) =
            history.into_iter().partition(|(version, _)| target_history.contains_key(version));
        let mut is_foreign = !target_history.is_empty() && !self.options.force;
        for (version, state) in present.into_iter().chain(absent) {
            let key = VersionKey { subject: subject.to_owned(), version };
            let target_state = target_history.get(&version).copied();
            // The newest version is compared every time, which reveals a subject that was deleted and created again.
            if target_state == Some(state) && Some(version) != newest && self.known.contains(&key) {
                self.plan.equal.insert(key.clone());
            } else {
                let outcome = self.compare_version(key.clone(), state, target_state, is_foreign).await;
                is_complete &= self.plan.report.note(outcome, Some(subject), Some(version))?;
            }
            is_foreign &= !self.plan.equal.contains(&key);
        }
        self.is_target_shared |= is_foreign;

        if self.plan.default_mode != Mode::Import && self.target.mode(Some(subject)).await? == Some(Mode::Import) {
            self.plan.report.importing_subjects.push(subject.to_owned());
            self.plan.report.warnings.push(format!(
                "subject {subject} is in IMPORT mode on the target, so applications cannot register schemas under it; \
                 if a killed copy left it that way, run `ouzel schema config {} --reset-mode` there",
                shell_word(subject)
            ));
        }
        // A subject with a conflict may be somebody else's too, so it keeps its settings.
        if is_complete && !is_foreign {
            self.configured.push(subject);
        }
        Ok(())
    }

    async fn compare_settings(&mut self, subject: &str) -> Result<()> {
        let (own, has_rules) = self.source.settings_and_rules(Some(subject)).await?;
        let settings = Settings {
            compatibility: own.compatibility.or(self.inherited.compatibility),
            normalize: own.normalize.or(self.inherited.normalize),
        };
        let current = self.target.settings(Some(subject)).await?;

        if settings != current {
            let needs_reset = (current.compatibility.is_some() && settings.compatibility.is_none())
                || (current.normalize.is_some() && settings.normalize.is_none());
            self.plan.settings.push(SettingsChange { subject: Some(subject.to_owned()), settings, needs_reset });
        }
        self.check_rules(has_rules)
    }

    async fn compare_version(
        &mut self,
        key: VersionKey,
        state: VersionState,
        target_state: Option<VersionState>,
        is_foreign: bool,
    ) -> Result<()> {
        let (id, schema) = self.read_version(&key).await?;
        let existing = match target_state {
            Some(_) => self.target.version(&key.subject, VersionChoice::Number(key.version)).await?,
            None => None,
        };
        let other_id = existing.as_ref().and_then(|existing| existing.id).filter(|other| *other != id);

        let is_present = existing.is_some() && other_id.is_none();
        let with_same_id = if is_present { existing } else { self.target.schema(id).await? };
        if let Some(other) = &with_same_id
            && !self.is_same(id, &schema, other).await?
        {
            bail!(NotCopied(format!("id {id} means a different schema in the target; {DO_NOT_DELETE}")));
        }
        if let Some(other) = other_id {
            return self.version_conflict(&key, id, other, with_same_id.is_some());
        }

        if is_foreign && !is_present {
            return self.foreign_version(&key, id, with_same_id.is_some());
        }

        let needs_deletion = state == VersionState::Deleted && target_state != Some(VersionState::Deleted);
        if needs_deletion {
            self.charge(bytes_of(&schema.references))?;
            let references = schema.references.clone();
            self.deleted.insert(key.clone(), SchemaRequest { references, ..SchemaRequest::default() });
        }
        if is_present {
            self.plan.equal.insert(key);
            return Ok(());
        }

        self.charge(schema.schema.len() + bytes_of(&schema.references))?;
        let request = SchemaRequest {
            schema: schema.schema,
            schema_type: Some(schema.schema_type.to_string()),
            references: schema.references,
            id: Some(i32::try_from(id.0)?),
            version: Some(i32::try_from(key.version.0)?),
            ..SchemaRequest::default()
        };
        self.missing.insert(key, request);
        Ok(())
    }

    /// Reports a version number that the target has given to another schema. Records only need the id, so this is
    /// just a warning once the target has that.
    fn version_conflict(&mut self, key: &VersionKey, id: SchemaId, other: SchemaId, has_id: bool) -> Result<()> {
        let VersionKey { subject, version } = key;
        let conflict = format!("this version has id {id} in the source, but id {other} in the target");
        if !has_id {
            bail!(NotCopied(format!(
                "{conflict}; {DO_NOT_DELETE}; instead, save the source's schema with `ouzel schema get --id {id}`, and \
                 add it to the target with `ouzel schema register {} FILE --id {id}`",
                shell_word(subject)
            )));
        }
        self.plan.report.warnings.push(format!(
            "subject {subject} version {version}: {conflict}; the target has id {id} too, so records can be decoded"
        ));
        Ok(())
    }

    /// Reports a version that is not added to a foreign subject. This too is just a warning once the target has its id.
    fn foreign_version(&mut self, key: &VersionKey, id: SchemaId, has_id: bool) -> Result<()> {
        let VersionKey { subject, version } = key;
        if !has_id {
            bail!(NotCopied(IS_FOREIGN.to_owned()));
        }
        self.plan.report.warnings.push(format!(
            "subject {subject} version {version}: {IS_FOREIGN}; the target has id {id}, so records can be decoded"
        ));
        Ok(())
    }

    /// Reads a version from the source, and fails unless it can be imported as it is.
    async fn read_version(&self, key: &VersionKey) -> Result<(SchemaId, SchemaResponse)> {
        let Some(schema) = self.source.version(&key.subject, VersionChoice::Number(key.version)).await? else {
            bail!(NotCopied("the source lists this version, but does not return it".to_owned()));
        };
        // A registry takes 0 for a missing id or version, and would choose its own.
        let id = schema.id.unwrap_or(SchemaId(0));
        if !(SchemaId(1)..=SchemaId::MAX).contains(&id) || !(Version(1)..=Version::MAX).contains(&key.version) {
            bail!(NotCopied("it has no valid id or version number".to_owned()));
        }
        if schema.references.len() > Sources::IMPORT_COUNT_MAX {
            bail!(NotCopied(format!("it has more than {} references", Sources::IMPORT_COUNT_MAX)));
        }
        self.check_rules(!(is_blank(&schema.rule_set) && is_blank(&schema.metadata)))?;
        Ok((id, schema))
    }

    /// Returns whether an id means the same on both sides. Registries reformat schemas, so different texts are parsed.
    async fn is_same(&mut self, id: SchemaId, one: &SchemaResponse, other: &SchemaResponse) -> Result<bool> {
        let has_same_references = BTreeSet::from_iter(&one.references) == BTreeSet::from_iter(&other.references);
        if one.schema_type != other.schema_type || !has_same_references {
            return Ok(false);
        }
        if one.schema == other.schema {
            return Ok(true);
        }

        let unknown = |why: Reason| NotCopied(format!("cannot tell whether id {id} is the same in the target: {why}"));
        let in_source = identity(&mut self.worker, self.source, id).await.map_err(unknown)?;
        let in_target = identity(&mut self.worker, self.target, id).await.map_err(unknown)?;
        Ok(in_source == in_target)
    }

    fn check_rules(&self, has_rules: bool) -> Result<()> {
        if has_rules && !self.options.drop_rules {
            bail!(NotCopied(HAS_RULES.to_owned()));
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        ensure!(self.bytes <= PLAN_BYTES_MAX, "the source has more than {} GiB of schemas", PLAN_BYTES_MAX >> 30);
        Ok(())
    }
}

/// Returns a text that is equal for schemas with the same meaning.
async fn identity(worker: &mut Worker, registry: &Registry, id: SchemaId) -> Result<String, Reason> {
    let sources = lookup::sources(registry, id).await?;
    Ok(worker.prepare(sources, true).await?.identity)
}

fn bytes_of(references: &[Reference]) -> usize {
    references.iter().map(|reference| ENTRY_BYTES + reference.name.len() + reference.subject.len()).sum()
}

/// Sorts schemas so that each comes after those that it refers to, and after the earlier versions of its subject. The
/// members of a cycle come in any order, and then fail because their references have not been copied.
fn references_first(mut unsorted: BTreeMap<VersionKey, SchemaRequest>) -> Vec<(VersionKey, SchemaRequest)> {
    let mut sorted = Vec::new();
    while let Some(first) = unsorted.pop_first() {
        let mut waiting = vec![first];
        while let Some((_, schema)) = waiting.last() {
            let needed = schema.references.iter().map(VersionKey::of).find_map(|last| {
                let first = VersionKey { version: Version(0), ..last.clone() };
                unsorted.range(first..=last).next().map(|(key, _)| key.clone())
            });
            match needed {
                Some(key) => waiting.extend(unsorted.remove_entry(&key)),
                None => sorted.extend(waiting.pop()),
            }
        }
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sorts versions that are written like `a1:b2,c1`, which is version 1 of subject `a` with two references.
    fn sorted(versions: &str) -> String {
        let reference = |text: &str| {
            let (subject, version) = text.split_at(1);
            Reference { name: text.to_owned(), subject: subject.to_owned(), version: version.parse().unwrap() }
        };
        let unsorted = versions.split(' ').map(|text| {
            let mut references: Vec<_> = text.split([':', ',']).map(reference).collect();
            let key = VersionKey::of(&references.remove(0));
            (key, SchemaRequest { references, ..SchemaRequest::default() })
        });
        let sorted = references_first(unsorted.collect());
        Vec::from_iter(sorted.iter().map(|(key, _)| format!("{}{}", key.subject, key.version))).join(" ")
    }

    #[test]
    fn references_and_earlier_versions_come_first_and_a_cycle_ends() {
        for (versions, expected) in [
            ("a1:b2,c1 a2 b1 b2:c1 b3 c1", "b1 c1 b2 a1 a2 b3"),
            ("a1 a2:b1 b1:a1", "a1 b1 a2"),
            ("a1:b1 b1:a1 c1:c1 d1:x1,a-1", "b1 a1 c1 d1"),
        ] {
            assert_eq!(sorted(versions), expected);
        }
    }
}
