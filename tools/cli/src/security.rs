//! `ouzel security`: shows the security of a cluster, and enforces it. This module only formats; the broker finds the
//! clients that would fail, and decides whether it can enforce. Runs on the CLI's main thread.

use anyhow::{Context, Result, bail};
use ouzel_bench::admin_port::{Http, HttpError};
use ouzel_protocol::units::counted;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::connect::block_on;
use crate::output::{print_json, print_line, table};
use crate::printable::printable;
use crate::security_args::SecurityCommand;
use crate::units::human_age;

const STATUS_PATH: &str = "/api/v1/security";
const ENFORCE_PATH: &str = "/api/v1/security/enforce";
const ENFORCE: &str = "`ouzel security enforce --token-file FILE`";
const DIFFERENT: &str = "the broker has a different version";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    /// Whether the metadata requires security for good.
    is_enforced: bool,
    nodes: Vec<Node>,
    violations: Vec<Violation>,
    /// The reasons for which the broker would refuse to enforce.
    obstacles: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Node {
    node: u32,
    mode: String,
    tokens: Vec<String>,
    certificate_seconds_left: Option<i64>,
    warnings: Vec<String>,
}

/// A client that would fail under enforcement.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Violation {
    node: u32,
    host: String,
    client_id: Option<String>,
    principal: Option<String>,
    lack: String,
    seconds_ago: u64,
}

pub(crate) fn run(command: &SecurityCommand, json: bool) -> Result<()> {
    block_on(async {
        match command {
            SecurityCommand::Status(port) => status(&mut port.http()?, json).await,
            SecurityCommand::Enforce { force, port } => enforce(&mut port.http()?, *force, json).await,
        }
    })
}

async fn status(http: &mut Http, json: bool) -> Result<()> {
    let mut object: serde_json::Map<String, Value> =
        serde_json::from_slice(&http.get(STATUS_PATH).await?).context(DIFFERENT)?;
    let status = Status::deserialize(&object).context(DIFFERENT)?;
    object.insert("verdict".to_owned(), status.verdict().into());
    if json { print_json(&object) } else { print_line(&status.text()) }
}

async fn enforce(http: &mut Http, force: bool, json: bool) -> Result<()> {
    match http.post(ENFORCE_PATH, json!({ "force": force }).to_string()).await {
        Err(HttpError::Refused { status, said, .. }) if status.as_u16() == 409 => bail!("{said}"),
        response => response?,
    };
    if json {
        return print_json(&json!({ "is_enforced": true }));
    }
    print_line("security is enforced, for good: every client needs TLS, a login and its ACLs")
}

impl Status {
    /// Returns the state and the next step.
    fn verdict(&self) -> String {
        let count = |mode: &str| self.nodes.iter().filter(|node| node.mode == mode).count();
        let (open, unknown) = (count("open"), count("unknown"));
        if self.is_enforced {
            let silent = format!("; the mode of {} is unknown, see `ouzel cluster status`", counted(unknown, "node"));
            return format!("secure: every client needs TLS and a login{}", if unknown > 0 { &silent } else { "" });
        }
        let state = if count("enforcing") == self.nodes.len() { "secure, but not for good" } else { "not secure" };
        let next = if open > 0 {
            format!(
                "no token on {}. Make one with `ouzel token create` unless another node has one, and restart the nodes \
                 in turn with `ouzel serve --token-file FILE --set security.mode=permissive`",
                counted(open, "node")
            )
        } else if unknown > 0 {
            format!("the mode of {} is unknown. See `ouzel cluster status`", counted(unknown, "node"))
        } else if !self.violations.is_empty() {
            format!("the clients above would fail. Give them what they lack, then run {ENFORCE}")
        } else if !self.obstacles.is_empty() {
            format!("remove the obstacles above, then run {ENFORCE}")
        } else {
            format!("no client would fail. Run {ENFORCE}")
        };
        format!("{state}: {next}")
    }

    fn text(&self) -> String {
        let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
        let nodes = self.nodes.iter().map(|node| {
            let left = node.certificate_seconds_left.map(|seconds| match u64::try_from(seconds) {
                Ok(seconds @ 1..) => format!("in {}", human_age(seconds.saturating_mul(1_000))),
                _ => "expired".to_owned(),
            });
            [node.node.to_string(), node.mode.clone(), node.tokens.join(","), left.unwrap_or_default()]
                .map(or_dash)
                .into()
        });
        let mut parts = vec![table(&["node", "mode", "tokens", "certificate expires"], &[0], nodes)];
        if !self.violations.is_empty() {
            let rows = self.violations.iter().map(|one| {
                let seen = format!("{} ago", human_age(one.seconds_ago.saturating_mul(1_000)));
                let [client_id, principal] =
                    [&one.client_id, &one.principal].map(|name| name.clone().unwrap_or_default());
                [one.host.clone(), client_id, principal, one.lack.clone(), one.node.to_string(), seen]
                    .map(or_dash)
                    .into()
            });
            let clients = table(&["host", "client id", "principal", "lacks", "node", "seen"], &[4], rows);
            parts.push(format!("Clients that would fail under enforcement:\n{clients}"));
        }
        let of_nodes = self
            .nodes
            .iter()
            .flat_map(|node| node.warnings.iter().map(|warning| format!("warning: node {}: {warning}", node.node)));
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        let obstacles = self.obstacles.iter().filter(|_| !self.is_enforced).map(|text| format!("obstacle: {text}"));
        let notes: Vec<String> = warnings.chain(of_nodes).chain(obstacles).map(|note| printable(&note)).collect();
        parts.extend((!notes.is_empty()).then(|| notes.join("\n")));
        parts.push(self.verdict());
        parts.join("\n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_names_the_state_and_the_next_command() {
        let client = json!([{ "host": "10.0.0.9", "lack": "TLS" }]);
        for (mode, is_enforced, violations, expected) in [
            ("open", false, json!([]), "not secure: no token on 1 node"),
            ("permissive", false, client, "10.0.0.9"),
            ("permissive", false, json!([]), "not secure: no client would fail"),
            ("enforcing", false, json!([]), "secure, but not for good"),
            ("unknown", true, json!([]), "secure: every client needs TLS and a login; the mode of 1 node"),
        ] {
            let status = json!({
                "is_enforced": is_enforced,
                "nodes": [{ "mode": mode }],
                "violations": violations,
            });
            let text = Status::deserialize(status).expect("a status").text();
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
    }
}
