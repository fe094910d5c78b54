//! `ouzel health`: exits with 0 if a node is ready. It is the health check of the image, which has no shell. Runs on
//! the CLI's main thread.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use ouzel_admin_api::client::CLUSTER_PATH;
use ouzel_admin_api::{ClusterHealth, ClusterStatus};
use serde_json::json;

use crate::connect::{AdminArgs, Purpose, block_on, find_admin, parse};
use crate::output::{print_json, print_line};

/// Pause between two requests of `--wait`.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// `ouzel health`.
#[derive(Debug, Args)]
#[command(after_help = "\
A node is ready when it serves clients, has caught up with its cluster, and has created its declared topics.
On a secure cluster, you need credentials for --cluster, and to find the admin port through -b or a profile.
Use --admin to check a node without them.

Examples:
  ouzel health
  ouzel health -b a.lan --wait 60
  ouzel health --cluster")]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    port: AdminArgs,
    /// Also require that all nodes are up and all replicas are in sync
    #[arg(long)]
    cluster: bool,
    /// Only require that the node is serving clients, even if most of the cluster is down
    #[arg(long, conflicts_with = "cluster")]
    local: bool,
    /// Keep retrying for this long before failing
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    wait: u32,
}

/// Prints `ready`, or fails with the reason.
pub(crate) fn run(args: &HealthArgs, json: bool) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.into());
    block_on(async {
        loop {
            let outcome = ask(args).await;
            if outcome.is_ok() || Instant::now() >= deadline {
                return outcome;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    })?;
    if json { print_json(&json!({ "ready": true })) } else { print_line("ready") }
}

async fn ask(args: &HealthArgs) -> Result<()> {
    // Probes need neither TLS nor a login, so the check also works for a user who cannot read the token.
    let cluster = args.port.cluster()?;
    let mut port = find_admin(&cluster, Purpose::NodeHealth).await?;
    port.get(if args.local { "/ready?local" } else { "/ready" }).await?;
    if args.cluster {
        let body = port.with_security(&cluster.login.security()?).get(CLUSTER_PATH).await?;
        let ClusterHealth { is_healthy, summary, .. } = parse::<ClusterStatus>(&body)?.health;
        ensure!(is_healthy, "the node is ready, but its cluster is {summary}; see `ouzel cluster status`");
    }
    Ok(())
}
