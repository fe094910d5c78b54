//! The topics and groups of both clusters at one moment. A check takes one snapshot before it reads the records, and
//! one after: its result holds only if Kafka has not changed in between.

use std::collections::BTreeMap;

use ouzel_protocol::Offset;

use crate::args::{CheckArgs, matches};
use crate::error::CheckError;
use crate::groups::{self, Listing, Positions};
use crate::report::{Finding, Kind, Report};
use crate::side::Side;
use crate::topics::{self, Place, Topics};

/// The state of both clusters, without their records.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) kafka: Topics,
    /// The topics of ouzel that Kafka has too.
    pub(crate) ouzel: Topics,
    /// The groups of Kafka.
    pub(crate) groups: BTreeMap<String, Group>,
}

/// A group of Kafka, and its positions in both clusters.
#[derive(Debug)]
pub(crate) struct Group {
    listing: Listing,
    pub(crate) kafka: Positions,
    pub(crate) ouzel: Positions,
}

impl Snapshot {
    pub(crate) async fn take(kafka: &mut Side, ouzel: &mut Side, args: &CheckArgs) -> Result<Snapshot, CheckError> {
        let is_wanted = |name: &str| !is_of_mirror_maker(name) && !matches(&args.skipped_topics, name);
        let of_kafka = kafka.retried(async |side| topics::read(side, &is_wanted).await).await?;
        let is_copy = |name: &str| of_kafka.contains_key(name);
        let of_ouzel = ouzel.retried(async |side| topics::read(side, &is_copy).await).await?;
        let mut all = BTreeMap::new();
        for (name, listing) in kafka.retried(groups::list).await? {
            if matches(&args.skipped_groups, &name) {
                continue;
            }
            let mut group = Group { listing, kafka: Ok(BTreeMap::new()), ouzel: Ok(BTreeMap::new()) };
            if !listing.is_share_group {
                for (side, positions) in [(&mut *kafka, &mut group.kafka), (&mut *ouzel, &mut group.ouzel)] {
                    *positions = side.retried(async |side| groups::positions(side, &name).await).await?;
                    positions.iter_mut().for_each(|all| all.retain(|(topic, _), _| is_copy(topic)));
                }
            }
            all.insert(name, group);
        }
        Ok(Snapshot { kafka: of_kafka, ouzel: of_ouzel, groups: all })
    }

    /// Reports open transactions, and the groups that run or cannot be compared.
    pub(crate) fn judge(&self, report: &mut Report) {
        if self.kafka.is_empty() {
            report.add(Finding::new(Kind::Unchecked, "found no topics to compare on Kafka"));
        }
        // The check cannot read the records behind the start of an open transaction.
        for (cluster, topics) in [("Kafka", &self.kafka), ("ouzel", &self.ouzel)] {
            for (name, topic) in topics {
                for (index, partition) in topic.partitions.iter().filter(|(_, one)| one.stable_end < one.end) {
                    let text =
                        format!("a transaction is open on {cluster}, starting at offset {}", partition.stable_end);
                    report.add(Finding::new(Kind::Activity, text).of_partition(name, *index));
                }
            }
        }
        for (name, group) in &self.groups {
            report.groups += 1;
            let mut add = |kind, text: &str| report.add(Finding::new(kind, text).of_group(name));
            if group.listing.has_members {
                add(Kind::Activity, "still has members on Kafka");
            }
            if group.listing.is_share_group {
                add(Kind::Position, "is a share group, whose state cannot be mirrored; let its workers finish first");
            }
            for (cluster, positions) in [("Kafka", &group.kafka), ("ouzel", &group.ouzel)] {
                if let Err(reason) = positions {
                    add(Kind::Unchecked, &format!("cannot read its offsets on {cluster}: {reason}"));
                }
            }
        }
    }

    /// Reports the changes up to a later snapshot. `first_copies` has the first offset at ouzel that the result for a
    /// partition relies on.
    pub(crate) fn judge_changes(&self, after: &Snapshot, first_copies: &BTreeMap<Place, Offset>, report: &mut Report) {
        let activity = |text: &str| Finding::new(Kind::Activity, format!("{text} during the check"));
        for (name, topic) in &after.kafka {
            let before = self.kafka.get(name);
            let same =
                before.filter(|old| old.settings == topic.settings && old.partitions.len() == topic.partitions.len());
            let Some(before) = same else {
                report.add(activity("was created or changed on Kafka").of_topic(name));
                continue;
            };
            for ((index, new), old) in topic.partitions.iter().zip(before.partitions.values()) {
                if new.end != old.end {
                    report.add(activity("got new records on Kafka").of_partition(name, *index));
                }
            }
        }
        for (name, before) in self.ouzel.iter().filter(|(name, _)| after.kafka.contains_key(*name)) {
            let same = after.ouzel.get(name).filter(|topic| topic.settings == before.settings);
            let Some(topic) = same.filter(|topic| topic.partitions.len() == before.partitions.len()) else {
                report.add(activity("was deleted or changed on ouzel").of_topic(name));
                continue;
            };
            for ((index, new), old) in topic.partitions.iter().zip(before.partitions.values()) {
                if new.end != old.end {
                    report.add(activity("got new records on ouzel").of_partition(name, *index));
                }
                let first_copy = first_copies.get(&(name.clone(), *index));
                if first_copy.is_some_and(|first| *first < new.start) {
                    let text = "ouzel deleted its oldest records during the check";
                    report.add(Finding::new(Kind::ExpiredRecords, text).of_partition(name, *index));
                }
            }
        }
        for (name, group) in &after.groups {
            let is_same = self.groups.get(name).is_some_and(|old| {
                old.kafka == group.kafka
                    && old.ouzel == group.ouzel
                    && old.listing.has_members >= group.listing.has_members
            });
            if !is_same {
                report.add(activity("gained members or committed offsets").of_group(name));
            }
        }
    }
}

/// Returns whether MirrorMaker keeps its own state in this topic.
fn is_of_mirror_maker(topic: &str) -> bool {
    (topic.starts_with("mm2-") && topic.ends_with(".internal")) || topic.ends_with(".checkpoints.internal")
}
