//! `ouzel cluster maintenance`: begins or ends the maintenance of a node, and waits until other nodes lead. Runs on the
//! CLI's main thread.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::{Maintenance, MaintenanceChange};
use ouzel_protocol::units::counted;

use super::args::MaintenanceArgs;
use crate::connect::{block_on, parse};
use crate::output::{print_json, print_line, print_note};
use crate::printable::printable;
use crate::progress::Progress;

pub(crate) fn run(args: &MaintenanceArgs, json: bool) -> Result<()> {
    let now = block_on(change(args, json))?;
    let node = args.node;
    if json {
        return print_json(&now);
    }
    if args.end {
        return print_line(&format!(
            "node {node} is out of maintenance; it will take leadership back once it is in sync"
        ));
    }

    warn_of_unreplicated(&now);
    let state =
        if now.done { "it leads no replicated partitions and is safe to stop".to_owned() } else { remainder(&now) };
    print_line(&format!("node {node} is in maintenance; {state}"))
}

async fn change(args: &MaintenanceArgs, json: bool) -> Result<Maintenance> {
    let node = args.node;
    let path = format!("/api/v1/cluster/nodes/{node}/maintenance");
    let mut http = if args.end {
        args.port.http().await?
    } else {
        let question = format!("Put node {node} into maintenance and move all leadership off it?");
        args.confirm.confirmed_http(&args.port, &question, json).await?
    };

    let mut now: Maintenance = parse(&http.post(&path, &MaintenanceChange { maintenance: !args.end }).await?)?;

    let deadline = Instant::now() + Duration::from_secs(args.timeout.into());
    let mut progress = Progress::new(json);
    while !(now.done || args.end || args.no_wait) {
        ensure!(now.maintenance, "someone took node {node} out of maintenance");
        ensure!(
            Instant::now() < deadline,
            "do not stop node {node} yet: {}; try again, or cancel with `ouzel cluster maintenance {node} --end`",
            remainder(&now)
        );

        progress.pause(format!("waiting for node {node}: {}", remainder(&now))).await;
        now = parse(
            &http
                .get(&path)
                .await
                .context("the node is still in maintenance; run the command again to keep waiting")?,
        )?;
    }
    Ok(now)
}

/// Returns the leaderships that the node still has, and the blocker.
fn remainder(now: &Maintenance) -> String {
    let metadata = if now.leads_metadata { " and the metadata" } else { "" };
    let leads = format!("it leads {}{metadata}", counted(now.leaders, "replicated partition"));
    match now.blocker.as_deref().map(printable) {
        None => leads,
        Some(blocker) if now.leaders == 0 && !now.leads_metadata => blocker.to_string(),
        Some(blocker) => format!("{leads}; {blocker}"),
    }
}

fn warn_of_unreplicated(now: &Maintenance) {
    if now.only_metadata_voter {
        print_note("warning: this is the only metadata voter, so the metadata cannot change while this node is down");
    }

    if now.one_replica_partitions > 0 {
        let names = now.one_replica_topics.join(", ");
        let topics = if names.is_empty() { names } else { format!(" (in topics such as {})", printable(&names)) };
        print_note(&format!(
            "warning: {} with one replica{topics} will be offline while this node is down; add replicas with \
             `ouzel topic alter TOPIC --replication-factor 3`",
            counted(now.one_replica_partitions, "partition")
        ));
    }
}
