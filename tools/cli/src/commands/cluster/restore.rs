//! `cluster recover --from URL`: chooses a backup, lets the broker restore it, and prints the next steps. Runs on the
//! CLI's main thread.

use anyhow::{Context, Result, bail};
use ouzel_broker::{Restore, RestoredCluster};
use ouzel_protocol::NodeId;
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_remote::{BackupChoice, BackupHeader, choose_backup};
use ouzel_security::Keyring;
use serde_json::{Value, json};

use super::args::{RecoverArgs, RestoreArgs};
use crate::connect::block_on;
use crate::output::{print_json, print_line, print_note};
use crate::progress::Progress;
use crate::units::rfc_3339;

/// Restores a backup from the bucket at `url`.
pub(super) fn run(url: &str, args: &RecoverArgs, json: bool) -> Result<()> {
    let [data_dir] = &args.data_dir[..] else { bail!("give one --data-dir: the other nodes join the restored one") };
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
    if json { print_json(&in_json(&restore, &restored)) } else { print_line(&in_words(url, &restore, &restored)) }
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
        "losses": Vec::from_iter(restored.losses.iter().map(ToString::to_string)),
    })
}

fn in_words(url: &str, restore: &Restore, restored: &RestoredCluster) -> String {
    let token = if restore.backup.header.token.is_some() { " and a token" } else { "" };
    let mut lines = Vec::from_iter(restored.losses.iter().map(|loss| format!("lost, with all later records: {loss}")));
    lines.push(format!(
        "recovered: this is the only node of the new cluster {}\n\
         start it with the bucket{token}: --data-dir {} --node-id {} --set remote.storage.url={url}\n\
         for a drill, add --set remote.storage.read.only=true\n\
         for a cluster, make it the first node of a --join list whose other nodes have empty data directories",
        restored.cluster_id,
        restore.data_dir.display(),
        restore.node
    ));
    lines.join("\n")
}
