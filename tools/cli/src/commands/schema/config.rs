//! `ouzel schema config`.

use anyhow::Result;
use ouzel_schemas::Mode;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::args::SettingsArgs;
use crate::output::{print_json, print_line, table, warn};
use crate::registry::{Registry, Settings, suggestion};

/// The value that applies, and whether it comes from the subject or from the registry.
#[derive(Serialize)]
struct EffectiveValue {
    value: Value,
    source: &'static str,
}

/// Makes the changes that the flags ask for, and prints the settings as they are afterwards.
pub(super) async fn run(registry: &Registry, args: &SettingsArgs, json: bool) -> Result<()> {
    let subject = args.subject.as_deref();
    // It is legal to configure a subject before its first schema, so a typo would otherwise go unnoticed.
    if let Some(subject) = subject
        && registry.history(subject).await?.is_empty()
    {
        let suggestion = suggestion(registry, subject).await.map(|text| format!("; {text}")).unwrap_or_default();
        warn(&format!("subject {subject} has no schemas yet{suggestion}"), json);
    }
    change(registry, args).await?;

    let global = registry.settings(None).await?;
    let global_mode = registry.mode(None).await?;
    let (own, own_mode) = match subject {
        Some(_) => (registry.settings(subject).await?, registry.mode(subject).await?),
        None => (Settings::default(), None),
    };
    let rows = [
        ("compatibility", effective(own.compatibility, global.compatibility)),
        ("normalize", effective(own.normalize, global.normalize)),
        ("mode", effective(own_mode, global_mode)),
    ];

    if json {
        return print_json(&Map::from_iter(rows.map(|(name, setting)| (name.to_owned(), json!(setting)))));
    }
    let rows = rows.map(|(name, EffectiveValue { value, source })| {
        vec![name.to_owned(), value.as_str().map_or_else(|| value.to_string(), str::to_owned), source.to_owned()]
    });
    print_line(&table(&["setting", "value", "source"], &[], rows))
}

/// Changes the settings. A read-only registry may refuse that, so we leave that mode first and enter it last.
async fn change(registry: &Registry, args: &SettingsArgs) -> Result<()> {
    let subject = args.subject.as_deref();
    if args.reset || args.reset_mode {
        registry.reset_mode(subject).await?;
    }
    if let Some(mode @ (Mode::ReadWrite | Mode::Import)) = args.mode {
        registry.set_mode(subject, mode, args.force).await?;
    }

    if args.reset {
        registry.reset_settings(subject).await?;
    }
    registry.set_settings(subject, Settings { compatibility: args.compatibility, normalize: args.normalize }).await?;

    if args.mode == Some(Mode::ReadOnly) {
        registry.set_mode(subject, Mode::ReadOnly, false).await?;
    }
    Ok(())
}

fn effective<T: Default + Serialize>(own: Option<T>, global: Option<T>) -> EffectiveValue {
    let source = if own.is_some() { "subject" } else { "registry" };
    EffectiveValue { value: json!(own.or(global).unwrap_or_default()), source }
}
