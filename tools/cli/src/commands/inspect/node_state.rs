//! Inspects the state of a node. Storage owns its format. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::{Context, Result};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::node_state::{NodeState, Slot, decode};
use serde_json::{Value, json};

use super::Inspection;
use super::findings::{Findings, Section};

pub(super) fn inspect(path: &Path) -> Result<Inspection> {
    let mut findings = Findings::default();
    let state = read(path, &mut findings)?;
    let json = json!({ "kind": "node state", "node": state.map(json) });
    Ok(Inspection { sections: vec![section(state)], json, findings })
}

/// Returns the newest state, and reports the slots that cannot be read.
pub(super) fn read(path: &Path, findings: &mut Findings) -> Result<Option<NodeState>> {
    let slots = decode(&std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?);
    for (slot, position) in slots.iter().zip([0, BLOCK as u64]) {
        match slot {
            Slot::Damaged(error) => findings.damage(path, position, error.to_string()),
            Slot::Newer(version) => findings.damage(path, position, format!("version {version} needs a newer ouzel")),
            Slot::Blank | Slot::Valid(_) => {}
        }
    }
    Ok(NodeState::newest(&slots))
}

pub(super) fn section(state: Option<NodeState>) -> Section {
    Section::line(match state {
        Some(state) => format!("node {} of cluster {}, directory {}", state.node, state.cluster_id, state.directory_id),
        None => "no node state yet; the broker will write it at startup".to_owned(),
    })
}

pub(super) fn json(state: NodeState) -> Value {
    json!({
        "cluster_id": state.cluster_id.to_string(),
        "node": state.node.0,
        "directory_id": state.directory_id.to_string(),
        "incarnation": state.incarnation.0,
        "shards": state.shards,
    })
}
