//! `ouzel token`: creates and rotates the cluster token, and prints its CA. This module works on files, and
//! never connects. Runs on the CLI's main thread.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use ouzel_security::server::ca;
use ouzel_security::{Keyring, Token, pem};
use serde_json::json;

use crate::output::{print_json, print_line, print_note, print_secret};
use crate::ownership::check_directory_of;

/// `ouzel token ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Generate a cluster token and print it
    ///
    /// The token is the secret that secures a cluster, and every node needs the same one. It grants full access, so
    /// keep it private.
    #[command(after_help = "Example:\n  ouzel token create > token && chmod 600 token")]
    Create,
    /// Rotate the cluster token without downtime
    ///
    /// First add a new token to the file and copy it to every node, then drop the old token with --finish. Each step
    /// prints what to do next.
    #[command(after_help = "Examples:\n  \
                            ouzel token rotate token             add a new token to the file\n  \
                            ouzel token rotate token --finish    drop the old token")]
    Rotate {
        /// Token file to update
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Drop the old token once all nodes have both; its CA is kept until you run `ouzel security replace-ca`
        #[arg(long)]
        finish: bool,
    },
    /// Print the CA certificate that clients need to trust, in PEM format
    #[command(
        after_help = "The certificate is not secret, but this CA can sign for any host name, so do not add it to a \
                      browser or system trust store.\n\n\
                      Example:\n  \
                      ouzel token authority token > ca.pem"
    )]
    #[command(visible_alias = "ca")]
    Authority {
        /// Token file to read
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

pub(crate) fn run(command: &TokenCommand, json: bool) -> Result<()> {
    match command {
        TokenCommand::Create => create(json),
        TokenCommand::Rotate { file, finish } => rotate(file, *finish, json),
        TokenCommand::Authority { file } => {
            let keyring = Keyring::read(file)?;
            let text = pem::encode(&ca::certificates(&keyring));
            if json {
                return print_json(&json!({ "authority": text, "tokens": fingerprints(&keyring) }));
            }
            print_line(text.trim_end())
        }
    }
}

fn create(json: bool) -> Result<()> {
    let keyring = Keyring::from(Token::generate());
    let text = keyring.to_text();
    let (token, fingerprint) = (text.expose().trim_end(), keyring.newest().fingerprint());
    if json {
        return print_secret(&json!({ "token": token, "fingerprint": fingerprint }).to_string());
    }
    print_secret(token)?;
    print_note(&format!(
        "created token {fingerprint}; it grants full access, so keep its file private (umask 077 or chmod 600)"
    ));
    print_note("copy the file to each host, and start each node with `ouzel serve --token-file FILE`");
    Ok(())
}

fn rotate(file: &Path, finish: bool, json: bool) -> Result<()> {
    check_directory_of(file)?;
    let before = Keyring::read(file)?;
    let path = file.display();
    let is_rotating = before.tokens().len() > 1;
    ensure!(finish || !is_rotating, "{path} already has two tokens; complete that rotation with --finish");
    ensure!(!finish || is_rotating, "{path} has only one token; begin with `ouzel token rotate {path}`");
    let after = if finish { before.rotated() } else { before.rotating() };
    ouzel_broker::write_token_file(file, &after).with_context(|| format!("cannot write {path}"))?;
    let (old, new) = (before.oldest().fingerprint(), after.newest().fingerprint());
    let copy = copy_step(file);
    let (done, steps) = if finish {
        let steps = vec![
            copy,
            format!("Check that `ouzel security status` shows only token {new} for every node."),
            "If the old token was stolen, check the nodes, the users and the ACLs, replace all stored passwords, and \
             read the audit log."
                .to_owned(),
            format!("Give the clients both CAs, which `ouzel token ca {path}` prints, and restart them."),
            format!("Keep a copy of {path}, and run `ouzel security replace-ca {path}`."),
        ];
        let done = format!(
            "dropped token {old} from {path}; it now has only {new}\n\
             Clients still trust the old CA, so token {} can still be used to impersonate a node.\n\
             Without token {old}, earlier backups can only be restored with --without-users.",
            after.ca().fingerprint()
        );
        (done, steps)
    } else {
        let steps = vec![
            "If a node was compromised, remove it with `ouzel cluster remove`.".to_owned(),
            copy,
            "Check that `ouzel security status` shows both tokens for every node.".to_owned(),
            "Unless admin has a stored password, its password expires with the old token, so give its clients new \
             settings from `ouzel profile export`."
                .to_owned(),
            format!(
                "If the cluster makes backups, keep a copy of {path}, because the users and ACLs in earlier backups \
                 can only be restored with token {old}."
            ),
            format!("Run `ouzel token rotate {path} --finish`."),
        ];
        (format!("added token {new} to {path}; token {old} stays valid"), steps)
    };
    if json {
        let tokens = fingerprints(&after);
        return print_json(&json!({ "file": path.to_string(), "tokens": tokens, "finished": finish, "next": steps }));
    }
    print_steps(&done, &steps)
}

/// Returns the step that follows each change of a token file.
pub(crate) fn copy_step(file: &Path) -> String {
    format!(
        "Copy {} to every host. Each node reads it within a second; under systemd or Compose, restart them one at a \
         time.",
        file.display()
    )
}

/// Prints an outcome, and the numbered steps that follow it.
pub(crate) fn print_steps(done: &str, steps: &[String]) -> Result<()> {
    let steps: Vec<String> = (1..).zip(steps).map(|(number, step)| format!("  {number}. {step}")).collect();
    print_line(&format!("{done}\n\nNext:\n{}", steps.join("\n")))
}

fn fingerprints(keyring: &Keyring) -> Vec<String> {
    keyring.tokens().iter().map(Token::fingerprint).collect()
}
