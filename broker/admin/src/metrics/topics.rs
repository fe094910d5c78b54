//! Per-topic metrics, summed over shards. When a topic that is counted under `(other)` is deleted or gets its own
//! series, its counts stay in that sum, because Prometheus would mistake a falling counter for a restart.

use std::sync::Arc;

use ouzel_broker::admin::{KeptTopics, TopicTotals, TopicsSnapshot};

use super::table::{self, Metric};
use super::text::Text;
use crate::gate::HttpClient;

/// The label of all topics that have no series of their own. No topic can have this name.
pub(super) const OTHERS: &str = "(other)";

type Value = fn(&TopicTotals) -> u64;

/// Only a leader has these series. Otherwise a leaderless topic would seem empty.
static LEADER_VALUES: &[(&Metric, Value)] =
    &[(&table::TOPIC_RECORDS, |totals| totals.led_records), (&table::TOPIC_SIZE, |totals| totals.led_bytes)];
static VALUES: &[(&Metric, Value)] = &[
    (&table::TOPIC_PARTITIONS, |totals| totals.led_partitions),
    (&table::TOPIC_BYTES_IN, |totals| totals.bytes_in),
    (&table::TOPIC_RECORDS_IN, |totals| totals.records_in),
    (&table::TOPIC_BYTES_OUT, |totals| totals.bytes_out),
    (&table::TOPIC_STORED, |totals| totals.stored_bytes),
    (&table::TOPIC_SEGMENTS, |totals| totals.segments),
    (&table::TOPIC_UNCOMPACTED, |totals| totals.uncompacted_bytes),
];

pub(super) fn write(text: &mut Text, client: &HttpClient, kept: &KeptTopics, shards: &[Arc<TopicsSnapshot>]) {
    let mut rows: Vec<(&str, TopicTotals)> = Vec::with_capacity(kept.len() + 1);
    for (topic_id, name) in kept.iter().filter(|(_, name)| client.authorizer.sees_topic(name)) {
        let mut totals = TopicTotals::default();
        shards.iter().filter_map(|shard| shard.kept.get(topic_id)).for_each(|part| totals.add(part));
        rows.push((name, totals));
    }
    let mut others = TopicTotals::default();
    shards.iter().for_each(|shard| others.add(&shard.others));
    if others != TopicTotals::default() {
        rows.push((OTHERS, others));
    }

    write_values(text, VALUES, &rows);
    rows.retain(|(_, totals)| totals.led_partitions > 0);
    write_values(text, LEADER_VALUES, &rows);
    rows.retain(|(_, totals)| totals.led_remote_bytes > 0);
    if !rows.is_empty() {
        write_values(text, &[(&table::TOPIC_REMOTE, |totals| totals.led_remote_bytes)], &rows);
    }
}

fn write_values(text: &mut Text, values: &[(&'static Metric, Value)], rows: &[(&str, TopicTotals)]) {
    for (metric, value) in values {
        let mut family = text.family(metric);
        rows.iter().for_each(|(topic, totals)| family.sample(&[topic], value(totals)));
    }
}
