//! `ouzel backup list`: lists the backups in a bucket, and reads the header of each.

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ouzel_remote::{BackupHeader, Bucket, BucketError, BucketFault, ListedBackup, list_backups, overtaken_warning};
use ouzel_toolkit::host::now_ms;
use serde_json::{Value, json};

use super::args::SourceArgs;
use super::source::Source;
use crate::output::{print_json, print_line, print_note, table};
use crate::units::{human_age, human_bytes, rfc_3339};

/// Headers that are read at once.
const READ_COUNT_MAX: usize = 16;
const COLUMNS: [&str; 8] = ["backup", "age", "cluster", "topics", "partitions", "packed", "tiered", "token"];

/// A backup with its header, or with the reason why that cannot be read.
struct Row {
    listed: ListedBackup,
    header: Result<BackupHeader, String>,
}

pub(super) async fn run(args: &SourceArgs, json: bool) -> Result<()> {
    let source = Source::open(args).await?;
    let rows = read_rows(&source).await.map_err(|error| source.failure(&error))?;
    if json {
        return print_json(&json!({ "backups": rows.iter().map(Row::as_json).collect::<Value>() }));
    }
    if rows.is_empty() {
        return print_line(&format!("no backups found in {}", source.url));
    }

    print_line(&table(&COLUMNS, &[1, 3, 4, 5, 6], rows.iter().map(Row::cells)))?;
    for Row { listed, header } in &rows {
        let name = format!("backup {}", rfc_3339(listed.time_ms));
        let warning = match header {
            Ok(header) => overtaken_warning(&name, header.overtaken_count),
            Err(error) => Some(format!("{name}: {error}")),
        };
        if let Some(warning) = warning {
            print_note(&format!("warning: {warning}"));
        }
    }
    Ok(())
}

async fn read_rows(Source { bucket, cluster, .. }: &Source) -> Result<Vec<Row>, BucketError> {
    let reads = list_backups(bucket, *cluster).await?.into_iter().map(|listed| Row::read(bucket, listed));
    let rows: Vec<_> = stream::iter(reads).buffered(READ_COUNT_MAX).try_collect().await?;
    Ok(rows.into_iter().flatten().collect())
}

impl Row {
    /// Reads the header. Returns `None` if the backup has expired since it was listed.
    async fn read(bucket: &dyn Bucket, listed: ListedBackup) -> Result<Option<Self>, BucketError> {
        let header = match listed.header(bucket).await {
            Ok(header) => header.map_err(|error| error.to_string()),
            Err(error) if error.fault == BucketFault::Missing => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(Self { listed, header }))
    }

    fn as_json(&self) -> Value {
        let header = self.header.as_ref().ok();
        json!({
            "cluster_id": self.listed.cluster.to_string(),
            "time": rfc_3339(self.listed.time_ms),
            "time_ms": self.listed.time_ms,
            "topics": header.map(|header| header.topic_count),
            "partitions": header.map(|header| header.partition_count),
            "packed_bytes": header.map(|header| header.packed_bytes),
            "tiered_bytes": header.map(|header| header.tiered_bytes),
            "overtaken_partitions": header.map(|header| header.overtaken_count),
            "token": header.and_then(|header| header.token.as_ref()),
            "error": self.header.as_ref().err(),
        })
    }

    fn cells(&self) -> Vec<String> {
        let ListedBackup { cluster, time_ms, .. } = self.listed;
        let age_ms = u64::try_from(now_ms().saturating_sub(time_ms)).unwrap_or(0);
        let mut cells = vec![rfc_3339(time_ms), human_age(age_ms), cluster.to_string()];
        if let Ok(header) = &self.header {
            cells.extend([header.topic_count, header.partition_count].map(|count| count.to_string()));
            cells.extend([header.packed_bytes, header.tiered_bytes].map(human_bytes));
            cells.extend(header.token.clone());
        }
        cells.resize(COLUMNS.len(), "-".to_owned());
        cells
    }
}
