//! Inspects a token file. Shows fingerprints, and never a token. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::Result;
use ouzel_security::{CaKey, Keyring, Token};
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section};

/// The names in a data directory: the token of `--secure`, and the link to the token in use.
pub(super) const NAMES: [&str; 2] = ["token", "token.link"];

pub(super) fn inspect(path: &Path) -> Result<Inspection> {
    let keyring = Keyring::read(path)?;
    let fingerprints: Vec<String> = keyring.tokens().iter().map(Token::fingerprint).collect();
    let old_ca = keyring.kept_ca().map(CaKey::fingerprint);
    let with = old_ca.as_ref().map(|ca| format!(", with the CA of token {ca}")).unwrap_or_default();
    let line = format!("{}: cluster token {}{with}", path.display(), fingerprints.join(", being replaced by "));
    let json = json!({ "kind": "token", "fingerprints": fingerprints, "old_ca": old_ca });
    Ok(Inspection { sections: vec![Section::line(line)], json, findings: Findings::default() })
}
