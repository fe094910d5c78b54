//! Matches the records of a compacted partition. Each cluster compacts at its own time, so only the last record of each
//! key must be the same.
//!
//! One pass over both logs handles the keys whose digests are in a range. If the range has too many keys, the pass
//! leaves its upper part to the next one.

use std::collections::BTreeMap;

use ouzel_protocol::Offset;
use ouzel_protocol::units::counted;

use crate::outcome::Outcome;
use crate::reader::{Content, Entry, ReadError, Reader};

/// The last record of a key in one cluster.
type Last = (Offset, Content);

/// The last records of a key.
#[derive(Debug, Default)]
struct LastRecords {
    kafka: Option<Last>,
    ouzel: Option<Last>,
}

/// The keys that differ, over all passes.
#[derive(Debug, Default)]
struct Tally {
    lost: u64,
    first_lost: Option<Offset>,
    last_extra: Option<Offset>,
}

/// The retention of a partition that is compacted too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deletions {
    /// The timestamp below which ouzel's retention explains a missing key.
    pub(crate) expired_before: Option<i64>,
    /// Whether Kafka's retention explains old keys that only ouzel has.
    pub(crate) is_kafka_trimmed: bool,
}

/// The keys of one pass.
#[derive(Debug)]
struct Pass {
    keys: BTreeMap<u128, LastRecords>,
    keys_max: usize,
    lowest: u128,
    /// The lowest digest of the next pass; `None` if this pass is the last.
    next: Option<u128>,
}

/// Compares the last record of each key. Returns whether Kafka has a record without a key.
pub(crate) async fn compare(
    kafka: &mut Reader<'_>,
    ouzel: &mut Reader<'_>,
    keys_max: usize,
    deletions: Deletions,
    outcome: &mut Outcome,
) -> Result<bool, ReadError> {
    let (mut tally, mut has_keyless) = (Tally::default(), false);
    let mut next = Some(0);
    while let Some(lowest) = next {
        let mut pass = Pass { keys: BTreeMap::new(), keys_max, lowest, next: None };
        has_keyless |= pass.read(kafka, |last| &mut last.kafka).await?;
        pass.read(ouzel, |last| &mut last.ouzel).await?;
        pass.keys.values().for_each(|last| tally.judge(last, deletions, outcome));
        next = pass.next;
    }
    if let Some(first) = tally.first_lost {
        let keys = counted(tally.lost, "key");
        outcome.loss = Some(format!("ouzel is missing the last record of {keys}, the first at Kafka's offset {first}"));
    }
    if deletions.is_kafka_trimmed && outcome.first_copy.is_none_or(|first| tally.last_extra < Some(first)) {
        outcome.older = std::mem::take(&mut outcome.extra);
    }
    Ok(has_keyless)
}

impl Pass {
    /// Reads a whole log, and keeps the last record of each key in the range. Returns whether a record has no key.
    async fn read(
        &mut self,
        reader: &mut Reader<'_>,
        slot: fn(&mut LastRecords) -> &mut Option<Last>,
    ) -> Result<bool, ReadError> {
        let mut has_keyless = false;
        reader.seek(Offset::ZERO);
        while let Some(Entry { offset, key, content }) = reader.next().await? {
            has_keyless |= key.is_none();
            let Some(key) = key.filter(|key| *key >= self.lowest && self.next.is_none_or(|next| *key < next)) else {
                continue;
            };
            *slot(self.keys.entry(key).or_default()) = Some((offset, content));
            if self.keys.len() > self.keys_max {
                self.next = self.keys.pop_last().map(|(key, _)| key);
            }
        }
        Ok(has_keyless)
    }
}

impl Tally {
    fn judge(&mut self, last: &LastRecords, deletions: Deletions, outcome: &mut Outcome) {
        match (last.kafka, last.ouzel) {
            (Some((offset, original)), Some((at, copy))) if copy.is_copy_of(&original) => {
                outcome.copied += 1;
                outcome.place(offset, Some(at));
            }
            // The key is deleted in both clusters. Only a group that has not read the tombstone misses it.
            (Some((offset, original)), None) if original.is_tombstone => outcome.place(offset, None),
            (Some((offset, original)), None) if deletions.expired_before.is_some_and(|at| original.timestamp < at) => {
                outcome.expired += 1;
                outcome.place(offset, None);
            }
            (Some((offset, _)), _) => {
                self.lost += 1;
                self.first_lost = Some(self.first_lost.map_or(offset, |first| first.min(offset)));
            }
            (None, Some((at, extra))) if !extra.is_tombstone => {
                outcome.add_extra(at);
                self.last_extra = self.last_extra.max(Some(at));
            }
            (None, _) => {}
        }
    }
}
