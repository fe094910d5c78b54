//! `ouzel backup create`: has the cluster make a backup, and waits for the outcome.

use std::time::Instant;

use anyhow::{Context, Result, bail};
use ouzel_admin_api::{NewBackup, RequestedBackup};
use ouzel_remote::Omissions;
use serde_json::json;

use super::args::CreateArgs;
use crate::connect::parse;
use crate::output::{print_json, print_line, print_note};
use crate::progress::Progress;
use crate::units::rfc_3339;

pub(crate) const PATH: &str = "/api/v1/backups";

pub(super) async fn run(args: &CreateArgs, json: bool) -> Result<()> {
    let begun = Instant::now();
    let mut http = args.port.http().await?;
    let mut backup: RequestedBackup = parse(&http.post(PATH, &NewBackup { full: args.full }).await?)?;
    // Only this node knows the request.
    http = http.at(http.address());

    let mut progress = Progress::new(json);
    while !backup.is_done {
        progress.pause(format!("backing up, {} s elapsed", begun.elapsed().as_secs())).await;
        let body = http.get(&format!("{PATH}/{}", backup.id)).await;
        backup = parse(&body.context("cannot tell whether the backup finished; see `ouzel backup list`")?)?;
    }

    let Some((number, time_ms)) = backup.number.zip(backup.time_ms) else {
        bail!("the backup failed: {}", backup.error.unwrap_or_default())
    };
    let time = rfc_3339(time_ms);
    if json {
        return print_json(&json!({
            "number": number,
            "time": time,
            "time_ms": time_ms,
            "expires_ms": backup.expires_ms,
            "overtaken_partitions": backup.overtaken_partitions,
            "stale_partitions": backup.stale_partitions,
            "unpaused_coordinators": backup.unpaused_coordinators,
        }));
    }

    let omissions = Omissions {
        overtaken_count: backup.overtaken_partitions,
        stale_count: backup.stale_partitions,
        unpaused_count: backup.unpaused_coordinators,
    };
    for warning in omissions.warnings("the backup") {
        print_note(&format!("warning: {warning}; `ouzel backup verify` has the details"));
    }
    print_line(&format!("created backup {number} at {time}"))
}
