//! `ouzel security`: shows the security of a cluster, enforces it, and replaces its CA. The broker finds the clients
//! that would fail, and decides whether it can enforce. Runs on the CLI's main thread.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use ouzel_admin_api::client::{Http, HttpError};
use ouzel_admin_api::{CaTest, Enforcement, NodeSecurity, SecurityMode, SecurityStatus, UnreadyClient};
use ouzel_protocol::units::counted;
use ouzel_security::Keyring;
use serde_json::{Value, json};

use crate::commands::token::{copy_step, print_steps};
use crate::confirm::ConfirmArgs;
use crate::connect::{AdminArgs, block_on, connect_admin, parse};
use crate::output::{print_json, print_line, print_note, table};
use crate::ownership::check_directory_of;
use crate::printable::printable;
use crate::units::human_age;

const STATUS_PATH: &str = "/api/v1/security";
const ENFORCE_PATH: &str = "/api/v1/security/enforce";
const TEST_CA_PATH: &str = "/api/v1/security/test-ca";
const ENFORCE: &str = "`ouzel security enforce --token-file FILE`";

/// `ouzel security ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum SecurityCommand {
    /// Show whether the cluster is secure, and what to do next
    ///
    /// Lists each node's security mode and the clients that would fail if you enforced security. Exits with 0 either
    /// way, so scripts should read `is_enforced` from the --json output.
    #[command(after_help = "Examples:\n  \
                            ouzel security status\n  \
                            ouzel security status -b a.lan --token-file token --json")]
    Status(AdminArgs),
    /// Require TLS, authentication and ACLs on all nodes (cannot be undone)
    #[command(after_help = "Examples:\n  ouzel security enforce --token-file token\n  ouzel security enforce --force")]
    Enforce {
        /// Enforce security even if some clients will fail
        #[arg(long)]
        force: bool,
        /// Keep passwords that were set before all nodes had the token, even though anyone could have set them
        #[arg(long)]
        keep_passwords: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
        #[command(flatten)]
        port: AdminArgs,
    },
    /// Retire the old CA after a token rotation
    ///
    /// Tests whether clients trust the new CA, and removes the old one from the token file if they all do.
    #[command(after_help = "The test forces all clients to reconnect. Any client that does not trust the new CA will \
                            see a failed handshake.\n\n\
                            Examples:\n  \
                            ouzel security replace-ca token --dry-run\n  \
                            ouzel security replace-ca token")]
    ReplaceCa(ReplaceCaArgs),
}

/// `ouzel security replace-ca`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceCaArgs {
    /// Token file to update; also used to authenticate, unless you pass other credentials
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// How long to run the test; every client must connect during this time
    // A node looks at its idle connections every 5 s.
    #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(6..))]
    pub(crate) wait: u32,
    /// Run the test without changing the token file
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Drop the old CA without testing; clients that do not trust the new one will fail immediately
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

pub(crate) fn run(command: &SecurityCommand, json: bool) -> Result<()> {
    block_on(async {
        match command {
            SecurityCommand::Status(port) => status(&mut port.http().await?, json).await,
            SecurityCommand::Enforce { force, keep_passwords, confirm, port } => {
                let mut http = confirm.confirmed_http(port, "Enforce security? This cannot be undone.", json).await?;
                enforce(&mut http, *force, *keep_passwords, json).await
            }
            SecurityCommand::ReplaceCa(args) => Box::pin(replace_ca(args, json)).await,
        }
    })
}

async fn status(http: &mut Http, json: bool) -> Result<()> {
    let body = http.get(STATUS_PATH).await?;
    let status = parse(&body)?;
    let mut object: serde_json::Map<String, Value> = parse(&body)?;
    object.insert("summary".to_owned(), summary(&status).into());
    if json { print_json(&object) } else { print_line(&text(&status)) }
}

async fn enforce(http: &mut Http, force: bool, keep_passwords: bool, json: bool) -> Result<()> {
    match http.post(ENFORCE_PATH, &Enforcement { force, keep_passwords }).await {
        Err(HttpError::Refused { status, reason, .. }) if status.as_u16() == 409 => bail!("{reason}"),
        response => response?,
    };
    if json {
        return print_json(&json!({ "is_enforced": true }));
    }
    print_line("security is enforced permanently: every client needs TLS, authentication and ACLs")
}

async fn replace_ca(args: &ReplaceCaArgs, json: bool) -> Result<()> {
    check_directory_of(&args.file)?;
    let keyring = Keyring::read(&args.file)?;
    let path = args.file.display();
    ensure!(keyring.tokens().len() == 1, "{path} has two tokens; first run `ouzel token rotate {path} --finish`");
    ensure!(keyring.kept_ca().is_some(), "{path} has no old CA; to create a new CA, run `ouzel token rotate {path}`");

    let unready = if args.force { Vec::new() } else { test_ca(args, &keyring).await? };
    let is_replaced = unready.is_empty() && !args.dry_run;
    if is_replaced {
        ensure!(Keyring::read(&args.file)? == keyring, "{path} changed during the test; run the command again");
        let written = ouzel_broker::write_token_file(&args.file, &keyring.newest().clone().into());
        written.with_context(|| format!("cannot write {path}"))?;
    }

    if json {
        print_json(&json!({ "file": path.to_string(), "replaced": is_replaced, "unready_clients": unready }))?;
    } else if is_replaced {
        let steps = [
            format!("{} Clients without the new CA will then fail.", copy_step(&args.file)),
            format!("Check that `ouzel security status` shows CA {} for every node.", keyring.newest().fingerprint()),
            format!("Give the clients only the new CA, which `ouzel token ca {path}` prints, and restart them."),
            "If the old token was stolen, replace all passwords again, and set a new one for admin.".to_owned(),
        ];
        print_steps(&format!("dropped the CA of token {} from {path}", keyring.ca().fingerprint()), &steps)?;
    } else if unready.is_empty() {
        print_line("all clients that the nodes have seen trust the new CA; the file is unchanged")?;
    } else {
        print_line(&unready_table(&unready))?;
    }
    ensure!(
        unready.is_empty(),
        "the old CA was kept: restart these clients with the CAs from `ouzel token ca {path}`, raise --wait if they \
         are idle, or lock them out with --force"
    );
    Ok(())
}

/// Lets the nodes show the new CA for a while. Returns the clients that have not accepted it.
async fn test_ca(args: &ReplaceCaArgs, keyring: &Keyring) -> Result<Vec<UnreadyClient>> {
    let mut cluster = args.port.cluster()?;
    cluster.login.token_file.get_or_insert_with(|| args.file.clone());
    let mut http = connect_admin(&cluster).await?;
    let has_file = |node: &NodeSecurity| {
        node.tokens == [keyring.newest().fingerprint()] && node.ca == Some(keyring.ca().fingerprint())
    };
    let unready_clients = async |http: &mut Http| -> Result<_> {
        let status: SecurityStatus = parse(&http.get(STATUS_PATH).await?)?;
        if let Some(NodeSecurity { node, .. }) = status.nodes.iter().find(|node| !has_file(node)) {
            bail!(
                "node {node} is down, or has a different token file; start it with a copy of {}",
                args.file.display()
            );
        }
        Ok(status.unready_clients)
    };

    unready_clients(&mut http).await?;
    http.post(TEST_CA_PATH, &CaTest { seconds: args.wait }).await?;
    print_note(&format!("testing for {} s; HTTP clients, such as Prometheus, are not tested", args.wait));
    tokio::time::sleep(Duration::from_secs(args.wait.into())).await;
    unready_clients(&mut http).await
}

fn unready_table(clients: &[UnreadyClient]) -> String {
    let rows = clients.iter().map(|one| {
        let reason =
            if one.has_refused { "a client on its host rejected the CA" } else { "did not connect during a test" };
        [one.host.clone(), one.client_id.clone(), one.principal.clone(), reason.to_owned()].map(or_dash).into()
    });
    let clients = table(&["host", "client id", "principal", "reason"], &[], rows);
    format!("Clients that are not known to trust the new CA:\n{clients}")
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Returns the state and the next step.
fn summary(status: &SecurityStatus) -> String {
    let count = |mode: SecurityMode| status.nodes.iter().filter(|node| node.mode == mode).count();
    let open = count(SecurityMode::Open);
    let enforcing = count(SecurityMode::Enforcing);
    // This includes modes from a newer version, because we cannot tell whether they are secure.
    let unknown = status.nodes.len() - open - enforcing - count(SecurityMode::Permissive);

    let mut warnings = status.nodes.iter().flat_map(|node| &node.warnings);
    if let Some(conceded) = warnings.find(|warning| warning.starts_with(ouzel_broker::Concessions::NOT_SECURE)) {
        return conceded.clone();
    }
    if status.is_enforced {
        let silent = format!("; the mode of {} is unknown, see `ouzel cluster status`", counted(unknown, "node"));
        let is_rotating = status.has_old_ca || status.nodes.iter().any(|node| node.tokens.len() > 1);
        let state = if is_rotating { "secure, except against the old token" } else { "secure" };
        return format!("{state}: every client needs TLS and authentication{}", if unknown > 0 { &silent } else { "" });
    }
    let state = if enforcing == status.nodes.len() { "secure, but not permanently" } else { "not secure" };
    let next = if open > 0 {
        format!(
            "no token on {}. Create one with `ouzel token create` unless another node has one, and restart the nodes \
             one at a time with `ouzel serve --token-file FILE --set security.mode=permissive`",
            counted(open, "node")
        )
    } else if unknown > 0 {
        format!("the mode of {} is unknown. See `ouzel cluster status`", counted(unknown, "node"))
    } else if !status.violations.is_empty() {
        format!("the clients above would fail. Fix what they are missing, then run {ENFORCE}")
    } else if !status.blockers.is_empty() {
        format!("resolve the blockers above, then run {ENFORCE}")
    } else {
        format!("no client would fail. Run {ENFORCE}")
    };
    format!("{state}: {next}")
}

fn text(status: &SecurityStatus) -> String {
    let nodes = status.nodes.iter().map(|node| {
        let left = node.certificate_seconds_left.map(|seconds| match u64::try_from(seconds) {
            Ok(seconds @ 1..) => format!("in {}", human_age(seconds.saturating_mul(1_000))),
            _ => "expired".to_owned(),
        });
        let links = node.refuses_plain_links.map_or("", |refuses| if refuses { "refused" } else { "accepted" });
        let ca = node.ca.clone().unwrap_or_default();
        [
            node.node.to_string(),
            node.mode.to_string(),
            links.to_owned(),
            node.tokens.join(","),
            ca,
            left.unwrap_or_default(),
        ]
        .map(or_dash)
        .into()
    });
    let mut parts = vec![table(&["node", "mode", "plain links", "tokens", "CA", "certificate expires"], &[0], nodes)];
    if !status.violations.is_empty() {
        let rows = status.violations.iter().map(|one| {
            let seen = format!("{} ago", human_age(one.seconds_ago.saturating_mul(1_000)));
            [
                one.host.clone(),
                one.client_id.clone(),
                one.principal.clone(),
                one.missing.clone(),
                one.node.to_string(),
                seen,
            ]
            .map(or_dash)
            .into()
        });
        let clients = table(&["host", "client id", "principal", "needs", "node", "seen"], &[4], rows);
        parts.push(format!("Clients that would fail under enforcement:\n{clients}"));
    }
    parts.extend((!status.unready_clients.is_empty()).then(|| unready_table(&status.unready_clients)));
    let of_nodes = status
        .nodes
        .iter()
        .flat_map(|node| node.warnings.iter().map(|warning| format!("warning: node {}: {warning}", node.node)));
    let warnings = status.warnings.iter().map(|warning| format!("warning: {warning}"));
    let blockers = status.blockers.iter().filter(|_| !status.is_enforced).map(|text| format!("blocker: {text}"));
    let notes: Vec<String> = warnings.chain(of_nodes).chain(blockers).map(|note| printable(&note)).collect();
    parts.extend((!notes.is_empty()).then(|| notes.join("\n")));
    parts.push(printable(&summary(status)));
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use ouzel_admin_api::Violation;

    use super::*;

    #[test]
    fn the_summary_names_the_state_and_the_next_command() {
        let client = vec![Violation { host: "10.0.0.9".to_owned(), missing: "TLS".to_owned(), ..Violation::default() }];
        for (mode, is_enforced, violations, expected) in [
            ("open", false, vec![], "not secure: no token on 1 node"),
            ("permissive", false, client, "10.0.0.9"),
            ("permissive", false, vec![], "not secure: no client would fail"),
            ("enforcing", false, vec![], "secure, but not permanently"),
            ("brand-new", false, vec![], "not secure: the mode of 1 node is unknown"),
            ("unknown", true, vec![], "secure: every client needs TLS and authentication; the mode of 1 node"),
        ] {
            let nodes = vec![NodeSecurity { mode: mode.into(), ..NodeSecurity::default() }];
            let text = text(&SecurityStatus { is_enforced, nodes, violations, ..SecurityStatus::default() });
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
    }
}
