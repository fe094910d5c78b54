//! Chooses the backup from which a topic is restored, and decides what happens to a topic that already has its name.

use anyhow::{Context, Result, bail, ensure};
use ouzel_broker_core::Topic;
use ouzel_client::TopicDescription;
use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;
use ouzel_protocol::native::{ReplacedTopic, RestorePlan, RestoreStatus};
use ouzel_remote::{Backup, BackupError, BackupSelector, ListedBackup, PartitionFault};
use ouzel_toolkit::host::now_ms;

use crate::commands::backup::args::RestoreArgs;
use crate::commands::backup::source::{Chosen, Source, name_of};
use crate::units::rfc_3339;

/// The number of preceding backups in which we look for an earlier topic with the same name.
const NAMESAKE_SEARCH_COUNT: usize = 8;

/// The backup to restore, and how.
pub(super) struct Choice {
    pub(super) listed: ListedBackup,
    pub(super) backup: Backup,
    pub(super) plan: RestorePlan,
    /// Whether this continues an interrupted restore.
    pub(super) is_resumed: bool,
    /// The number of partitions in the topic that is replaced.
    pub(super) replaced_partition_count: Option<usize>,
    pub(super) warnings: Vec<String>,
}

/// Chooses a backup of the topic `original`. `existing` is the topic that has the target name now.
pub(super) async fn choose(
    source: &Source,
    args: &RestoreArgs,
    original: &str,
    existing: Option<&TopicDescription>,
) -> Result<Choice> {
    let status = existing.and_then(|topic| topic.restore.as_ref());
    let interrupted = status.filter(|status| !status.is_finished);
    let replaced = existing.filter(|_| interrupted.is_none());
    if let Some(TopicDescription { name, .. }) = replaced {
        ensure!(
            args.replace,
            "topic {name} already exists, perhaps because a client has created it again; add --replace to keep its \
             records under another name and put the restored topic in its place, or restore next to it with --as"
        );
        // Someone who repeats a command that seemed to fail would otherwise replace the good topic.
        ensure!(
            status.is_none() || args.options.backup.is_some(),
            "topic {name} has already been restored; to replace it again, choose a backup with --backup"
        );
    }

    let Chosen { listed, backup, skipped: mut warnings } = find(source, args, original, interrupted, replaced).await?;
    warnings
        .extend(authenticate(source, &backup, args).with_context(|| format!("cannot use {}", name_of(listed.label)))?);
    let topic = backup.image.topic_named(original).expect("that is why the backup was chosen");
    ensure!(!topic.is_internal(), "{original} is an internal topic, which can only be restored with the whole cluster");
    warnings.extend(self::warnings(&backup, topic));
    // The earlier namesake of a restored topic is the one from which it was restored.
    if interrupted.is_none() && args.options.backup.is_none() && topic.restore.is_none() {
        warnings.extend(earlier_namesake(source, &listed, topic).await?);
    }

    // The numbers start again if all backups are deleted, so the time is part of a backup's identity.
    let origin = format!("{}/{}/{}/{original}", listed.label.number, listed.label.time_ms, listed.cluster);
    if let Some((topic, interrupted)) = existing.zip(interrupted) {
        warnings.extend(check_resumable(&topic.name, interrupted, &origin, args)?);
    }

    let replaces = replaced.map(|topic| ReplacedTopic { topic_id: topic.topic_id, kept_name: kept_name(&topic.name) });
    let plan = RestorePlan { source: origin, accepts_loss: args.accept_loss, replaces };
    let replaced_partition_count = replaced.map(|topic| topic.partitions.len());
    Ok(Choice { listed, backup, plan, is_resumed: interrupted.is_some(), replaced_partition_count, warnings })
}

/// Returns the newest selected backup that has the topic, or the one that an interrupted restore has used.
async fn find(
    source: &Source,
    args: &RestoreArgs,
    name: &str,
    interrupted: Option<&RestoreStatus>,
    replaced: Option<&TopicDescription>,
) -> Result<Chosen> {
    let resumed = interrupted.and_then(|status| status.source.split('/').next()?.parse().ok());
    // The newest backups have the topic that a client has created again, which is not the one that the user misses.
    let unwanted = replaced.filter(|_| args.options.backup.is_none()).map(|topic| topic.topic_id);
    let has_topic = |backup: &Backup| {
        backup.image.topic_named(name).is_some_and(|topic| {
            // A backup that was made during an earlier restore has only a part of the topic.
            topic.config.rules().tiering.is_backed_up && !topic.is_restoring() && Some(topic.topic_id) != unwanted
        })
    };

    if let Some(chosen) = source.choose(args.options.backup.or(resumed.map(BackupSelector::Number)), has_topic).await? {
        return Ok(chosen);
    }
    if replaced.is_some_and(|topic| topic.name == name) && unwanted.is_some() {
        bail!(
            "no backup has an earlier topic named {name}; to take the existing one back to an earlier state, choose \
             that state with --backup (see `ouzel backup list`)"
        );
    }
    let advice = source.other_clusters().await.unwrap_or_else(|| "see `ouzel backup list`".to_owned());
    bail!("no selected backup has the records of {name}; {advice}");
}

/// Checks the backup against the user's token, because whoever can write to the bucket could otherwise have us restore
/// one topic's records under the name, and so the ACLs, of another. That also proves that the node is entitled to
/// these records. Returns a warning if there is no token to try.
fn authenticate(source: &Source, backup: &Backup, args: &RestoreArgs) -> Result<Option<String>> {
    let login = args.source.port.cluster()?.login;
    let Some(keyring) = login.keyring()? else {
        source.check_chosen_by_user()?;
        // A forger can remove the token's fingerprint from the backup, so a login also counts as a sign of security.
        let is_secure = backup.header.token.is_some() || login.summary().is_some();
        let warning = "the backup was not checked for forgery, because that needs --token-file";
        return Ok(is_secure.then(|| warning.to_owned()));
    };

    match backup.authenticate(keyring.tokens()) {
        Ok(()) => Ok(None),
        Err(BackupError::NeedsToken { .. } | BackupError::Unprotected) => {
            ensure!(
                args.trust_backup,
                "it was not made with your token, so it could be forged; if it is from before a rotation, use the token \
                 file that has both tokens, and if it is from another cluster that you trust, add --trust-backup"
            );
            source.check_chosen_by_user().map(|()| None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Checks that this run may continue an interrupted one. Returns a warning if that may have skipped records.
fn check_resumable(name: &str, earlier: &RestoreStatus, origin: &str, args: &RestoreArgs) -> Result<Option<String>> {
    ensure!(
        earlier.source == origin,
        "topic {name} is being restored from another backup or topic; delete it to start over"
    );
    if !earlier.accepts_loss {
        return Ok(None);
    }
    let warning = "the interrupted run had --accept-loss, so it may have skipped records that this run cannot list";
    ensure!(args.accept_loss, "{warning}; delete topic {name} to start over, or continue with --accept-loss");
    Ok(Some(warning.to_owned()))
}

/// Returns the name under which a replaced topic is kept, such as `replaced-20270102-085413-orders`. With a suffix
/// instead, a consumer of the pattern `orders.*` would read all of its records again.
fn kept_name(name: &str) -> String {
    let digits: String = rfc_3339(now_ms()).chars().filter(char::is_ascii_digit).collect();
    let mut kept = format!("replaced-{}-{}-{name}", &digits[..8], &digits[8..14]);
    kept.truncate(TOPIC_NAME_BYTES_MAX);
    kept
}

/// Warns if the name belonged to another topic before, because a client may have recreated the one that was deleted.
/// Reading every backup would take long, so this only looks at the few that precede the chosen one, and at the oldest.
async fn earlier_namesake(source: &Source, chosen: &ListedBackup, topic: &Topic) -> Result<Option<String>> {
    let mut earlier = source.select(None).await?;
    earlier.retain(|listed| listed.label.number < chosen.label.number);
    let oldest = earlier.pop();
    for listed in earlier.into_iter().take(NAMESAKE_SEARCH_COUNT).chain(oldest) {
        let Ok(backup) = listed.read(&source.bucket).await else { continue };
        if backup.image.topic_named(&topic.name).is_some_and(|other| other.topic_id != topic.topic_id) {
            return Ok(Some(format!(
                "{} was deleted and created again, and this is the newer topic; {} has an earlier one, which you can \
                 restore with --backup",
                topic.name,
                name_of(listed.label)
            )));
        }
    }
    Ok(None)
}

fn warnings(backup: &Backup, topic: &Topic) -> Vec<String> {
    let omitted = topic.partitions.iter().filter_map(|one| PartitionFault::omitted_from(backup, one.partition_id));
    let mut warnings = Vec::from_iter(omitted.map(|fault| fault.to_string()));
    warnings.extend(backup.header.omissions.transaction_warning("the backup"));
    if topic.is_mirror() {
        warnings.push(format!(
            "{} was a mirror, but is restored as an ordinary topic, which accepts producers and applies its retention; \
             to follow the source again, delete it and let `ouzel mirror run` copy it",
            topic.name
        ));
    }
    warnings
}
