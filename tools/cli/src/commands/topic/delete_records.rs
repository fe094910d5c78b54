//! `ouzel topic delete-records`: deletes the oldest records of a topic, or all of them. The topic, its settings and its
//! offsets stay.

use anyhow::{Result, anyhow, bail, ensure};
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_client::{Admin, ClientError, ErrorCode, IsolationLevel, PartitionIndex};
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use super::args::DeleteRecordsArgs;
use crate::bounds::{Bounds, check_partitions};
use crate::connect::BrokerArgs;
use crate::output::{print_json, print_line, table};
use crate::position::Position;

pub(super) async fn run(admin: &Admin, broker: &BrokerArgs, args: &DeleteRecordsArgs, json: bool) -> Result<()> {
    let topic = &args.topic;
    ensure!(!is_internal(topic), "topic {topic} is internal, and only the broker can delete its records");
    let count = admin.partition_count(topic).await?;
    check_partitions(topic, count, &args.partitions)?;
    let is_wanted = |partition: &u32| args.partitions.is_empty() || args.partitions.contains(partition);
    let partitions = (0..count).filter(is_wanted).map(PartitionIndex).collect();
    let log = Bounds::look_up(admin, topic, partitions, IsolationLevel::ReadUncommitted).await?;
    let before = args.before.unwrap_or(Position::END);
    if let Position::Offset(offset) = before {
        check_offset(offset, &log, args)?;
    }
    let mut starts = log.offsets(admin, before).await?;
    let offsets: u64 = starts.iter().zip(&log.bounds).map(|(new, (old, _))| new.0 - old).sum();
    let amount = format!("the records at {} of topic {topic}", counted(offsets, "offset"));
    if !args.dry_run && offsets > 0 {
        args.confirm.prompt(admin, broker, json).await?.confirm(&format!("Delete {amount}?"))?;
        let wanted: Vec<_> = log.partitions.iter().copied().zip(starts).collect();
        starts = admin.delete_records(topic, &wanted).await.map_err(|error| with_remedy(error, topic))?;
    }
    let rows = log.partitions.iter().zip(&log.bounds).zip(starts);
    let rows = rows.map(|((partition, (old, end)), new)| [partition.0.into(), *old, new.0, *end]);
    if json {
        let rows = rows.map(|[partition, from, to, end]| {
            json!({ "partition": partition, "from": from, "log_start_offset": to, "end_offset": end })
        });
        return print_json(
            &json!({ "topic": topic, "executed": !args.dry_run, "partitions": rows.collect::<Value>() }),
        );
    }
    let rows = rows.map(|row| row.map(|number| number.to_string()).to_vec());
    let rows = table(&["partition", "old start", "new start", "end"], &[0, 1, 2, 3], rows);
    let done = if args.dry_run { "dry run: would delete" } else { "deleted" };
    print_line(&format!("{rows}\n\n{done} {amount}"))
}

/// Refuses an offset that would empty a partition by mistake.
fn check_offset(offset: u64, log: &Bounds, args: &DeleteRecordsArgs) -> Result<()> {
    let topic = &args.topic;
    if args.partitions.is_empty() && log.partitions.len() > 1 {
        bail!("each partition of topic {topic} has its own offsets; add --partition, or pass a time to --before");
    }
    match log.partitions.iter().zip(&log.bounds).find(|(_, (_, end))| offset > *end) {
        Some((partition, (_, end))) => {
            bail!(
                "topic {topic} partition {partition} ends at {end}, before offset {offset}; use --all to delete all \
                 records"
            )
        }
        None => Ok(()),
    }
}

fn with_remedy(error: ClientError, topic: &str) -> anyhow::Error {
    if error.code() != Some(ErrorCode::PolicyViolation) {
        return error.into();
    }
    anyhow!(
        "topic {topic} is compacted, and keeps the latest record of each key; first allow deletions with \
         `ouzel topic alter {topic} --config cleanup.policy=compact,delete --config retention.ms=-1`"
    )
}
