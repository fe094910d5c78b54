//! Copies all schemas from one registry to another, with their ids, versions and compatibility settings. It first
//! compares the two, and then makes only the changes that are missing, so it can be repeated at any time.
//!
//! A registry only accepts ids in IMPORT mode, in which applications cannot register anything. So we switch one subject
//! at a time and restore its mode afterwards, which also means that even `kill -9` leaves only one subject behind. The
//! next run warns about that subject but leaves its mode alone, because somebody may have set it on purpose.

mod plan;
mod report;

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use ouzel_protocol::units::counted;
use ouzel_schemas::Mode;
use ouzel_schemas::api::SchemaRequest;
use tokio::sync::watch;

pub(crate) use self::plan::CopyOptions;
use self::plan::{Plan, SettingsChange, VersionKey};
pub(crate) use self::report::CopyReport;
use self::report::NotCopied;
use super::client::Registry;
use super::import_mode::ImportMode;

/// The error of a copy that was told to stop, and has restored the target's mode.
#[derive(Debug, thiserror::Error)]
#[error("the copy was interrupted; run it again to copy the rest")]
pub(crate) struct Interrupted;

/// The state that lasts from one copy to the next.
pub(crate) struct Copier<'a> {
    source: &'a Registry,
    target: &'a Registry,
    options: CopyOptions,
    /// The versions that are known to be the same on both sides, which the next copy need not compare again.
    equal: BTreeSet<VersionKey>,
    import_mode: ImportMode<'a>,
}

impl<'a> Copier<'a> {
    pub(crate) fn new(source: &'a Registry, target: &'a Registry, options: CopyOptions) -> Self {
        Copier {
            source,
            target,
            options,
            equal: BTreeSet::new(),
            import_mode: ImportMode::new(target, Mode::default()),
        }
    }

    /// Copies everything that the target is missing. The report lists what could not be copied, whereas an error means
    /// that a registry cannot be used.
    ///
    /// Dropping this future may leave a subject in IMPORT mode, so set `stop` and wait for [`Interrupted`] instead.
    pub(crate) async fn copy(
        &mut self,
        stop: &watch::Receiver<bool>,
        progress: &mut impl FnMut(String),
    ) -> Result<CopyReport> {
        // The previous copy may have lost its connection before it could do this.
        self.import_mode.restore().await?;

        let mut stopping = stop.clone();
        let plan = tokio::select! {
            plan = plan::compare(self.source, self.target, self.options, &self.equal, progress) => plan?,
            true = async { stopping.wait_for(|is_stopped| *is_stopped).await.is_ok() } => bail!(Interrupted),
        };

        let applied = self.apply(plan, stop, progress).await;
        match (applied, self.import_mode.restore().await) {
            (applied, Ok(())) => applied,
            (Ok(_), Err(error)) => Err(error),
            (Err(first), Err(error)) => Err(error.context(format!("{first:#}"))),
        }
    }

    /// Makes the changes. It only stops between requests, so that none can arrive after the mode has been restored.
    async fn apply(
        &mut self,
        plan: Plan,
        stop: &watch::Receiver<bool>,
        progress: &mut impl FnMut(String),
    ) -> Result<CopyReport> {
        let Plan { imports, deletions, settings, equal, default_mode, mut report } = plan;
        self.equal = equal;
        self.import_mode.default_mode = default_mode;
        let [copied, deleted, changed] =
            if self.options.dry_run { ["checked"; 3] } else { ["copied", "deleted", "changed"] };

        for (key, schema) in &imports {
            check_running(stop)?;
            progress(format!("{copied} {} of {}", report.copied, counted(imports.len(), "version")));
            let outcome = self.import(key, schema).await;
            let is_done = report.note(outcome, Some(&key.subject), Some(key.version))?;
            report.copied += usize::from(is_done);
        }

        // If its import has failed, the target's version is either missing or somebody else's.
        for key in &deletions {
            if self.equal.contains(key) {
                check_running(stop)?;
                progress(format!("{deleted} {} of {}", report.deleted, counted(deletions.len(), "version")));
                let outcome = self.delete(key).await;
                let is_done = report.note(outcome, Some(&key.subject), Some(key.version))?;
                report.deleted += usize::from(is_done);
            }
        }

        for change in &settings {
            check_running(stop)?;
            progress(format!("{changed} {} of {}", report.settings, counted(settings.len(), "setting")));
            let outcome = self.configure(change).await;
            let is_done = report.note(outcome, change.subject.as_deref(), None)?;
            report.settings += usize::from(is_done);
        }
        Ok(report)
    }

    async fn import(&mut self, key: &VersionKey, schema: &SchemaRequest) -> Result<()> {
        // The target may have another schema in that place, which would change the meaning of this one.
        if let Some(needed) = schema.references.iter().map(VersionKey::of).find(|needed| !self.equal.contains(needed)) {
            let VersionKey { subject, version } = needed;
            bail!(NotCopied(format!("it refers to version {version} of subject {subject:.255}, which was not copied")));
        }

        if !self.options.dry_run {
            self.import_mode.enter(&key.subject, &[Mode::Import]).await?;
            let id = self.target.import(&key.subject, schema, self.options.force).await?;
            ensure!(
                i32::try_from(id.0).ok() == schema.id,
                "the target does not keep the ids of imported schemas: it gave version {} of subject {} the id {id}",
                key.version,
                key.subject
            );
        }
        self.equal.insert(key.clone());
        Ok(())
    }

    async fn delete(&mut self, key: &VersionKey) -> Result<()> {
        if self.options.dry_run {
            return Ok(());
        }
        self.import_mode.enter(&key.subject, &[Mode::Import, Mode::ReadWrite]).await?;
        self.target.delete(&key.subject, Some(key.version), false).await
    }

    async fn configure(&mut self, change: &SettingsChange) -> Result<()> {
        if self.options.dry_run {
            return Ok(());
        }
        let subject = change.subject.as_deref();
        if let Some(subject) = subject {
            self.import_mode.enter(subject, &[Mode::Import, Mode::ReadWrite]).await?;
        }
        if change.needs_reset {
            self.target.reset_settings(subject).await?;
        }
        self.target.set_settings(subject, change.settings).await
    }
}

fn check_running(stop: &watch::Receiver<bool>) -> Result<(), Interrupted> {
    if *stop.borrow() { Err(Interrupted) } else { Ok(()) }
}
