//! Connects a command to the brokers or the admin port of the selected cluster. The clients here give up sooner than a
//! service would, because a person is waiting.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use ouzel_admin_api::client::{Http, HttpError};
use ouzel_client::wire::{OpenKafkaStream, OpenStream};
use ouzel_client::{Address, AdminPorts, Client, ClientConfig, ClientError, ClientSecurity};
use ouzel_toolkit::blocking;
use serde::de::DeserializeOwned;

use crate::login::LoginArgs;
use crate::refusal::LOGIN_FLAGS;
use crate::target::{LOCAL_ADMIN, SelectedCluster, Source, Target};

/// Timeout of an operation: after this time, an error helps a person more than further waiting.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for the brokers when the admin address is already known, and they only have to confirm it.
const CROSS_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to spend on finding out what kind of server has closed a connection.
const DETECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The help of `--bootstrap` for the commands that talk to two clusters, both in Kafka's protocol.
pub(crate) const KAFKA_BOOTSTRAP_HELP: &str = "Kafka ports of the ouzel cluster that is copied to, separated by commas \
                                               [env: OUZEL_BOOTSTRAP] [default: the active profile, or 127.0.0.1:9092]";

/// The flags that select a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Brokers to connect to, separated by commas; Kafka and native ports both work, and the port defaults to 9092
    /// [env: OUZEL_BOOTSTRAP] [default: the active profile, or the broker on this host]
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    pub(crate) bootstrap: Option<String>,
    /// Use the brokers and credentials saved in this profile [env: OUZEL_PROFILE]
    #[arg(long, global = true, value_name = "PROFILE")]
    pub(crate) profile: Option<String>,
    #[command(flatten)]
    pub(crate) login: LoginArgs,
}

impl BrokerArgs {
    pub(crate) fn target(&self) -> Result<Target> {
        SelectedCluster::resolve(self.bootstrap.as_deref(), None, self.profile.as_deref(), &self.login)?.brokers()
    }
}

/// The flags that select a cluster, for commands that use its admin port.
#[derive(Clone, Debug, Args)]
pub(crate) struct AdminArgs {
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
    /// Admin ports to use instead of the ones that the brokers advertise, such as the end of an SSH tunnel [env:
    /// OUZEL_ADMIN]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
}

impl AdminArgs {
    pub(crate) fn cluster(&self) -> Result<SelectedCluster> {
        let BrokerArgs { bootstrap, profile, login } = &self.broker;
        SelectedCluster::resolve(bootstrap.as_deref(), self.admin.as_deref(), profile.as_deref(), login)
    }

    /// Returns a client for the admin ports of the selected cluster.
    pub(crate) async fn http(&self) -> Result<Http> {
        connect_admin(&self.cluster()?).await
    }
}

/// Runs a command's requests to a broker on this thread.
pub(crate) fn block_on<T>(main: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = blocking::block_on(&runtime, main);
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

/// Connects to brokers that have already been selected.
pub(crate) async fn connect_to(target: &Target, rack: Option<String>) -> Result<Client> {
    let mut config = client_config(target.login.security()?);
    config.rack = rack;
    let client = open(target, config).await?;

    // With only `OUZEL_ADMIN` set, the broker on this host is a guess, which that admin port can disprove.
    if let Some(admin) = &target.admin
        && target.is_default()
    {
        let cluster_id = client.admin().cluster_id().await?;
        for address in admin.split(',') {
            let response = Http::new(address).for_cluster(&cluster_id).get("/ready?local").await;
            ensure!(
                !matches!(response, Err(HttpError::Misdirected { .. })),
                "OUZEL_ADMIN ({admin}) points to a different cluster than the broker on this host; set \
                 OUZEL_BOOTSTRAP too, or unset OUZEL_ADMIN"
            );
        }
    }
    Ok(client)
}

/// Returns an authenticating client for the cluster's admin ports.
pub(crate) async fn connect_admin(cluster: &SelectedCluster) -> Result<Http> {
    let security = cluster.login.security()?;
    Ok(find_admin(cluster, Purpose::Ordinary).await?.with_security(&security))
}

/// What a command needs the admin port for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    Ordinary,
    /// A question about the node at the bootstrap address, which its peers must not answer for it.
    NodeHealth,
    /// A change that is too dangerous to make unless the brokers confirm that the admin port is theirs.
    Destructive,
}

/// Returns a client for the cluster's admin ports, without TLS or credentials. If the cluster has a bootstrap address,
/// the client is restricted to the cluster that responds there.
pub(crate) async fn find_admin(cluster: &SelectedCluster, purpose: Purpose) -> Result<Http> {
    if cluster.bootstrap.is_none() {
        return Ok(Http::new(cluster.admin.as_deref().unwrap_or(LOCAL_ADMIN)));
    }

    let target = cluster.brokers()?;
    let discovery = Box::pin(discover(&target));
    let found = match &cluster.admin {
        None => match discovery.await {
            Err(error) if error.is::<NotOuzel>() => return Err(error),
            found => found.context("cannot look up the admin port (use --admin if the node is still starting)")?,
        },
        Some(admin) if purpose == Purpose::Destructive => discovery.await.with_context(|| {
            format!("cannot check that {admin} belongs to the selected cluster (--admin without -b skips the check)")
        })?,
        Some(admin) => match tokio::time::timeout(CROSS_CHECK_TIMEOUT, discovery).await {
            Ok(Ok(found)) => found,
            // A node that is recovering or stuck responds only on its admin port, which is when operators need it most.
            _ => return Ok(Http::new(admin)),
        },
    };

    // A flag or a variable may single out one node, whereas a profile always stands for the whole cluster.
    let is_profile = matches!(cluster.source, Source::Profile(_));
    let mut addresses = Vec::from_iter(cluster.admin.clone());
    if addresses.is_empty() || is_profile {
        addresses.extend(found.addresses.iter().map(ToString::to_string));
    }
    if addresses.is_empty() {
        bail!("the broker at {target} has no admin port, which this command needs; start it with --admin HOST:PORT");
    }

    let http = Http::new(&addresses.join(",")).for_cluster(&found.cluster_id);
    if purpose == Purpose::NodeHealth && cluster.admin.is_none() {
        return Ok(http.for_node(found.node.0));
    }
    Ok(http)
}

async fn discover(target: &Target) -> Result<AdminPorts> {
    let config = client_config(target.login.security()?).name(ouzel_admin::PROBE_CLIENT_NAME.to_owned());
    Ok(open(target, config).await?.admin().admin_ports().await?)
}

async fn open(target: &Target, config: ClientConfig) -> Result<Client> {
    let Target { address, login, .. } = target;
    let source = target.source.of_bootstrap();
    let error = match Client::connect(address.clone(), config).await {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };

    if let ClientError::ConnectionLost { address, .. } | ClientError::Frame { address, .. } = &error
        && let Some(other) = NotOuzel::detect(&address.to_string(), login.security()?).await
    {
        return Err(other.into());
    }
    Err(match error {
        ClientError::Connect { reason, .. } => anyhow!(
            "cannot connect to {target}: {reason}; start a broker with `ouzel serve`, or specify another one with \
             --bootstrap"
        ),
        ClientError::Tls { .. } => match &login.token_file {
            Some(path) => anyhow!("{error}; check --ca-file, or the token in {}", path.display()),
            None => anyhow!("{error}; check --ca-file, or use --token-file"),
        },
        ClientError::Login { .. } => anyhow!("{error}; {}", login_remedy(login)),
        error => anyhow!("{error} (the address is from {source})"),
    })
}

/// The error for a broker that speaks Kafka's protocol, but not ouzel's own.
#[derive(Debug, thiserror::Error)]
#[error(
    "{address} is Apache Kafka or another Kafka-compatible broker, not ouzel, and this command only works with ouzel; \
     you can measure that broker with `ouzel bench -b {address}`, copy it to ouzel with \
     `ouzel mirror run --source {address}`, and check the copy with `ouzel migration check --source {address}`"
)]
pub(crate) struct NotOuzel {
    address: Address,
}

impl NotOuzel {
    /// Asks a server that has closed a connection whether it is such a broker.
    pub(crate) async fn detect(address: &str, security: ClientSecurity) -> Option<NotOuzel> {
        let address = Address::parse(address).ok()?;
        // Kafka lists its APIs before the login, so there is no need to send it credentials that are meant for ouzel.
        let config = client_config(security.login(None));
        let is_other = async {
            // ouzel also responds to Kafka's protocol, and may only have been restarting or busy the first time.
            OpenKafkaStream::connect(&address, &config).await.is_ok()
                && matches!(
                    OpenStream::connect(&address, &config).await,
                    Err(ClientError::ConnectionLost { .. } | ClientError::Frame { .. })
                )
        };
        let is_other = tokio::time::timeout(DETECT_TIMEOUT, is_other).await.ok()?;
        is_other.then_some(NotOuzel { address })
    }
}

/// Returns the settings of a command's client.
pub(crate) fn client_config(security: ClientSecurity) -> ClientConfig {
    ClientConfig::default()
        .security(security)
        .name(concat!("ouzel-cli/", env!("CARGO_PKG_VERSION")).to_string())
        .operation_timeout(OPERATION_TIMEOUT)
}

/// Parses a response of the admin port.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context("cannot parse the response; the broker may be running a different version")
}

/// Returns the flags that can help after a login has failed with these settings.
fn login_remedy(login: &LoginArgs) -> String {
    let has_trust = login.tls || login.ca_file.is_some() || login.authority.is_some() || login.token_file.is_some();
    match login.summary() {
        None if has_trust => "authenticate with --user and --password-file, or with --token-file".to_owned(),
        None => LOGIN_FLAGS.to_owned(),
        Some(summary) if has_trust => {
            format!("tried to authenticate with {summary}; check --password-file or --token-file")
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
