//! The security status of all nodes as JSON, for `ouzel security status`. This module also checks whether it is safe to
//! start enforcing security, or to test a new CA.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api::{self as api, Enforcement};
use ouzel_broker::admin::{FullSecurityReport, HTTP_PRODUCER_NAME, SecurityReports};
use ouzel_broker_core::Command;
use ouzel_broker_core::access::{Access, AccessChange};
use ouzel_protocol::peer::{CaClient, SecurityDetails, SecurityReport, Violation};
use ouzel_protocol::{ErrorCode, NodeId, ShardIndex};

use super::Admin;
use super::changes::propose_about;
use super::gate::HttpClient;
use super::remote::CLIENT_NAME;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, first_rows};

/// The client id of the short connections with which the CLI tests credentials or discovers admin ports. They do not
/// stand for an application, so they hold up neither a new CA nor enforcement.
pub const PROBE_CLIENT_NAME: &str = "ouzel-probe";

/// Longest test of a new CA, in seconds.
const CA_TEST_S_MAX: u32 = 24 * 3600;
/// Users that a blocker names.
const NAMED_USER_COUNT_MAX: usize = 50;

/// The facts that decide about enforcement, and about the replacement of the CA.
struct Status {
    access: Arc<Access>,
    reports: SecurityReports,
}

pub(super) async fn status(State(admin): State<Arc<Admin>>) -> HandlerResult<api::SecurityStatus> {
    let status = Status::gather(&admin, 0).await?;
    let violation = |(node, violation): (NodeId, &Violation)| {
        let Violation { host, client_id, principal, lack, seconds_ago } = violation.clone();
        api::Violation { node: node.0, host, client_id, principal, missing: lack, seconds_ago: seconds_ago.into() }
    };
    Ok(Json(api::SecurityStatus {
        is_enforced: status.access.is_enforced(),
        is_token_required: status.access.is_token_required(),
        has_old_ca: status.has_old_ca(),
        nodes: Vec::from_iter(status.reports.iter().map(|(node, report)| row(*node, report.as_ref()))),
        violations: first_rows(status.violations().map(violation)),
        early_users: first_rows(status.access.early_users().into_iter().map(String::from)),
        unready_clients: first_rows(status.unready_clients().into_iter()),
        blockers: status.blockers(Enforcement::default()),
        warnings: status.warnings().into_iter().map(String::from).collect(),
    }))
}

pub(super) async fn enforce(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<Enforcement>,
) -> HandlerResult<api::Enforced> {
    let enforcement = body.parse("enforce security")?;
    let status = Status::gather(&admin, 0).await?;
    let blockers = status.blockers(enforcement);
    if !blockers.is_empty() {
        return Err(HttpError::conflict("security was not enforced", blockers));
    }
    if !status.access.is_enforced() {
        let command = Command::AlterAccess { change: AccessChange::Enforce };
        propose_about(&admin, &client, command, "security", "enforced").await?;
    }
    Ok(Json(api::Enforced { is_enforced: true, changed: !status.access.is_enforced() }))
}

pub(super) async fn test_ca(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::CaTest>,
) -> HandlerResult<api::CaTest> {
    let api::CaTest { seconds } = body.parse("test the new CA")?;
    let refused = |why: String| HttpError::of_code(ErrorCode::InvalidRequest, "cannot test the new CA", why);
    if !(1..=CA_TEST_S_MAX).contains(&seconds) {
        return Err(refused(format!("the test must last between 1 and {CA_TEST_S_MAX} seconds")));
    }
    let status = Status::gather(&admin, seconds).await?;
    if !status.has_old_ca() {
        return Err(refused("no node is still using an earlier token's CA".to_owned()));
    }
    client.requester().log(format_args!("test the new CA for {seconds} s"));
    match status.reports.iter().find(|(_, report)| report.is_none()) {
        Some((node, _)) => Err(refused(format!("node {node} is not reporting: start it or remove it"))),
        None => Ok(Json(api::CaTest { seconds })),
    }
}

fn row(node: NodeId, reported: Option<&FullSecurityReport>) -> api::NodeSecurity {
    let report = reported.map(|full| &full.report);
    let is_closed = reported.map(|full| full.report.is_enforcing || full.details.refuses_plain_links);
    let mode = report.map_or(api::SecurityMode::Unknown, |report| match report {
        SecurityReport { tokens, .. } if tokens.is_empty() => api::SecurityMode::Open,
        SecurityReport { is_enforcing: true, .. } => api::SecurityMode::Enforcing,
        _ => api::SecurityMode::Permissive,
    });
    let SecurityReport { tokens, certificate_seconds_left, warnings, .. } = report.cloned().unwrap_or_default();
    api::NodeSecurity {
        node: node.0,
        mode,
        tokens,
        ca: reported.map(|full| &full.details.ca).filter(|ca| !ca.is_empty()).cloned(),
        refuses_plain_links: is_closed,
        certificate_seconds_left,
        warnings,
    }
}

impl Status {
    async fn gather(admin: &Admin, ca_test_s: u32) -> Result<Self, HttpError> {
        let reports = admin.calls().one_slow(ShardIndex(0), |shard| shard.security_reports(ca_test_s)).await?;
        let image = admin.calls().view().await?.image;
        Ok(Self { access: Arc::clone(image.access()), reports })
    }

    /// Returns the clients that would fail. The client of an admin server gets the token with enforcement.
    fn violations(&self) -> impl Iterator<Item = (NodeId, &Violation)> {
        let reports = self.reports.iter().filter_map(|(node, report)| Some((*node, &report.as_ref()?.report)));
        let all = reports.flat_map(|(node, report)| report.violations.iter().map(move |one| (node, one)));
        all.filter(|(_, violation)| {
            let name = violation.client_id.as_str();
            !name.starts_with(CLIENT_NAME) && !name.starts_with(HTTP_PRODUCER_NAME) && name != PROBE_CLIENT_NAME
        })
    }

    /// Returns the tokens of each node that has any.
    fn keyrings(&self) -> Vec<&Vec<String>> {
        self.reports.values().flatten().map(|full| &full.report.tokens).filter(|tokens| !tokens.is_empty()).collect()
    }

    fn details(&self) -> impl Iterator<Item = &SecurityDetails> {
        self.reports.values().flatten().map(|full| &full.details)
    }

    fn has_old_ca(&self) -> bool {
        let mut reports = self.reports.values().flatten();
        reports.any(|full| !full.details.ca.is_empty() && !full.report.tokens.contains(&full.details.ca))
    }

    /// Returns the clients that are not known to trust the new CA. No client stands for another one of its principal.
    fn unready_clients(&self) -> Vec<api::UnreadyClient> {
        fn key(client: &CaClient) -> [&str; 3] {
            [&client.principal, &client.host, &client.client_id]
        }
        let noted = || self.details().flat_map(|details| &details.ca_clients);
        let clients = || noted().filter(|client| client.client_id != PROBE_CLIENT_NAME);
        let trusting = || clients().filter(|client| client.trusts_new_ca);
        let ready: BTreeSet<_> = trusting().filter(|client| !client.is_earlier).map(key).collect();
        let ever_ready: BTreeSet<_> = trusting().map(key).collect();
        let is_ready = |client: &CaClient| {
            ready.contains(&key(client)) || (client.is_earlier && ever_ready.contains(&key(client)))
        };
        let mut unready: BTreeSet<_> = clients().filter(|client| !is_ready(client)).map(key).collect();

        let refusing: BTreeSet<_> = self.details().flat_map(|one| &one.refusing_hosts).map(String::as_str).collect();
        let named: BTreeSet<_> = unready.iter().map(|[_, host, _]| *host).collect();
        unready.extend(refusing.difference(&named).map(|host| ["", *host, ""]));
        let row = |[principal, host, client_id]: [&str; 3]| {
            let has_refused = refusing.contains(host);
            api::UnreadyClient {
                host: host.to_owned(),
                client_id: client_id.to_owned(),
                principal: principal.to_owned(),
                has_refused,
            }
        };
        unready.into_iter().map(row).collect()
    }

    fn blockers(&self, Enforcement { force, keep_passwords }: Enforcement) -> Vec<String> {
        let mut blockers = Vec::new();
        if self.access.is_enforced() {
            return blockers;
        }
        blockers.extend(self.reports.iter().filter_map(|(node, report)| match report {
            None => Some(format!("node {node} is not reporting: start it or remove it")),
            Some(full) if full.report.tokens.is_empty() => {
                Some(format!("node {node} has no token: restart it with --token-file and security.mode=permissive"))
            }
            _ => None,
        }));
        let keyrings = self.keyrings();
        let is_shared = |token| keyrings.iter().all(|tokens| tokens.contains(token));
        if keyrings.first().is_some_and(|tokens| !tokens.iter().any(is_shared)) {
            blockers.push("the nodes do not share a token: copy the same token file to all hosts".to_owned());
        }
        if blockers.is_empty() {
            blockers.extend(self.differing_access());
            blockers.extend(self.unsafe_passwords().filter(|_| !keep_passwords));
        }
        if !force && self.violations().next().is_some() {
            let blocker = "some clients seen in the last minute would fail: fix what `ouzel security status` \
                 lists for them, or lock them out with --force";
            blockers.push(blocker.to_owned());
        }
        blockers
    }

    fn differing_access(&self) -> Option<String> {
        let digests =
            self.reports.iter().filter_map(|(node, report)| Some((node, &report.as_ref()?.details.access_digest)));
        let digests: Vec<_> = digests.filter(|(_, digest)| !digest.is_empty()).collect();
        let copies = |digest: &String| digests.iter().filter(|(_, other)| *other == digest).count();
        let (node, rarest) = digests.iter().min_by_key(|(_, digest)| copies(digest))?;
        (copies(rarest) < digests.len()).then(|| {
            format!(
                "node {node} has different users or ACLs from the other nodes: if this persists, an intruder has \
                 changed them, so restart that node with an empty data directory"
            )
        })
    }

    fn unsafe_passwords(&self) -> Option<String> {
        if !self.access.is_token_required() {
            let blocker = "the cluster does not require the token from all nodes yet: if this persists and the \
                 cluster has only one node, restart that node";
            return Some(blocker.to_owned());
        }
        let users = self.access.early_users();
        let named = users[..users.len().min(NAMED_USER_COUNT_MAX)].join(", ");
        let more = if users.len() > NAMED_USER_COUNT_MAX { " and others" } else { "" };
        (!users.is_empty()).then(|| {
            format!(
                "an intruder may have set the passwords of {named}{more} before all nodes had the token: run `ouzel \
                 user password NAME` or `ouzel user delete NAME` for each, or trust them with --keep-passwords"
            )
        })
    }

    fn warnings(&self) -> Vec<&'static str> {
        let keyrings = self.keyrings();
        let cas: BTreeSet<_> = self.details().map(|details| &details.ca).filter(|ca| !ca.is_empty()).collect();
        if cas.len() > 1 || keyrings.windows(2).any(|pair| pair[0] != pair[1]) {
            vec!["the nodes have different token files: copy the newest one to all hosts"]
        } else if keyrings.first().is_some_and(|tokens| tokens.len() > 1) {
            vec![
                "a rotation is in progress, and the old token still has full access: run `ouzel token rotate FILE \
                 --finish`",
            ]
        } else if self.has_old_ca() {
            vec![
                "an earlier token can still be used to impersonate a node: give your clients the CAs that `ouzel \
                 token ca FILE` prints, restart them, and run `ouzel security replace-ca FILE`",
            ]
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
            let status =
                status([Some(with(&["a"])), other.clone()].map(|one| Some((one?, SecurityDetails::default()))));
            let count = |force| status.blockers(Enforcement { force, keep_passwords: false }).len();
            assert_eq!([false, true].map(count), expected, "{other:?}");
        }
    }

    #[test]
    fn no_flag_enforces_while_one_node_has_other_users() {
        let status = status(["x", "y", "x"].map(|digest| {
            let report = SecurityReport { tokens: vec!["a".to_owned()], ..SecurityReport::default() };
            Some((report, SecurityDetails { access_digest: digest.to_owned(), ..SecurityDetails::default() }))
        }));
        let blockers = status.blockers(Enforcement { force: true, keep_passwords: true });
        assert!(blockers.concat().starts_with("node 1 has different users"), "{blockers:?}");
    }

    #[test]
    fn a_client_is_ready_once_any_node_has_seen_it_accept_the_new_ca() {
        let seen = |host: &str, trusts_new_ca, is_earlier| {
            let [principal, client_id] = Default::default();
            let client = CaClient { principal, trusts_new_ca, is_earlier, host: host.to_owned(), client_id };
            SecurityDetails { ca_clients: vec![client], ..SecurityDetails::default() }
        };
        let refused = SecurityDetails { refusing_hosts: vec!["a".to_owned()], ..SecurityDetails::default() };
        for (nodes, expected) in [
            ([seen("a", false, false), seen("a", true, false)], 0),
            ([seen("a", false, false), seen("b", true, false)], 1),
            ([seen("a", false, false), seen("a", true, true)], 1),
            ([seen("a", false, true), seen("b", true, false)], 1),
            ([seen("a", false, true), seen("a", true, true)], 0),
            ([seen("a", false, true), SecurityDetails::default()], 1),
            ([seen("a", true, false), refused], 1),
        ] {
            let status = status(nodes.clone().map(|details| Some((SecurityReport::default(), details))));
            assert_eq!(status.unready_clients().len(), expected, "{nodes:?}");
        }
    }

    fn status<const N: usize>(reports: [Option<(SecurityReport, SecurityDetails)>; N]) -> Status {
        let mut access = Access::default();
        access.apply(&AccessChange::RequireToken { is_required: true }).expect("a legal change");
        let reports = reports.map(|node| node.map(|(report, details)| FullSecurityReport { report, details }));
        Status { access: Arc::new(access), reports: (0..).map(NodeId).zip(reports).collect() }
    }
}
