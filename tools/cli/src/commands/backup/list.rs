//! `ouzel backup list`: lists the backups in a bucket, and reads the header of each.

use anyhow::Result;
use ouzel_remote::{BackupLabel, DescribedBackup, describe_backups, list_backups};
use ouzel_toolkit::host::now_ms;
use serde_json::{Value, json};

use super::args::SourceArgs;
use super::source::{Source, identity_json};
use crate::output::{print_json, print_line, print_note, table};
use crate::units::{human_age, human_bytes, rfc_3339};

const COLUMNS: [&str; 10] =
    ["backup", "time", "age", "expires in", "cluster", "topics", "partitions", "packed", "tiered", "token"];
/// How far the time of a backup may be ahead of this host's clock without a warning.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

pub(super) async fn run(args: &SourceArgs, json: bool) -> Result<()> {
    let source = Source::open(args).await?;
    let listed = list_backups(&source.bucket, source.cluster).await.map_err(|error| source.failure(&error))?;
    let backups = describe_backups(&source.bucket, &listed).await.map_err(|error| source.failure(&error))?;
    if json {
        return print_json(&json!({ "backups": backups.iter().map(as_json).collect::<Value>() }));
    }
    if backups.is_empty() {
        return print_line(&source.no_backups().await);
    }

    print_line(&table(&COLUMNS, &[0, 2, 3, 5, 6, 7, 8], backups.iter().map(cells)))?;
    for warning in backups.iter().flat_map(warnings) {
        print_note(&format!("warning: {warning}"));
    }
    Ok(())
}

fn warnings(DescribedBackup { listed, header }: &DescribedBackup) -> Vec<String> {
    let name = format!("backup {}", listed.label.number);
    let mut warnings = match header {
        Ok(header) => header.omissions.warnings(&name),
        Err(error) => vec![format!("{name}: {error}")],
    };
    if listed.label.time_ms > now_ms() + CLOCK_SKEW_MS_MAX {
        warnings.push(format!("{name} is dated in the future, so it expires late; `ouzel backup delete` removes it"));
    }
    warnings
}

fn as_json(backup: &DescribedBackup) -> Value {
    let header = backup.header.as_ref().ok();
    let fields = json!({
        "topics": header.map(|header| header.topic_count),
        "partitions": header.map(|header| header.partition_count),
        "packed_bytes": header.map(|header| header.packed_bytes),
        "tiered_bytes": header.map(|header| header.tiered_bytes),
        "overtaken_partitions": header.map(|header| header.omissions.overtaken_count),
        "stale_partitions": header.map(|header| header.omissions.stale_count),
        "unpaused_coordinators": header.map(|header| header.omissions.unpaused_count),
        "token": header.and_then(|header| header.token.as_ref()),
        "error": backup.header.as_ref().err(),
    });
    identity_json(&backup.listed, fields)
}

fn cells(backup: &DescribedBackup) -> Vec<String> {
    let BackupLabel { number, time_ms, expires_ms } = backup.listed.label;
    let between = |from_ms: i64, to_ms: i64| human_age(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0));
    let mut cells = vec![
        number.to_string(),
        rfc_3339(time_ms),
        between(time_ms, now_ms()),
        if now_ms() < expires_ms { between(now_ms(), expires_ms) } else { "expired".to_owned() },
        backup.listed.cluster.to_string(),
    ];
    if let Ok(header) = &backup.header {
        cells.extend([header.topic_count, header.partition_count].map(|count| count.to_string()));
        cells.extend([header.packed_bytes, header.tiered_bytes].map(human_bytes));
        cells.extend(header.token.clone());
    }
    cells.resize(COLUMNS.len(), "-".to_owned());
    cells
}
