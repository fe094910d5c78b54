//! The security of all nodes as JSON, for `ouzel security status`, and the step to enforcement. Owns the conditions of
//! that step.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use ouzel_broker::handle::{SecurityMode, ShardHandle};
use ouzel_broker_core::Command;
use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::peer::{SecurityReport, Violation};
use ouzel_protocol::{NodeId, ShardIndex};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Admin;
use super::changes::{parse, propose_about};
use super::gate::HttpClient;
use super::remote::CLIENT_NAME;
use super::responses::{HandlerResult, Refusal, first_rows, json_of, with_status};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Enforcement {
    /// Whether clients that would fail are no obstacle.
    #[serde(default)]
    force: bool,
}

/// The facts that decide about enforcement.
struct Status {
    is_enforced: bool,
    /// `None` for a node that has not reported.
    reports: BTreeMap<NodeId, Option<SecurityReport>>,
}

pub(super) async fn status(State(admin): State<Arc<Admin>>) -> HandlerResult {
    let status = Status::gather(&admin).await?;
    let violation = |(node, Violation { host, client_id, principal, lack, seconds_ago }): (NodeId, &Violation)| {
        json!({
            "node": node.0,
            "host": host,
            "client_id": client_id,
            "principal": principal,
            "lack": lack,
            "seconds_ago": seconds_ago,
        })
    };
    Ok(json_of(&json!({
        "is_enforced": status.is_enforced,
        "nodes": Vec::from_iter(status.reports.iter().map(|(node, report)| row(*node, report.as_ref()))),
        "violations": first_rows(status.violations().map(violation)),
        "obstacles": status.obstacles(false),
        "warnings": status.warnings(),
    })))
}

pub(super) async fn enforce(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let Enforcement { force } = parse(&body, "enforce security")?;
    let status = Status::gather(&admin).await?;
    let obstacles = status.obstacles(force);
    if !obstacles.is_empty() {
        let refusal =
            json!({ "what": "security was not enforced", "why": obstacles.join("; "), "obstacles": obstacles });
        return Ok(with_status(StatusCode::CONFLICT, &refusal));
    }
    if !status.is_enforced {
        let command = Command::AlterAccess { change: AccessChange::Enforce };
        propose_about(&admin, &client, command, "security", "enforced").await?;
    }
    Ok(json_of(&json!({ "is_enforced": true, "changed": !status.is_enforced })))
}

fn row(node: NodeId, report: Option<&SecurityReport>) -> Value {
    let mode = report.map_or(json!("unknown"), |report| match report {
        SecurityReport { tokens, .. } if tokens.is_empty() => json!(SecurityMode::Open),
        SecurityReport { is_enforcing: true, .. } => json!(SecurityMode::Enforcing),
        _ => json!(SecurityMode::Permissive),
    });
    let SecurityReport { tokens, certificate_seconds_left, warnings, .. } = report.cloned().unwrap_or_default();
    json!({
        "node": node.0,
        "mode": mode,
        "tokens": tokens,
        "certificate_seconds_left": certificate_seconds_left,
        "warnings": warnings,
    })
}

impl Status {
    async fn gather(admin: &Admin) -> Result<Self, Refusal> {
        let reports = admin.calls().one_slow(ShardIndex(0), ShardHandle::security_reports).await?;
        let image = admin.calls().view().await?.image;
        Ok(Self { is_enforced: image.access().is_enforced(), reports })
    }

    /// Returns the clients that would fail. The client of an admin server gets the token with enforcement.
    fn violations(&self) -> impl Iterator<Item = (NodeId, &Violation)> {
        let reports = self.reports.iter().filter_map(|(node, report)| Some((*node, report.as_ref()?)));
        let all = reports.flat_map(|(node, report)| report.violations.iter().map(move |one| (node, one)));
        all.filter(|(_, violation)| !violation.client_id.starts_with(CLIENT_NAME))
    }

    /// Returns the tokens of each node that has any.
    fn keyrings(&self) -> Vec<&Vec<String>> {
        self.reports.values().flatten().map(|report| &report.tokens).filter(|tokens| !tokens.is_empty()).collect()
    }

    fn obstacles(&self, force: bool) -> Vec<String> {
        let mut obstacles = Vec::new();
        if self.is_enforced {
            return obstacles;
        }
        obstacles.extend(self.reports.iter().filter_map(|(node, report)| match report {
            None => Some(format!("node {node} does not report: start it, or remove it")),
            Some(report) if report.tokens.is_empty() => {
                Some(format!("node {node} has no token: restart it with --token-file and security.mode=permissive"))
            }
            _ => None,
        }));
        let keyrings = self.keyrings();
        let is_shared = |token| keyrings.iter().all(|tokens| tokens.contains(token));
        if keyrings.first().is_some_and(|tokens| !tokens.iter().any(is_shared)) {
            obstacles.push("the nodes share no token: copy one token file to all hosts".to_owned());
        }
        if !force && self.violations().next().is_some() {
            let obstacle = "some clients of the last minute would fail: give them what `ouzel security status` lists, \
                 or lock them out with --force";
            obstacles.push(obstacle.to_owned());
        }
        obstacles
    }

    fn warnings(&self) -> Vec<&'static str> {
        let keyrings = self.keyrings();
        if keyrings.windows(2).any(|pair| pair[0] != pair[1]) {
            vec!["the token files of the nodes differ: copy the newest one to all hosts"]
        } else if keyrings.first().is_some_and(|tokens| tokens.len() > 1) {
            vec!["a rotation is under way: once clients trust both authorities, run `ouzel token rotate FILE --finish`"]
        } else {
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn force_overrides_only_the_clients_that_would_fail() {
        let with = |tokens: &[&str]| SecurityReport {
            tokens: tokens.iter().map(ToString::to_string).collect(),
            ..SecurityReport::default()
        };
        let violated_by = |client_id: &str| {
            let [host, principal, lack] = Default::default();
            let violation = Violation { host, client_id: client_id.to_owned(), principal, lack, seconds_ago: 0 };
            Some(SecurityReport { violations: vec![violation], ..with(&["a"]) })
        };
        for (other, expected) in [
            (Some(with(&["a", "b"])), [0, 0]),
            (Some(with(&["b"])), [1, 1]),
            (Some(with(&[])), [1, 1]),
            (None, [1, 1]),
            (violated_by("kcat"), [1, 0]),
            (violated_by(CLIENT_NAME), [0, 0]),
        ] {
            let reports = [(NodeId(0), Some(with(&["a"]))), (NodeId(1), other.clone())].into();
            let status = Status { is_enforced: false, reports };
            assert_eq!([false, true].map(|force| status.obstacles(force).len()), expected, "{other:?}");
        }
    }
}
