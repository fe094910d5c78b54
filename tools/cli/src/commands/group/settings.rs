//! `ouzel group settings` and `ouzel group alter`: show and change the settings of one group. Runs on the CLI's main
//! thread.

use std::time::Duration;

use anyhow::Result;
use ouzel_admin::durations::with_unit;
use ouzel_client::{Admin, GroupSetting};
use serde_json::{Map, json};
use tokio::time::timeout;

use super::args::GroupAlterArgs;
use crate::commands::topic::config_change;
use crate::output::{print_json, print_line, print_note, table};
use crate::shell::shell_word;

const START: &str = ouzel_broker_core::GroupSetting::START.name;
/// Longest wait for the facts of a warning. The command has succeeded by then.
const WARNING_WAIT: Duration = Duration::from_secs(2);

pub(super) async fn show(admin: &Admin, group: &str, json: bool) -> Result<()> {
    print(group, admin.group_settings(group).await?, json)
}

/// Makes the changes, and prints the changed settings.
pub(super) async fn alter(admin: &Admin, args: GroupAlterArgs, json: bool) -> Result<()> {
    let changes: Vec<_> = args.configs.into_iter().map(config_change).collect();
    admin.alter_group(&args.group, &changes).await?;

    let mut settings = admin.group_settings(&args.group).await?;
    settings.retain(|setting| changes.iter().any(|(key, _)| *key == setting.key));
    if let Some(start) = settings.iter_mut().find(|setting| setting.key == START)
        && has_started(admin, &args.group).await
    {
        start.warning = Some(format!(
            "{START} applies only to topics that are new to the group; for topics that it already reads, stop the \
             workers and use `ouzel group reset-offsets`"
        ));
    }
    print(&args.group, settings, json)
}

/// Returns a warning if the next worker of a deleted group would repeat finished jobs.
pub(super) async fn warning_after_deletion(admin: &Admin, group: &str) -> Option<String> {
    let settings = timeout(WARNING_WAIT, admin.group_settings(group)).await.ok()?.ok()?;
    let start = settings.into_iter().find(|setting| setting.key == START && setting.value != "latest")?.value;
    Some(format!(
        "the group keeps {START}={start}, so its next worker will repeat finished jobs; to prevent that, run `ouzel \
         group alter {} -c {START}=`",
        shell_word(group)
    ))
}

async fn has_started(admin: &Admin, group: &str) -> bool {
    matches!(timeout(WARNING_WAIT, admin.queue_positions(group)).await, Ok(Ok(positions)) if !positions.is_empty())
}

fn print(group: &str, settings: Vec<GroupSetting>, json: bool) -> Result<()> {
    if json {
        let entries = settings.into_iter().map(|setting| {
            let source = source(&setting);
            let GroupSetting { key, value, is_default, warning, .. } = setting;
            (key, json!({ "value": value, "default": is_default, "source": source, "warning": warning }))
        });
        return print_json(&json!({ "group": group, "settings": Map::from_iter(entries) }));
    }

    for warning in settings.iter().filter_map(|setting| setting.warning.as_ref()) {
        print_note(&format!("warning: {warning}"));
    }
    let rows = settings
        .iter()
        .map(|setting| vec![setting.key.clone(), with_unit(&setting.key, &setting.value), source(setting).to_owned()]);
    print_line(&table(&["key", "value", "from"], &[], rows))
}

fn source(setting: &GroupSetting) -> &'static str {
    match setting {
        GroupSetting { is_from_cluster: true, .. } => "cluster",
        GroupSetting { is_default: true, .. } => "default",
        _ => "group",
    }
}
