//! The remarks on Kafka's settings. Settings with the same verdict and reason share one remark. Has no values.

use std::fmt;

use anyhow::{Result, bail};
use serde::Serialize;

use super::given::KafkaSetting;

const PAGE: &str = "docs/getting-started/from-kafka-images.md";

/// The treatment of one of Kafka's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Obeyed,
    /// The setting configures a part of Kafka that ouzel does not have, or a stronger source has set it.
    NotNeeded,
    /// Clients or operators may notice that ouzel differs from the setting.
    NotObeyed,
    /// The node does not start.
    Refused,
}

/// A verdict on some settings.
#[derive(Clone, Debug, Serialize)]
struct Remark {
    verdict: Verdict,
    names: Vec<String>,
    /// Empty for obeyed settings.
    reason: String,
}

/// All remarks, ordered by verdict.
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

    /// Logs each remark. Settings that are not obeyed get a warning.
    pub(crate) fn log(&self) {
        for remark in &self.0 {
            if remark.verdict < Verdict::NotObeyed { tracing::info!("{remark}") } else { tracing::warn!("{remark}") }
        }
    }

    pub(super) fn obeyed(&mut self, given: &KafkaSetting) {
        if !self.0.iter().any(|remark| remark.names.contains(&given.name)) {
            self.add(Verdict::Obeyed, given, "");
        }
    }

    pub(super) fn overridden(&mut self, given: &KafkaSetting, source: &str) {
        self.add(Verdict::NotNeeded, given, format!("overridden by {source}"));
    }

    /// Adds a remark. A setting with a reason is no longer listed as obeyed.
    pub(super) fn add(&mut self, verdict: Verdict, given: &KafkaSetting, reason: impl Into<String>) {
        let reason = reason.into();
        let is_same = |remark: &Remark| remark.verdict == verdict && remark.reason == reason;
        self.0.retain_mut(|remark| {
            if remark.verdict == Verdict::Obeyed || is_same(remark) {
                remark.names.retain(|name| *name != given.name);
            }
            !remark.names.is_empty()
        });
        match self.0.iter_mut().find(|remark| is_same(remark)) {
            Some(remark) => remark.names.push(given.name.clone()),
            None => self.0.push(Remark { verdict, names: vec![given.name.clone()], reason }),
        }
        self.0.sort_by_key(|remark| remark.verdict);
    }

    /// Fails with all refusals at once, if there are any. Logs the other remarks then, so that one run shows all.
    pub(super) fn or_refusal(self) -> Result<Self> {
        let (refusals, others): (Vec<_>, Vec<_>) = self.0.iter().partition(|remark| remark.verdict == Verdict::Refused);
        if refusals.is_empty() {
            return Ok(self);
        }
        others.iter().filter(|remark| remark.verdict != Verdict::Obeyed).for_each(|remark| tracing::warn!("{remark}"));
        let each = refusals.iter().map(|remark| format!("{}: {}.", remark.names.join(", "), remark.reason));
        bail!("cannot start with these Kafka settings. {} See {PAGE}", each.collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.names.join(", ");
        let verdict = match self.verdict {
            Verdict::Obeyed => return write!(f, "Kafka settings applied: {names}"),
            Verdict::NotNeeded => "not needed",
            Verdict::NotObeyed => "not applied as written",
            Verdict::Refused => "refused",
        };
        write!(f, "Kafka settings {verdict}: {names}: {}", self.reason)
    }
}
