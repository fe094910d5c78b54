//! Connection profiles: named addresses and logins of clusters, in `~/.config/ouzel/profiles.toml`. This module owns
//! that file, `ouzel profile`, and the choice of a command's address and login. Runs on the CLI's main thread.

pub(crate) mod export;
mod formats;

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use clap::{ArgGroup, Subcommand};
use ouzel_client::Address;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::login::{InlinePassword, LoginArgs};
use crate::output::{print_json, print_line, table};
use export::ExportArgs;

/// The source of an address that nothing has named.
const DEFAULT: &str = "the default";
/// The flags of `ouzel profile set`, of which it needs at least one.
const CHANGES: &str = "bootstrap admin import no_login token_file login_user password_file mechanism bearer_file \
                       cert_file key_file ca_file tls";

/// `ouzel profile ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// List the profiles, and mark the one in use
    #[command(after_help = "Example:\n  ouzel profile list")]
    List,
    /// Create a profile, or change its addresses or its login
    #[command(after_help = "Examples:\n  \
                            ouzel profile set prod --bootstrap a.lan:9092,b.lan:9092 --admin a.lan:9191\n  \
                            ouzel profile set prod --user alice --password-file alice.pass --ca-file ca.pem\n  \
                            ouzel profile set prod --import prod.toml")]
    #[command(alias = "create", group = ArgGroup::new("change").required(true).multiple(true).args(CHANGES.split(' ')))]
    Set {
        /// Name of the profile
        #[arg(value_name = "PROFILE")]
        name: String,
        /// Brokers with their Kafka or native ports, separated by commas
        #[arg(short, long, value_name = "HOST:PORT", value_parser = parse_addresses)]
        bootstrap: Option<String>,
        /// Admin port of one node
        #[arg(long, value_name = "HOST:PORT", value_parser = parse_admin)]
        admin: Option<String>,
        /// Replace the profile by the output of `ouzel profile export --for cli`; - is stdin
        #[arg(long, value_name = "FILE")]
        import: Option<PathBuf>,
        /// Forget the login and the settings of TLS
        #[arg(long)]
        no_login: bool,
        #[command(flatten)]
        login: Box<LoginArgs>,
    },
    /// Print the settings with which a client connects to a cluster
    Export(Box<ExportArgs>),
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
        ProfileCommand::Export(args) => return export::run(&args, json),
        ProfileCommand::Set { name, bootstrap, admin, import, no_login, login } => {
            let profile = file.profiles.entry(name).or_default();
            if let Some(path) = import {
                *profile = read_toml(if path == Path::new("-") { Path::new("/dev/stdin") } else { &path })?;
            }
            let kept = if no_login { LoginArgs::default() } else { profile.login.clone() };
            // The check also keeps a token that was given in place of a path out of the file.
            login.keyring()?;
            profile.login = login.with_absolute_paths()?.or(kept);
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
    print_line(&table(&["profile", "in use", "bootstrap", "admin", "login"], &[], rows))
}

/// The address that a command connects to, and its login there.
pub(crate) struct Target {
    pub(crate) address: String,
    /// The source of the address, for messages.
    pub(crate) source: String,
    pub(crate) login: LoginArgs,
}

impl Target {
    /// Returns whether nothing has named the address.
    pub(crate) fn is_default(&self) -> bool {
        self.source == DEFAULT
    }

    /// Returns the address for a command that needs Kafka's protocol. Its default is the Kafka port on this host.
    pub(crate) fn kafka_address(&self) -> &str {
        if self.is_default() { "127.0.0.1:9092" } else { &self.address }
    }
}

/// A kind of address that a command needs.
pub(crate) struct Port {
    flag: &'static str,
    variable: &'static str,
    default: &'static str,
    /// The port of a host that is named without one.
    number: u16,
    of_profile: fn(Profile) -> Option<String>,
}

impl Port {
    pub(crate) const BOOTSTRAP: Port = Port {
        flag: "--bootstrap",
        variable: "OUZEL_BOOTSTRAP",
        default: "127.0.0.1:9192",
        // A container or a load balancer may publish only the Kafka port.
        number: 9092,
        of_profile: |p| p.bootstrap,
    };
    pub(crate) const ADMIN: Port = Port {
        flag: "--admin",
        variable: "OUZEL_ADMIN",
        default: "127.0.0.1:9191",
        number: 9191,
        of_profile: |p| p.admin,
    };

    /// Returns the address and the login. The order is: the flags, `--profile`, the variables, `OUZEL_PROFILE`, the
    /// profile in use, the default. Without `--profile`, the login of a profile goes only to that profile's address.
    pub(crate) fn choose(&self, flag: Option<&str>, profile: Option<&str>, flags: &LoginArgs) -> Result<Target> {
        let environment = LoginArgs::of_environment();
        let named = match flag {
            Some(address) => Some((address.to_owned(), self.flag)),
            None => variable(self.variable).filter(|_| profile.is_none()).map(|address| (address, self.variable)),
        };
        let target = |address: String, source: &str, login| Target {
            address: self.completed(&address),
            source: source.to_owned(),
            login,
        };
        if let (Some((address, source)), None) = (&named, profile) {
            return Ok(target(address.clone(), source, flags.clone().or(environment)));
        }
        let file = Profiles::read()?;
        let Some(name) = profile.map(str::to_owned).or(variable("OUZEL_PROFILE")).or(file.current.clone()) else {
            return Ok(target(self.default.to_owned(), DEFAULT, flags.clone().or(environment).or_local_token()));
        };
        let stored = file.get(&name)?.clone();
        let login = match profile {
            None => flags.clone().or(environment).or(stored.login.clone()),
            Some(_) if stored.login.is_empty() => flags.clone().or(environment),
            // The token and the authority in the environment may be those of another cluster.
            Some(_) => {
                let LoginArgs { user, password_file, password, .. } = environment;
                let only_password = LoginArgs { user, password_file, password, ..LoginArgs::default() };
                flags.clone().or(stored.login.clone()).or(only_password)
            }
        };
        if let Some((address, source)) = named {
            return Ok(target(address, source, login));
        }
        // The default could be the port of another cluster.
        let address = (self.of_profile)(stored).with_context(|| {
            format!("profile {name} has no address for {}; add it with `ouzel profile set {name}`", self.flag)
        })?;
        Ok(target(address, &format!("profile {name}"), login))
    }

    /// Adds the usual port to each host of a list that has none.
    pub(crate) fn completed(&self, addresses: &str) -> String {
        let complete = |text: &str| match text.trim() {
            host if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{}", self.number),
            host if host.ends_with(']') || !(host.is_empty() || host.contains(':')) => {
                format!("{host}:{}", self.number)
            }
            address => address.to_owned(),
        };
        addresses.split(',').map(complete).collect::<Vec<_>>().join(",")
    }
}

/// Returns the brokers and the login of a profile, without additions from the environment.
pub(crate) fn stored(name: &str) -> Result<(Option<String>, LoginArgs)> {
    let Profile { bootstrap, login, .. } = Profiles::read()?.get(name)?.clone();
    Ok((bootstrap, login))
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
    #[serde(default, skip_serializing_if = "LoginArgs::is_empty")]
    login: LoginArgs,
}

impl Profiles {
    fn read() -> Result<Profiles> {
        // A service may have no home directory, or one that it cannot enter.
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Profiles::default()) };
        read_toml(&path)
    }

    /// Replaces the file. Only its owner can read it, because it may hold passwords.
    fn write(&self) -> Result<()> {
        let path = path().context("there is no directory for profiles; set HOME or XDG_CONFIG_HOME")?;
        let text = toml::to_string(self)?;
        let replace = || {
            let path = path.canonicalize().unwrap_or_else(|_| path.clone());
            let directory = path.with_file_name("");
            std::fs::create_dir_all(&directory)?;
            // A temporary file has the mode 0600.
            let mut draft = tempfile::NamedTempFile::new_in(directory)?;
            draft.write_all(text.as_bytes())?;
            draft.persist(path).map_err(|refused| refused.error)
        };
        replace().map(drop).with_context(|| format!("cannot write {}", path.display()))
    }

    fn get(&self, name: &str) -> Result<&Profile> {
        self.profiles.get(name).with_context(|| format!("profile {name} does not exist; see `ouzel profile list`"))
    }
}

fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    toml::from_str(&text).map_err(|error| {
        let line = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default().split('\n').count();
        anyhow!("{}:{line}: {}; correct or delete the file", path.display(), error.message())
    })
}

fn path() -> Option<PathBuf> {
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")? + "/.config"))?;
    Some(PathBuf::from(config).join("ouzel/profiles.toml"))
}

/// Returns a variable of the environment, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|text| text.to_string_lossy().into_owned()).filter(|text| !text.is_empty())
}

fn parse_addresses(text: &str) -> Result<String, &'static str> {
    Ok(Port::BOOTSTRAP.completed(text).split(',').map(parse_address).collect::<Result<Vec<_>, _>>()?.join(","))
}

fn parse_admin(text: &str) -> Result<String, &'static str> {
    parse_address(&Port::ADMIN.completed(text))
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    Address::parse(text).map(|address| address.to_string()).map_err(|_| "expected a host and a port, like a.lan:9092")
}
