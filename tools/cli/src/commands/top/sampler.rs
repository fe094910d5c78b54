//! Asks a broker for its state. This module knows the paths and the metrics, and handles missing ones. Never compares
//! two samples. Runs on the CLI's tokio runtime.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};
use ouzel_admin_api::{
    ClusterStatus, Connections, GroupSummaries, GroupSummary, ShardDetails, Shards, TopicSummaries, TopicSummary,
};
use serde::de::DeserializeOwned;

use super::exposition::Metrics;
use super::picture::TopicRow;
use super::sample::{Group, Sample, Shard};

/// Names of a produce request in the metrics: lower case in the native protocol, Kafka's own name in Kafka's.
pub(super) const PRODUCE: &[&str] = &["produce", "Produce"];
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
        let mut notes = Vec::from_iter((!cluster.health.is_well).then_some(cluster.health.verdict));
        let Shards { shards } = self.json(SHARDS_PATH).await?;
        let topics: TopicSummaries = self.json_or_note("/api/v1/cluster/topics", "topics", &mut notes).await?;
        let groups: GroupSummaries = self.json_or_note("/api/v1/cluster/groups", "groups", &mut notes).await?;
        let text = self.http.get("/metrics").await?;
        let at = Instant::now();
        let metrics = Metrics::parse(std::str::from_utf8(&text).context("the metrics are not UTF-8")?)?;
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
            started_s: metrics.total("process_start_time_seconds"),
            cpu_s: metrics.total("process_cpu_seconds_total"),
            rss_bytes: metrics.total("process_resident_memory_bytes"),
            bytes_in: metrics.total("ouzel_network_received_bytes_total"),
            bytes_out: metrics.total("ouzel_network_sent_bytes_total"),
            requests: metrics.total("ouzel_requests_total"),
            connections: metrics.total("ouzel_connections"),
            produce_buckets: metrics.buckets("ouzel_request_seconds_bucket", "api", PRODUCE),
            shards: with_cpu(shards, &metrics)?,
            topics: topics.topics.into_iter().map(topic_row).collect(),
            groups: groups.groups.into_iter().map(named_group).collect(),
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
                Some(HttpError::Refused { said, .. }) => {
                    notes.push(format!("cannot list {what} right now: {said}"));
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
            Err(HttpError::Refused { address, said, .. }) => anyhow::anyhow!("the broker at {address} says: {said}"),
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

/// Adds the CPU time of each shard, from the thread that has its name.
fn with_cpu(shards: Vec<ShardDetails>, metrics: &Metrics) -> Result<Vec<Shard>> {
    let threads = metrics.by("ouzel_thread_cpu_seconds_total", "thread");
    let with_cpu = |ShardDetails { status, queues, load }| {
        ensure!(load.is_some() || status.state == "silent", cannot_parse(SHARDS_PATH));
        let cpu_s = threads.get(format!("shard-{}", status.shard).as_str()).copied().unwrap_or(0.0);
        Ok(Shard { status, queues, load: load.unwrap_or_default(), cpu_s })
    };
    shards.into_iter().map(with_cpu).collect()
}

fn topic_row(summary: TopicSummary) -> TopicRow {
    let TopicSummary { topic, partitions, bytes, bytes_in_per_s, records_in_per_s, bytes_out_per_s, .. } = summary;
    TopicRow { topic, partitions, bytes_in_per_s, records_in_per_s, bytes_out_per_s, stored_bytes: bytes }
}

fn named_group(
    GroupSummary { group, kind, state, members, lag, lag_seconds, jobs, .. }: GroupSummary,
) -> (String, Group) {
    (group, Group { state, kind, members: members as u64, lag: lag.map(|lag| lag as f64), lag_seconds, jobs })
}
