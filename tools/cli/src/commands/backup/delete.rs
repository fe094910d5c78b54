//! `ouzel backup delete`: deletes backup objects with the bucket's credentials. There is no such API in the cluster,
//! because backups have to survive a stolen administrator's password.

use anyhow::{Result, bail};
use ouzel_protocol::units::counted;
use ouzel_remote::{Bucket, CatalogError};
use serde_json::json;

use super::args::DeleteArgs;
use super::source::Source;
use crate::output::{print_json, print_line};

pub(super) async fn run(args: &DeleteArgs, json: bool) -> Result<()> {
    let source = Source::open(&args.source).await?;
    source.check_chosen_by_user()?;
    let mut backups = source.select(None).await?;
    let total = backups.len();
    if let Some(number) = args.numbers.iter().find(|number| !backups.iter().any(|one| one.label.number == **number)) {
        bail!("nothing was deleted: {}", CatalogError::UnknownNumber(*number));
    }
    backups.retain(|backup| {
        args.numbers.contains(&backup.label.number) || args.before.is_some_and(|before| backup.label.time_ms < before)
    });
    backups.reverse();

    if !backups.is_empty() {
        let what = format!("{} of {}", backups.len(), counted(total, "backup"));
        args.confirm.prompt_for_bucket(&source.url, json).confirm_deletion(&what, args.before.is_some())?;
    }
    for backup in &backups {
        source.bucket.delete(backup.name).await.map_err(|error| source.failure(&error))?;
    }

    if json {
        return print_json(&json!({ "deleted": Vec::from_iter(backups.iter().map(|backup| backup.label.number)) }));
    }
    print_line(&format!("deleted {}; {} left", counted(backups.len(), "backup"), total - backups.len()))
}
