//! `ouzel config`: prints the settings that `serve` would use, and fails if `serve` would refuse them. Never starts
//! anything. Runs on the CLI's main thread.

use anyhow::Result;
use clap::Args;
use ouzel_broker::BrokerConfig;
use serde_json::{Map, Value, json};

use crate::commands::inspect::stored_metadata;
use crate::config::args::SettingArgs;
use crate::config::setting::{heading, range, unit, variable};
use crate::config::{EffectiveSettings, SETTINGS, Scope, Setting};
use crate::output::{print_json, print_line, print_note, table};

/// `ouzel config`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ouzel config\n  ouzel config --explain\n  ouzel config --config /etc/ouzel/ouzel.toml --json"
)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
    /// Explain every setting: meaning, unit, range, default and the reason for the default
    #[arg(long)]
    pub(crate) explain: bool,
}

/// Prints every setting with its value and its source.
pub(crate) fn run(args: &ConfigArgs, json: bool) -> Result<()> {
    let effective = EffectiveSettings::load(&args.settings, std::env::vars_os())?;
    if !json {
        effective.remarks.lines().for_each(|line| print_note(&line));
    }
    let mut config = effective.broker_config()?;
    if let Some(exposure) = effective.exposure(&config) {
        return Err(exposure.into());
    }
    warn_of_cluster(&mut config);
    if json {
        return print_json(&as_json(&effective, &config, args.explain));
    }
    for (index, scope) in Scope::ALL.into_iter().enumerate() {
        let gap = if index == 0 { "" } else { "\n" };
        print_line(&format!("{gap}{}\n", heading(scope)))?;
        let of_scope = SETTINGS.iter().filter(|setting| setting.scope == scope);
        if args.explain {
            let entries: Vec<String> = of_scope.map(|setting| explained(setting, &effective, &config)).collect();
            print_line(&entries.join("\n\n"))?;
        } else {
            let rows = of_scope.map(|setting| {
                let value = effective.value(setting.key);
                vec![setting.key.to_owned(), shown(setting, &effective, &config), value.source.clone()]
            });
            print_line(&table(&["key", "value", "from"], &[], rows))?;
        }
    }
    for warning in config.settings.iter().filter_map(|shown| shown.warning.as_ref()) {
        print_note(&format!("warning: {warning}"));
    }
    let limits = config.size_limits();
    let remedy = limits.remedy().map(|remedy| format!("\nLarger ones get MESSAGE_TOO_LARGE: {remedy}."));
    print_line(&format!("\nWith these settings, {limits}.{}", remedy.unwrap_or_default()))
}

/// Adds a warning to each setting for which the metadata in the data directory has another value.
fn warn_of_cluster(config: &mut BrokerConfig) {
    // The only member of a cluster records its configuration again at each start.
    let Some(mut image) = stored_metadata(&config.data_dir).filter(|image| image.members().len() != 1) else {
        return;
    };
    image.set_node_settings(config.node_settings());
    for differing in image.differing_settings() {
        let shown = config.settings.iter_mut().find(|shown| shown.key == differing.key);
        shown.expect("every cluster setting is shown").warning = Some(differing.to_string());
    }
}

/// Formats a value as given. If the effective value is another one, it follows in brackets: `auto (2)`.
fn shown(setting: &Setting, effective: &EffectiveSettings, config: &BrokerConfig) -> String {
    let given = effective.value(setting.key).shown();
    let comes_to = effective.comes_to(setting.key, config);
    if given == comes_to { comes_to } else { format!("{given} ({comes_to})") }
}

/// Formats a setting as a paragraph. A table would have more columns than fit on a terminal.
fn explained(setting: &Setting, effective: &EffectiveSettings, config: &BrokerConfig) -> String {
    let value = effective.value(setting.key);
    format!(
        "{} = {}\n    from      {}\n    meaning   {}\n    unit      {}\n    range     {}\n    default   {}: {}\n    variable  {}",
        setting.key,
        shown(setting, effective, config),
        value.source,
        setting.explain,
        unit(setting),
        range(setting),
        setting.default,
        setting.why,
        variable(setting)
    )
}

fn as_json(effective: &EffectiveSettings, config: &BrokerConfig, explain: bool) -> Map<String, Value> {
    let entries = SETTINGS.iter().map(|setting| {
        let value = effective.value(setting.key);
        let mut entry = json!({
            "value": value.shown(),
            "effective": effective.comes_to(setting.key, config),
            "source": value.source,
            "default": setting.default,
            "scope": setting.scope.name(),
        });
        if let Some(warning) =
            config.settings.iter().find(|shown| shown.key == setting.key).and_then(|shown| shown.warning.clone())
        {
            entry["warning"] = warning.into();
        }
        if explain {
            entry["explain"] = setting.explain.into();
            entry["unit"] = unit(setting).into();
            entry["range"] = range(setting).into();
            entry["why"] = setting.why.into();
            entry["variable"] = variable(setting).into();
        }
        (setting.key.to_owned(), entry)
    });
    let mut entries: Map<String, Value> = entries.collect();
    let limits = config.size_limits();
    entries["memory.bytes.max"]["request_bytes_max"] = limits.request_bytes_max.into();
    entries["journal.bytes.max"]["batch_bytes_max"] = limits.batch_bytes_max.into();
    if !effective.remarks.is_empty() {
        entries.insert("remarks".to_owned(), json!(effective.remarks));
    }
    entries
}
