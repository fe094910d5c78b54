//! Names the cluster before a command deletes or drains something in it, and asks for confirmation on a terminal.
//! Without a terminal it does not ask, but the name still ends up in the script's log.

use std::io::{IsTerminal, Write};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ouzel_admin::retention_check::{self, Change, Scope};
use ouzel_admin_api::Session;
use ouzel_admin_api::client::{Http, SESSION_PATH};
use ouzel_client::Admin;

use crate::connect::{AdminArgs, BrokerArgs, Purpose, find_admin, parse};
use crate::output::{print_note, warn};
use crate::printable::printable;

/// The `--yes` flag.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ConfirmArgs {
    /// Skip the confirmation prompt, which only appears on a terminal
    #[arg(short, long)]
    yes: bool,
}

impl ConfirmArgs {
    /// Prepares the prompt for a command that talks to the brokers.
    pub(crate) async fn prompt(self, admin: &Admin, broker: &BrokerArgs, json: bool) -> Result<Prompt> {
        let cluster = format!("cluster {} at {}", admin.cluster_id().await?, broker.target()?);
        Ok(Prompt { cluster, yes: self.yes, json })
    }

    /// Asks before new settings delete data. Does nothing if all data would stay for now.
    pub(crate) async fn confirm_settings(
        self,
        admin: &Admin,
        broker: &BrokerArgs,
        scope: Scope<'_>,
        changes: &[Change],
        json: bool,
    ) -> Result<()> {
        if warn_of_losses(admin, scope, changes, json).await? {
            self.prompt(admin, broker, json).await?.confirm("Only a backup can bring deleted data back. Continue?")?;
        }
        Ok(())
    }

    /// Prepares the prompt for a command that changes a bucket directly.
    pub(crate) fn prompt_for_bucket(self, url: &str, json: bool) -> Prompt {
        Prompt { cluster: format!("the bucket {url}"), yes: self.yes, json }
    }

    /// Prepares the prompt for a command that changes the schema registry at a URL.
    pub(crate) fn prompt_for_registry(self, url: &str, json: bool) -> Prompt {
        Prompt { cluster: format!("the schema registry at {url}"), yes: self.yes, json }
    }

    /// Connects to the admin port for a dangerous change, and confirms that change with `question`.
    pub(crate) async fn confirmed_http(self, port: &AdminArgs, question: &str, json: bool) -> Result<Http> {
        let selected = port.cluster()?;
        let security = selected.login.security()?;
        let mut http = find_admin(&selected, Purpose::Destructive).await?.with_security(&security);
        let Session { cluster_id, .. } = parse(&http.get(SESSION_PATH).await?)?;

        let cluster = format!("cluster {} at {selected}", cluster_id.as_deref().unwrap_or("with an unknown id"));
        Prompt { cluster, yes: self.yes, json }.confirm(question)?;
        Ok(match cluster_id {
            Some(id) => http.for_cluster(&id),
            None => http,
        })
    }
}

/// A confirmation prompt for changes to one cluster.
pub(crate) struct Prompt {
    cluster: String,
    yes: bool,
    json: bool,
}

impl Prompt {
    /// Names the cluster on stderr and, on a terminal, asks the question. Fails unless the user agrees.
    pub(crate) fn confirm(&self, question: &str) -> Result<()> {
        let is_interactive = !self.yes && has_terminal();
        // With `--json`, programs expect nothing but JSON on stderr.
        if is_interactive || !self.json {
            print_note(&format!("using {}", self.cluster));
        }
        if !is_interactive {
            return Ok(());
        }

        write!(std::io::stderr(), "{} [y/N] ", printable(question)).context("cannot show the prompt; add --yes")?;
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).context("cannot read your answer; add --yes")?;
        ensure!(matches!(&*line.trim().to_lowercase(), "y" | "yes"), "cancelled, and nothing was changed");
        Ok(())
    }

    /// Confirms a deletion. If it is by pattern, a script needs `--yes`, because a pattern may match too much.
    pub(crate) fn confirm_deletion(&self, what: &str, is_by_pattern: bool) -> Result<()> {
        ensure!(!is_by_pattern || self.yes || has_terminal(), "nothing was deleted; add --yes to delete {what}");
        self.confirm(&format!("Delete {what}?"))
    }
}

/// Prints a warning for everything that new settings would delete now. Returns whether there is anything.
pub(crate) async fn warn_of_losses(admin: &Admin, scope: Scope<'_>, changes: &[Change], json: bool) -> Result<bool> {
    let losses = retention_check::check(admin, scope, changes, |_| true).await;
    if !losses.is_immediate {
        return Ok(false);
    }

    // A change that the broker refuses deletes nothing, so the user should only see the error.
    match scope {
        Scope::Topic(topic) => admin.validate_settings(Some(topic), changes).await?,
        Scope::Cluster => admin.validate_settings(None, changes).await?,
        Scope::Node => {}
    }
    losses.sentences.iter().for_each(|sentence| warn(sentence, json));
    Ok(true)
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}
