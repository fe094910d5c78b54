//! `ouzel profile export`: finds the addresses, the CA and the login for a client. It prints them only after a
//! login with them has worked. Runs on the CLI's main thread.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use ouzel_admin_api::ClusterStatus;
use ouzel_admin_api::client::CLUSTER_PATH;
use ouzel_client::{Address, Client, ClientError, ClientSecurity, Login, Tls};
use ouzel_protocol::access::ADMIN_USER;
use ouzel_protocol::native::NodeInfo;
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::server::ca;
use ouzel_security::{Secret, Token, pem, tls};
use serde_json::json;

use super::formats::ClientSettings;
use crate::connect::{BrokerArgs, admin_port, block_on, client_config, connect_to};
use crate::login::{LoginArgs, local_token};
use crate::output::{print_line, print_note, print_secret};
use crate::profile::{Port, Target};

/// The Kafka port of a node on this host.
const KAFKA_DEFAULT: &str = "127.0.0.1:9092";
/// Time after which an advertised address counts as unreachable from this host.
const REACH_WAIT: Duration = Duration::from_secs(5);

/// `ouzel profile export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Needs no other flag on the host of a node, in its working directory. The output has a password.

Examples:
  ouzel profile export --for librdkafka > kcat.conf && kcat -F kcat.conf -L
  ouzel profile export --for java --as alice --as-password-file alice.pass > client.properties
  ouzel profile export --for cli -b a.lan:9092 --token-file token > prod.toml")]
pub(crate) struct ExportArgs {
    /// Kind of the client
    #[arg(long = "for", value_enum, value_name = "CLIENT")]
    format: Format,
    /// User of the client [default: the user that this command authenticates as; admin with a token]
    #[arg(long = "as", value_name = "USER")]
    as_user: Option<String>,
    /// File with the password of the client's user [default for admin: the password that follows from the token]
    #[arg(long, value_name = "FILE")]
    as_password_file: Option<PathBuf>,
    /// File to which the CA is written for librdkafka, whose settings name it by its path
    #[arg(long, value_name = "FILE", default_value = "ouzel-ca.pem")]
    authority_file: PathBuf,
    /// Admin port, to find the Kafka ports if --bootstrap is a native port [env: OUZEL_ADMIN]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    #[command(flatten)]
    broker: BrokerArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Format {
    #[value(alias = "kcat")]
    Librdkafka,
    Java,
    Cli,
}

pub(super) fn run(args: &ExportArgs, json: bool) -> Result<()> {
    let settings = block_on(checked_settings(args, args.broker.target()?))?;
    let authority_file = write_ca(args, &settings)?;
    let text = match args.format {
        Format::Librdkafka => settings.librdkafka(authority_file.as_deref())?,
        Format::Java => settings.java(),
        Format::Cli => settings.cli()?,
    };
    let print = if settings.login.is_some() { print_secret } else { print_line };
    if json {
        let login = settings.login.as_ref();
        let object = json!({
            "bootstrap": settings.bootstrap,
            "tls": settings.is_tls,
            "user": login.map(|(user, _)| user),
            "password": login.map(|(_, password)| password.expose()),
            "mechanism": login.map(|_| settings.mechanism.name()),
            "authority": settings.authority,
            "authority_file": authority_file.map(|path| path.display().to_string()),
            "text": text + "\n",
        });
        return print(&object.to_string());
    }
    print(&text)?;
    if let Some(path) = authority_file {
        print_note(&format!("wrote the CA to {}; a client on another host needs a copy", path.display()));
    }
    if !settings.is_tls {
        print_note("these settings have no TLS, so they fail once security is enforced; --token-file adds it");
    }
    if settings.login.is_some_and(|(user, _)| user == ADMIN_USER) {
        print_note(
            "these settings are those of the superuser admin; for an application, see `ouzel user create` and --as",
        );
    }
    if args.format == Format::Cli && settings.admin.is_none() {
        print_note("these settings have no admin port, which `ouzel cluster` and `ouzel top` need; see --admin");
    }
    if args.format == Format::Cli {
        print_note("store these settings with `ouzel profile set NAME --import FILE`");
    }
    Ok(())
}

/// Returns the settings for kcat with the login of admin, and writes their CA. `target` has Kafka ports.
pub(crate) async fn for_kcat(target: Target, authority_file: PathBuf) -> Result<String> {
    let broker = BrokerArgs { bootstrap: None, profile: None, login: LoginArgs::default() };
    let format = Format::Librdkafka;
    let args = ExportArgs { format, as_user: None, as_password_file: None, authority_file, admin: None, broker };
    let settings = checked_settings(&args, target).await?;
    settings.librdkafka(write_ca(&args, &settings)?.as_deref())
}

/// Writes the CA if the format needs it in a file. Returns the absolute path of that file.
fn write_ca(args: &ExportArgs, settings: &ClientSettings) -> Result<Option<PathBuf>> {
    let Some(text) = settings.authority.as_ref().filter(|_| args.format == Format::Librdkafka) else { return Ok(None) };
    let path = std::path::absolute(&args.authority_file)?;
    let unwritten = || format!("cannot write {} (choose another file with --authority-file)", path.display());
    std::fs::write(&path, text).with_context(unwritten)?;
    Ok(Some(path))
}

async fn checked_settings(args: &ExportArgs, mut target: Target) -> Result<ClientSettings> {
    // Here --ca-file names the CA for the client, so it does not rule out the token on this host.
    if target.is_default() && target.login.summary().is_none() {
        target.login.token_file = local_token();
    }
    let login = target.login.clone();
    let (user, passwords) = credentials(args, &login)?;
    let (kafka, admin) = match addresses(args, &target).await {
        Err(error) if target.is_default() => {
            KAFKA_DEFAULT.clone_into(&mut target.address);
            addresses(args, &target).await.map_err(|_| error)?
        }
        found => found?,
    };
    let mut settings = ClientSettings {
        bootstrap: kafka.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
        admin,
        is_tls: login.security()?.tls.is_some(),
        mechanism: login.mechanism()?,
        ..ClientSettings::default()
    };
    let logins: Vec<Option<(String, Secret)>> = match &user {
        Some(user) => passwords.into_iter().map(|password| Some((user.clone(), password))).collect(),
        None => vec![None],
    };
    let mut failures = Vec::new();
    for (ca_certificates, is_exported) in ca_choices(&login, settings.is_tls)? {
        settings.authority = ca_certificates.as_deref().filter(|_| is_exported).map(pem::encode);
        let tls = ca_certificates.map(|ca_certificates| Tls::new(tls::client_config(ca_certificates, None)));
        for candidate in &logins {
            settings.login.clone_from(candidate);
            match check(&settings, tls.clone(), &target.address, &kafka[0].host).await {
                Ok(()) => return Ok(settings),
                Err(error) => failures.push(error),
            }
        }
    }
    // A refused login means that TLS has worked.
    if let Some(error) = failures.iter().find(|error| matches!(error, ClientError::Login { .. })) {
        bail!(
            "the exported credentials would fail: {error}; name a user and its password with --as and \
             --as-password-file"
        );
    }
    Err(match failures.swap_remove(0) {
        error @ ClientError::Tls { .. } => anyhow!(
            "the exported settings would fail: {error}; if the nodes have certificates of your own, name their \
             CA with --ca-file"
        ),
        error => anyhow!(error).context("the exported settings would fail"),
    })
}

/// Returns the user of the client, and the passwords that it may have.
fn credentials(args: &ExportArgs, login: &LoginArgs) -> Result<(Option<String>, Vec<Secret>)> {
    let keyring = login.keyring()?;
    let given = args.as_password_file.as_deref().map(Secret::read).transpose()?;
    let admin = (keyring.is_some() || given.is_some()).then(|| ADMIN_USER.to_owned());
    let Some(user) = args.as_user.clone().or(login.user.clone()).or(admin) else {
        ensure!(
            login.summary().is_none(),
            "only credentials with a password are exported; add --as and --as-password-file"
        );
        return Ok((None, Vec::new()));
    };
    let own = if login.user.as_ref() == Some(&user) { login.password()? } else { None };
    let passwords = match (given.or(own), keyring) {
        (Some(password), _) => vec![password],
        // The password of the newest token outlasts a rotation.
        (None, Some(keyring)) if user == ADMIN_USER => {
            keyring.tokens().iter().rev().map(Token::admin_password).collect()
        }
        _ => bail!("the cluster cannot tell the password of user {user}; name its file with --as-password-file"),
    };
    Ok((Some(user), passwords))
}

/// The CAs that a client trusts, or `None` without TLS, and whether they are part of the export.
type CaChoice = (Option<Vec<CertificateDer<'static>>>, bool);

/// Returns the CAs to try: the named ones, that of the token, and those of this host.
fn ca_choices(login: &LoginArgs, is_tls: bool) -> Result<Vec<CaChoice>> {
    if !is_tls {
        return Ok(vec![(None, false)]);
    }
    let exported = [login.ca_certificates()?, login.keyring()?.as_ref().map(ca::certificates)];
    let exported = exported.into_iter().flatten().map(|ca_certificates| (Some(ca_certificates), true));
    Ok(exported.chain([(Some(tls::system_cas()), false)]).collect())
}

/// Logs in as a client would. If this host cannot reach the advertised addresses, logs in at `reached` and expects a
/// certificate for `host`.
async fn check(settings: &ClientSettings, tls: Option<Tls>, reached: &str, host: &str) -> Result<(), ClientError> {
    let login = settings.login.clone();
    let login =
        login.map(|(user, password)| Login::password(user.as_str(), password).with_mechanism(settings.mechanism));
    let log_in = async |address: &str, tls| {
        let config = client_config(ClientSecurity::default().tls(tls).login(login.clone()));
        let config = config.name(ouzel_admin::PROBE_CLIENT_NAME.to_owned());
        let client = Client::connect(address.to_owned(), config.operation_timeout(REACH_WAIT));
        client.await.map(drop)
    };
    match tokio::time::timeout(REACH_WAIT, log_in(&settings.bootstrap, tls.clone())).await {
        Ok(Err(error)) if error.is_retriable() => {}
        Ok(outcome) => return outcome,
        Err(_) => {}
    }
    log_in(reached, tls.map(|tls| tls.with_server_name(host))).await?;
    print_note(&format!("warning: this host cannot reach {}; check --advertise of the nodes", settings.bootstrap));
    Ok(())
}

/// Returns the advertised Kafka addresses of the nodes, of which there is at least one, and the admin addresses.
async fn addresses(args: &ExportArgs, target: &Target) -> Result<(Vec<Address>, Option<String>)> {
    let admin = connect_to(target, None).await?.admin();
    let nodes = admin.metadata(Some(Vec::new())).await?.nodes;
    ensure!(!nodes.is_empty(), "the broker lists no node");
    // A Kafka listener has no ports for its shards.
    let is_kafka = nodes.iter().all(|node| node.shard_ports.is_empty());
    let listed = async {
        let port = Port::ADMIN.choose(args.admin.as_deref(), args.broker.profile.as_deref(), &LoginArgs::default())?;
        // The login must not go to a port that may belong to another cluster.
        ensure!(!port.is_default() || target.is_default(), "nothing names the admin port");
        let body = admin_port(&port.address, &target.login.security()?).get(CLUSTER_PATH).await?;
        let status: ClusterStatus = serde_json::from_slice(&body)?;
        ensure!(status.cluster_id == Some(admin.cluster_id().await?), "{} belongs to another cluster", port.address);
        of_status(&status, &nodes).context("a node has no Kafka listener")
    };
    if is_kafka {
        let admin = if args.format == Format::Cli { listed.await.ok().and_then(|(_, admin)| admin) } else { None };
        return Ok((nodes.iter().map(|node| Address::new(node.host.as_str(), node.port)).collect(), admin));
    }
    listed.await.map_err(|error| {
        anyhow!(
            "{} is a native port, and the Kafka ports are unknown: {error}; name a Kafka port with --bootstrap, or the \
             admin port with --admin",
            target.address
        )
    })
}

/// Returns the Kafka addresses of all nodes, and their admin addresses if clients can reach them.
fn of_status(status: &ClusterStatus, advertised: &[NodeInfo]) -> Option<(Vec<Address>, Option<String>)> {
    let own = status.own()?;
    let parsed = |address: &Option<String>| Address::parse(address.as_deref()?).ok();
    let host = advertised.iter().find(|node| own.node == node.node.0)?.host.as_str();
    let listener = own.listeners.iter().find(|listener| listener.protocol == "kafka")?;
    let mut kafka = vec![Address::new(listener.host.as_deref().unwrap_or(host), listener.port)];
    kafka.extend(status.nodes.iter().skip(1).filter_map(|node| parsed(&node.kafka)));
    let is_loopback = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_reachable = |admin: &Address| !is_loopback(&admin.host) || is_loopback(host);

    let admin = parsed(&own.addresses.admin).filter(is_reachable).map(|own| {
        let others = status.nodes.iter().skip(1).filter_map(|node| parsed(&node.admin)).filter(is_reachable);
        let all = [Address::new(host, own.port)].into_iter().chain(others);
        all.map(|address| address.to_string()).collect::<Vec<_>>().join(",")
    });
    Some((kafka, admin))
}
