//! Takes a sample of a broker through its admin API. A list that the broker cannot provide right now becomes a note, so
//! that the rest is still shown. Runs on the CLI's tokio runtime.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};
use ouzel_admin_api::{ClusterStatus, Connections, GroupSummaries, ShardState, Shards, TopicSummaries, TopicSummary};
use serde::de::DeserializeOwned;

use super::picture::TopicRow;
use super::sample::Sample;

const SHARDS_PATH: &str = "/api/v1/shards";

pub(super) struct Sampler {
    http: Http,
}

impl Sampler {
    pub(super) fn new(http: Http) -> Sampler {
        Sampler { http }
    }

    /// Returns a sample of everything but the connections, of which there may be many. After an error, the next call
    /// tries again.
    pub(super) async fn sample(&mut self) -> Result<Sample> {
        let body = match self.http.get(CLUSTER_PATH).await {
            Ok(body) => body,
            Err(error) => return Err(self.why_not_ready(error.into()).await),
        };
        let cluster: ClusterStatus = serde_json::from_slice(&body).with_context(|| cannot_parse(CLUSTER_PATH))?;
        let node = cluster.own().with_context(|| cannot_parse(CLUSTER_PATH))?.clone();
        let mut notes = Vec::from_iter((!cluster.health.is_healthy).then_some(cluster.health.summary));

        let Shards { shards } = self.json(SHARDS_PATH).await?;
        // A newer version may have other states in which a shard reports no load.
        let has_all_loads = shards.iter().all(|shard| {
            shard.load.is_some() || matches!(shard.status.state, ShardState::Silent | ShardState::Unrecognized(_))
        });
        ensure!(has_all_loads, cannot_parse(SHARDS_PATH));

        let topics: TopicSummaries = self.json_or_note("/api/v1/cluster/topics", "topics", &mut notes).await?;
        let groups: GroupSummaries = self.json_or_note("/api/v1/cluster/groups", "groups", &mut notes).await?;
        let counters = self.json("/api/v1/counters").await?;
        let at = Instant::now();

        notes.extend(left_out("topics", topics.left_out));
        notes.extend(left_out("groups", groups.left_out));
        notes.extend(topics.missing.map(|missing| format!("topics: {}", missing.message)));
        notes.extend(groups.missing.map(|missing| format!("groups: {}", missing.message)));
        Ok(Sample {
            at,
            node,
            node_count: cluster.nodes.len(),
            cluster_id: cluster.cluster_id,
            bucket: cluster.bucket,
            partitions: cluster.partitions as u64,
            counters,
            shards,
            topics: topics.topics.into_iter().map(topic_row).collect(),
            groups: groups.groups.into_iter().map(|group| (group.group.clone(), group)).collect(),
            notes,
        })
    }

    pub(super) async fn connections(&mut self) -> Result<Connections> {
        self.json("/api/v1/connections").await
    }

    async fn json<T: DeserializeOwned>(&mut self, path: &str) -> Result<T> {
        let body = self.http.get(path).await?;
        serde_json::from_slice(&body).with_context(|| cannot_parse(path))
    }

    /// Returns a list. If the broker cannot make the list now, for example because a shard is silent, returns an empty
    /// one and adds a note, so that the other lists are still shown.
    async fn json_or_note<T: DeserializeOwned + Default>(
        &mut self,
        path: &str,
        what: &str,
        notes: &mut Vec<String>,
    ) -> Result<T> {
        match self.json(path).await {
            Err(error) => match error.downcast_ref() {
                Some(HttpError::Refused { reason, .. }) => {
                    notes.push(format!("cannot list {what} right now: {reason}"));
                    Ok(T::default())
                }
                _ => Err(error),
            },
            response => response,
        }
    }

    /// Replaces a refusal by the reason at `/ready`. There, a broker that starts or stops explains itself better than
    /// by a missing shard.
    async fn why_not_ready(&mut self, error: anyhow::Error) -> anyhow::Error {
        if !matches!(error.downcast_ref(), Some(HttpError::Refused { .. })) {
            return error;
        }
        match self.http.get("/ready").await {
            Err(HttpError::Refused { address, reason, .. }) => {
                anyhow::anyhow!("the broker at {address} says: {reason}")
            }
            _ => error,
        }
    }
}

fn cannot_parse(path: &str) -> String {
    format!("this version of `ouzel top` cannot parse {path}")
}

fn left_out(what: &str, count: usize) -> Option<String> {
    (count > 0).then(|| format!("{count} more {what} are not shown"))
}

fn topic_row(summary: TopicSummary) -> TopicRow {
    let TopicSummary { topic, partitions, bytes, bytes_in_per_s, records_in_per_s, bytes_out_per_s, .. } = summary;
    TopicRow { topic, partitions, bytes_in_per_s, records_in_per_s, bytes_out_per_s, stored_bytes: bytes }
}
