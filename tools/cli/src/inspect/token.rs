//! Inspects a token file. Shows fingerprints, and never a token. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::Result;
use ouzel_security::{Keyring, Token};
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section};

/// The names in a data directory: the token of `--secure`, and the link to the token in use.
pub(super) const NAMES: [&str; 2] = ["token", "token.link"];

pub(super) fn inspect(path: &Path) -> Result<Inspection> {
    let fingerprints: Vec<String> = Keyring::read(path)?.tokens().iter().map(Token::fingerprint).collect();
    let line = format!("{}: cluster token {}", path.display(), fingerprints.join(", being replaced by "));
    let json = json!({ "kind": "token", "fingerprints": fingerprints });
    Ok(Inspection { sections: vec![Section::line(line)], json, findings: Findings::default() })
}
