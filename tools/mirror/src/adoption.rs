//! Turns a topic back into a mirror of the topic that was promoted from it, without copying its records again.
//!
//! This takes a topic away from its producers, so the source has to prove its claim. Its topic must have been promoted
//! from this very topic, and each promotion can only be adopted once. A copier that was left running with `--adopt`
//! therefore cannot undo a later switch.

use futures_util::{StreamExt, stream};
use ouzel_client::{Client, ClientConfig};
use ouzel_migration::topics::Place;
use ouzel_protocol::native::{
    MirrorChange, MirrorDescription, MirrorGroupOutcome, MirrorGroupRequest, MirrorPhase, MirrorSource, MirroredTopic,
};

use crate::catalog::{Bound, offset_of};
use crate::copier::Copier;
use crate::endpoint::{CLIENT_ID, CONCURRENCY};
use crate::error::MirrorError;
use crate::history::Mismatch;
use crate::proof::prove_prefix;
use crate::{settings, topics};

/// Returns the selected topics that both clusters have, but that are not mirrors of the source. It leaves out those that
/// were promoted from the source, unless `with_promoted` is set.
pub(crate) fn candidates(copier: &Copier, with_promoted: bool) -> Vec<String> {
    let (topics, target) = (copier.topics.borrow(), copier.target_catalog.borrow());
    let is_candidate = |name: &&String| match topics.get(*name) {
        Some(topic) => with_promoted && topic.description.state.phase == MirrorPhase::Promoted,
        None => target.topics.contains_key(*name),
    };
    copier.source_catalog().topics.keys().filter(is_candidate).cloned().collect()
}

/// Adopts every topic that can be adopted, and warns about the others. Returns whether there was one.
pub(crate) async fn adopt(copier: &Copier) -> Result<bool, MirrorError> {
    let names = candidates(copier, true);
    if names.is_empty() {
        return Ok(false);
    }

    let of_source = match promotions_of_source(copier).await {
        Ok(promotions) => promotions,
        Err(error) => {
            copier.warn(format!("cannot adopt topics, which only works if the source is ouzel: {error}"));
            return Ok(false);
        }
    };

    let mut has_adopted = false;
    for name in names {
        let own_id = copier.target_catalog.borrow().topics.get(&name).map(|topic| topic.topic_id);
        let adopted_before = copier.topics.borrow().get(&name).map(|topic| topic.description.state.adopted_promotion);
        let successor = of_source.iter().find(|theirs| {
            let MirrorSource { cluster_id, topic_id } = &theirs.state.source;
            theirs.name == name && *cluster_id == copier.target.cluster_id && Some(*topic_id) == own_id
        });

        let result = match successor {
            Some(theirs) if Some(theirs.state.promotion) == adopted_before => continue,
            Some(theirs) => adopt_one(copier, theirs).await,
            // This topic was itself promoted from the source.
            None if adopted_before.is_some() => continue,
            None => Err("the source's topic was not promoted from it".to_owned()),
        };
        match result {
            Ok(()) => has_adopted = true,
            Err(reason) => copier.warn(format!("cannot adopt topic {name}: {reason}")),
        }
    }
    Ok(has_adopted)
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
        let request = MirrorGroupRequest {
            is_share_group: group.kind.eq_ignore_ascii_case("share"),
            group: group.group_id,
            takes_over: true,
            topics: adopting.iter().map(without_offsets).collect(),
        };
        match copier.admin.mirror_group(&request).await {
            // Another copier has finished one of these topics, so the next round tries the rest again.
            Ok(MirrorGroupOutcome::Fenced) => return Ok(()),
            Ok(_) => {}
            Err(error) if error.is_retriable() || error.is_denied() => return Err(error.into()),
            Err(error) => copier.warn(format!("group {} keeps its own offsets: {error}", request.group)),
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

/// Proves that our topic is a prefix of its successor at the source, and makes it a mirror.
async fn adopt_one(copier: &Copier, successor: &MirrorDescription) -> Result<(), String> {
    let name = &successor.name;
    let described = settings::read(&copier.source, std::slice::from_ref(name)).await;
    let settings =
        described.map_err(|error| error.to_string())?.remove(name).unwrap_or(Err("it is gone".to_owned()))?;
    let is_compacted = settings::is_compacted(&settings);

    let places = Vec::from_iter(copier.target_catalog.borrow().places().filter(|place| place.0 == *name));
    let mut proofs = stream::iter(&places)
        .map(async |place| (place.1, prove_partition(copier, place, is_compacted).await))
        .buffer_unordered(CONCURRENCY);
    while let Some((index, proof)) = proofs.next().await {
        match proof {
            Ok(()) => {}
            Err(Mismatch::Unreadable(reason)) => return Err(format!("partition {index}: {reason}")),
            Err(Mismatch::Differs(text)) => {
                return Err(format!(
                    "partition {index} has diverged: {text}; earlier records and other partitions may differ too, so \
                     save what only this cluster has in every partition before you delete the topic to mirror it again"
                ));
            }
        }
    }

    let change = MirrorChange::Adopt {
        topic_id: successor.state.source.topic_id,
        source: MirrorSource { cluster_id: copier.source.cluster_id.clone(), topic_id: successor.topic_id },
        promotion: successor.state.promotion,
    };
    copier.admin.alter_mirrors(&change).await.map_err(|error| error.to_string())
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
    let has_common_record = prove_prefix(&logs, source_start, end).await?;
    if !has_common_record && ours(Bound::Start).await? < end.min(source_start) {
        return Err(Mismatch::Differs(
            "the source no longer has any of its records, so they cannot be compared".to_owned(),
        ));
    }
    Ok(())
}
