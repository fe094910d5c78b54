//! Copies the source's schemas for `--schemas`, and turns whatever goes wrong into problems of the mirrors.

use std::time::Duration;

use anyhow::Result;
use ouzel_protocol::native::{MirrorProblem, MirrorProblemKind};
use ouzel_protocol::units::counted;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use super::args::SourceRegistryArgs;
use crate::connect::BrokerArgs;
use crate::printable::printable;
use crate::registry::{Copier, CopyOptions, CopyReport, Registry};
use crate::shell::shell_word;

/// The pause before we check a new problem again.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// The copy from the source's schema registry to ours.
pub(super) struct Schemas {
    source: &'static Registry,
    broker: BrokerArgs,
    state: Mutex<State>,
}

/// What one copy leaves for the next.
#[derive(Default)]
struct State {
    /// Set once we have found our registry. It remembers the versions that are equal, and a mode that it has yet to
    /// restore.
    copier: Option<Copier<'static>>,
    problems: Vec<String>,
}

impl Schemas {
    /// Checks the URL and its login, but does not connect yet. Returns `None` if no schemas are to be copied.
    pub(super) fn new(args: &SourceRegistryArgs, broker: &BrokerArgs) -> Result<Option<Schemas>> {
        let Some(url) = &args.url else { return Ok(None) };
        // The copier borrows both registries, and is needed until the process ends.
        let source = Box::leak(Box::new(Registry::at_url("--schemas", url, args.ca_file.as_deref())?));
        Ok(Some(Schemas { source, broker: broker.clone(), state: Mutex::default() }))
    }

    /// Copies the schemas that are missing here, and returns at most two problems.
    pub(super) async fn copy(&self) -> Vec<MirrorProblem> {
        let mut state = self.state.lock().await;
        let mut outcome = self.attempt(&mut state).await;
        // Another copier switches subjects into IMPORT mode and back, which looks like a problem for a moment.
        if outcome.as_ref().is_ok_and(|problems| !problems.is_empty() && *problems != state.problems) {
            sleep(RECHECK_PAUSE).await;
            outcome = self.attempt(&mut state).await;
        }

        state.problems = outcome.unwrap_or_else(|error| vec![format!("cannot copy the schemas: {error:#}")]);
        let texts = state.problems.iter().map(|text| printable(text));
        texts.map(|text| MirrorProblem { kind: MirrorProblemKind::Schema, partition: None, text }).collect()
    }

    async fn attempt(&self, state: &mut State) -> Result<Vec<String>> {
        let copier = match &mut state.copier {
            Some(copier) => copier,
            unset @ None => {
                let target = Box::leak(Box::new(Registry::for_records(None, None, &self.broker).await?));
                unset.insert(Copier::new(self.source, target, CopyOptions::default()))
            }
        };
        let (_running, stop) = watch::channel(false);
        Ok(summarize(&copier.copy(&stop, &mut drop::<String>).await?))
    }
}

fn summarize(report: &CopyReport) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(first) = report.problems.first() {
        problems.push(format!(
            "`ouzel schema copy --from URL` has {}, such as {first}",
            counted(report.problems.len(), "problem")
        ));
    }
    // Somebody may have chosen this mode on purpose, so we cannot simply reset it.
    if let Some(first) = report.importing_subjects.first() {
        problems.push(format!(
            "applications cannot register schemas under {} in IMPORT mode, which a killed copier can leave behind; \
             start with `ouzel schema config {} --reset-mode`",
            counted(report.importing_subjects.len(), "subject"),
            shell_word(first)
        ));
    }
    problems
}
