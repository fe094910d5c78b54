//! Turns a dead letter of a queue back into its job. Pure.

use anyhow::{Context, Result, ensure};
use ouzel_client::DEAD_LETTER_HEADER_PREFIX;

use crate::record_json::JsonRecord;

const PREFIX: &[u8] = DEAD_LETTER_HEADER_PREFIX.as_bytes();

/// Returns the job of a letter, which must be from `topic` if that is given. An error continues the name of the line.
///
/// The job keeps its partition, because clients hash keys differently. It has no timestamp, because retention could
/// delete an old job at once.
pub(super) fn job_of(mut letter: JsonRecord, topic: Option<&str>) -> Result<JsonRecord> {
    let source = header(&letter, "topic")?;
    ensure!(
        topic.is_none_or(|topic| topic == source),
        "is a dead letter from topic {}: remove it, or add --repartition",
        source.escape_debug()
    );
    let partition =
        header(&letter, "partition")?.parse().ok().context("has an invalid __dlq.errors.partition header")?;

    letter.headers.retain(|(name, _)| !name.starts_with(PREFIX));
    ensure!(
        letter.key.is_some() || letter.value.is_some() || !letter.headers.is_empty(),
        "does not contain the original job: remove it, and read the job at the offset in its headers"
    );
    Ok(JsonRecord { partition: Some(partition), timestamp: None, ..letter })
}

fn header<'a>(letter: &'a JsonRecord, suffix: &str) -> Result<&'a str> {
    let found = letter.headers.iter().rfind(|(name, _)| name.strip_prefix(PREFIX) == Some(suffix.as_bytes()));
    let text = found.and_then(|(_, value)| str::from_utf8(value.as_deref()?).ok());
    text.with_context(|| format!("is not a dead letter: it is missing the header __dlq.errors.{suffix}"))
}
