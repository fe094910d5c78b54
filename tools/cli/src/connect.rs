//! Connects a command to a broker: the flags that name the broker, a runtime for the command's short life, and a client
//! that gives up sooner than a service would. Never retries by itself. Runs on the CLI's main thread.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ouzel_admin_api::client::Http;
use ouzel_client::{Client, ClientConfig, ClientError, ClientSecurity};
use serde::de::DeserializeOwned;

use crate::login::LoginArgs;
use crate::profile::{Port, Target};
use crate::refusal::LOGIN_FLAGS;

/// Timeout of an operation: after this time, an error helps a person more than further waiting.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);

/// The brokers that a command asks.
#[derive(Clone, Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Brokers with their Kafka or native ports, separated by commas; a host alone has the port 9092 [env:
    /// OUZEL_BOOTSTRAP] [default: the profile in use, or 127.0.0.1:9192]
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    pub(crate) bootstrap: Option<String>,
    /// Take the brokers and the credentials from this profile [env: OUZEL_PROFILE]
    #[arg(long, global = true, value_name = "PROFILE")]
    pub(crate) profile: Option<String>,
    #[command(flatten)]
    pub(crate) login: LoginArgs,
}

impl BrokerArgs {
    pub(crate) fn target(&self) -> anyhow::Result<Target> {
        Port::BOOTSTRAP.choose(self.bootstrap.as_deref(), self.profile.as_deref(), &self.login)
    }
}

/// The admin port that a command reads.
#[derive(Clone, Debug, Args)]
pub(crate) struct AdminArgs {
    /// Admin ports, separated by commas; the first node that is ready responds [env: OUZEL_ADMIN] [default: the profile
    /// in use, or 127.0.0.1:9191]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Take the admin port and the credentials from this profile [env: OUZEL_PROFILE]
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    #[command(flatten)]
    login: LoginArgs,
}

impl AdminArgs {
    /// Returns the address of the port, and the settings for TLS and the login.
    pub(crate) fn choose(&self) -> anyhow::Result<(String, ClientSecurity)> {
        let target = self.target()?;
        Ok((target.address, target.login.security()?))
    }

    pub(crate) fn target(&self) -> anyhow::Result<Target> {
        Port::ADMIN.choose(self.admin.as_deref(), self.profile.as_deref(), &self.login)
    }

    /// Returns a client of the port.
    pub(crate) fn http(&self) -> anyhow::Result<Http> {
        self.choose().map(|(address, security)| admin_port(&address, &security))
    }
}

/// Runs a command's requests to a broker on this thread.
pub(crate) fn block_on<T>(main: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = runtime.block_on(main);
    // Tasks that still run belong to connections that nobody needs any more.
    runtime.shutdown_background();
    result
}

/// Connects to the first bootstrap address that responds.
pub(crate) async fn connect(broker: &BrokerArgs) -> Result<Client> {
    connect_from(broker, None).await
}

/// Connects as a client in a rack, whose consumers read at the replicas there.
pub(crate) async fn connect_from(broker: &BrokerArgs, rack: Option<String>) -> Result<Client> {
    connect_to(&broker.target()?, rack).await
}

/// Connects to a target that is chosen already.
pub(crate) async fn connect_to(target: &Target, rack: Option<String>) -> Result<Client> {
    let Target { address, source, login } = target;
    let mut config = client_config(login.security()?);
    config.rack = rack;
    Client::connect(address.clone(), config).await.map_err(|error| match error {
        ClientError::Connect { address, reason } => anyhow!(
            "cannot connect to {address} (from {source}): {reason}; start a broker with `ouzel serve`, or name \
             another with --bootstrap"
        ),
        ClientError::Tls { .. } => match &login.token_file {
            Some(path) => anyhow!("{error}; check --ca-file, or the token in {}", path.display()),
            None => anyhow!("{error}; check --ca-file, or use --token-file"),
        },
        ClientError::Login { .. } => anyhow!("{error}; {}", login_remedy(login)),
        error => anyhow!("{error} (the address is from {source})"),
    })
}

/// Returns the settings of a command's client.
pub(crate) fn client_config(security: ClientSecurity) -> ClientConfig {
    ClientConfig::default()
        .security(security)
        .name(concat!("ouzel-cli/", env!("CARGO_PKG_VERSION")).to_string())
        .operation_timeout(OPERATION_TIMEOUT)
}

/// Returns a client of an admin port. It connects with its first request.
pub(crate) fn admin_port(address: &str, security: &ClientSecurity) -> Http {
    Http::new(address).with_security(security)
}

/// Parses a response of the admin port.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context("the broker has a different version")
}

/// Returns the flags that can help after a login has failed with these settings.
fn login_remedy(login: &LoginArgs) -> String {
    let has_trust = login.tls || login.ca_file.is_some() || login.authority.is_some() || login.token_file.is_some();
    match login.summary() {
        None if has_trust => "authenticate with --user and --password-file, or with --token-file".to_owned(),
        None => LOGIN_FLAGS.to_owned(),
        Some(summary) if has_trust => {
            format!("authentication was with {summary}; check --password-file or --token-file")
        }
        Some(_) => "a broker with a token also needs --ca-file, or --tls for a public CA".to_owned(),
    }
}

/// Moves `--bootstrap` and `--profile` from before the command to after it. Scripts write these flags in either place,
/// but clap accepts them only after a command that connects to a broker.
pub(crate) fn bootstrap_behind_command(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut line: Vec<OsString> = words.next().into_iter().collect();
    let mut moved = Vec::new();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        let is_moved = matches!(text.split('=').next(), Some("--bootstrap" | "-b" | "--profile"));
        let target = if is_moved { &mut moved } else { &mut line };
        target.push(word);
        if (is_moved && !text.contains('=')) || matches!(&*text, "--log-level" | "--log-format") {
            target.extend(words.next());
        } else if !text.starts_with('-')
            && !matches!(&*text, "backup" | "bench" | "cluster" | "security" | "profile" | "debug")
        {
            break;
        }
    }
    line.extend(moved);
    line.extend(words);
    line
}
