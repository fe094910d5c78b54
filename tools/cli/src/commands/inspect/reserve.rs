//! Inspects the reserve of a shard: space that is held back and not used. The content of the file has no meaning. Runs
//! on the CLI's main thread.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section};

/// Name of the directory of the reserves in a data directory.
pub(super) const DIRECTORY: &str = "reserve";

/// Returns whether a path is a reserve, by the name of its directory.
pub(super) fn is_reserve(path: &Path) -> bool {
    path.parent().and_then(Path::file_name).is_some_and(|directory| directory == DIRECTORY)
}

pub(super) fn inspect(path: &Path) -> Result<Inspection> {
    let about = std::fs::metadata(path).with_context(|| format!("cannot inspect {}", path.display()))?;
    let bytes = about.len();
    let title = format!("{bytes} bytes that a shard keeps in reserve in case the disk fills up; contains no data");
    let json = json!({ "kind": "reserve", "bytes": bytes });
    Ok(Inspection { sections: vec![Section::line(title)], json, findings: Findings::default() })
}
