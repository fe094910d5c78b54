//! `/metrics`, which collects the shards' counters and writes them in Prometheus' text format. `table.rs` defines every
//! metric, and the files next to it each write the metrics of one subject.
//!
//! The number of series is bounded. A thousand topics get their own series, and the rest share `topic="(other)"`, which
//! is not a legal topic name. Groups and their partitions also have a limit, and a metric counts those that were left
//! out.
//!
//! A counter that is summed over shards must not fall because one shard did not respond, so that shard's last response
//! is used instead.

mod applications;
mod bounded_tables;
mod bucket;
mod cluster;
#[cfg(test)]
mod documents;
mod groups;
mod health;
mod host;
mod mirrors;
mod registry;
mod requests;
mod security;
mod shards;
mod table;
mod text;
mod topics;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::future::join3;
use ouzel_broker::admin::{KeptTopics, NoResponse, ShardHandle, ShardSnapshot, StateUsage, TopicsSnapshot, View};
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::holders::Holdings;

use super::Admin;
use super::gate::HttpClient;
use super::health::unready;
use super::shards::ShardCalls;
use crate::limits;
use text::Text;

/// The last response of each shard, by index.
#[derive(Debug, Default)]
pub(super) struct SnapshotCache {
    shards: Mutex<BTreeMap<usize, Arc<ShardSnapshot>>>,
    topics: Mutex<BTreeMap<usize, Arc<TopicsSnapshot>>>,
}

impl SnapshotCache {
    /// Stores the new snapshots, and returns the latest one of every shard that has ever responded.
    pub(super) fn remember_shards(
        &self,
        responses: &[Result<Arc<ShardSnapshot>, NoResponse>],
    ) -> Vec<Arc<ShardSnapshot>> {
        remember(&self.shards, responses)
    }
}

fn remember<T>(known: &Mutex<BTreeMap<usize, Arc<T>>>, responses: &[Result<Arc<T>, NoResponse>]) -> Vec<Arc<T>> {
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    for (shard, response) in responses.iter().enumerate() {
        if let Ok(response) = response {
            known.insert(shard, Arc::clone(response));
        }
    }
    known.values().cloned().collect()
}

/// Returns all metrics, except those of topics and groups that the client may not describe.
pub(super) async fn respond(State(admin): State<Arc<Admin>>, client: HttpClient) -> Response {
    let mut calls = admin.calls();
    let view = calls.view().await.ok();
    let reports = async { admin.calls().one_slow(view.as_ref()?.shard, |shard| shard.survey(false)).await.ok() };
    let lags = async { Some(groups::ask(&admin, view.as_ref()?).await) };
    let (mut text, reports, lags) = join3(of_node(&admin, &client, calls, view.as_ref()), reports, lags).await;

    if let Some((view, lags)) = view.zip(lags) {
        groups::write(&mut text, &client, &view, &lags);
        left_out(&mut text, &view.image, &lags);
    }
    health::write(&mut text, admin.node, reports.as_ref());
    text.family(&table::READY).sample(&[], u8::from(unready(&admin).await.is_none()));
    ([(header::CONTENT_TYPE, text::CONTENT_TYPE)], text.finish()).into_response()
}

/// Returns the metrics that need no other node.
async fn of_node(admin: &Admin, client: &HttpClient, mut calls: ShardCalls<'_>, view: Option<&View>) -> Text {
    let mut text = Text::default();
    node(&mut text, admin, view.map(|view| &*view.image));
    host::write(&mut text, admin.started);
    security::write(&mut text, admin.broker.security().metrics());
    applications::write(&mut text, &admin.http_responses);
    registry::write(&mut text, &admin.registry.log);
    let responses = calls.all(ShardHandle::snapshot).await;
    let responses: Vec<_> = responses.into_iter().map(|response| response.map(Arc::from)).collect();
    let known = admin.snapshot_cache.remember_shards(&responses);
    shards::write(&mut text, &responses, admin.broker.shards());
    requests::write(&mut text, &known);
    bounded_tables::write(&mut text, &known, view);
    if let Some(shard) = known.first() {
        state_memory(&mut text, &shard.state_memory);
    }
    if let Some(view) = view {
        cluster::write(&mut text, view);
        bucket::write(&mut text, &known, view);
        let kept = Arc::new(kept_topics(&view.image));
        mirrors::write(&mut text, client, &kept, &view.image);
        let responses = calls.all(|shard| shard.topics(Arc::clone(&kept))).await;
        let responses: Vec<_> = responses.into_iter().map(|response| response.map(Arc::new)).collect();
        topics::write(&mut text, client, &kept, &remember(&admin.snapshot_cache.topics, &responses));
    }
    text
}

fn node(text: &mut Text, admin: &Admin, image: Option<&MetadataImage>) {
    text.family(&table::BUILD_INFO).sample(&[env!("CARGO_PKG_VERSION")], 1);
    let Some(image) = image else { return };
    if let Some(cluster_id) = image.cluster_id() {
        text.family(&table::NODE_INFO).sample(&[&cluster_id.to_string(), &admin.node.to_string()], 1);
    }
    text.family(&table::TOPICS).sample(&[], image.topics().count());
    text.family(&table::RESTORING_TOPICS).sample(&[], image.topics().filter(|topic| topic.is_restoring()).count());
    text.family(&table::CLUSTER_PARTITIONS).sample(&[], image.partition_count());
}

fn state_memory(text: &mut Text, kinds: &[StateUsage]) {
    let mut used = text.family(&table::STATE_MEMORY);
    kinds.iter().for_each(|usage| used.sample(&[usage.kind.name()], usage.used_bytes));
    let mut limits = text.family(&table::STATE_MEMORY_LIMIT);
    kinds.iter().for_each(|usage| limits.sample(&[usage.kind.name()], usage.bytes_max));
    let mut refusals = text.family(&table::STATE_REFUSALS);
    kinds.iter().for_each(|usage| refusals.sample(&[usage.kind.name()], usage.refusals));
}

/// Returns the oldest topics of each holder. Partition ids are never reused, so a new topic takes the place of an older
/// one only if that has a larger holder.
fn kept_topics(image: &MetadataImage) -> KeptTopics {
    let mut topics: Vec<_> = image.topics().collect();
    topics.sort_by_key(|topic| topic.partitions.first().map(|partition| partition.partition_id));
    let holdings: Holdings = topics.iter().map(|topic| (&topic.holder, 1)).collect();
    let mut left = holdings.cut_to(limits::METRIC_TOPIC_COUNT_MAX as u64);
    topics.retain(|topic| left.take(&topic.holder, 1) > 0);
    topics.into_iter().map(|topic| (topic.topic_id, topic.name.clone())).collect()
}

fn left_out(text: &mut Text, image: &MetadataImage, lags: &groups::GroupLags) {
    let topics = image.topics().count().saturating_sub(limits::METRIC_TOPIC_COUNT_MAX);
    let mut family = text.family(&table::LEFT_OUT);
    family.sample(&["topics"], topics);
    family.sample(&["groups"], lags.groups_left_out());
    family.sample(&["group_partitions"], lags.offsets_left_out);
}
