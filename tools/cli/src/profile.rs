//! Connection profiles: named addresses of clusters, in `~/.config/ouzel/profiles.toml`. This module owns that file,
//! `ouzel profile`, and the choice of a command's address. Runs on the CLI's main thread.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use clap::{ArgGroup, Subcommand};
use ouzel_client::Address;
use serde::{Deserialize, Serialize};

use crate::output::{print_json, print_line, table};

/// `ouzel profile ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// List the profiles, and mark the one in use
    #[command(after_help = "Example:\n  ouzel profile list")]
    List,
    /// Create a profile, or change its addresses
    #[command(after_help = "Example:\n  ouzel profile set prod --bootstrap a.lan:9092,b.lan:9092 --admin a.lan:9191")]
    #[command(alias = "create", group = ArgGroup::new("address").required(true).multiple(true))]
    Set {
        /// Name of the profile
        #[arg(value_name = "PROFILE")]
        name: String,
        /// Brokers with their Kafka or native ports, separated by commas
        #[arg(short, long, group = "address", value_name = "HOST:PORT", value_parser = parse_addresses)]
        bootstrap: Option<String>,
        /// Admin port of one node
        #[arg(long, group = "address", value_name = "HOST:PORT", value_parser = parse_address)]
        admin: Option<String>,
    },
    /// Use a profile for all commands that name no broker
    #[command(after_help = "Examples:\n  ouzel profile use prod\n  ouzel profile use --none")]
    Use {
        /// Name of the profile
        #[arg(value_name = "PROFILE", required_unless_present = "none")]
        name: Option<String>,
        /// Use the broker on this host again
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
        ProfileCommand::Set { name, bootstrap, admin } => {
            let profile = file.profiles.entry(name).or_default();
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
        return print_json(&file);
    }
    let rows = file.profiles.into_iter().map(|(name, Profile { bootstrap, admin })| {
        let in_use = (file.current.as_ref() == Some(&name)).then(|| "yes".to_owned());
        [Some(name), in_use, bootstrap, admin].map(|cell| cell.unwrap_or("-".to_owned())).to_vec()
    });
    print_line(&table(&["profile", "in use", "bootstrap", "admin"], &[], rows))
}

/// A kind of address that a command needs.
pub(crate) struct Port {
    flag: &'static str,
    variable: &'static str,
    default: &'static str,
    of_profile: fn(Profile) -> Option<String>,
}

impl Port {
    pub(crate) const BOOTSTRAP: Port = Port {
        flag: "--bootstrap",
        variable: "OUZEL_BOOTSTRAP",
        default: "127.0.0.1:9192",
        of_profile: |p| p.bootstrap,
    };
    pub(crate) const ADMIN: Port =
        Port { flag: "--admin", variable: "OUZEL_ADMIN", default: "127.0.0.1:9191", of_profile: |p| p.admin };

    /// Returns the address and its source. The order is: the flag, `--profile`, the variable, `OUZEL_PROFILE`, the
    /// profile in use, the default.
    pub(crate) fn choose(&self, flag: Option<&str>, profile: Option<&str>) -> Result<(String, String)> {
        if let Some(address) = flag {
            return Ok((address.to_owned(), self.flag.to_owned()));
        }
        if let Some(address) = variable(self.variable).filter(|_| profile.is_none()) {
            return Ok((address, self.variable.to_owned()));
        }
        let file = Profiles::read()?;
        let Some(name) = profile.map(str::to_owned).or(variable("OUZEL_PROFILE")).or(file.current.clone()) else {
            return Ok((self.default.to_owned(), "the default".to_owned()));
        };
        // The default could be the port of another cluster.
        let address = (self.of_profile)(file.get(&name)?.clone()).with_context(|| {
            format!("profile {name} has no address for {}; add it with `ouzel profile set {name}`", self.flag)
        })?;
        Ok((address, format!("profile {name}")))
    }
}

/// Returns the names of all profiles.
pub(crate) fn names() -> Result<Vec<String>> {
    Ok(Profiles::read()?.profiles.into_keys().collect())
}

/// The content of the file.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Profiles {
    current: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Profile {
    bootstrap: Option<String>,
    admin: Option<String>,
}

impl Profiles {
    fn read() -> Result<Profiles> {
        // A service may have no home directory, or one that it cannot enter.
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Profiles::default()) };
        let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        toml::from_str(&text).map_err(|error| {
            let line = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default().split('\n').count();
            anyhow!("{}:{line}: {}; correct or delete the file", path.display(), error.message())
        })
    }

    fn write(&self) -> Result<()> {
        let path = path().context("there is no directory for profiles; set HOME or XDG_CONFIG_HOME")?;
        let text = toml::to_string(self)?;
        let written = std::fs::create_dir_all(path.with_file_name("")).and_then(|()| std::fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))
    }

    fn get(&self, name: &str) -> Result<&Profile> {
        self.profiles.get(name).with_context(|| format!("profile {name} does not exist; see `ouzel profile list`"))
    }
}

fn path() -> Option<PathBuf> {
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")? + "/.config"))?;
    Some(PathBuf::from(config).join("ouzel/profiles.toml"))
}

/// Returns a variable of the environment, unless it is empty.
fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|text| text.to_string_lossy().into_owned()).filter(|text| !text.is_empty())
}

fn parse_addresses(text: &str) -> Result<String, &'static str> {
    Ok(text.split(',').map(parse_address).collect::<Result<Vec<_>, _>>()?.join(","))
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    Address::parse(text).map(|address| address.to_string()).map_err(|_| "expected a host and a port, like a.lan:9092")
}
