//! Decides whether a group that moves to ouzel gets every record that it has not read at Kafka. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::Offset;
use ouzel_protocol::units::counted;

use crate::partition::Job;
use crate::report::{Finding, Kind, shell_word};
use crate::snapshot::Snapshot;
use crate::topics::{Partition, Place};

/// The committed offsets of one group in one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position<'a> {
    group: &'a str,
    kafka: Option<Offset>,
    pub(crate) ouzel: Option<Offset>,
}

impl Position<'_> {
    /// Returns the first offset at Kafka that the group may still read. Without a valid position, that depends on the
    /// group's `auto.offset.reset`, so it may be the first of the partition.
    pub(crate) fn start(&self, kafka: &Partition) -> Offset {
        valid(self.kafka, kafka).unwrap_or(Offset::ZERO)
    }
}

/// Returns the positions in each partition.
pub(crate) fn by_place(snapshot: &Snapshot) -> BTreeMap<&Place, Vec<Position<'_>>> {
    let mut places = BTreeMap::<_, Vec<_>>::new();
    for (group, positions) in &snapshot.groups {
        let (Ok(kafka), Ok(ouzel)) = (&positions.kafka, &positions.ouzel) else { continue };
        for place in kafka.keys().chain(ouzel.keys()).collect::<BTreeSet<_>>() {
            let position = Position { group, kafka: kafka.get(place).copied(), ouzel: ouzel.get(place).copied() };
            places.entry(place).or_default().push(position);
        }
    }
    places
}

/// Judges a position. `translated` is the highest offset at ouzel at which the group misses nothing, if there is one.
pub(crate) fn judge(job: &Job<'_>, position: &Position<'_>, translated: Option<Offset>) -> Option<Finding> {
    let at_ouzel = valid(position.ouzel, &job.ouzel);
    // The group applies its `auto.offset.reset` in either cluster.
    if at_ouzel.is_none() && valid(position.kafka, &job.kafka).is_none() {
        return None;
    }
    let Some(safe) = translated else {
        let text = "has unread records on Kafka that ouzel has already deleted; let it catch up on Kafka first";
        return Some(Finding::new(Kind::Position, text).of_group(position.group));
    };
    let (kind, text) = match (at_ouzel, position.ouzel) {
        (Some(at), _) if at == safe => return None,
        (Some(at), _) if at < safe => {
            (Kind::Note, format!("would reread up to {} on ouzel", counted(safe.0 - at.0, "record")))
        }
        (Some(at), _) => (Kind::Position, format!("would skip records: its offset on ouzel is {at} instead of {safe}")),
        (None, Some(at)) => {
            (Kind::Position, format!("is at offset {at}, which is out of range on ouzel, instead of {safe}"))
        }
        (None, None) => (Kind::Position, format!("has no committed offset on ouzel, and needs offset {safe}")),
    };
    let (group, topic, partition) = (shell_word(position.group), shell_word(&job.place.0), job.place.1);
    let command = format!(
        "ouzel group reset-offsets {group} --topic {topic} --partition {partition} --to-offset {safe} --execute"
    );
    Some(Finding::new(kind, text).of_group(position.group).mended_by(Some(command)))
}

fn valid(offset: Option<Offset>, partition: &Partition) -> Option<Offset> {
    offset.filter(|offset| (partition.start..=partition.end).contains(offset))
}
