//! `ouzel transaction`: lists, describes and aborts transactions. This module filters the list and formats the output.
//! Runs on the CLI's main thread.

pub(crate) mod args;

use anyhow::{Result, anyhow, ensure};
use ouzel_admin::{UNFINISHED_PHASES, is_unfinished};
use ouzel_admin_api::Transaction;
use ouzel_client::{Admin, ClientError, ErrorCode, TransactionDescription, TransactionListing, TransactionPhase};
use ouzel_toolkit::host::now_ms;
use serde_json::{Value, json};

use self::args::{TransactionCommand, TransactionListArgs};
use crate::connect::{BrokerArgs, block_on, connect};
use crate::output::{listed, print_json, print_line, table};
use crate::printable::printable;
use crate::refusal::check_complete;
use crate::units::{human_age, rfc_3339};

pub(crate) fn run(command: TransactionCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    block_on(async {
        let admin = connect(broker).await?.admin();
        match command {
            TransactionCommand::List(args) => list(&admin, &args, json).await,
            TransactionCommand::Describe(args) => describe(&admin, &args.id, json).await,
            TransactionCommand::Abort(args) => abort(&admin, &args.id, json).await,
        }
    })
}

async fn list(admin: &Admin, args: &TransactionListArgs, json: bool) -> Result<()> {
    let mut found = Vec::new();
    let phases = if args.phases.is_empty() && args.age_ms_min.is_some() { UNFINISHED_PHASES } else { &args.phases };
    let available = admin.available_transactions(phases).await.map_err(incomplete)?;
    for listing in available.items {
        let started_ms = started_ms(admin, &listing).await?;
        if started_ms.map(age_ms) >= args.age_ms_min {
            found.push((listing, started_ms));
        }
    }

    print_list(found, json)?;
    check_complete(available.missing)
}

/// Prints each id with the start of its transaction.
fn print_list(found: Vec<(TransactionListing, Option<i64>)>, json: bool) -> Result<()> {
    if json {
        let rows = found.iter().map(|(listing, started_ms)| {
            json!({
                "transactional_id": listing.id,
                "state": <&str>::from(listing.phase),
                "producer_id": listing.producer_id.0,
                "node": listing.node.0,
                "started_ms": started_ms,
            })
        });
        return print_json(&json!({ "transactions": rows.collect::<Value>() }));
    }
    let rows = found.into_iter().map(|(TransactionListing { id, producer_id, phase, node }, started_ms)| {
        let age = started_ms.map_or_else(|| "-".to_owned(), |ms| human_age(age_ms(ms)));
        vec![id, <&str>::from(phase).to_owned(), age, producer_id.0.to_string(), node.to_string()]
    });
    print_line(&table(&["transactional id", "state", "open for", "producer id", "node"], &[2, 3, 4], rows))
}

/// Returns the start of the id's transaction; `None` if it has none that is unfinished.
async fn started_ms(admin: &Admin, listing: &TransactionListing) -> Result<Option<i64>> {
    if !is_unfinished(listing.phase) {
        return Ok(None);
    }
    match admin.describe_transaction(&listing.id).await {
        // The id has expired since the list was made.
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => Ok(None),
        described => Ok(described.map_err(incomplete)?.started_ms),
    }
}

/// Words the failure of a list. The client's own error may name an address that the user never gave.
fn incomplete(error: ClientError) -> anyhow::Error {
    if error.code() == Some(ErrorCode::PolicyViolation) {
        return anyhow!("the list is too large for one response; narrow it down with --state or --older-than");
    }
    if !error.is_retriable() {
        return error.into();
    }
    anyhow!("a node or coordinator is not responding, so the list would be incomplete; see `ouzel cluster status`")
}

/// Returns the time since `started_ms`. It is 0 if the broker's clock is ahead.
fn age_ms(started_ms: i64) -> u64 {
    u64::try_from(now_ms().saturating_sub(started_ms)).unwrap_or(0)
}

async fn describe(admin: &Admin, id: &str, json: bool) -> Result<()> {
    let mut described = admin.describe_transaction(id).await?;
    described.partitions.sort();
    if json {
        return print_json(&json!(Transaction::from(&described)));
    }
    let TransactionDescription { producer_id, epoch, phase, timeout, started_ms, partitions, .. } = described;
    print_line(&format!(
        "{}: {}, producer id {}, epoch {}, timeout {}",
        printable(id),
        <&str>::from(phase),
        producer_id.0,
        epoch.0,
        human_age(timeout.as_millis() as u64)
    ))?;
    if let Some(ms) = started_ms {
        print_line(&format!("open for {}, since {}", human_age(age_ms(ms)), rfc_3339(ms)))?;
    }
    if partitions.is_empty() {
        return Ok(());
    }
    let rows = partitions.chunk_by(|one, other| one.0 == other.0).map(|of_topic| {
        let numbers: Vec<u32> = of_topic.iter().map(|(_, partition)| partition.0).collect();
        vec![of_topic[0].0.clone(), listed(&numbers)]
    });
    print_line(&format!("\n{}", table(&["topic", "partitions"], &[], rows)))
}

async fn abort(admin: &Admin, id: &str, json: bool) -> Result<()> {
    const WAITS: &str = "it will finish once its partitions have leaders; see `ouzel cluster status`";
    let is_aborted = admin.abort_transaction(id).await?;
    // A failure here only loses the state.
    let phase = admin.describe_transaction(id).await.ok().map(|described| described.phase);
    let name = printable(id);
    let is_committing = !is_aborted && phase == Some(TransactionPhase::PrepareCommit);
    ensure!(!is_committing, "{name} is already committing and cannot be aborted; {WAITS}");
    if json {
        return print_json(&json!({ "transactional_id": id, "aborted": is_aborted, "state": phase.map(<&str>::from) }));
    }
    print_line(&match (is_aborted, phase == Some(TransactionPhase::PrepareAbort)) {
        (true, true) => format!("transaction {name} is aborting and its producer is fenced; {WAITS}"),
        (true, false) => format!("aborted transaction {name} and fenced its producer"),
        // The producer may have aborted by itself, and is then not fenced.
        (false, true) => format!("transaction {name} is already aborting; {WAITS}"),
        (false, false) => format!("{name} has no open transaction"),
    })
}
