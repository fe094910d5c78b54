//! `ouzel mirror promote`.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::FutureExt;
use ouzel_mirror::{MirrorError, Plan, PromoteOptions, promote, promote_unchecked};
use ouzel_protocol::native::{MirrorDescription, MirrorProblemKind};
use ouzel_protocol::units::counted;
use serde_json::json;

use super::args::PromoteArgs;
use super::run::connect_copier;
use super::schemas::Schemas;
use super::status;
use crate::connect::{BrokerArgs, connect};
use crate::output::{print_json, print_line, print_note, warn};
use crate::printable::printable;
use crate::shell::shell_word;

/// The most reasons that an error or a plan lists.
const REASON_COUNT_MAX: usize = 20;

pub(super) async fn run(args: &PromoteArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let admin = connect(broker).await?.admin();
    let schemas = Schemas::new(&args.schemas, broker)?;
    let (copier, plan) = if args.accept_loss {
        let mut mirrors = admin.mirrors().await?;
        mirrors.retain(|mirror| args.selection.has_topic(&mirror.name));
        (None, Plan::of(mirrors))
    } else {
        let remedy = "if it is gone for good, promote without it, with --accept-loss in place of the source";
        let copier = connect_copier(&args.source, &args.selection, broker, remedy, json).await?;
        let plan = Plan::with_source(&copier, schemas.is_some()).await?;
        (Some(copier), plan)
    };

    show_plan(&plan, args.accept_loss, json);
    ensure!(plan.blockers.is_empty(), blocked(&plan.blockers));
    let names = plan.mirrors.iter().map(|mirror| &mirror.name).chain(&plan.promoted);
    if let Some(pattern) = args.selection.unmatched_topics(names).first() {
        bail!("nothing was promoted: no mirror matches --topic {}; see `ouzel mirror status`", shell_word(pattern));
    }
    if args.dry_run || plan.mirrors.is_empty() {
        return show_result(&plan, args.dry_run, json);
    }

    let question = format!("Promote {}?", counted(plan.mirrors.len(), "topic"));
    args.confirm.prompt(&admin, broker, json).await?.confirm(&question)?;
    let copy_schemas = schemas.as_ref().map(|schemas| move || schemas.copy().boxed_local());
    let options = PromoteOptions {
        wait: Duration::from_millis(args.wait_ms),
        is_tail_only: args.tail_only,
        schemas: copy_schemas.as_ref().map(|copy| copy as _),
    };
    let promoted = match &copier {
        Some(copier) => promote(copier, &plan, options).await,
        None => promote_unchecked(&admin, &plan).await,
    };
    match promoted {
        Ok(()) => show_result(&plan, false, json),
        Err(MirrorError::Blocked(reasons)) => Err(anyhow::Error::msg(blocked(&reasons))),
        Err(error) => Err(error.into()),
    }
}

fn show_plan(plan: &Plan, accepts_loss: bool, json: bool) {
    if plan.mirrors.is_empty() {
        return;
    }
    if !json {
        status::text(&plan.mirrors).lines().for_each(print_note);
        print_note("These topics will accept producers, stop following the source, and apply their retention again.");
    }
    for reason in plan.activity.iter().take(REASON_COUNT_MAX) {
        warn(&printable(&format!("{reason}, so the promotion has to wait")), json);
    }

    if accepts_loss {
        let synced_ms = plan.mirrors.iter().map(|mirror| mirror.report.synced_ms).min().unwrap_or(0);
        let since = match synced_ms {
            0 => "a mirror has never been in sync, so any of the source's records".to_owned(),
            _ => format!("the mirrors were last known to be in sync {}, so later records", status::ago(synced_ms)),
        };
        let warning = format!(
            "{since} may be missing, a transaction may be here only in part, and groups may repeat work; nothing stops \
             producers from still writing to the source"
        );
        warn(&warning, json);
        let has_group_problem = |mirror: &MirrorDescription| {
            mirror.report.synced_ms == 0
                || mirror.report.problems.iter().any(|one| one.kind == MirrorProblemKind::Group)
        };
        if plan.mirrors.iter().any(has_group_problem) {
            let warning = "some groups may start from the beginning of a topic, or have no offsets here and by default \
                           skip its records; check them with `ouzel group describe` before you start them";
            warn(warning, json);
        }
    }
}

fn show_result(plan: &Plan, is_dry_run: bool, json: bool) -> Result<()> {
    let names = Vec::from_iter(plan.mirrors.iter().map(|mirror| &mirror.name));
    if json {
        return print_json(&json!({"promoted": names, "already_promoted": plan.promoted, "dry_run": is_dry_run}));
    }

    let topics = counted(names.len(), "topic");
    print_line(&match (names.is_empty(), is_dry_run) {
        (true, _) => format!("already promoted: {}", counted(plan.promoted.len(), "topic")),
        (false, true) => format!("would promote {topics}; run it again without --dry-run"),
        (false, false) => format!("promoted {topics}; you can start your applications on this cluster now"),
    })
}

fn blocked(reasons: &[String]) -> String {
    let mut lines = Vec::from_iter(reasons.iter().take(REASON_COUNT_MAX).map(|reason| printable(reason)));
    if reasons.len() > REASON_COUNT_MAX {
        lines.push(format!("and {} more", reasons.len() - REASON_COUNT_MAX));
    }
    format!("nothing was promoted: {}", lines.join("; "))
}
