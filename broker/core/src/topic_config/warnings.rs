//! The legal values that ouzel does not obey as written, and the reasons. Such a value is stored and described as it
//! was given, because the caller of a refusal goes on with something worse (`docs/design/kafka-compatibility.md`).
//! Pure.

use ouzel_protocol::Durability;

use super::tiering::TieringRules;
use super::value::Value;
use crate::limits::MESSAGE_BYTES_MAX_MAX;

const REPLICATED_WITHOUT_REPLICAS: &str = "has no effect: a topic with a single replica waits for the fsync; raise the \
                                           replication factor, or use ouzel.durability=written";

/// A setting whose value ouzel does not obey as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWarning {
    /// Name of the setting.
    pub key: &'static str,
    /// A sentence without a full stop. It names the setting and says what ouzel does instead.
    pub message: String,
}

/// The values of a setting that ouzel obeys.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obeyed {
    Always,
    /// ouzel behaves the same for every value, for this reason.
    Never(&'static str),
    /// The function returns the predicate of a warning for a value that ouzel does not obey.
    Unless(fn(&Value, WarningContext) -> Option<String>),
}

/// The facts on which a warning may depend, beside the value.
#[derive(Clone, Copy, Debug)]
pub(super) struct WarningContext {
    pub(super) durability: Durability,
    /// Set if `ouzel.durability` itself is set.
    pub(super) has_own_durability: bool,
    /// Value of `min.compaction.lag.ms`.
    pub(super) lag_ms_min: u64,
    /// `None` for the defaults of all topics.
    pub(super) replication_factor: Option<u16>,
    pub(super) tiering: TieringRules,
    pub(super) is_compacted: bool,
    /// Set if the value is a default of all topics.
    pub(super) is_inherited: bool,
}

impl WarningContext {
    /// Returns whether one topic has set the value.
    fn is_own_value(self) -> bool {
        self.replication_factor.is_some() && !self.is_inherited
    }
}

pub(super) fn above_largest_batch(value: &Value, _: WarningContext) -> Option<String> {
    (value.number > MESSAGE_BYTES_MAX_MAX.into())
        .then(|| format!("is above ouzel's own limit: batches larger than {MESSAGE_BYTES_MAX_MAX} bytes are rejected"))
}

pub(super) fn below_shortest_lag(value: &Value, topic: WarningContext) -> Option<String> {
    let lag_ms_min = topic.lag_ms_min;
    (value.count() < lag_ms_min)
        .then(|| format!("is below min.compaction.lag.ms: no record is compacted in its first {lag_ms_min} ms"))
}

pub(super) fn above_replication_factor(value: &Value, topic: WarningContext) -> Option<String> {
    let factor = topic.replication_factor.filter(|factor| value.number > i64::from(*factor))?;
    Some(format!("is above the replication factor, so it is treated as {factor}"))
}

pub(super) fn written_with_replicas(_: &Value, topic: WarningContext) -> Option<String> {
    let is_replicated = topic.replication_factor.is_some_and(|factor| factor > 1);
    (is_replicated && topic.durability == Durability::Written).then(|| {
        "has no effect: written only applies to a single replica, so this topic waits for the fsync; use \
         ouzel.durability=replicated to acknowledge earlier"
            .to_owned()
    })
}

pub(super) fn unreachable_durability(value: &Value, topic: WarningContext) -> Option<String> {
    // If `write.caching` has selected the level, that setting gets the warning.
    if topic.durability == Durability::Replicated && topic.replication_factor == Some(1) && topic.has_own_durability {
        return Some(REPLICATED_WITHOUT_REPLICAS.to_owned());
    }
    written_with_replicas(value, topic)
}

pub(super) fn unused_write_caching(_: &Value, topic: WarningContext) -> Option<String> {
    if topic.durability != Durability::Replicated {
        return Some(format!("has no effect: ouzel.durability is set to {}", topic.durability));
    }
    (topic.replication_factor == Some(1)).then(|| REPLICATED_WITHOUT_REPLICAS.to_owned())
}

pub(super) fn without_tiers(_: &Value, topic: WarningContext) -> Option<String> {
    let why = if !topic.tiering.has_bucket {
        "this node has no remote.storage.url; records stay on the nodes as long as retention allows"
    } else if topic.is_own_value() && topic.is_compacted {
        "a compacted topic keeps all its records on the nodes"
    } else {
        return None;
    };
    Some(format!("has no effect: {why}"))
}

pub(super) fn without_enabled_tiers(value: &Value, topic: WarningContext) -> Option<String> {
    let is_off = topic.is_own_value() && !topic.tiering.is_enabled;
    without_tiers(value, topic).or_else(|| is_off.then(|| "has no effect: remote.storage.enable is false".to_owned()))
}
