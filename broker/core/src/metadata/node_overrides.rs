//! The broker settings that tools have set for individual nodes, as with `kafka-configs --entity-name`.
//!
//! Each node's values are stored and reported back exactly, and its throttles apply to it alone. The replicas of a
//! partition must all follow the same rules, though, so for any other honoured key the whole cluster uses one of the
//! nodes' values. We choose it when the key changes, so that a node which joins or leaves never changes the retention.

use std::collections::BTreeMap;

use ouzel_protocol::NodeId;

use super::MetadataImage;
use super::settings::{Sources, keeps_less};
use crate::cluster_settings::{ClusterSettings, RECEIVING_RATE, SENDING_RATE};
use crate::error::MetadataError;
use crate::kafka_keys::{KafkaKey, Treatment};

impl Sources {
    /// Chooses the value of a key that the cluster of these `nodes` uses. One node's value is enough to change the key
    /// for all of them, unless it is riskier for the data than another node's value.
    pub(super) fn choose_value(&mut self, name: &str, nodes: &[NodeId]) -> Result<(), MetadataError> {
        self.overrides.applied.set(name, None)?;
        let Some(default) = self.text(name) else { return Ok(()) };
        let own_values = nodes.iter().filter_map(|node| self.overrides.of(*node)?.entries().remove(name));
        let own_values: Vec<_> = own_values.collect();

        let default = (own_values.len() < nodes.len()).then_some(&default);
        let mut chosen = None;
        for value in &own_values {
            if chosen.or(default).is_none_or(|other| !is_riskier(name, value, other)) {
                chosen = Some(value);
            }
        }
        self.overrides.applied.set(name, chosen.map(String::as_str))
    }
}

/// Returns whether one value of a key could delete data sooner than the `other`, or acknowledge it with fewer replicas.
fn is_riskier(name: &str, text: &str, other: &str) -> bool {
    let needs_fewer = name == "min.insync.replicas" && text.parse::<u32>().ok() < other.parse().ok();
    needs_fewer || keeps_less(name, text, other)
}

impl MetadataImage {
    /// Returns the values that were set for one node while the cluster ran.
    pub fn node_overrides(&self, node: NodeId) -> Option<&ClusterSettings> {
        self.settings.overrides.of(node)
    }

    /// Returns the limit for a move from this node, in bytes per second.
    pub fn sending_rate(&self, node: NodeId) -> Option<u64> {
        self.throttle(node, SENDING_RATE)
    }

    /// Returns the limit for all moves to this node, in bytes per second.
    pub fn receiving_rate(&self, node: NodeId) -> Option<u64> {
        self.throttle(node, RECEIVING_RATE)
    }

    fn throttle(&self, node: NodeId, name: &str) -> Option<u64> {
        let own = self.node_overrides(node).and_then(|settings| settings.stored.get(name));
        let rate: u64 = own.or(self.changed_settings().stored.get(name))?.parse().expect("a stored value is legal");
        // Kafka allows 0, but the copier divides by the rate.
        Some(rate.max(1))
    }

    /// Returns a warning for each broker setting that does not work as it was set for this node, by the key's name.
    pub fn broker_warnings(&self, node: NodeId) -> BTreeMap<String, String> {
        let own = self.node_overrides(node);
        // A key that is only read at startup does work in the node's own configuration.
        let is_honoured = |name: &str| KafkaKey::broker(name).is_some_and(|key| key.treatment == Treatment::Honoured);
        let configured = self.node_settings().stored_warnings().filter(|&(name, _)| !is_honoured(name));
        let changes = std::iter::once(self.changed_settings()).chain(own);
        let stored = configured.chain(changes.flat_map(ClusterSettings::stored_warnings));
        let mut warnings: BTreeMap<_, _> = stored.map(|(name, warning)| (name.to_owned(), warning)).collect();

        let own = own.map(ClusterSettings::entries).unwrap_or_default();
        let applied = self.settings.overrides.applied.entries();
        for name in own.keys().chain(applied.keys()) {
            let declared = own.get(name).cloned().or_else(|| self.settings.default_text(name));
            if let Some(in_force) = self.settings.text(name)
                && declared.as_ref() != Some(&in_force)
            {
                let warning = format!(
                    "{name} differs between the brokers, but they have to share one value, so they all use {in_force}"
                );
                warnings.insert((*name).to_owned(), warning);
            }
        }
        warnings
    }
}
