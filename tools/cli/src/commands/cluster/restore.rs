//! `cluster recover --from URL`: chooses a backup, lets the broker restore it, and prints the next steps. Runs on the
//! CLI's main thread.

use anyhow::{Context, Result, bail};
use ouzel_broker::{Restore, RestoredCluster};
use ouzel_broker_core::{ClusterKey, Topic};
use ouzel_protocol::NodeId;
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_remote::{Backup, BackupChoice, BackupHeader, PartitionFault, choose_backup};
use ouzel_security::Keyring;
use ouzel_toolkit::host::now_ms;
use serde_json::{Value, json};

use super::args::{RecoverArgs, RestoreArgs};
use crate::connect::block_on;
use crate::output::{print_json, print_line, print_note};
use crate::progress::Progress;
use crate::shell::shell_word;
use crate::units::rfc_3339;

/// Restores a backup from the bucket at `url`.
pub(super) fn run(url: &str, args: &RecoverArgs, json: bool) -> Result<()> {
    let [data_dir] = &args.data_dir[..] else {
        bail!("--from takes only one --data-dir; restore one node, and let the others join it")
    };
    let RestoreArgs { backup, cluster, node_id, token_file, bucket, .. } = &args.restore;
    let keyring = token_file.as_deref().map(Keyring::read).transpose()?;
    let bucket = bucket.open(url)?;

    let choice = BackupChoice { cluster: *cluster, time_ms_max: *backup };
    let backup = block_on(async { Ok(choose_backup(&bucket, choice).await?.read(&bucket).await?) });
    let restore = Restore {
        data_dir: data_dir.clone(),
        node: NodeId(node_id.unwrap_or(0)),
        backup: backup.with_context(|| format!("cannot restore from {url}"))?,
        tokens: keyring.map(|keyring| keyring.tokens().to_vec()).unwrap_or_default(),
        accept_loss: args.accept_loss,
    };
    if !json {
        print_note(&announcement(&restore.backup.header));
    }

    let mut progress = Progress::new(json);
    let restored = restore.run(&bucket, &mut |done| {
        progress.show(format!("restored {} of {}", human_bytes(done.bytes), human_bytes(done.bytes_total)));
    })?;
    if json {
        return print_json(&in_json(&restore, &restored));
    }
    print_line(&in_words(&restore, &restored, &serve_flags(url, &args.restore, &restore)))
}

fn announcement(header: &BackupHeader) -> String {
    format!(
        "restoring backup {} of cluster {}: {}, {} to download; {} stay in the bucket",
        rfc_3339(header.time_ms),
        header.cluster,
        counted(header.topic_count, "topic"),
        human_bytes(header.packed_bytes),
        human_bytes(header.tiered_bytes)
    )
}

fn in_json(restore: &Restore, restored: &RestoredCluster) -> Value {
    let BackupHeader { cluster, time_ms, .. } = restore.backup.header;
    json!({
        "recovered": true,
        "cluster_id": restored.cluster_id.to_string(),
        "node": restore.node.0,
        "backup": { "cluster_id": cluster.to_string(), "time": rfc_3339(time_ms), "time_ms": time_ms },
        "warnings": warnings(&restore.backup),
        "losses": Vec::from_iter(restored.losses.iter().map(ToString::to_string)),
    })
}

fn in_words(restore: &Restore, restored: &RestoredCluster, flags: &str) -> String {
    let token = if restore.backup.header.token.is_some() { " and a token" } else { "" };
    let mut lines =
        Vec::from_iter(restored.losses.iter().map(|loss| format!("lost, along with all later records: {loss}")));
    lines.extend(warnings(&restore.backup).iter().map(|warning| format!("warning: {warning}")));
    lines.push(format!(
        "recovered: this is the only node of the new cluster {}\n\
         start it with the bucket{token}: {flags}\n\
         for a drill, or to suspend retention, add --set remote.storage.read.only=true\n\
         to add more nodes, list this one first in --join, and start the others with empty data directories",
        restored.cluster_id
    ));
    lines.join("\n")
}

/// Returns the facts that the operator must know before the first start.
fn warnings(backup: &Backup) -> Vec<String> {
    let mut warnings = Vec::from_iter(PartitionFault::overtaken(backup).map(|fault| fault.to_string()));

    let expired = Vec::from_iter(backup.image.topics().filter(|topic| has_expired(backup, topic)));
    if let Some(first) = expired.first() {
        warnings.push(format!(
            "on the first start, retention will delete restored records from at least {}, such as {}; to keep them, \
             start with --set remote.storage.read.only=true, raise retention.ms, and restart without that setting",
            counted(expired.len(), "topic"),
            first.name
        ));
    }

    let factor = backup.image.setting(ClusterKey::ReplicationFactor);
    if factor > 1 {
        warnings.push(format!(
            "new topics need {factor} replicas by default; if this will be the only node, run `ouzel cluster config \
             default.replication.factor=1`"
        ));
    }
    warnings
}

/// Returns whether the backup, or the newest chunk of a partition, is older than the topic's `retention.ms`.
fn has_expired(backup: &Backup, topic: &Topic) -> bool {
    let rules = topic.config.rules();
    let Some(age_ms) = rules.retention_ms.filter(|_| rules.is_deleting && !topic.is_internal()) else { return false };
    let expired_times = 0..now_ms().saturating_sub_unsigned(age_ms);

    topic.partitions.iter().map(|partition| partition.partition_id).any(|id| {
        let has_records = backup.partitions.get(&id).is_some_and(|partition| partition.start < partition.end);
        let chunk = backup.image.tier_or_default(id).newest;
        let has_old_chunk = chunk.is_some_and(|chunk| expired_times.contains(&chunk.max_timestamp));
        has_records && (has_old_chunk || expired_times.contains(&backup.header.time_ms))
    })
}

/// Returns the flags that start the restored node.
fn serve_flags(url: &str, args: &RestoreArgs, restore: &Restore) -> String {
    let data_dir = shell_word(&restore.data_dir.to_string_lossy());
    let mut flags = vec![format!("--data-dir {data_dir} --node-id {}", restore.node)];
    flags.extend(args.token_file.iter().map(|path| format!("--token-file {}", shell_word(&path.to_string_lossy()))));
    flags.extend(args.bucket.serve_flags(url));
    flags.join(" ")
}
