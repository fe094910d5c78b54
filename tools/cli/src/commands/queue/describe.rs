//! `ouzel queue describe`: shows a queue's backlog, its dead letters, the settings that matter most, and its workers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use ouzel_admin_api::GroupMember;
use ouzel_broker_core::GroupSetting;
use ouzel_client::{Client, MemberDescription, QueuePosition, TopicPartition};
use ouzel_protocol::units::counted;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::existing_group;
use crate::output::{print_json, print_line, table, warn};
use crate::printable::printable;
use crate::units::human_age;

/// How long to wait for the leaders of the dead-letter topic. The rest of the description is useful without them.
const LEADER_WAIT: Duration = Duration::from_secs(5);

/// Everything that the command shows.
struct Description<'a> {
    queue: &'a str,
    workers: Vec<MemberDescription>,
    positions: BTreeMap<TopicPartition, QueuePosition>,
    settings: BTreeMap<String, String>,
    /// `None` if there is no dead-letter topic, or if we cannot see it.
    dead_letter_count: Option<u64>,
}

pub(super) async fn run(client: &Client, queue: &str, json: bool) -> Result<()> {
    let admin = client.admin();
    let workers = existing_group(&admin, queue).await?.members;
    let positions = admin.queue_positions(queue).await?;
    let settings = admin.group_settings(queue).await?;
    settings.iter().filter_map(|setting| setting.warning.as_ref()).for_each(|warning| warn(warning, json));

    let settings = settings.into_iter().map(|setting| (setting.key, setting.value)).collect();
    let dead_letter_count = match timeout(LEADER_WAIT, client.dead_letters(queue)).await {
        Ok(Ok(Some(letters))) => Some(letters.count()),
        _ => None,
    };

    let description = Description { queue, workers, positions, settings, dead_letter_count };
    if json { print_json(&description.as_json()) } else { print_line(&description.as_text()) }
}

impl Description<'_> {
    fn as_json(&self) -> Value {
        let partitions = self.positions.iter().map(|(at, position)| {
            json!({
                "topic": &*at.topic,
                "partition": at.partition.0,
                "start_offset": position.start.0,
                "unfinished": position.lag,
            })
        });
        json!({
            "queue": self.queue,
            "unfinished": self.unfinished_count(),
            "dead_letter_topic": self.dead_letter_topic(),
            "dead_letters": self.dead_letter_count,
            "settings": self.settings,
            "partitions": Vec::from_iter(partitions),
            "workers": Vec::from_iter(self.workers.iter().map(GroupMember::from)),
        })
    }

    fn as_text(&self) -> String {
        let or_unknown = |count: Option<u64>| count.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        let letters = match self.dead_letter_topic() {
            Some(topic) => format!("{} in {topic}", or_unknown(self.dead_letter_count)),
            None => "dropped, because there is no dead-letter topic".to_owned(),
        };
        let mut facts = vec![
            ("unfinished jobs", or_unknown(self.unfinished_count())),
            ("dead letters", letters),
            ("attempts", self.setting(GroupSetting::DELIVERY_COUNT.name).to_owned()),
            ("backoff", self.duration(GroupSetting::BACKOFF.name)),
            ("lock duration", self.duration(GroupSetting::LOCK_DURATION.name)),
            ("order", self.setting(GroupSetting::ORDER.name).to_owned()),
        ];
        if self.setting(GroupSetting::DELAY.name) != "0" {
            facts.push(("delay", self.duration(GroupSetting::DELAY.name)));
        }
        let facts = Vec::from_iter(facts.iter().map(|(name, value)| format!(" {name:<17}{value}"))).join("\n");
        let head = format!("queue {}: {}", printable(self.queue), counted(self.workers.len(), "worker"));
        let mut parts = vec![head, facts];

        if !self.positions.is_empty() {
            let rows = self.positions.iter().map(|(at, position)| {
                let start = position.start.to_string();
                vec![at.topic.to_string(), at.partition.to_string(), start, or_unknown(position.lag)]
            });
            parts.push(table(&["topic", "partition", "start", "unfinished"], &[1, 2, 3], rows));
        }
        if !self.workers.is_empty() {
            let rows =
                self.workers.iter().map(|one| vec![one.member_id.clone(), one.client_id.clone(), one.host.clone()]);
            parts.push(table(&["worker", "client", "host"], &[], rows));
        }
        parts.join("\n\n")
    }

    fn unfinished_count(&self) -> Option<u64> {
        self.positions.values().map(|position| position.lag).sum()
    }

    fn dead_letter_topic(&self) -> Option<&str> {
        Some(self.setting(GroupSetting::DEAD_LETTER_TOPIC.name)).filter(|topic| !topic.is_empty())
    }

    fn setting(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", String::as_str)
    }

    fn duration(&self, key: &str) -> String {
        match self.setting(key).parse::<u64>() {
            Ok(ms) if ms.is_multiple_of(1000) => human_age(ms),
            _ => format!("{}ms", self.setting(key)),
        }
    }
}
