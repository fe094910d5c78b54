//! `ouzel group settings` and `ouzel group alter`: show and change the settings of one group. Runs on the CLI's main
//! thread.

use anyhow::Result;
use ouzel_client::{Admin, GroupSetting};
use serde_json::{Map, json};

use super::args::GroupAlterArgs;
use crate::commands::topic::config_change;
use crate::output::{print_json, print_line, print_note, table};

pub(super) async fn show(admin: &Admin, group: &str, json: bool) -> Result<()> {
    print(group, admin.group_settings(group).await?, json)
}

/// Makes the changes, and prints the changed settings.
pub(super) async fn alter(admin: &Admin, args: GroupAlterArgs, json: bool) -> Result<()> {
    let changes: Vec<_> = args.configs.into_iter().map(config_change).collect();
    admin.alter_group(&args.group, &changes).await?;

    let mut settings = admin.group_settings(&args.group).await?;
    settings.retain(|setting| changes.iter().any(|(key, _)| *key == setting.key));
    print(&args.group, settings, json)
}

fn print(group: &str, settings: Vec<GroupSetting>, json: bool) -> Result<()> {
    if json {
        let entries = settings.into_iter().map(|GroupSetting { key, value, is_default, warning }| {
            (key, json!({ "value": value, "default": is_default, "warning": warning }))
        });
        return print_json(&json!({ "group": group, "settings": Map::from_iter(entries) }));
    }

    for warning in settings.iter().filter_map(|setting| setting.warning.as_ref()) {
        print_note(&format!("warning: {warning}"));
    }
    let source = |is_default| if is_default { "default" } else { "group" }.to_owned();
    let rows = settings.into_iter().map(|setting| vec![setting.key, setting.value, source(setting.is_default)]);
    print_line(&table(&["key", "value", "from"], &[], rows))
}
