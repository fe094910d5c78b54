//! Inspects the history of a cluster's member. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::{Context, Result};
use ouzel_broker_core::history::History;
use ouzel_storage::format::history::{SLOT_BYTES, decode};
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section};

pub(super) fn inspect(path: &Path) -> Result<Inspection> {
    let file = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let slots = decode(&file);
    let mut findings = Findings::default();
    for (slot, position) in slots.iter().zip([0, SLOT_BYTES as u64]) {
        if let Err(error) = slot {
            findings.damage(path, position, error.to_string());
        }
    }

    let content = slots.into_iter().find_map(Result::unwrap_or_default);
    let history = content.map(History::decode).transpose()?.unwrap_or_default();
    let standing = format!("{:?}", history.standing).to_lowercase();
    let mark = history.starts.last().copied().unwrap_or_default();
    let start = format!("{:016x}", mark.start);
    let line = format!("{standing}: incarnation {}, start {start}, step {}", mark.incarnation, mark.step);
    let json = json!({
        "kind": "history",
        "standing": standing,
        "incarnation": mark.incarnation.0,
        "start": start,
        "step": mark.step,
    });
    Ok(Inspection { sections: vec![Section::line(line)], json, findings })
}
