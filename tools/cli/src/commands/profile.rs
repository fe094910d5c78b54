//! `ouzel profile`: sets, lists, chooses, deletes and exports connection profiles.

pub(crate) mod export;
pub(crate) mod formats;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::{ArgGroup, Subcommand};
use ouzel_client::Address;

use self::export::ExportArgs;
use crate::login::{InlinePassword, LoginArgs};
use crate::output::{print_json, print_line, table};
use crate::profile::{Profile, Profiles, read_toml};
use crate::target::{ADMIN_PORT, KAFKA_PORT, with_port};

/// The flags of `ouzel profile set`, of which it needs at least one.
const CHANGES: &str = "bootstrap admin import no_login token_file login_user password_file mechanism bearer_file \
                       cert_file key_file ca_file tls";

/// `ouzel profile ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// List the profiles and show which one is active
    #[command(after_help = "Example:\n  ouzel profile list")]
    List,
    /// Create a profile, or change its addresses or credentials
    #[command(after_help = "Examples:\n  \
                            ouzel profile set prod --bootstrap a.lan:9092,b.lan:9092\n  \
                            ouzel profile set prod --user alice --password-file alice.pass --ca-file ca.pem\n  \
                            ouzel profile set prod --import prod.toml")]
    #[command(alias = "create", group = ArgGroup::new("change").required(true).multiple(true).args(CHANGES.split(' ')))]
    Set {
        /// Name of the profile
        #[arg(value_name = "PROFILE")]
        name: String,
        /// Brokers to connect to, separated by commas; Kafka and native ports both work
        #[arg(short, long, value_name = "HOST:PORT", value_parser = parse_addresses)]
        bootstrap: Option<String>,
        /// Admin ports to try before the ones that the brokers advertise; changing --bootstrap clears them
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_admin)]
        admin: Option<String>,
        /// Replace the profile with the output of `ouzel profile export --for cli`; use - for stdin
        #[arg(long, value_name = "FILE")]
        import: Option<PathBuf>,
        /// Remove the saved credentials and TLS settings
        #[arg(long)]
        no_login: bool,
        #[command(flatten)]
        login: Box<LoginArgs>,
    },
    /// Print a ready-to-use client configuration for the cluster
    Export(Box<ExportArgs>),
    /// Make a profile the default for all commands
    #[command(after_help = "Examples:\n  ouzel profile use prod\n  ouzel profile use --none")]
    Use {
        /// Name of the profile
        #[arg(value_name = "PROFILE", required_unless_present = "none")]
        name: Option<String>,
        /// Go back to using the broker on this host
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile
    #[command(after_help = "Example:\n  ouzel profile delete prod")]
    Delete {
        /// Name of the profile
        #[arg(value_name = "PROFILE")]
        name: String,
    },
}

/// Runs the command, and prints the profiles as they are afterwards.
pub(crate) fn run(command: ProfileCommand, json: bool) -> Result<()> {
    let before = Profiles::read()?;
    let mut file = before.clone();
    match command {
        ProfileCommand::List => {}
        ProfileCommand::Export(args) => return export::run(&args, json),
        ProfileCommand::Set { name, bootstrap, admin, import, no_login, login } => {
            let profile = file.profiles.entry(name).or_default();
            if let Some(path) = import {
                *profile = read_toml(if path == Path::new("-") { Path::new("/dev/stdin") } else { &path })?;
                // Its author could otherwise have us send any of our files to an address of theirs.
                ensure!(
                    !profile.login.names_secret_file(),
                    "an imported profile cannot name files with credentials; remove them, and pass them as flags"
                );
            }
            let kept = if no_login { LoginArgs::default() } else { profile.login.clone() };
            // The check also keeps a token that was given in place of a path out of the file.
            login.keyring()?;
            profile.login = login.with_absolute_paths()?.or(kept);
            // The saved admin ports may belong to the cluster that the profile pointed to until now.
            if profile.bootstrap.is_some() && bootstrap.is_some() && bootstrap != profile.bootstrap {
                profile.admin = None;
            }
            profile.bootstrap = bootstrap.or(profile.bootstrap.take());
            profile.admin = admin.or(profile.admin.take());
        }
        ProfileCommand::Use { name, .. } => {
            name.as_ref().map(|name| file.get(name)).transpose()?;
            file.current = name;
        }
        ProfileCommand::Delete { name } => {
            file.get(&name)?;
            file.profiles.remove(&name);
            file.current.take_if(|current| *current == name);
        }
    }
    if file != before {
        file.write()?;
    }
    if json {
        let passwords = file.profiles.values_mut().filter_map(|profile| profile.login.password.as_mut());
        passwords.for_each(|password| *password = InlinePassword("(hidden)".to_owned()));
        return print_json(&file);
    }
    let rows = file.profiles.into_iter().map(|(name, Profile { bootstrap, admin, login })| {
        let in_use = (file.current.as_ref() == Some(&name)).then(|| "yes".to_owned());
        [Some(name), in_use, bootstrap, admin, login.summary()].map(|cell| cell.unwrap_or("-".to_owned())).to_vec()
    });
    print_line(&table(&["profile", "active", "bootstrap", "admin", "login"], &[], rows))
}

fn parse_addresses(text: &str) -> Result<String, &'static str> {
    parse_list(&with_port(text, KAFKA_PORT))
}

fn parse_admin(text: &str) -> Result<String, &'static str> {
    parse_list(&with_port(text, ADMIN_PORT))
}

fn parse_list(text: &str) -> Result<String, &'static str> {
    Ok(text.split(',').map(parse_address).collect::<Result<Vec<_>, _>>()?.join(","))
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    Address::parse(text).map(|address| address.to_string()).map_err(|_| "expected a host and a port, like a.lan:9092")
}
