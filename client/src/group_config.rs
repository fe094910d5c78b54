//! Settings of a group member, with their defaults and bounds. Never reads a file or the environment.

use std::time::Duration;

use ouzel_protocol::check_topic_name;
use ouzel_protocol::kafka::limits::STRING_BYTES_MAX;

use crate::config::{ConsumerConfig, OutOfRange, invalid};
use crate::error::ClientError;
use crate::group_calls::check_group_id;
use crate::setters::setters;

/// The topics that a group member reads, given by name, by a pattern or both. A pattern also matches topics that are
/// created later.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Subscription {
    /// The topic names. See [`GroupConsumerConfig::wait_for_topics`] for what happens if one does not exist.
    pub topics: Vec<String>,
    /// A regular expression in RE2 syntax. It must match the whole name.
    pub pattern: Option<String>,
}

impl Subscription {
    /// Subscribes to topics by name.
    pub fn topics<T: Into<String>>(names: impl IntoIterator<Item = T>) -> Subscription {
        Subscription { topics: names.into_iter().map(Into::into).collect(), pattern: None }
    }

    /// Subscribes to all topics whose names match `pattern`.
    pub fn pattern(pattern: impl Into<String>) -> Subscription {
        Subscription { topics: Vec::new(), pattern: Some(pattern.into()) }
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.topics.is_empty() && self.pattern.is_none() {
            return Err(invalid("subscription", "expected a topic or a pattern"));
        }
        for topic in &self.topics {
            check_topic_name(topic)?;
        }
        match &self.pattern {
            Some(pattern) if pattern.is_empty() || pattern.len() > STRING_BYTES_MAX => {
                Err(invalid("pattern", "expected 1 to 32,767 bytes"))
            }
            _ => Ok(()),
        }
    }
}

/// The point at which a record counts as processed, so that its offset may be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Done {
    /// A record is done when you next poll or commit. This suits a loop that finishes each record before it takes the
    /// next.
    #[default]
    AtNextCall,
    /// A record is done when you call [`ConsumedRecord::mark_done`](crate::ConsumedRecord::mark_done), which you can do
    /// in any order and from any task. Commits stop at the first unmarked record in each partition.
    WhenMarked,
}

/// Settings for a [`GroupConsumer`](crate::GroupConsumer). Start from [`new`](Self::new), and chain the setters.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GroupConsumerConfig {
    /// The group id. The group is created when its first member joins.
    pub group: String,
    /// The topics to read.
    pub subscription: Subscription,
    /// The id for static membership, like `group.instance.id`. A static member keeps its partitions if it restarts
    /// within the session timeout. Not set by default.
    pub instance_id: Option<String>,
    /// The server-side assignor to use, like `group.remote.assignor`. By default, the broker chooses.
    pub assignor: Option<String>,
    /// How long the member may take to give up revoked partitions, which it only does within `recv` or `poll`. Defaults
    /// to 5 minutes.
    pub rebalance_timeout: Duration,
    /// The longest time between two polls, like `max.poll.interval.ms`. After that, the member leaves the group until
    /// it polls again. Defaults to 5 minutes.
    pub poll_interval_max: Duration,
    /// How often to commit the offsets of processed records, like `auto.commit.interval.ms`. `None` turns auto-commit
    /// off. Defaults to 5 s.
    pub auto_commit_interval: Option<Duration>,
    /// When a record counts as processed. Defaults to [`Done::AtNextCall`].
    pub done: Done,
    /// Whether to wait silently for subscribed topics that don't exist yet. By default, polling returns
    /// [`ClientError::UnknownTopic`] once for each of them. Either way, a topic is read as soon as it exists.
    pub wait_for_topics: bool,
    /// Where to start if the group has no committed offset, or one that is out of range, like `auto.offset.reset`.
    /// Defaults to [`OutOfRange::Latest`].
    pub offset_reset: OutOfRange,
    /// The fetch settings. Their `out_of_range` is ignored in favor of `offset_reset`.
    pub fetch: ConsumerConfig,
}

setters!(GroupConsumerConfig {
    subscription: Subscription,
    rebalance_timeout: Duration,
    poll_interval_max: Duration,
    auto_commit_interval: impl Into<Option<Duration>>,
    done: Done,
    wait_for_topics: bool,
    offset_reset: OutOfRange,
    fetch: ConsumerConfig,
});

impl GroupConsumerConfig {
    /// Creates the default settings for a group and a subscription.
    pub fn new(group: impl Into<String>, subscription: Subscription) -> GroupConsumerConfig {
        GroupConsumerConfig {
            group: group.into(),
            subscription,
            instance_id: None,
            assignor: None,
            rebalance_timeout: Duration::from_secs(300),
            poll_interval_max: Duration::from_secs(300),
            auto_commit_interval: Some(Duration::from_secs(5)),
            done: Done::AtNextCall,
            wait_for_topics: false,
            offset_reset: OutOfRange::Latest,
            fetch: ConsumerConfig::default(),
        }
    }

    /// Sets [`instance_id`](#structfield.instance_id).
    #[must_use]
    pub fn instance_id(self, instance_id: impl Into<String>) -> Self {
        Self { instance_id: Some(instance_id.into()), ..self }
    }

    /// Sets [`assignor`](#structfield.assignor).
    #[must_use]
    pub fn assignor(self, assignor: impl Into<String>) -> Self {
        Self { assignor: Some(assignor.into()), ..self }
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        check_group_id(&self.group)?;
        self.subscription.check()?;
        self.fetch.check()?;
        for (field, text) in [("instance_id", &self.instance_id), ("assignor", &self.assignor)] {
            if text.as_ref().is_some_and(|text| text.is_empty() || text.len() > STRING_BYTES_MAX) {
                return Err(invalid(field, "expected 1 to 32,767 bytes"));
            }
        }
        let is_possible = |time: Duration| !time.is_zero() && time <= Duration::from_secs(24 * 3600);
        if !is_possible(self.rebalance_timeout) || !is_possible(self.poll_interval_max) {
            return Err(invalid(
                "rebalance_timeout and poll_interval_max",
                "must be greater than zero and at most one day",
            ));
        }
        if self.auto_commit_interval.is_some_and(|interval| interval.is_zero()) {
            return Err(invalid("auto_commit_interval", "must be greater than zero"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_invalid_settings_are_refused() {
        let default = || GroupConsumerConfig::new("g", Subscription::topics(["orders"]));
        default().check().unwrap();
        assert!(GroupConsumerConfig::new("", Subscription::topics(["orders"])).check().is_err());
        assert!(GroupConsumerConfig::new("g", Subscription::default()).check().is_err());
        assert!(GroupConsumerConfig::new("g", Subscription::topics(["a/b"])).check().is_err());
        assert!(GroupConsumerConfig { instance_id: Some(String::new()), ..default() }.check().is_err());
        assert!(GroupConsumerConfig { rebalance_timeout: Duration::ZERO, ..default() }.check().is_err());
        assert!(GroupConsumerConfig { auto_commit_interval: Some(Duration::ZERO), ..default() }.check().is_err());
    }
}
