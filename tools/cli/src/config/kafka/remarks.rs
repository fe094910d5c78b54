//! The remarks on Kafka's settings. Settings with the same outcome and reason share one remark. Has no values.

use std::fmt;

use anyhow::{Result, bail};
use serde::Serialize;

use super::given::KafkaSetting;

const PAGE: &str = "docs/getting-started/from-kafka-images.md";

/// The treatment of one of Kafka's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Applied,
    /// The setting configures a part of Kafka that ouzel does not have, or a stronger source has set it.
    NotNeeded,
    /// Clients or operators may notice that ouzel differs from the setting.
    NotApplied,
    /// The node does not start.
    Refused,
}

/// The outcome for some settings.
#[derive(Clone, Debug, Serialize)]
struct Remark {
    outcome: Outcome,
    names: Vec<String>,
    /// Empty for applied settings.
    reason: String,
}

/// All remarks, ordered by outcome.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Remarks(Vec<Remark>);

impl Remarks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns one line for each remark.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(Remark::to_string)
    }

    /// Logs each remark. Settings that are not applied get a warning.
    pub(crate) fn log(&self) {
        for remark in &self.0 {
            if remark.outcome < Outcome::NotApplied { tracing::info!("{remark}") } else { tracing::warn!("{remark}") }
        }
    }

    pub(super) fn applied(&mut self, given: &KafkaSetting) {
        if !self.0.iter().any(|remark| remark.names.contains(&given.name)) {
            self.add(Outcome::Applied, given, "");
        }
    }

    pub(super) fn overridden(&mut self, given: &KafkaSetting, source: &str) {
        self.add(Outcome::NotNeeded, given, format!("overridden by {source}"));
    }

    /// Adds a remark. A setting with a reason is no longer listed as applied.
    pub(super) fn add(&mut self, outcome: Outcome, given: &KafkaSetting, reason: impl Into<String>) {
        let reason = reason.into();
        let is_same = |remark: &Remark| remark.outcome == outcome && remark.reason == reason;
        self.0.retain_mut(|remark| {
            if remark.outcome == Outcome::Applied || is_same(remark) {
                remark.names.retain(|name| *name != given.name);
            }
            !remark.names.is_empty()
        });
        match self.0.iter_mut().find(|remark| is_same(remark)) {
            Some(remark) => remark.names.push(given.name.clone()),
            None => self.0.push(Remark { outcome, names: vec![given.name.clone()], reason }),
        }
        self.0.sort_by_key(|remark| remark.outcome);
    }

    /// Fails with all refusals at once, if there are any. Logs the other remarks then, so that one run shows all.
    pub(super) fn or_refusal(self) -> Result<Self> {
        let (refusals, others): (Vec<_>, Vec<_>) = self.0.iter().partition(|remark| remark.outcome == Outcome::Refused);
        if refusals.is_empty() {
            return Ok(self);
        }
        others.iter().filter(|remark| remark.outcome != Outcome::Applied).for_each(|remark| tracing::warn!("{remark}"));
        let each = refusals.iter().map(|remark| format!("{}: {}.", remark.names.join(", "), remark.reason));
        bail!("cannot start with these Kafka settings. {} See {PAGE}", each.collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.names.join(", ");
        let outcome = match self.outcome {
            Outcome::Applied => return write!(f, "Kafka settings applied: {names}"),
            Outcome::NotNeeded => "not needed",
            Outcome::NotApplied => "not applied as written",
            Outcome::Refused => "refused",
        };
        write!(f, "Kafka settings {outcome}: {names}: {}", self.reason)
    }
}
