//! Restores a whole cluster: chooses a backup, lets the broker restore it, reports what could not be restored,
//! and prints the next steps. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::{Context, Result};
use ouzel_broker::{Restore, RestoredCluster};
use ouzel_broker_core::ClusterKey;
use ouzel_broker_core::metadata::internal::SCHEMAS_TOPIC;
use ouzel_protocol::NodeId;
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_remote::{Backup, BackupError, BackupHeader, Depth, ObjectKind, PartitionFault, verify_chunks};
use ouzel_security::{Keyring, Token};
use serde_json::json;

use super::args::RestoreOptions;
use super::retention::has_expired;
use super::source::{Chosen, Source, identity_json, name_of};
use crate::connect::block_on;
use crate::output::{print_json, print_line, print_note};
use crate::ownership::check_directory;
use crate::printable::printable;
use crate::progress::Progress;
use crate::shell::shell_word;

/// The flags of a restore of a whole cluster.
pub(crate) struct ClusterRestore<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) node_id: Option<u32>,
    pub(crate) token_file: Option<&'a Path>,
    pub(crate) accept_loss: bool,
    pub(crate) options: &'a RestoreOptions,
    /// Whether a person starts the nodes afterwards, and needs to be told how.
    pub(crate) is_manual: bool,
}

impl ClusterRestore<'_> {
    pub(crate) fn run(&self, source: &Source, json: bool) -> Result<()> {
        // A pod's volume may belong to whoever has provisioned it.
        if self.is_manual {
            check_directory(self.data_dir)?;
        }

        let tokens = self.tokens()?;
        let Chosen { listed, backup, skipped: mut warnings } = self.choose(source)?;
        let ObjectKind::Backup { id: backup_id, .. } = listed.name.kind else { unreachable!("it was listed as one") };
        self.authenticate(&backup)?;
        if !json {
            print_note(&announcement(&backup.header));
        }

        // This comes first, because a restore that has finished cannot be repeated in the same directory.
        let mut progress = Progress::new(json);
        let unreadable = block_on(self.check_chunks(source, &backup, &mut progress))?;

        let restore = Restore {
            data_dir: self.data_dir.to_owned(),
            node: NodeId(self.node_id.unwrap_or(0)),
            backup,
            backup_id,
            tokens,
            without_users: self.options.without_users,
            accept_loss: self.accept_loss,
        };
        let restored = restore.run(&source.bucket, &mut |done| {
            progress.show(format!("restored {} of {}", human_bytes(done.bytes), human_bytes(done.bytes_total)));
        })?;

        warnings.extend(
            unreadable.iter().map(|fault| format!("{fault}, so those records cannot be read until it is back")),
        );
        warnings.extend(self.warnings(&restore.backup, &restore.tokens));
        warnings.extend(restored.gaps.iter().map(ToString::to_string));
        if json {
            return print_json(&json!({
                "recovered": true,
                "cluster_id": restored.cluster_id.to_string(),
                "node": restore.node.0,
                "backup": identity_json(&listed, json!({})),
                "chunks_verified": self.options.verify,
                "warnings": warnings,
                "losses": Vec::from_iter(restored.losses.iter().map(ToString::to_string)),
            }));
        }
        print_line(&self.in_words(source, &restore, &restored, &warnings))
    }

    /// Checks that the backup exists and that the token can decrypt it, without touching the data directory.
    pub(crate) fn check(&self, source: &Source) -> Result<()> {
        let backup = self.choose(source)?.backup;
        self.authenticate(&backup)?;
        print_line(&format!("found {} of cluster {}", name_of(backup.header.label), backup.header.cluster))
    }

    /// Rejects a backup that the restore would reject, before we follow anything that it says.
    fn authenticate(&self, backup: &Backup) -> Result<()> {
        match backup.authenticate(&self.tokens()?) {
            Err(BackupError::NeedsToken { .. } | BackupError::Unprotected) if self.options.without_users => Ok(()),
            result => Ok(result?),
        }
    }

    fn tokens(&self) -> Result<Vec<Token>> {
        let keyring = self.token_file.map(Keyring::read).transpose()?;
        Ok(keyring.map(|keyring| keyring.tokens().to_vec()).unwrap_or_default())
    }

    fn choose(&self, source: &Source) -> Result<Chosen> {
        let chosen = block_on(source.choose(self.options.backup, |_| true));
        let chosen = chosen.with_context(|| format!("cannot restore from {}", source.url))?;
        Ok(chosen.expect("every intact backup is wanted"))
    }

    /// Returns the chunks that are missing, and with `--verify` also those that are damaged.
    async fn check_chunks(
        &self,
        source: &Source,
        backup: &Backup,
        progress: &mut Progress,
    ) -> Result<Vec<PartitionFault>> {
        let depth = if self.options.verify { Depth::Records } else { Depth::Listing };
        let mut show = |done: ouzel_remote::Progress| {
            progress.show(format!("{} of {} checked", human_bytes(done.bytes), human_bytes(done.bytes_total)));
        };
        let verified = verify_chunks(&source.bucket, backup, depth, &mut show).await;
        Ok(verified.map_err(|error| source.failure(&error))?.faults)
    }

    /// Returns the facts that the operator must know before the first start.
    fn warnings(&self, backup: &Backup, tokens: &[Token]) -> Vec<String> {
        let mut warnings = Vec::from_iter(PartitionFault::omitted(backup).map(|fault| fault.to_string()));
        warnings.extend(backup.header.omissions.transaction_warning("the backup"));
        if self.options.without_users {
            warnings.push("no users, ACLs or quotas were restored, so create them again".to_owned());
        }
        if backup.authenticate(tokens).is_err() {
            warnings.push("no token vouches for this backup, so check its topics before you grant access".to_owned());
        }
        for topic in backup.image.topics().filter(|topic| !topic.config.rules().tiering.is_backed_up) {
            warnings.push(format!("{} is empty, because it has ouzel.backup.enable=false", topic.name));
        }
        for topic in backup.image.topics().filter(|topic| topic.is_restoring()) {
            warnings.push(format!(
                "{} is incomplete and unavailable, because it was being restored during this backup; repeat that \
                 restore with --cluster={}",
                topic.name, backup.header.cluster
            ));
        }
        if backup.image.topic_named(SCHEMAS_TOPIC).is_some() {
            warnings.push(
                "stop the producers that use schemas before you start this cluster, because they may have cached ids \
                 that the backup does not have; `ouzel schema register` with --id brings such a schema back"
                    .to_owned(),
            );
        }

        let expired =
            Vec::from_iter(backup.image.topics().filter(|topic| has_expired(backup, topic, topic.config.rules())));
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

    fn in_words(&self, source: &Source, restore: &Restore, restored: &RestoredCluster, warnings: &[String]) -> String {
        let header = &restore.backup.header;
        let mut lines = Vec::from_iter(restored.losses.iter().map(|loss| format!("lost: {loss}")));
        if !restored.losses.is_empty() {
            lines.push("transactions that had records there may be incomplete or aborted".to_owned());
        }
        lines.extend(warnings.iter().map(|warning| format!("warning: {}", printable(warning))));
        if header.tiered_bytes > 0 && !self.options.verify {
            lines.push("the tiered records were not read; `ouzel backup verify` checks them for damage".to_owned());
        }

        lines.push(format!("recovered: this is the only node of the new cluster {}", restored.cluster_id));
        if !self.is_manual {
            return lines.join("\n");
        }

        let token = if header.token.is_some() { " and a token" } else { "" };
        lines.push(format!(
            "start it with the bucket{token}: {}\n\
             for a drill, or to suspend retention, add --set remote.storage.read.only=true\n\
             to add more nodes, list this one first in --join, and start the others with empty data directories",
            self.serve_flags(source, restore.node),
        ));
        if header.token.is_some() && self.token_file.is_some() {
            lines.push(
                "if you have rotated the token since this backup, start the nodes with the current one".to_owned(),
            );
        }
        lines.join("\n")
    }

    /// Returns the flags that start the restored node.
    fn serve_flags(&self, source: &Source, node: NodeId) -> String {
        let mut flags = vec![format!("--data-dir {} --node-id {node}", shell_word(&self.data_dir.to_string_lossy()))];
        flags.extend(self.token_file.map(|path| format!("--token-file {}", shell_word(&path.to_string_lossy()))));
        flags.extend(source.flags.serve_flags(&source.url));
        flags.join(" ")
    }
}

fn announcement(header: &BackupHeader) -> String {
    format!(
        "restoring {} of cluster {}: {}, {} to download; {} stay in the bucket",
        name_of(header.label),
        header.cluster,
        counted(header.topic_count, "topic"),
        human_bytes(header.packed_bytes),
        human_bytes(header.tiered_bytes)
    )
}
