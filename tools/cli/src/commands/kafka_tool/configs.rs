//! `kafka-configs`: describes and changes the settings of topics, brokers and groups, quotas, and SCRAM users.
//! The broker validates keys and values. Our own errors never quote a value, because it may be a password.

mod changes;
mod clients;
mod entities;
mod resources;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Args};
use ouzel_admin::retention_check::Scope;
use ouzel_protocol::kafka::resource_type;
use tokio::time::timeout;

use self::changes::Changes;
use self::entities::{Entity, EntityArgs, EntityKind};
use super::bootstrap::{Bootstrap, BootstrapArgs};
use crate::confirm::ConfirmArgs;
use crate::connect::connect;
use crate::output::{print_line, warn};
use crate::printable::printable;

/// How long the retention check waits for its connection.
const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// `kafka-configs`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(crate) struct ConfigsArgs {
    /// Change the settings of an entity
    #[arg(long, group = "action")]
    alter: bool,
    /// Show the settings that have been changed
    #[arg(long, group = "action")]
    describe: bool,
    /// With --describe, also show static settings and defaults
    #[arg(long)]
    all: bool,
    /// Settings to set, such as retention.ms=1000,cleanup.policy=[compact,delete] or SCRAM-SHA-512=[password=SECRET]
    #[arg(long, value_name = "KEY=VALUE,...", conflicts_with = "describe")]
    add_config: Vec<String>,
    /// Properties file with settings to set
    #[arg(long, value_name = "FILE", conflicts_with = "describe")]
    add_config_file: Option<PathBuf>,
    /// Settings to remove
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', conflicts_with = "describe")]
    delete_config: Vec<String>,
    #[command(flatten)]
    entities: EntityArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    bootstrap: BootstrapArgs,
}

pub(super) async fn run(args: &ConfigsArgs) -> Result<()> {
    let entities = args.entities.resolve()?;
    let bootstrap = Bootstrap::new(&args.bootstrap)?;
    if args.alter {
        let changes = Changes::parse(&args.add_config, args.add_config_file.as_deref(), &args.delete_config)?;
        confirm(args.confirm, &bootstrap, &entities[0], &changes).await?;
        return alter(&bootstrap, &entities, &changes).await;
    }

    let lines = match entities[0].kind {
        EntityKind::Resource(resource_type) => {
            resources::describe(&bootstrap, resource_type, &entities[0], args.all).await?
        }
        EntityKind::Client(_) => clients::describe(&bootstrap, &entities).await?,
    };
    lines.iter().try_for_each(|line| print_line(&printable(line)))
}

/// Asks before new settings delete records. Unlike the rest of the tool, the check needs the native protocol, so the
/// change goes ahead with a warning if we cannot connect.
async fn confirm(args: ConfirmArgs, bootstrap: &Bootstrap, entity: &Entity, changes: &Changes) -> Result<()> {
    let scope = match (&entity.kind, entity.name.as_deref()) {
        (EntityKind::Resource(resource_type::TOPIC), Some(topic)) => Scope::Topic(topic),
        (EntityKind::Resource(resource_type::BROKER), Some("")) => Scope::Cluster,
        (EntityKind::Resource(resource_type::BROKER), Some(_)) => Scope::Node,
        _ => return Ok(()),
    };
    let changes = Vec::from_iter(changes.iter().map(|(key, value)| (key.to_owned(), value.map(str::to_owned))));
    if !scope.needs_check(&changes) {
        return Ok(());
    }

    let Ok(Ok(client)) = timeout(CONNECT_WAIT, connect(&bootstrap.broker)).await else {
        warn("could not check whether this change deletes records", false);
        return Ok(());
    };
    args.confirm_settings(&client.admin(), &bootstrap.broker, scope, &changes, false).await
}

async fn alter(bootstrap: &Bootstrap, entities: &[Entity], changes: &Changes) -> Result<()> {
    ensure!(
        entities.iter().all(|entity| entity.name.is_some()),
        "--alter needs --entity-name or --entity-default for each --entity-type"
    );
    let first = &entities[0];
    let name = first.name.as_deref().unwrap_or_default();
    match first.kind {
        EntityKind::Resource(resource_type) => resources::alter(bootstrap, resource_type, name, changes).await?,
        EntityKind::Client(_) if !changes.has_credentials() => {
            clients::alter_quotas(bootstrap, entities, changes).await?
        }
        EntityKind::Client(_) if first.is_user() && entities.len() == 1 && !name.is_empty() => {
            clients::alter_credentials(bootstrap, name, changes).await?;
        }
        EntityKind::Client(_) => {
            bail!("SCRAM credentials belong to one user; use --entity-type users --entity-name NAME")
        }
    }

    if name.is_empty() {
        return print_line(&format!("Completed updating default config for {} in the cluster.", first.type_name));
    }
    print_line(&format!("Completed updating config for {} {}.", first.singular(), printable(name)))
}
