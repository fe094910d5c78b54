//! Inspects the witness of a journal. Storage owns its format. Runs on the CLI's main thread.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use ouzel_storage::format::witness::{FILE_BYTES, Witness};
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section};

/// Reads a witness. A missing file and one torn slot do not count as damage, because power cuts leave them.
pub(super) fn read(path: &Path, journal_id: Option<u64>, findings: &mut Findings) -> Option<Witness> {
    let mut bytes = Vec::new();
    if let Err(error) = File::open(path).and_then(|file| file.take(FILE_BYTES as u64).read_to_end(&mut bytes)) {
        findings.notes.push(format!("{}: {error}; without it, a truncated journal may go unnoticed", path.display()));
        return None;
    }

    let (witness, error) = Witness::decode(&bytes, journal_id);
    match (error, &witness) {
        (Some(error), Some(_)) => findings.notes.push(format!("{}: {error}; using the other slot", path.display())),
        (Some(error), None) => findings.damage(path, 0, error.to_string()),
        (None, _) => {}
    }
    witness
}

pub(super) fn inspect(path: &Path) -> Inspection {
    let mut findings = Findings::default();
    let Some(witness) = read(path, None, &mut findings) else {
        let sections = vec![Section::line("no valid witness: recovery ignores this file".to_owned())];
        return Inspection { sections, json: json!({ "kind": "witness" }), findings };
    };

    let end = if witness.is_closed { "stopped cleanly" } else { "is still running or crashed" };
    let title = format!("all commits up to {} were durable; the shard {end}", witness.durable_sequence);
    let mut sections = vec![Section::line(title)];
    let mut segments = Vec::new();
    for damage in &witness.damage {
        let id = damage.partition.0;
        let from = damage.offsets.start.0;
        let end = damage.offsets.end.0;
        sections.push(Section::line(format!("partition id {id} was damaged at offsets {from}..{end}")));
        segments.push(json!({ "partition_id": id, "base_offset": damage.base.0, "from": from, "end": end }));
    }
    let json = json!({
        "kind": "witness",
        "durable_sequence": witness.durable_sequence,
        "metadata_version": witness.metadata_version.0,
        "clean_stop": witness.is_closed,
        "damaged_segments": segments,
    });
    Inspection { sections, json, findings }
}
