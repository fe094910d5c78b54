//! Matches the source's topics with the mirrors here: creates the missing ones, adds partitions, and notices topics that
//! were deleted or recreated.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use ouzel_client::TopicChange;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{MirrorChange, MirrorDescription, MirrorPhase, MirrorProblemKind, MirrorSource};
use ouzel_protocol::units::counted;
use ouzel_protocol::{PartitionIndex, TopicId};

use crate::catalog::{Catalog, ListedTopic};
use crate::copier::{Copier, MirrorTopic};
use crate::error::MirrorError;
use crate::partition::{MirrorPartition, Stage};
use crate::settings;

/// What a look at the topics may change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Look {
    pub(crate) creates_mirrors: bool,
    /// If not set, only the mirrors that we haven't seen before get their settings.
    pub(crate) copies_all_settings: bool,
}

/// Brings the mirrors up to date with the source's topics, and the copier with the mirrors.
pub(crate) async fn look(copier: &Copier, look: Look) -> Result<(), MirrorError> {
    let began = Instant::now();
    copier.refresh_catalogs().await?;
    let source = copier.source_catalog();
    if look.creates_mirrors {
        copier.unmirrored.replace(create_mirrors(copier, &source).await?);
    }
    load(copier).await?;

    let mut following = Vec::new();
    let mirrors = Vec::from_iter(copier.topics.borrow().values().map(|topic| topic.description.clone()));
    for mirror in mirrors.iter().filter(|mirror| mirror.state.phase != MirrorPhase::Promoted) {
        if let Some(listed) = original_of(copier, &source, mirror) {
            let partition_count = match_partitions(copier, mirror, listed).await?;
            following.push((mirror, listed, partition_count));
        }
    }

    let is_due = |name: &String| {
        look.copies_all_settings || copier.topics.borrow().get(name).is_some_and(|topic| topic.is_compacted.is_none())
    };
    let names = Vec::from_iter(following.iter().map(|(mirror, ..)| mirror.name.clone()).filter(is_due));
    let copied = settings::copy(copier, &names).await;
    for (mirror, listed, partition_count) in following {
        start_partitions(copier, mirror, listed.topic_id, partition_count);
    }
    copied?;
    copier.topics_seen_at.set(Some(began));
    Ok(())
}

/// Returns the selected mirrors of the source, and the topics that were promoted from it.
pub(crate) async fn mirrors(copier: &Copier) -> Result<Vec<MirrorDescription>, MirrorError> {
    let mut mirrors = copier.admin.mirrors().await?;
    mirrors.retain(|mirror| copier.selection.has_topic(&mirror.name));

    // A restore or a recovery gives the source a new cluster id, but its topics keep theirs.
    let source = copier.source_catalog();
    let mut source_ids = copier.source_ids.borrow_mut();
    for mirror in &mirrors {
        let MirrorSource { cluster_id, topic_id } = &mirror.state.source;
        if *topic_id != TopicId(0) && source.topics.get(&mirror.name).is_some_and(|one| one.topic_id == *topic_id) {
            source_ids.insert(cluster_id.clone());
        }
    }
    mirrors.retain(|mirror| source_ids.contains(&mirror.state.source.cluster_id));
    Ok(mirrors)
}

/// Creates the missing mirrors. Returns the topics for which the broker refuses, each with its reason.
async fn create_mirrors(copier: &Copier, source: &Catalog) -> Result<BTreeMap<String, String>, MirrorError> {
    let target = Rc::clone(&copier.target_catalog.borrow());
    let mut refusals = BTreeMap::new();
    for (name, listed) in &source.topics {
        retire_if_deleted(copier, name, &target);
        if target.topics.contains_key(name) || listed.leaders.is_empty() || copier.retired.borrow().contains(name) {
            continue;
        }

        let partitions = listed.leaders.len() as u32;
        let source = MirrorSource { cluster_id: copier.source.cluster_id.clone(), topic_id: listed.topic_id };
        match copier.admin.alter_mirrors(&MirrorChange::Create { name: name.clone(), partitions, source }).await {
            Ok(()) => copier.note(format!("created mirror {name} with {}", counted(partitions, "partition"))),
            Err(error) if error.is_retriable() || error.is_denied() => return Err(error.into()),
            Err(error) => drop(refusals.insert(name.clone(), format!("its mirror cannot be created: {error}"))),
        }
    }
    Ok(refusals)
}

/// Remembers a promoted topic that has been deleted or recreated here, as a reset of Kafka Streams does. One that could
/// not be adopted is the exception, because deleting it is how the user asks for a new copy.
fn retire_if_deleted(copier: &Copier, name: &str, target: &Catalog) {
    let known_id = copier.topics.borrow().get(name).map(|topic| topic.description.topic_id);
    let is_deleted = target.topics.get(name).map(|topic| topic.topic_id) != known_id;
    if copier.is_promoted(name) && is_deleted && !copier.unmirrored.borrow().contains_key(name) {
        copier.retired.borrow_mut().insert(name.to_owned());
        copier.note(format!("topic {name} was deleted after its promotion; restart the copier to mirror it again"));
    }
}

/// Replaces the copier's topics with the current ones, and keeps what it knows about those that haven't changed.
async fn load(copier: &Copier) -> Result<(), MirrorError> {
    let mirrors = mirrors(copier).await?;
    let mut topics = copier.topics.borrow_mut();
    let mut before = std::mem::take(&mut *topics);
    for description in mirrors {
        let is_same = |old: &MirrorTopic| {
            let (old, new) = (&old.description, &description);
            let is_promoted = |one: &MirrorDescription| one.state.phase == MirrorPhase::Promoted;
            (old.topic_id, is_promoted(old), old.state.adopted_promotion)
                == (new.topic_id, is_promoted(new), new.state.adopted_promotion)
        };
        let topic = match before.remove(&description.name).filter(is_same) {
            Some(old) => MirrorTopic { description, ..old },
            None => MirrorTopic { description, partitions: Vec::new(), is_compacted: None, problems: [].into() },
        };
        topics.insert(topic.description.name.clone(), topic);
    }
    Ok(())
}

/// Returns the topic that a mirror follows. If that is gone, stops the mirror and records why.
fn original_of<'a>(copier: &Copier, source: &'a Catalog, mirror: &MirrorDescription) -> Option<&'a ListedTopic> {
    let listed = source.topics.get(&mirror.name).filter(|listed| !listed.leaders.is_empty());
    let expected_id = mirror.state.source.topic_id;
    // A source that had no topic ids may have got them in an upgrade.
    let is_recreated = listed.is_some_and(|listed| listed.topic_id != expected_id && expected_id != TopicId(0))
        && !Mutation::MirrorTopicIdIgnored.is_active();

    let deleted = "the source has deleted the topic, or hides it from our user; the mirror keeps its records";
    copier.set_problem(&mirror.name, MirrorProblemKind::Deleted, listed.is_none().then(|| deleted.to_owned()));
    if is_recreated {
        let text = "the source has deleted the topic and created another one with its name".to_owned();
        copier.set_problem(&mirror.name, MirrorProblemKind::Diverged, Some(text));
    }

    let original = listed.filter(|_| !is_recreated);
    if original.is_none()
        && let Some(topic) = copier.topics.borrow_mut().get_mut(&mirror.name)
    {
        topic.partitions.clear();
    }
    original
}

/// Adds the partitions that the source has added. Returns how many both sides have.
async fn match_partitions(
    copier: &Copier,
    mirror: &MirrorDescription,
    listed: &ListedTopic,
) -> Result<u32, MirrorError> {
    let (name, ours, theirs) = (&mirror.name, mirror.partitions, listed.leaders.len() as u32);
    let mut count = ours.min(theirs);
    let mut problem =
        (ours > theirs).then(|| format!("it has {ours} partitions here, but only {theirs} on the source"));
    if ours < theirs {
        match copier.admin.alter_topic(name, TopicChange::default().partitions(theirs)).await {
            Ok(()) => count = theirs,
            Err(error) if error.is_retriable() => return Err(error.into()),
            Err(error) => problem = Some(format!("cannot add the source's new partitions: {error}")),
        }
    }
    copier.set_problem(name, MirrorProblemKind::Stalled, problem);
    Ok(count)
}

/// Starts to copy the partitions of a mirror that has its settings, except for those that any copier found diverged.
fn start_partitions(copier: &Copier, mirror: &MirrorDescription, source_topic_id: TopicId, count: u32) {
    let mut topics = copier.topics.borrow_mut();
    let Some(topic) = topics.get_mut(&mirror.name).filter(|topic| topic.is_compacted.is_some()) else { return };

    topic.partitions.retain(|partition| partition.source_topic_id == source_topic_id);
    for index in topic.partitions.len() as u32..count {
        let place = (mirror.name.clone(), PartitionIndex(index));
        topic.partitions.push(Rc::new(MirrorPartition::new(place, mirror.topic_id, source_topic_id)));
    }

    for problem in mirror.report.problems.iter().filter(|problem| problem.kind == MirrorProblemKind::Diverged) {
        let is_meant =
            |partition: &&Rc<MirrorPartition>| problem.partition.is_none_or(|index| index == partition.place.1);
        topic.partitions.iter().filter(is_meant).for_each(|partition| partition.enter(Stage::Diverged));
    }
}
