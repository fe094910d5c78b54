//! Matches records in order: ouzel must have each record of Kafka, behind the copy of the record before it. Offsets do
//! not matter, because a copy has no gaps for markers, aborted records and deleted records.

use crate::outcome::Outcome;
use crate::reader::{Entry, ReadError, Reader};

/// The records of Kafka that need a copy.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Needed {
    All,
    /// All but those at the start that are older than this timestamp.
    Unexpired(i64),
    /// Those that compaction must keep: records without a key, and records from this timestamp on.
    Uncompactable(i64),
}

/// Matches the records from the present offsets of the readers on. Stops at the first record without a copy.
pub(crate) async fn compare(
    kafka: &mut Reader<'_>,
    ouzel: &mut Reader<'_>,
    needed: Needed,
    outcome: &mut Outcome,
) -> Result<(), ReadError> {
    // The timestamp of the first record that has a copy.
    let mut first_timestamp = None;
    let mut candidate = ouzel.next().await?;
    while let Some(record) = kafka.next().await? {
        let timestamp = record.content.timestamp;
        let is_next = candidate.is_some_and(|next| next.is_copy_of(&record));
        match needed {
            Needed::Uncompactable(from) if record.key.is_some() && timestamp < from => continue,
            Needed::Unexpired(from) if first_timestamp.is_none() && !is_next && timestamp < from => {
                outcome.expired += 1;
                outcome.place(record.offset, None);
                continue;
            }
            _ => {}
        }
        let mut fault = "and all later ones are missing on ouzel";
        let mut is_retimed = false;
        while let Some(other) = candidate.filter(|next| !next.is_copy_of(&record)) {
            is_retimed |= other.resembles(&record);
            fault = "is missing, changed or out of order on ouzel";
            count_other(&other, kafka, first_timestamp, outcome);
            candidate = ouzel.next().await?;
        }
        let Some(copy) = candidate else {
            let fault = if is_retimed { "is missing on ouzel, or has a different timestamp" } else { fault };
            outcome.loss = Some(format!("the record at Kafka's offset {} {fault}", record.offset));
            return Ok(());
        };
        first_timestamp.get_or_insert(timestamp);
        outcome.copied += 1;
        outcome.place(record.offset, Some(copy.offset));
        candidate = ouzel.next().await?;
    }
    while let Some(other) = candidate {
        count_other(&other, kafka, first_timestamp, outcome);
        candidate = ouzel.next().await?;
    }
    Ok(())
}

/// Counts a record that only ouzel has.
fn count_other(other: &Entry, kafka: &Reader<'_>, first_timestamp: Option<i64>, outcome: &mut Outcome) {
    // If Kafka's log starts among equal records, the first match is too early, and some older records follow it.
    if kafka.is_trimmed() && first_timestamp.is_none_or(|first| first == other.content.timestamp) {
        outcome.older += 1;
    } else {
        outcome.add_extra(other.offset);
    }
}
