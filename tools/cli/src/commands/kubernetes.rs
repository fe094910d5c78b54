//! `ouzel kubernetes`: the steps that the Helm chart runs in its Jobs, init containers and lifecycle hooks. They are
//! part of the binary so that the chart needs no other image, and no shell. The command is hidden, because the chart in
//! `tools/helm/ouzel` is its only caller.

mod declarations;
mod pre_stop;
mod provision;
mod restore;
mod secrets;
mod state;
mod users;

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;

use self::declarations::Declarations;
use self::pre_stop::PreStopArgs;
use self::restore::RestoreArgs;
use crate::commands::serve::ServeArgs;
use crate::config::EffectiveSettings;
use crate::connect::block_on;
use crate::output::print_line;

/// `ouzel kubernetes ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum KubernetesCommand {
    /// Validate a node's settings and the declared topics and users, before any pod stops
    #[command(after_help = "Example:\n  ouzel kubernetes check declarations.json --accept-loss")]
    Check {
        /// JSON file with the chart's values
        declarations: PathBuf,
        #[command(flatten)]
        serve: Box<ServeArgs>,
    },
    /// Apply the declared settings, topics and users, and publish the credentials as Secrets
    #[command(after_help = "Example:\n  ouzel kubernetes provision declarations.json")]
    Provision {
        /// JSON file with the chart's values
        declarations: PathBuf,
    },
    /// Restore the first pod from the bucket, unless the cluster already has data
    #[command(after_help = "Example:\n  ouzel kubernetes restore --backup 4")]
    Restore(Box<RestoreArgs>),
    /// Wait until this pod can stop without taking partitions offline
    #[command(after_help = "Example:\n  ouzel kubernetes pre-stop --wait 300 --service ouzel-nodes.shop.svc")]
    PreStop(PreStopArgs),
}

pub(crate) fn run(command: &KubernetesCommand) -> Result<()> {
    match command {
        KubernetesCommand::Check { declarations, serve } => {
            let effective = EffectiveSettings::load(&serve.settings, std::env::vars_os())?;
            if let Some(exposure) = effective.exposure(&effective.broker_config()?) {
                return Err(exposure.into());
            }
            Declarations::read(declarations)?;
            print_line("the values are valid")
        }
        KubernetesCommand::Provision { declarations } => block_on(provision::run(&Declarations::read(declarations)?)),
        KubernetesCommand::Restore(args) => restore::run(args),
        KubernetesCommand::PreStop(args) => block_on(pre_stop::run(args)),
    }
}
