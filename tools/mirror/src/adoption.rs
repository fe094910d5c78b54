//! Turns a topic back into a mirror of the topic that was promoted from it, without copying its records again.
//!
//! This takes a topic away from its producers, so the source has to prove its claim. Its topic must have been promoted
//! from this very topic, and each promotion can only be adopted once, by a copier that started after it. A copier that
//! was left running with `--adopt` therefore cannot undo a later switch, or take a rehearsal for one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use ouzel_client::{Client, ClientConfig};
use ouzel_migration::topics::Place;
use ouzel_protocol::TopicId;
use ouzel_protocol::native::{
    MIRROR_TOPIC_COUNT_MAX, MirrorChange, MirrorDescription, MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase,
    MirrorSource, MirrorState, MirroredTopic,
};

use crate::catalog::{Bound, offset_of};
use crate::copier::Copier;
use crate::endpoint::{CLIENT_ID, CONCURRENCY};
use crate::error::MirrorError;
use crate::history::Mismatch;
use crate::proof::prove_prefix;
use crate::{settings, topics};

/// What a copier with `--adopt` remembers between its rounds.
#[derive(Debug, Default)]
pub(crate) struct Adoption {
    /// The source's promotions when the copier first saw it.
    promotions_at_start: Option<BTreeSet<u64>>,
    /// Our topics that have diverged, each with the reason. Finding that out can mean reading a lot of records.
    diverged: BTreeMap<TopicId, String>,
}

/// The result of one round of adoptions.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) has_adopted: bool,
    /// The topics that cannot be adopted, each with the reason.
    pub(crate) refusals: BTreeMap<String, String>,
}

/// Returns the selected topics that both clusters have, but that are not mirrors of the source. It leaves out those that
/// were promoted from the source, unless `with_promoted` is set.
pub(crate) fn candidates(copier: &Copier, with_promoted: bool) -> Vec<String> {
    let (topics, target) = (copier.topics.borrow(), copier.target_catalog.borrow());
    let is_candidate = |name: &&String| match topics.get(*name) {
        Some(topic) => with_promoted && topic.description.state.phase == MirrorPhase::Promoted,
        None => target.topics.contains_key(*name) && !copier.retired.borrow().contains(*name),
    };
    copier.source_catalog().topics.keys().filter(is_candidate).cloned().collect()
}

impl Adoption {
    /// Adopts every topic that can be adopted.
    pub(crate) async fn run(&mut self, copier: &Copier) -> Outcome {
        let mut outcome = Outcome::default();
        let names = candidates(copier, true);
        if names.is_empty() && self.promotions_at_start.is_some() {
            return outcome;
        }

        let of_source = match promotions_of_source(copier).await {
            Ok(promotions) => promotions,
            Err(error) => {
                let reason = format!("--adopt only works if the source is ouzel: {error}");
                outcome.refusals.extend(candidates(copier, false).into_iter().map(|name| (name, reason.clone())));
                return outcome;
            }
        };
        self.promotions_at_start.get_or_insert_with(|| of_source.iter().map(|one| one.state.promotion).collect());

        for name in names {
            let own_id = copier.target_catalog.borrow().topics.get(&name).map(|topic| topic.topic_id);
            let adopted_before = copier.topics.borrow().get(&name).map(|one| one.description.state.adopted_promotion);
            // Only the topic's id counts, because this cluster has got a new one if it was restored after the failover.
            let successor =
                of_source.iter().find(|theirs| theirs.name == name && Some(theirs.state.source.topic_id) == own_id);

            let result = match successor {
                Some(theirs) if Some(theirs.state.promotion) == adopted_before => continue,
                Some(theirs) => self.adopt(copier, theirs).await,
                // This topic was itself promoted from the source.
                None if adopted_before.is_some() => continue,
                None => Err("the source's topic was not promoted from it".to_owned()),
            };
            match result {
                Ok(()) => outcome.has_adopted = true,
                Err(reason) => drop(outcome.refusals.insert(name, format!("it cannot be adopted: {reason}"))),
            }
        }
        outcome
    }

    /// Proves that our topic is a prefix of its successor at the source, and makes it a mirror.
    async fn adopt(&mut self, copier: &Copier, successor: &MirrorDescription) -> Result<(), String> {
        let MirrorState { source: ours, promotion, .. } = &successor.state;
        if !self.promotions_at_start.as_ref().is_some_and(|promotions| promotions.contains(promotion)) {
            return Err(
                "it was promoted on the source after this copier started; if that was a real switch and not a \
                        rehearsal, restart the copier"
                    .to_owned(),
            );
        }
        if let Some(reason) = self.diverged.get(&ours.topic_id) {
            return Err(reason.clone());
        }

        let differences = differences(copier, &successor.name).await?;
        if !differences.is_empty() {
            let reason = format!(
                "it has diverged, so save what only this cluster has, and then delete the topic to mirror it again ({})",
                differences.join("; ")
            );
            self.diverged.insert(ours.topic_id, reason.clone());
            return Err(reason);
        }

        let source = MirrorSource { cluster_id: copier.source.cluster_id.clone(), topic_id: successor.topic_id };
        let change = MirrorChange::Adopt { topic_id: ours.topic_id, source, promotion: *promotion };
        copier.admin.alter_mirrors(&change).await.map_err(|error| error.to_string())
    }
}

/// Makes the groups of newly adopted topics follow the source again. Any copier does this, so it survives a kill.
pub(crate) async fn finish(copier: &Copier) -> Result<(), MirrorError> {
    let is_adopting = |mirror: &MirrorDescription| mirror.state.phase == MirrorPhase::Adopting;
    if !copier.topics.borrow().values().any(|topic| is_adopting(&topic.description)) {
        return Ok(());
    }

    let adopting = Vec::from_iter(topics::mirrors(copier).await?.into_iter().filter(is_adopting));
    let without_offsets = |mirror: &MirrorDescription| MirroredTopic {
        topic_id: mirror.topic_id,
        group_epoch: mirror.state.group_epoch,
        offsets: Vec::new(),
    };
    for group in copier.admin.list_groups(&[], &[]).await? {
        if !copier.selection.has_group(&group.group_id) {
            continue;
        }
        for mirrors in adopting.chunks(MIRROR_TOPIC_COUNT_MAX) {
            let request = MirrorGroupRequest {
                is_share_group: group.kind.eq_ignore_ascii_case("share"),
                group: group.group_id.clone(),
                takes_over: true,
                topics: mirrors.iter().map(without_offsets).collect(),
            };
            match copier.admin.mirror_group(&request).await {
                // Another copier has finished one of these topics, so the next round tries the rest again.
                Ok(MirrorGroupOutcome::Fenced) => return Ok(()),
                Ok(_) => {}
                Err(error) if error.is_retriable() || error.is_denied() => return Err(error.into()),
                Err(error) => copier.warn(format!("group {} keeps its own offsets: {error}", request.group)),
            }
        }
    }

    for mirror in adopting {
        copier.admin.alter_mirrors(&MirrorChange::FinishAdoption { topic_id: mirror.topic_id }).await?;
        copier.note(format!("adopted topic {}, which is now a mirror", mirror.name));
    }
    Ok(())
}

async fn promotions_of_source(copier: &Copier) -> Result<Vec<MirrorDescription>, MirrorError> {
    let source = &copier.source.target;
    let config = ClientConfig::default().name(CLIENT_ID).security(source.security.clone());
    let client = Client::connect(source.bootstrap.as_str(), config).await?;
    let mut mirrors = client.admin().mirrors().await?;
    mirrors.retain(|mirror| mirror.state.phase == MirrorPhase::Promoted);
    Ok(mirrors)
}

/// Returns the first difference of each partition that is not a prefix of the source's. Fails if one cannot be read.
async fn differences(copier: &Copier, name: &String) -> Result<Vec<String>, String> {
    let described = settings::read(&copier.source, std::slice::from_ref(name)).await;
    let settings =
        described.map_err(|error| error.to_string())?.remove(name).unwrap_or(Err("it is gone".to_owned()))?;
    let is_compacted = settings::is_compacted(&settings);

    let places = Vec::from_iter(copier.target_catalog.borrow().places().filter(|place| place.0 == *name));
    let mut proofs = stream::iter(&places)
        .map(async |place| (place.1, prove_partition(copier, place, is_compacted).await))
        .buffered(CONCURRENCY);
    let mut differences = Vec::new();
    while let Some((index, proof)) = proofs.next().await {
        match proof {
            Ok(()) => {}
            Err(Mismatch::Unreadable(reason)) => return Err(format!("partition {index}: {reason}")),
            Err(Mismatch::Differs(text)) => differences.push(format!("partition {index}: {text}")),
        }
    }
    Ok(differences)
}

async fn prove_partition(copier: &Copier, place: &Place, is_compacted: bool) -> Result<(), Mismatch> {
    let logs = copier.log_pair(place, is_compacted)?;
    let ours = async |bound| offset_of(&copier.target, place, logs.copy.leader, bound).await;
    let end = ours(Bound::HighWatermark).await?;
    if ours(Bound::StableEnd).await? < end {
        return Err(Mismatch::Unreadable("it has an open transaction".to_owned()));
    }

    // A mirror deletes what its source has deleted, so those records must not be the only ones that we have.
    let source_start = offset_of(&copier.source, place, logs.original.leader, Bound::Start).await?;
    let tail = prove_prefix(&logs, source_start, end).await?;
    if tail.matched == 0 && ours(Bound::Start).await? < end.min(source_start) {
        return Err(Mismatch::Differs(
            "the source no longer has any of its records, so they cannot be compared".to_owned(),
        ));
    }

    let source_end = offset_of(&copier.source, place, logs.original.leader, Bound::StableEnd).await?;
    logs.prove_superseded(end..source_end, tail).await
}
