//! The Job that removes nodes from the cluster before Helm deletes their pods.
//!
//! It runs before every rollback, because an old revision cannot know whether `replicas` is about to go down. If
//! nothing is leaving, it must succeed even though the cluster is down, because that is when people roll back, and a
//! failed hook would leave Helm refusing all further upgrades.

use anyhow::{Result, bail};
use clap::Args;

use super::dns;
use crate::commands::cluster::args::ShrinkArgs;
use crate::commands::cluster::moves::shrink;
use crate::connect::block_on;
use crate::output::print_line;

/// `ouzel kubernetes shrink`.
#[derive(Debug, Args)]
pub(crate) struct ShrinkHookArgs {
    /// The Service of the first pod that would leave
    #[arg(long, value_name = "HOST")]
    service: String,
    #[command(flatten)]
    shrink: ShrinkArgs,
}

pub(super) fn run(args: &ShrinkHookArgs) -> Result<()> {
    // The cluster is asked first, because DNS may have cached that the Service didn't exist yet.
    let Err(error) = shrink(&args.shrink, false) else { return Ok(()) };
    block_on(async {
        if dns::is_missing(&args.service).await {
            return print_line("no pod is leaving, so there is nothing to remove");
        }
        if args.shrink.port.http().await?.get("/ready?local").await.is_err() {
            bail!(
                "nodes can only be removed from a running cluster ({error}); get it running before you lower \
                 `replicas`, or, if it has never worked, uninstall it and delete its volumes"
            );
        }
        Err(error)
    })
}
