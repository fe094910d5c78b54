//! `ouzel backup verify`: reads one backup with the objects that it names, and prints their faults.

use anyhow::{Result, ensure};
use ouzel_protocol::units::counted;
use ouzel_remote::{CatalogError, Depth, ListedBackup, PartitionFault, Verification, verify_backup};
use serde_json::json;

use super::args::VerifyArgs;
use super::source::{Source, identity_json, name_of};
use crate::output::{print_json, print_line};
use crate::printable::printable;
use crate::progress::Progress;
use crate::units::human_bytes;

/// The result for one backup.
#[derive(Default)]
struct Report {
    read: Verification,
    problems: Vec<String>,
    /// The fingerprint of the backup's token, if the command has had no token to try.
    unchecked_token: Option<String>,
}

/// Runs the command. Fails unless the backup is intact.
pub(super) async fn run(args: &VerifyArgs, json: bool) -> Result<()> {
    let source = Source::open(&args.source).await?;
    let listed = source.select(args.backup).await?[0];
    let report = check(&source, listed, args, Progress::new(json)).await?;

    let name = name_of(listed.label);
    let printed = if json {
        print_json(&identity_json(
            &listed,
            json!({
                "is_intact": report.problems.is_empty(),
                "problems": report.problems,
                "partitions": report.read.partition_count,
                "packed_bytes": report.read.packed_bytes,
                "chunks": report.read.chunk_count,
                "tiered_bytes": report.read.chunk_bytes,
                "unchecked_token": report.unchecked_token,
            }),
        ))
    } else {
        print_line(&text(&report, &name, args.quick))
    };
    ensure!(
        report.problems.is_empty(),
        "{name} has {}; see \"Verify a backup\" in docs/guides/backups.md",
        counted(report.problems.len(), "problem")
    );
    printed
}

async fn check(source: &Source, listed: ListedBackup, args: &VerifyArgs, mut progress: Progress) -> Result<Report> {
    let keyring = args.source.port.cluster()?.login.keyring()?;
    let backup = match listed.read(&source.bucket).await {
        Ok(backup) => backup,
        Err(CatalogError::Bucket(error)) if !error.fault.is_of_object() => return Err(source.failure(&error)),
        Err(damage) => return Ok(Report { problems: vec![damage.to_string()], ..Report::default() }),
    };

    let depth = if args.quick { Depth::Manifests } else { Depth::Records };
    let mut show = |done: ouzel_remote::Progress| {
        progress.show(format!("{} of {} checked", human_bytes(done.bytes), human_bytes(done.bytes_total)));
    };
    let read =
        verify_backup(&source.bucket, &backup, depth, &mut show).await.map_err(|error| source.failure(&error))?;
    let mut problems: Vec<_> = read.faults.iter().map(ToString::to_string).collect();
    problems.extend(PartitionFault::omitted(&backup).map(|fault| fault.to_string()));
    problems.extend(backup.header.omissions.transaction_warning("the backup"));

    let unchecked_token = backup.header.token.clone().filter(|_| keyring.is_none());
    if unchecked_token.is_none() {
        let tokens = keyring.as_ref().map_or(&[][..], |keyring| keyring.tokens());
        problems.extend(backup.image_with_access(tokens).err().map(|error| error.to_string()));
    }
    Ok(Report { read, problems, unchecked_token })
}

fn text(Report { read, problems, unchecked_token }: &Report, name: &str, is_quick: bool) -> String {
    let mut lines: Vec<_> = problems.iter().map(|problem| format!("problem: {}", printable(problem))).collect();
    if problems.is_empty() {
        lines.push(format!(
            "{name} {}: {}, {} in packs, {} in {}",
            if is_quick { "has no missing objects" } else { "is intact" },
            counted(read.partition_count, "partition"),
            human_bytes(read.packed_bytes),
            human_bytes(read.chunk_bytes),
            counted(read.chunk_count, "chunk"),
        ));
    }
    lines.extend(unchecked_token.iter().map(|token| {
        format!(
            "pass --token-file with the token {token} to check for forgery; restoring the users and ACLs needs it too"
        )
    }));
    lines.join("\n")
}
