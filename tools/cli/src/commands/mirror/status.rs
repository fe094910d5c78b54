//! `ouzel mirror status`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use ouzel_admin_api::Mirrors;
use ouzel_migration::matches;
use ouzel_protocol::native::{MirrorDescription, MirrorPhase, MirrorProblemKind};
use ouzel_protocol::units::{counted, human_age};
use ouzel_toolkit::numbers::grouped;

use super::args::StatusArgs;
use crate::connect::{BrokerArgs, connect};
use crate::output::{print_json, print_line, table};
use crate::printable::printable;

/// The age of a report after which no copier seems to be running.
const SILENCE_MS_MAX: u64 = 120_000;

pub(super) async fn run(args: &StatusArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let mut mirrors = connect(broker).await?.admin().mirrors().await?;
    mirrors.retain(|mirror| args.topics.is_empty() || matches(&args.topics, &mirror.name));
    for pattern in &args.topics {
        let is_matched = mirrors.iter().any(|mirror| matches(std::slice::from_ref(pattern), &mirror.name));
        ensure!(is_matched, "no mirror matches --topic {pattern}");
    }
    mirrors.sort_by(|one, other| one.name.cmp(&other.name));
    let is_blocked = |mirror: &&MirrorDescription| mirror.report.problems.iter().any(|one| one.kind.blocks_promotion());
    let blocked_count = mirrors.iter().filter(is_blocked).count();

    let printed = if json {
        print_json(&Mirrors { mirrors: mirrors.into_iter().map(Into::into).collect() })
    } else if mirrors.is_empty() {
        print_line("no mirrors; see `ouzel mirror run --help`")
    } else {
        print_line(&text(&mirrors))
    };
    // A closed stdout counts as a success, so the result comes first.
    ensure!(blocked_count == 0, "a problem would block the promotion of {}", counted(blocked_count, "mirror"));
    printed
}

/// Returns a table of the mirrors, followed by their problems.
pub(super) fn text(mirrors: &[MirrorDescription]) -> String {
    let rows = mirrors.iter().map(|MirrorDescription { name, partitions, state, report, .. }| {
        let figures = match state.phase {
            MirrorPhase::Promoted => ["promoted", "-", "-", "-"].map(str::to_owned),
            MirrorPhase::Adopting | MirrorPhase::Following => {
                let phase = if state.phase == MirrorPhase::Adopting { "adopting" } else { "following" };
                [phase.to_owned(), grouped(report.lag), ago(report.synced_ms), ago(report.reported_ms)]
            }
        };
        [name.clone(), partitions.to_string()].into_iter().chain(figures).collect()
    });
    let mut lines = vec![table(&["topic", "partitions", "state", "lag", "in sync", "reported"], &[1, 3], rows)];

    // A problem with schemas or ACLs is in the report of every topic, but is only shown once.
    let mut problems = BTreeMap::<_, Vec<&str>>::new();
    for mirror in mirrors {
        for problem in &mirror.report.problems {
            problems.entry((problem.kind, problem.partition, &problem.text)).or_default().push(&mirror.name);
        }
    }
    for ((kind, partition, text), topics) in &problems {
        if *kind == MirrorProblemKind::Unmirrored {
            lines.push(printable(&format!("{}: {text}", kind.name())));
            continue;
        }
        let subject = if let [topic] = topics[..] { topic.to_owned() } else { counted(topics.len(), "topic") };
        let partition = partition.map(|index| format!(" partition {index}")).unwrap_or_default();
        lines.push(printable(&format!("{}: {subject}{partition}: {text}", kind.name())));
    }

    let has = |wanted| problems.keys().any(|(kind, ..)| *kind == wanted);
    if has(MirrorProblemKind::Diverged) {
        lines.push(
            "A diverged partition stays stopped. Delete its topic to copy it again, or promote it with --accept-loss."
                .into(),
        );
    }
    if has(MirrorProblemKind::Diverged) || has(MirrorProblemKind::Stalled) {
        lines.push(
            "Other groups are still copied, so what they wrote to a stopped partition may be missing here.".into(),
        );
    }
    let is_silent = |one: &MirrorDescription| {
        one.state.phase != MirrorPhase::Promoted && age_ms(one.report.reported_ms) > SILENCE_MS_MAX
    };
    if mirrors.iter().any(is_silent) {
        lines.push("No copier has reported recently for some of these mirrors. Is `ouzel mirror run` running?".into());
    }
    lines.join("\n")
}

/// Returns how long ago a time was, where 0 stands for never.
pub(super) fn ago(time_ms: i64) -> String {
    if time_ms == 0 { "never".to_owned() } else { format!("{} ago", human_age(age_ms(time_ms))) }
}

fn age_ms(time_ms: i64) -> u64 {
    let now_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as u64);
    now_ms.saturating_sub(time_ms.max(0).cast_unsigned())
}
