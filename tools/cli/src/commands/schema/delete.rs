//! `ouzel schema delete`.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::args::{DeleteArgs, RegistryArgs};
use crate::output::{print_json, print_line};
use crate::printable::printable;
use crate::registry::{Registry, VersionState, existing_history, existing_version};

/// Deletes a subject or a version. A registry only deletes something permanently once it is soft-deleted, so
/// `--permanent` takes both steps.
pub(super) async fn run(selected: &RegistryArgs, args: &DeleteArgs, json: bool) -> Result<()> {
    let subject = &args.subject;
    let mut registry = selected.open().await?;
    let mut history = existing_history(&registry, subject).await?;
    let mut version = None;
    let mut what = format!("subject {subject}");
    if let Some(choice) = args.version {
        let found = existing_version(&registry, subject, choice).await?;
        let number = found.version.with_context(|| format!("the registry did not send the version of {subject}"))?;
        history.retain(|known, _| *known == number);
        version = Some(number);
        what = format!("version {number} of {what}");
    }
    let is_live = history.values().any(|state| *state == VersionState::Live);
    ensure!(is_live || args.permanent, "{what} is already soft-deleted; add --permanent to delete it for good");

    let question = if args.permanent {
        format!("Records that use it may become unreadable. Permanently delete {what}?")
    } else {
        format!("Delete {what}?")
    };
    match registry.url().map(|url| args.confirm.prompt_for_registry(&url.name, json)) {
        Some(prompt) => prompt.confirm(&question)?,
        None => registry = Registry::at_admin_port(args.confirm.confirmed_http(&selected.port, &question, json).await?),
    }

    if is_live {
        registry.delete(subject, version, false).await.with_context(|| format!("cannot delete {what}"))?;
    }
    if args.permanent {
        let deleted = registry.delete(subject, version, true).await;
        deleted.with_context(|| format!("{what} is soft-deleted, but cannot be deleted permanently"))?;
    }

    if json {
        let versions = Vec::from_iter(history.into_keys());
        return print_json(&json!({ "subject": subject, "versions": versions, "permanent": args.permanent }));
    }
    let done = if args.permanent { "permanently deleted" } else { "soft-deleted" };
    print_line(&printable(&format!("{done} {what}")))
}
