//! Parses the settings that `kafka-configs --alter` sets and removes.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ouzel_protocol::access::ScramMechanism;

use crate::config::read_properties;

const SYNTAX: &str = "--add-config expects a list like key=value,key=[value,with,commas]";

/// The new value of each key, or `None` to remove it. The type has no `Debug`, because it may hold passwords.
pub(super) struct Changes(BTreeMap<String, Option<String>>);

impl Changes {
    pub(super) fn parse(added: &[String], file: Option<&Path>, deleted: &[String]) -> Result<Self> {
        let mut pairs = file.map(read_properties).transpose()?.unwrap_or_default();
        for list in added {
            pairs.extend(parse_list(list)?);
        }
        let is_key = |key: &str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"$._-:".contains(&byte));
        ensure!(pairs.iter().all(|(key, _)| is_key(key)), "a key contains an invalid character; {SYNTAX}");

        let mut changes: BTreeMap<_, _> = pairs.into_iter().map(|(key, value)| (key, Some(value))).collect();
        for key in deleted.iter().map(|key| key.trim()) {
            ensure!(changes.insert(key.to_owned(), None).flatten().is_none(), "{key} cannot be both added and deleted");
        }
        ensure!(!changes.is_empty(), "--alter needs --add-config, --add-config-file or --delete-config");
        Ok(Self(changes))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_deref()))
    }

    pub(super) fn has_credentials(&self) -> bool {
        self.0.keys().any(|key| key.parse::<ScramMechanism>().is_ok())
    }
}

/// Splits `a=1,b=[2,3]` into its keys and values.
fn parse_list(list: &str) -> Result<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    let mut rest = list.trim();
    while !rest.is_empty() {
        let (key, tail) = rest.split_once('=').context(SYNTAX)?;
        let (value, tail) = match tail.trim_start().strip_prefix('[') {
            Some(inside) => {
                inside.split_once("],").or_else(|| Some((inside.strip_suffix(']')?, ""))).context(SYNTAX)?
            }
            None => tail.split_once(',').unwrap_or((tail, "")),
        };
        pairs.push((key.trim().to_owned(), value.trim().to_owned()));
        rest = tail;
    }
    Ok(pairs)
}
