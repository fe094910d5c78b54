//! The state and the reports of mirror topics (`docs/rules/mirrors.md`).
//!
//! The state is a field of the topic rather than a setting, because Kafka's AlterConfigs removes every setting that it
//! leaves out. Reports change every few seconds, so they are kept apart from the topics, and no shard acts on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::TopicId;
use ouzel_protocol::native::{
    MirrorDescription, MirrorPhase, MirrorProblemKind, MirrorReport, MirrorSource, MirrorState,
};

use super::mirror_problems::trim;
use super::{MetadataImage, Record, Topic, internal};
use crate::error::MetadataError;
use crate::limits::{CONFIG_TEXT_BYTES_MAX, MIRROR_PROBLEM_COUNT_MAX, MIRROR_TEXT_BYTES_MAX};

impl Topic {
    /// Returns whether the topic follows a topic in another cluster, so that only imports may append to it.
    pub fn is_mirror(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.phase != MirrorPhase::Promoted)
    }

    /// Returns whether the topic takes its records from imports instead of producers.
    pub fn accepts_imports(&self) -> bool {
        self.is_mirror() || self.is_restoring()
    }
}

impl MetadataImage {
    /// Returns the mirrors and the promoted topics, ordered by name.
    pub fn mirrors(&self) -> impl Iterator<Item = MirrorDescription> {
        self.topics().filter_map(|topic| {
            Some(MirrorDescription {
                state: MirrorState::clone(topic.mirror.as_ref()?),
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: topic.partitions.len() as u32,
                report: self.mirror_report(topic.topic_id),
            })
        })
    }

    pub(super) fn mirror_report(&self, topic_id: TopicId) -> MirrorReport {
        self.mirror_reports.get(&topic_id).cloned().unwrap_or_default()
    }

    /// Returns the record that creates a mirror, unless it exists already. `create` proposes an ordinary topic.
    pub(super) fn propose_mirror(
        &self,
        name: &str,
        source: MirrorSource,
        create: impl FnOnce() -> Result<Record, MetadataError>,
    ) -> Result<Record, MetadataError> {
        check_source(name, &source)?;
        if self.topic_named(name).is_some_and(|topic| follows(topic, &source)) {
            return Ok(Record::MirrorsChanged { states: Vec::new() });
        }

        let Record::TopicCreated { topic_id, name, replication_factor, leader_epoch, partitions, holder, .. } =
            create()?
        else {
            unreachable!("the caller proposes a new topic");
        };
        Ok(Record::MirrorCreated { topic_id, name, replication_factor, leader_epoch, partitions, holder, source })
    }

    /// Returns the record that turns an existing topic into a mirror of the topic that was promoted from it.
    pub(super) fn propose_adoption(
        &self,
        topic_id: TopicId,
        source: MirrorSource,
        promotion: u64,
    ) -> Result<Record, MetadataError> {
        let topic = self.topic(topic_id).ok_or_else(|| deleted(topic_id))?;
        check_source(&topic.name, &source)?;
        if promotion == 0 {
            return Err(refusal(&topic.name, "the source's topic was never promoted"));
        }
        if topic.is_restoring() {
            return Err(refusal(&topic.name, "it is being restored from a backup"));
        }

        let is_repeated = topic.mirror.as_ref().is_some_and(|mirror| mirror.adopted_promotion == promotion);
        if is_repeated && follows(topic, &source) {
            return Ok(Record::MirrorsChanged { states: Vec::new() });
        }
        if topic.is_mirror() {
            return Err(refusal(&topic.name, "it is already a mirror"));
        }
        // Otherwise a copier that is still running with --adopt would undo the next promotion.
        if is_repeated {
            return Err(refusal(&topic.name, "it has been promoted since it was adopted from this source"));
        }

        let group_epoch = topic.mirror.as_ref().map_or(0, |mirror| mirror.group_epoch.wrapping_add(1));
        let phase = MirrorPhase::Adopting;
        let state = MirrorState { source, phase, group_epoch, promotion: 0, adopted_promotion: promotion };
        Ok(Record::MirrorsChanged { states: vec![(topic_id, state)] })
    }

    /// Returns the record that applies `change` to each of these mirrors. Topics that are already promoted stay as they
    /// are, so that a request can be repeated.
    pub(super) fn propose_mirror_states(
        &self,
        topic_ids: &[TopicId],
        change: impl Fn(&mut MirrorState),
    ) -> Result<Record, MetadataError> {
        let mut states = BTreeMap::new();
        for &topic_id in topic_ids {
            let topic = self.topic(topic_id).ok_or_else(|| deleted(topic_id))?;
            let before = topic.mirror.as_deref().ok_or_else(|| refusal(&topic.name, "it is not a mirror"))?;
            let mut after = before.clone();
            change(&mut after);
            if topic.is_mirror() && after != *before {
                states.insert(topic_id, after);
            }
        }
        Ok(Record::MirrorsChanged { states: states.into_iter().collect() })
    }

    /// Returns the record that stores the reports of a copier, within the limits of the metadata.
    pub(super) fn propose_mirror_reports(&self, reports: Vec<(TopicId, MirrorReport)>) -> Record {
        let mut total_bytes: usize = self.mirror_reports.values().map(text_bytes).sum();
        let mut changed = Vec::new();
        for (topic_id, report) in BTreeMap::from_iter(reports) {
            let Some(topic) = self.topic(topic_id).filter(|topic| topic.mirror.is_some()) else { continue };
            let stored = self.mirror_report(topic_id);
            total_bytes -= text_bytes(&stored);

            let mut report = if topic.is_mirror() { merged(topic, &stored, report) } else { after_promotion(report) };
            trim(&mut report.problems, MIRROR_PROBLEM_COUNT_MAX);
            if total_bytes + text_bytes(&report) > MIRROR_TEXT_BYTES_MAX {
                trim(&mut report.problems, 0);
            }

            total_bytes += text_bytes(&report);
            if report != stored {
                changed.push((topic_id, report));
            }
        }
        Record::MirrorsReported { reports: changed }
    }

    /// Gives topics new states. An adoption and a promotion both start with an empty report.
    pub(super) fn apply_mirror_states(&mut self, states: &[(TopicId, MirrorState)]) -> Result<(), MetadataError> {
        let is_possible = |topic_id| self.topic(topic_id).is_some_and(|one| !one.is_internal() && !one.is_restoring());
        if let Some((topic_id, _)) = states.iter().find(|(topic_id, _)| !is_possible(*topic_id)) {
            return Err(self.does_not_fit(format!("topic {topic_id} cannot be a mirror")));
        }

        for (topic_id, state) in states {
            let topic = Arc::make_mut(self.topics.get_mut(topic_id).expect("checked above"));
            let was_mirror = topic.is_mirror();
            self.shares.remove(&topic.holder, topic.share());
            topic.mirror = Some(Arc::new(state.clone()));
            self.shares.add(&topic.holder, topic.share());
            if topic.is_mirror() != was_mirror {
                self.mirror_reports.remove_mut(topic_id);
            }
        }
        Ok(())
    }

    pub(super) fn apply_mirror_reports(&mut self, reports: &[(TopicId, MirrorReport)]) -> Result<(), MetadataError> {
        let has_state = |topic_id| self.topic(topic_id).is_some_and(|topic| topic.mirror.is_some());
        if let Some((topic_id, _)) = reports.iter().find(|(topic_id, _)| !has_state(*topic_id)) {
            return Err(self.does_not_fit(format!("topic {topic_id} has never been a mirror")));
        }

        for (topic_id, report) in reports {
            if *report == MirrorReport::default() {
                self.mirror_reports.remove_mut(topic_id);
            } else {
                self.mirror_reports.insert_mut(*topic_id, report.clone());
            }
        }
        Ok(())
    }
}

/// Returns the state of a mirror that has just been created.
pub(super) fn following(source: MirrorSource) -> MirrorState {
    MirrorState { source, phase: MirrorPhase::Following, group_epoch: 0, promotion: 0, adopted_promotion: 0 }
}

/// Adds the facts to a new report that a restarted copier may no longer know.
fn merged(topic: &Topic, stored: &MirrorReport, report: MirrorReport) -> MirrorReport {
    let stored_problems = stored.problems.iter().filter(|problem| problem.kind.is_lasting()).cloned();
    let mut lasting = BTreeMap::new();
    let mut problems = Vec::new();
    for mut problem in stored_problems.chain(report.problems) {
        if problem.kind.is_lasting() {
            // Only existing partitions get an entry of their own, which bounds the number of lasting problems.
            problem.partition.take_if(|index| topic.partition(*index).is_none());
            lasting.insert((problem.kind, problem.partition), problem);
        } else {
            problems.push(problem);
        }
    }

    problems.extend(lasting.into_values());
    MirrorReport { synced_ms: report.synced_ms.max(stored.synced_ms), problems, ..report }
}

/// Returns the part of a report that still matters once the topic is promoted.
fn after_promotion(mut report: MirrorReport) -> MirrorReport {
    report.problems.retain(|problem| problem.kind == MirrorProblemKind::SourceGrew);
    if report.problems.is_empty() { MirrorReport::default() } else { MirrorReport { synced_ms: 0, lag: 0, ..report } }
}

fn text_bytes(report: &MirrorReport) -> usize {
    report.problems.iter().map(|problem| problem.text.len()).sum()
}

fn follows(topic: &Topic, source: &MirrorSource) -> bool {
    topic.is_mirror() && topic.mirror.as_ref().is_some_and(|mirror| mirror.source == *source)
}

fn check_source(name: &str, source: &MirrorSource) -> Result<(), MetadataError> {
    if internal::is_internal(name) {
        return Err(MetadataError::InternalTopic { name: name.to_owned() });
    }
    if source.cluster_id.len() > CONFIG_TEXT_BYTES_MAX {
        return Err(refusal(name, "the source's cluster id is too long"));
    }
    Ok(())
}

fn deleted(topic_id: TopicId) -> MetadataError {
    refusal(&topic_id.to_string(), "it has been deleted")
}

fn refusal(topic: &str, detail: &'static str) -> MetadataError {
    MetadataError::InvalidMirror { topic: topic.to_owned(), detail }
}

#[cfg(test)]
mod tests;
