//! The preStop hook of a node. Kubernetes stops the next pod of a rollout even if another one is down, so the hook
//! waits for a healthy cluster. It doesn't wait if there is nothing to protect, because the cluster might never get
//! healthy.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};
use ouzel_admin_api::{ClusterHealth, ClusterStatus};

use super::dns;
use crate::connect::parse;
use crate::login::LoginArgs;
use crate::output::print_line;
use crate::target::LOCAL_ADMIN;

const POLL: Duration = Duration::from_millis(500);

/// `ouzel kubernetes pre-stop`.
#[derive(Debug, Args)]
pub(crate) struct PreStopArgs {
    /// Wait up to this long for the cluster to be healthy
    #[arg(long, value_name = "SECONDS")]
    wait: u32,
    /// Stop waiting if this Service no longer exists, which means that the release is being uninstalled
    #[arg(long, value_name = "HOST")]
    service: String,
}

pub(super) async fn run(args: &PreStopArgs) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.into());
    let mut probe = Http::new(LOCAL_ADMIN);
    let mut http = Http::new(LOCAL_ADMIN).with_security(&LoginArgs::of_environment().security()?);
    loop {
        if let Err(HttpError::Connect { .. } | HttpError::Refused { .. }) = probe.get("/ready?local").await {
            return print_line("this node is not serving clients, so it can stop");
        }

        let problem = match health(&mut http).await {
            Ok(health) if health.is_healthy => return print_line("the cluster is healthy"),
            Ok(health) => health.summary,
            Err(error) => error.to_string(),
        };
        if dns::is_missing(&args.service).await {
            return print_line("the release is being uninstalled");
        }

        ensure!(
            Instant::now() < deadline,
            "stopping although the cluster is not healthy after {} s: {problem}",
            args.wait
        );
        tokio::time::sleep(POLL).await;
    }
}

async fn health(http: &mut Http) -> Result<ClusterHealth> {
    Ok(parse::<ClusterStatus>(&http.get(CLUSTER_PATH).await?)?.health)
}
