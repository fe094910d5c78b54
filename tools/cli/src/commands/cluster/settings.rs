//! `ouzel cluster config`: shows and changes the settings that all nodes share. Runs on the CLI's main thread.

use anyhow::Result;
use ouzel_admin::durations::with_unit;
use ouzel_admin::retention_check::Scope;
use ouzel_broker_core::TopicConfig;
use serde_json::{Map, Value, json};

use super::args::ClusterConfigArgs;
use crate::commands::topic::config_change;
use crate::connect::{block_on, connect};
use crate::output::{print_json, print_line, print_note, table};

/// Makes the changes and prints the changed settings. Without changes, prints all settings.
pub(crate) fn run(args: ClusterConfigArgs, json: bool) -> Result<()> {
    let changes: Vec<_> = args.changes.into_iter().map(with_cluster_key).map(config_change).collect();
    block_on(async {
        let admin = connect(&args.broker).await?.admin();
        if !changes.is_empty() {
            args.confirm.confirm_settings(&admin, &args.broker, Scope::Cluster, &changes, json).await?;
            admin.alter_cluster(&changes).await?;
        }
        let mut settings = admin.cluster_settings().await?;
        settings.retain(|setting| changes.is_empty() || changes.iter().any(|(key, _)| *key == setting.key));
        if json {
            let entries = settings.into_iter().map(|setting| {
                (
                    setting.key,
                    json!({ "value": setting.value, "default": setting.is_default, "warning": setting.warning }),
                )
            });
            return print_json(&entries.collect::<Map<String, Value>>());
        }
        for warning in settings.iter().filter_map(|setting| setting.warning.as_ref()) {
            print_note(&format!("warning: {warning}"));
        }
        let rows = settings.into_iter().map(|setting| {
            let value = with_unit(&setting.key, &setting.value);
            vec![setting.key, value, if setting.is_default { "default" } else { "cluster" }.to_owned()]
        });
        print_line(&table(&["key", "value", "from"], &[], rows))
    })
}

/// Replaces the key of a topic's setting by that of its default, such as `retention.ms` by `log.retention.ms`.
fn with_cluster_key((key, value): (String, String)) -> (String, String) {
    (TopicConfig::setting(&key).and_then(|setting| setting.broker_name).map_or(key, str::to_owned), value)
}
