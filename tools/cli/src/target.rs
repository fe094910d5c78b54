//! Decides which cluster a command talks to, and with which credentials.
//!
//! The bootstrap address and the admin address always come from the same source. If they were resolved separately, a
//! shell with a production profile and `OUZEL_BOOTSTRAP` set to an experiment would send some commands to each.

use std::fmt;
use std::net::Ipv6Addr;

use anyhow::{Result, bail, ensure};
use ouzel_client::Address;

use crate::environment::variable;
use crate::login::LoginArgs;
use crate::profile::{Profile, Profiles};

/// The port for a bootstrap host that is given without one. A container or a load balancer may publish only this one.
pub(crate) const KAFKA_PORT: u16 = 9092;
pub(crate) const ADMIN_PORT: u16 = 9191;

pub(crate) const LOCAL_KAFKA: &str = "127.0.0.1:9092";
pub(crate) const LOCAL_ADMIN: &str = "127.0.0.1:9191";
const LOCAL_NATIVE: &str = "127.0.0.1:9192";

/// The place where the user specified the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    Flags,
    Environment,
    Profile(String),
    /// Nothing was specified, so the command uses the broker on this host.
    Default,
}

impl Source {
    /// Returns the setting that holds the bootstrap address, for messages.
    pub(crate) fn of_bootstrap(&self) -> String {
        self.setting("--bootstrap", "OUZEL_BOOTSTRAP")
    }

    /// Returns the setting that holds the admin address, for messages.
    fn of_admin(&self) -> String {
        self.setting("--admin", "OUZEL_ADMIN")
    }

    fn setting(&self, flag: &str, variable: &str) -> String {
        match self {
            Self::Flags => flag.to_owned(),
            Self::Environment => variable.to_owned(),
            Self::Profile(name) => format!("profile {name}"),
            Self::Default => "the default".to_owned(),
        }
    }
}

/// The cluster that the user selected. It has at least one address, unless its source is [`Source::Default`].
#[derive(Clone)]
pub(crate) struct SelectedCluster {
    pub(crate) bootstrap: Option<String>,
    pub(crate) admin: Option<String>,
    pub(crate) source: Source,
    pub(crate) login: LoginArgs,
}

impl SelectedCluster {
    /// Takes the first source that has an address: the flags, `--profile`, the environment, the active profile, and
    /// finally this host. Without `--profile`, a profile's credentials are only sent to that profile's addresses.
    pub(crate) fn resolve(
        bootstrap: Option<&str>,
        admin: Option<&str>,
        profile: Option<&str>,
        flags: &LoginArgs,
    ) -> Result<Self> {
        let has_address_flag = bootstrap.is_some() || admin.is_some();
        if let Some(name) = profile {
            let stored = Profiles::read()?.get(name)?.clone();
            let login = explicit_profile_login(flags, &stored);
            if has_address_flag {
                return Ok(Self::new(bootstrap, admin, Source::Flags, login));
            }
            return Self::of_profile(name, &stored, login);
        }

        let login = flags.clone().or(LoginArgs::of_environment());
        if has_address_flag {
            return Ok(Self::new(bootstrap, admin, Source::Flags, login));
        }

        let bootstrap = variable("OUZEL_BOOTSTRAP");
        let admin = variable("OUZEL_ADMIN");
        if bootstrap.is_some() || admin.is_some() {
            return Ok(Self::new(bootstrap.as_deref(), admin.as_deref(), Source::Environment, login));
        }

        let profiles = Profiles::read()?;
        let Some(name) = profiles.active() else {
            return Ok(Self::new(None, None, Source::Default, login.or_local_token()));
        };
        let stored = profiles.get(&name)?;
        Self::of_profile(&name, stored, login.or(stored.login.clone()))
    }

    /// Returns the cluster's brokers. Fails if only its admin port is known and other brokers could be meant.
    pub(crate) fn brokers(&self) -> Result<Target> {
        let Self { bootstrap, admin, source, login } = self.clone();
        if let Some(address) = bootstrap {
            check_addresses(&address, &source.of_bootstrap())?;
            return Ok(Target { address, admin, source, login });
        }

        match source {
            Source::Flags => bail!("this command connects to the brokers; add --bootstrap"),
            Source::Profile(name) => {
                bail!("profile {name} has no bootstrap address; add one with `ouzel profile set {name} -b HOST`")
            }
            Source::Environment => {
                if let Some(name) = Profiles::read()?.active() {
                    bail!(
                        "OUZEL_ADMIN and the active profile {name} may point to different clusters; set \
                         OUZEL_BOOTSTRAP too, or unset OUZEL_ADMIN"
                    );
                }
            }
            Source::Default => {}
        }
        // `OUZEL_ADMIN` also configures `ouzel serve`, so on a broker's host it is often set on its own.
        Ok(Target { address: LOCAL_NATIVE.to_owned(), admin, source: Source::Default, login: login.or_local_token() })
    }

    fn of_profile(name: &str, stored: &Profile, login: LoginArgs) -> Result<Self> {
        ensure!(
            stored.bootstrap.is_some() || stored.admin.is_some(),
            "profile {name} has no address; add one with `ouzel profile set {name} -b HOST`"
        );
        Ok(Self::new(stored.bootstrap.as_deref(), stored.admin.as_deref(), Source::Profile(name.to_owned()), login))
    }

    fn new(bootstrap: Option<&str>, admin: Option<&str>, source: Source, login: LoginArgs) -> Self {
        let bootstrap = bootstrap.map(|list| with_port(list, KAFKA_PORT));
        let admin = admin.map(|list| with_port(list, ADMIN_PORT));
        Self { bootstrap, admin, source, login }
    }
}

impl fmt::Display for SelectedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.bootstrap, &self.admin) {
            (Some(bootstrap), _) => write!(f, "{bootstrap} (from {})", self.source.of_bootstrap()),
            (None, Some(admin)) => write!(f, "{admin} (from {})", self.source.of_admin()),
            (None, None) => f.write_str(LOCAL_ADMIN),
        }
    }
}

/// The brokers that a command connects to, and its credentials for them.
pub(crate) struct Target {
    /// Comma-separated `HOST:PORT` pairs.
    pub(crate) address: String,
    /// The admin address, if the user specified one as well.
    pub(crate) admin: Option<String>,
    pub(crate) source: Source,
    pub(crate) login: LoginArgs,
}

impl Target {
    /// Returns whether the user specified no brokers.
    pub(crate) fn is_default(&self) -> bool {
        self.source == Source::Default
    }

    /// Returns the address for a command that needs Kafka's protocol. Its default is the Kafka port on this host.
    pub(crate) fn kafka_address(&self) -> &str {
        if self.is_default() { LOCAL_KAFKA } else { &self.address }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_default() {
            return f.write_str(&self.address);
        }
        write!(f, "{} (from {})", self.address, self.source.of_bootstrap())
    }
}

/// Adds `port` to each host in a comma-separated list that has none. Also removes the `PLAINTEXT://` that Kafka's
/// listeners start with.
pub(crate) fn with_port(addresses: &str, port: u16) -> String {
    let complete = |text: &str| match text.trim().trim_start_matches("PLAINTEXT://").trim_start_matches("plaintext://")
    {
        host if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        host if host.ends_with(']') || !(host.is_empty() || host.contains(':')) => format!("{host}:{port}"),
        address => address.to_owned(),
    };
    addresses.split(',').map(complete).collect::<Vec<_>>().join(",")
}

/// Fails unless a list from [`with_port`] has only valid addresses. `setting` is where the list came from.
pub(crate) fn check_addresses(addresses: &str, setting: &str) -> Result<()> {
    for address in addresses.split(',').filter(|address| !address.is_empty()) {
        // Ignoring a prefix such as SSL:// would connect without the TLS that it asks for.
        if let Some((scheme, _)) = address.split_once("://") {
            bail!(
                "{address} (from {setting}) is not HOST:PORT; leave out {scheme}://, and set TLS and credentials \
                 separately (see `ouzel profile set --help`)"
            );
        }
        ensure!(Address::parse(address).is_ok(), "{address} (from {setting}) is not HOST:PORT, such as {LOCAL_KAFKA}");
    }
    Ok(())
}

/// Returns the credentials for a profile given with `--profile`, which takes precedence over the environment.
fn explicit_profile_login(flags: &LoginArgs, stored: &Profile) -> LoginArgs {
    let environment = LoginArgs::of_environment();
    if stored.login.is_empty() {
        return flags.clone().or(environment);
    }

    // The token and the CA in the environment may belong to another cluster. If an imported profile brings its own CA,
    // the password that goes with the environment's must not be sent to that profile's author either.
    if environment.ca_file.is_some() && stored.login.authority.is_some() {
        return flags.clone().or(stored.login.clone());
    }
    let LoginArgs { user, password_file, password, .. } = environment;
    let only_password = LoginArgs { user, password_file, password, ..LoginArgs::default() };
    flags.clone().or(stored.login.clone()).or(only_password)
}
