//! `ouzel cluster drain`, `remove`, `shrink`, `balance`, `moves` and `upgrade`. This module only asks and formats; the
//! cluster moves the partitions, and goes on if the command is interrupted. Runs on the CLI's main thread.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ouzel_admin_api::client::{Http, SESSION_PATH};
use ouzel_admin_api::{
    Balance, BalancePlan, Decommission, Move, Moves, NewDecommission, NodeShare, PlannedMove, SecurityMode, Session,
    Upgrade,
};
use ouzel_protocol::FeatureLevel;
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use super::args::{BalanceArgs, DepartureArgs, ShrinkArgs};
use crate::connect::{AdminArgs, block_on, parse};
use crate::output::{listed, print_json, print_line, print_note, table, warn};
use crate::printable::printable;
use crate::progress::Progress;
use crate::units::{human_age, human_bytes};

const MOVES: &str = "/api/v1/cluster/moves";
const BALANCE: &str = "/api/v1/cluster/balance";
const ROTATION_ADVICE: &str = "a removed node's host still has the cluster token, which grants full access; unless \
                               you trust that host and its disks, run `ouzel token rotate FILE`";
const BAR_WIDTH: usize = 20;
/// Moves that a table shows.
pub(super) const ROW_COUNT_MAX: usize = 50;
/// Plans that one `balance` carries out: for the nodes, for their shards, for their disks, and for the traffic.
const PLAN_COUNT_MAX: usize = 16;

/// Runs `ouzel cluster drain`.
pub(crate) fn drain(args: &DepartureArgs, json: bool) -> Result<()> {
    block_on(depart(args, Decommission::Drain, json))
}

/// Runs `ouzel cluster remove`.
pub(crate) fn remove(args: &DepartureArgs, json: bool) -> Result<()> {
    block_on(depart(args, Decommission::Removal, json))
}

/// Runs `ouzel cluster shrink`.
pub(crate) fn shrink(args: &ShrinkArgs, json: bool) -> Result<()> {
    block_on(async {
        let question = format!("Permanently remove all nodes with id {} or higher?", args.from_id);
        let mut http = args.confirm.confirmed_http(&args.port, &question, json).await?;
        let own = http.node().await?.node;
        ensure!(
            own < args.from_id,
            "you are connected to node {own}, which would be removed too; use -b to connect to a node that is staying"
        );
        let before: Moves = parse(&http.get(MOVES).await?)?;
        let leaving: Vec<&NodeShare> = before.nodes.iter().filter(|node| node.id >= args.from_id).collect();
        let ids: Vec<u32> = leaving.iter().map(|node| node.id).collect();
        begin_removals(&mut http, &leaving).await?;
        let left = |now: &Moves| {
            let mut copies = None;
            for node in now.nodes.iter().filter(|node| ids.contains(&node.id)) {
                ensure!(node.departure.is_some(), "someone cancelled the drain or removal of node {}", node.id);
                *copies.get_or_insert(0) += node.copies;
            }
            Ok(copies)
        };
        follow(&mut http, json, left).await?;
        if !ids.is_empty() && has_token(&mut http).await {
            print_note(ROTATION_ADVICE);
        }
        match ids.len() {
            _ if json => print_json(&json!({ "removed": ids })),
            0 => print_line(&format!("nothing to remove: no node has id {} or higher", args.from_id)),
            count => print_line(&format!("removed {}: {}", counted(count, "node"), listed(&ids))),
        }
    })
}

/// Runs `ouzel cluster balance`.
pub(crate) fn balance(args: &BalanceArgs, json: bool) -> Result<()> {
    block_on(async {
        let mut http = args.port.http().await?;
        let request = Balance { dry_run: args.dry_run };
        let body = http.post(BALANCE, &request).await?;
        let plan: BalancePlan = parse(&body)?;
        if let Some(blocker) = plan.traffic_blocker.as_deref().filter(|_| !json) {
            print_note(&format!("the plan ignores traffic because {}", printable(blocker)));
        }

        let waits = !args.dry_run && !args.no_wait;
        let mut count = plan.count;
        for _ in (1..PLAN_COUNT_MAX).take_while(|_| waits) {
            follow(&mut http, json, |now| Ok((now.count > 0).then_some(now.count))).await?;
            let next: BalancePlan = parse(&http.post(BALANCE, &request).await?)?;
            if next.count + next.in_progress == 0 {
                break;
            }
            count += next.count;
        }
        let moves = counted(count, "move");
        match count {
            _ if json => print_json(&parse::<Value>(&body)?),
            _ if args.dry_run => print_line(&explanation(&plan)),
            0 if waits => print_line(&nothing_planned(&BalancePlan { in_progress: 0, ..plan })),
            0 => print_line(&nothing_planned(&plan)),
            _ => print_line(&format!("{moves} {}", if waits { "finished" } else { "queued" })),
        }
    })
}

/// Runs `ouzel cluster moves`.
pub(crate) fn list(port: &AdminArgs, json: bool) -> Result<()> {
    let body = block_on(async { Ok(port.http().await?.get(MOVES).await?) })?;
    if json {
        return print_json(&parse::<Value>(&body)?);
    }
    let now: Moves = parse(&body)?;
    let row = |node: &NodeShare| {
        let state = match &node.departure {
            Some(departure) => departure.as_str(),
            None if node.live => "up",
            None => "down",
        };
        let numbers = [node.weight as usize, node.copies, node.preferred_leaders].map(|number| number.to_string());
        [node.id.to_string(), state.to_owned()].into_iter().chain(numbers).collect()
    };
    let nodes =
        table(&["node", "state", "weight", "replicas", "preferred leaders"], &[0, 2, 3, 4], now.nodes.iter().map(row));
    print_line(&format!(
        "{nodes}\n\n{}",
        if now.count == 0 { "no moves in progress".to_owned() } else { summary(&now) }
    ))
}

/// Runs `ouzel cluster upgrade`.
pub(crate) fn upgrade(port: &AdminArgs, json: bool) -> Result<()> {
    let post = async { Ok(port.http().await?.post("/api/v1/cluster/upgrade", &json!({})).await?) };
    let levels: Upgrade = parse(&block_on(post)?)?;
    let newest = FeatureLevel::newest();
    if levels.level < newest.0 {
        warn(&format!("level {newest} needs a newer binary on the node that this command connected to"), json);
    }

    match (levels.level_before, levels.level) {
        _ if json => print_json(&levels),
        (before, level) if before == level => print_line(&format!("the cluster is already at feature level {level}")),
        (before, level) => print_line(&format!("raised the feature level from {before} to {level}")),
    }
}

async fn depart(args: &DepartureArgs, way: Decommission, json: bool) -> Result<()> {
    let id = args.node;
    let is_removal = way == Decommission::Removal;
    let mut http = if args.cancel {
        args.port.http().await?
    } else {
        let question = if is_removal {
            format!("Permanently remove node {id} from the cluster?")
        } else {
            format!("Move all partitions off node {id}?")
        };
        args.confirm.confirmed_http(&args.port, &question, json).await?
    };

    let before: Moves = parse(&http.get(MOVES).await?)?;
    let advises_rotation = is_removal && !args.cancel && has_token(&mut http).await;
    let body = set_decommission(&mut http, id, (!args.cancel).then_some(way)).await?;
    if !args.cancel && !args.no_wait {
        // A node that is removed ends, so another one must tell.
        let own = http.node().await?.node == id;
        let mut others =
            before.nodes.iter().filter(|node| own && node.id != id && node.live && node.departure.is_none());
        let other = others.find_map(|node| node.admin.as_deref()).filter(|_| is_removal);
        let mut http = other.map(|other| http.at(other)).unwrap_or(http);
        let left = |now: &Moves| {
            let Some(node) = now.nodes.iter().find(|node| node.id == id) else { return Ok(None) };
            ensure!(node.departure.is_some(), "someone cancelled the drain or removal of node {id}");
            Ok((node.copies > 0 || is_removal).then_some(node.copies))
        };
        follow(&mut http, json, left).await?;
    }
    let outcome = if args.cancel {
        "is back in service and will get partitions again"
    } else if args.no_wait {
        "is draining; run `ouzel cluster moves` to see the progress"
    } else if is_removal {
        "was removed"
    } else {
        "is drained"
    };
    if json { print_json(&parse::<Value>(&body)?) } else { print_line(&format!("node {id} {outcome}")) }?;
    if advises_rotation {
        print_note(ROTATION_ADVICE);
    }
    Ok(())
}

/// Returns whether the asked node has a token. The result only decides about advice, so a failure counts as none.
async fn has_token(http: &mut Http) -> bool {
    let session = http.get(SESSION_PATH).await.ok().and_then(|body| parse::<Session>(&body).ok());
    session.is_some_and(|session| session.mode != SecurityMode::Open)
}

/// Begins all removals at once, so that no partition moves to a node that leaves next. If one is refused, the others
/// are undone.
async fn begin_removals(http: &mut Http, nodes: &[&NodeShare]) -> Result<()> {
    for (begun_count, node) in nodes.iter().enumerate() {
        let Err(refusal) = set_decommission(http, node.id, Some(Decommission::Removal)).await else { continue };
        for begun in &nodes[..begun_count] {
            let undone = set_decommission(http, begun.id, begun.departure.clone()).await;
            undone.with_context(|| format!("{refusal}; also failed to cancel the removal of node {}", begun.id))?;
        }
        return Err(refusal);
    }
    Ok(())
}

async fn set_decommission(http: &mut Http, node: u32, departure: Option<Decommission>) -> Result<Bytes> {
    let path = format!("/api/v1/cluster/nodes/{node}/departure");
    Ok(http.post(&path, &NewDecommission { departure }).await?)
}

/// Shows the progress until `left` returns no number of partitions any more.
async fn follow(http: &mut Http, json: bool, left: impl Fn(&Moves) -> Result<Option<usize>>) -> Result<()> {
    let mut lines = Progress::new(json);
    let mut total = 0;
    loop {
        let now: Moves = parse(
            &http
                .get(MOVES)
                .await
                .context("the moves continue in the background; run the command again to keep waiting")?,
        )?;
        let Some(left) = left(&now)? else { return Ok(()) };
        total = total.max(left);
        lines.pause(progress(&now, left, total)).await;
    }
}

/// Returns a bar, the time left and the first blocker. A partition that is being copied counts by its bytes.
fn progress(now: &Moves, left: usize, total: usize) -> String {
    let sized = || now.moves.iter().filter(|one| one.total_bytes > 0);
    let copied_bytes: u64 = sized().map(|one| one.copied_bytes).sum();
    let total_bytes: u64 = sized().map(|one| one.total_bytes).sum();
    let partly = sized().count().min(left) as f64 * copied_bytes as f64 / total_bytes.max(1) as f64;
    let share = if total == 0 { 1.0 } else { ((total - left) as f64 + partly) / total as f64 };
    let bar = "#".repeat((share * BAR_WIDTH as f64) as usize);

    let copying = match total_bytes {
        0 => String::new(),
        _ => format!(", {} of {} copied in active moves", human_bytes(copied_bytes), human_bytes(total_bytes)),
    };
    let is_idle = left > 0 && now.count == 0;
    let estimate =
        if is_idle { "; nothing can move yet, see `ouzel cluster status`".to_owned() } else { estimate(now) };
    format!("[{bar:<BAR_WIDTH$}] {} of {total} partitions moved{copying}{estimate}", total - left)
}

/// Returns the first blocker, or else the time left.
fn estimate(now: &Moves) -> String {
    let blocker = now.moves.iter().find_map(|one| one.blocker.as_deref()).or(now.blocker.as_deref());
    match (blocker, now.seconds_left) {
        (Some(blocker), _) => format!("; waiting because {}", printable(blocker)),
        (None, Some(seconds)) => format!(", about {} left", human_age(seconds.saturating_mul(1_000))),
        (None, None) => String::new(),
    }
}

fn summary(now: &Moves) -> String {
    let rows = now.moves.iter().map(move_row);
    format!("{}\n\n{}{}", moves_table(now.count, ["copied", "state"], rows), counted(now.count, "move"), estimate(now))
}

/// Returns the traffic of the nodes, and each move with its reason.
fn explanation(plan: &BalancePlan) -> String {
    let mut parts = Vec::new();
    if !plan.traffic.is_empty() {
        let rate = |bytes| format!("{}/s", human_bytes(bytes));
        let nodes = plan.traffic.iter();
        let rows =
            nodes.map(|one| vec![one.node.to_string(), rate(one.bytes_per_second), rate(one.planned_bytes_per_second)]);
        parts.push(table(&["node", "traffic", "after the moves"], &[0, 1, 2], rows));
    }

    if plan.count == 0 {
        parts.push(nothing_planned(plan));
    } else {
        let size = |bytes: Option<u64>| bytes.map_or("unknown".to_owned(), human_bytes);
        let rows = plan.moves.iter().map(|one| row(&one.planned, &size(one.copy_bytes), &one.reason));
        parts.push(moves_table(plan.count, ["to copy", "reason"], rows));
        parts.push(format!("{}; nothing was changed", counted(plan.count, "move")));
    }
    parts.join("\n\n")
}

/// Explains a plan without moves.
fn nothing_planned(plan: &BalancePlan) -> String {
    let pinned = counted(plan.pinned, "partition");
    match (plan.in_progress, plan.pinned) {
        (0, 0) => "nothing to move: the cluster is as balanced as it can be".to_owned(),
        (0, _) => format!(
            "nothing to move, but skipped {pinned} pinned by manual assignment; to unpin a topic, run `ouzel topic \
             alter TOPIC --replication-factor 3`"
        ),
        (count, _) => format!("nothing more to move after the {} in progress", counted(count, "move")),
    }
}

fn move_row(one: &Move) -> Vec<String> {
    let copied = format!("{} of {}", human_bytes(one.copied_bytes), human_bytes(one.total_bytes));
    let state = one.blocker.as_deref().map_or(one.phase.to_string(), |blocker| format!("{}: {blocker}", one.phase));
    row(&one.planned, if one.total_bytes > 0 { &copied } else { "-" }, &state)
}

fn row(one: &PlannedMove, copied: &str, state: &str) -> Vec<String> {
    let PlannedMove { topic, partition, from, to, cause } = one;
    vec![topic.clone(), partition.to_string(), listed(from), listed(to), cause.to_string(), copied.into(), state.into()]
}

fn moves_table(count: usize, [bytes, remark]: [&str; 2], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows = rows.take(ROW_COUNT_MAX);
    let shown = table(&["topic", "partition", "from", "to", "cause", bytes, remark], &[1, 5], rows);
    match count.saturating_sub(ROW_COUNT_MAX) {
        0 => shown,
        more => format!("{shown}\nand {more} more"),
    }
}
