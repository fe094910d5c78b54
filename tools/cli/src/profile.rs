//! Connection profiles: named addresses and logins of clusters, in `~/.config/ouzel/profiles.toml`. This module owns
//! that file and the choice of a command's address and login. Runs on the CLI's main thread.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::environment::variable;
use crate::login::LoginArgs;

/// The source of an address that nothing has named.
const DEFAULT: &str = "the default";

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
        of_profile: Profile::admin_ports,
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
            // The token and the CA in the environment may be those of another cluster.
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
pub(crate) struct Profiles {
    pub(crate) current: Option<String>,
    pub(crate) profiles: BTreeMap<String, Profile>,
}

#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    pub(crate) bootstrap: Option<String>,
    pub(crate) admin: Option<String>,
    #[serde(default, skip_serializing_if = "LoginArgs::is_empty")]
    pub(crate) login: LoginArgs,
}

impl Profile {
    /// Returns the admin ports. If the brokers differ only in their hosts, the admin port of one stands for all.
    fn admin_ports(self) -> Option<String> {
        let admin = self.admin?;
        let brokers = self.bootstrap.iter().flat_map(|list| list.split(','));
        let brokers: Vec<_> = brokers.filter_map(|address| address.rsplit_once(':')).collect();
        let is_uniform = brokers.iter().all(|(_, port)| *port == brokers[0].1);
        let of_broker = admin.rsplit_once(':').filter(|(host, _)| brokers.iter().any(|(other, _)| other == host));
        let Some((host, port)) = of_broker.filter(|_| is_uniform) else { return Some(admin) };

        let others = brokers.iter().filter(|(other, _)| *other != host).map(|(other, _)| format!("{other}:{port}"));
        Some([admin.clone()].into_iter().chain(others).collect::<Vec<_>>().join(","))
    }
}

impl Profiles {
    pub(crate) fn read() -> Result<Profiles> {
        // A service may have no home directory, or one that it cannot enter.
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Profiles::default()) };
        read_toml(&path)
    }

    /// Replaces the file. Only its owner can read it, because it may hold passwords.
    pub(crate) fn write(&self) -> Result<()> {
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

    pub(crate) fn get(&self, name: &str) -> Result<&Profile> {
        self.profiles.get(name).with_context(|| format!("profile {name} does not exist; see `ouzel profile list`"))
    }
}

pub(crate) fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_admin_port_stands_for_all_only_if_the_brokers_differ_in_their_hosts_alone() {
        for (bootstrap, admin, expected) in [
            ("a:1,b:1,[::2]:1", "b:9", "b:9,a:9,[::2]:9"),
            ("a:1,b:2", "a:9", "a:9"),
            ("a:1,b:1", "tunnel:9", "tunnel:9"),
            ("a:1,b:1,c:1", "a:9,b:8", "a:9,b:8"),
        ] {
            let profile =
                Profile { bootstrap: Some(bootstrap.into()), admin: Some(admin.into()), ..Profile::default() };
            assert_eq!(profile.admin_ports().as_deref(), Some(expected));
        }
    }
}
