//! `ouzel queue redrive`. The client library moves the letters, as it does for the console, and this module reports.

use anyhow::{Context, Result, bail, ensure};
use ouzel_client::{Client, Redrive, StuckLetter};
use ouzel_protocol::units::counted;
use serde_json::json;

use super::args::QueueRedriveArgs;
use super::topics_of;
use crate::output::{print_json, print_line};

pub(super) async fn run(client: &Client, args: &QueueRedriveArgs, json: bool) -> Result<()> {
    let queue = &args.queue;
    let topics = topics_of(client, queue, &args.topics).await?;
    let letters = client.dead_letters(queue).await?.with_context(|| {
        format!("queue {queue} has no dead-letter topic, so it drops its dead jobs; see docs/guides/queues.md")
    })?;

    let mut letters = letters.to_topics(&topics);
    if let Some(named) = &args.dead_letter_topic {
        letters = letters.expect_topic(named);
    }
    let topic = letters.topic.clone();
    ensure!(
        letters.is_expected_topic(),
        "the dead-letter topic of queue {queue} is {topic}; if you trust everyone who can write to that topic, add \
         --dead-letter-topic {topic}"
    );

    let count_max = args.count.unwrap_or(u64::MAX);
    let result = if args.dry_run { letters.dry_run(count_max).await } else { letters.redrive(count_max).await };
    let Redrive { moved, left, skipped, stuck, .. } =
        result.with_context(|| format!("cannot move the letters in {topic}"))?;

    if json {
        let stuck = stuck.iter().map(
            |letter| json!({ "partition": letter.partition.0, "offset": letter.offset.0, "reason": letter.reason }),
        );
        print_json(&json!({
            "queue": queue,
            "dead_letter_topic": topic,
            "topics": topics,
            "dry_run": args.dry_run,
            "moved": moved,
            "left": left,
            "skipped": skipped,
            "stuck": Vec::from_iter(stuck),
        }))?;
    } else {
        let verb = if args.dry_run { "would move" } else { "moved" };
        let letters = counted(moved, "dead letter");
        print_line(&format!("{verb} {letters} from {topic} to topic {}, leaving {left}", topics.join(" or ")))?;
        if skipped > 0 {
            let verb = if args.dry_run { "would skip" } else { "skipped" };
            let letters = counted(skipped, "letter");
            print_line(&format!(
                "{verb} {letters} without a job for this queue; see `ouzel consume {topic} -e --json`"
            ))?;
        }
    }

    let Some(StuckLetter { partition, offset, reason, .. }) = stuck.first() else { return Ok(()) };
    if args.dry_run {
        // The earlier letters are still there, so the command below would discard them too.
        bail!("a redrive would stop at the letter at offset {offset} of {topic}/{partition}: {reason}");
    }

    let end = offset.next();
    bail!(
        "cannot move the letter at offset {offset} of {topic}/{partition}: {reason}; to discard it, run `ouzel topic \
         delete-records {topic} --partition {partition} --before {end}`"
    )
}
