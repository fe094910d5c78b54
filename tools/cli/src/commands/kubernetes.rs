//! `ouzel kubernetes`: the steps that the Helm chart runs in its Jobs, init containers and lifecycle hooks. They are
//! part of the binary so that the chart needs no other image, and no shell. The command is hidden, because the chart in
//! `tools/helm/ouzel` is its only caller.

mod declarations;
mod dns;
mod pre_stop;
mod provision;
mod restore;
mod secrets;
mod shrink;
mod state;
mod users;

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Subcommand;

use self::declarations::Declarations;
use self::pre_stop::PreStopArgs;
use self::restore::RestoreArgs;
use self::shrink::ShrinkHookArgs;
use crate::commands::doctor::check_bucket;
use crate::commands::serve::ServeArgs;
use crate::config::EffectiveSettings;
use crate::connect::block_on;

/// `ouzel kubernetes ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum KubernetesCommand {
    /// Validate a node's settings and the declared topics and users, before any pod stops
    #[command(after_help = "Example:\n  ouzel kubernetes check declarations.json --accept-loss")]
    Check {
        /// JSON file with the chart's values
        declarations: PathBuf,
        /// Also try the bucket
        #[arg(long)]
        bucket: bool,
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
    /// Remove the nodes whose pods are about to be deleted
    #[command(after_help = "Example:\n  ouzel kubernetes shrink --from-id 3 --service ouzel-3 --admin ouzel-0,ouzel-1")]
    Shrink(Box<ShrinkHookArgs>),
    /// Wait until this pod can stop without taking partitions offline
    #[command(after_help = "Example:\n  ouzel kubernetes pre-stop --wait 300 --service ouzel-nodes.shop.svc")]
    PreStop(PreStopArgs),
}

pub(crate) fn run(command: &KubernetesCommand) -> Result<()> {
    match command {
        KubernetesCommand::Check { declarations, bucket, serve } => check(declarations, *bucket, serve),
        KubernetesCommand::Provision { declarations } => block_on(provision::run(&Declarations::read(declarations)?)),
        KubernetesCommand::Restore(args) => restore::run(args),
        KubernetesCommand::Shrink(args) => shrink::run(args),
        KubernetesCommand::PreStop(args) => block_on(pre_stop::run(args)),
    }
}

fn check(declarations: &Path, tries_bucket: bool, serve: &ServeArgs) -> Result<()> {
    // This comes first, because its errors name the chart's values rather than environment variables.
    Declarations::read(declarations)?;

    let effective = EffectiveSettings::load(&serve.settings, std::env::vars_os())?;
    let config = effective.broker_config()?;
    if let Some(exposure) = effective.exposure(&config) {
        return Err(exposure.into());
    }
    if tries_bucket { check_bucket(&config) } else { Ok(()) }
}
