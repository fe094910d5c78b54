//! `ouzel profile export`: finds the addresses, the CA and the login for a client. It prints them only after a
//! login with them has worked. Runs on the CLI's main thread.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use ouzel_admin_api::client::CLUSTER_PATH;
use ouzel_admin_api::{ClusterStatus, Protocol};
use ouzel_client::{Address, Client, ClientError, ClientSecurity, Login, Tls};
use ouzel_protocol::access::ADMIN_USER;
use ouzel_protocol::native::NodeInfo;
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::server::ca;
use ouzel_security::{Secret, Token, pem, tls};
use serde_json::json;

use super::formats::ClientSettings;
use crate::connect::{BrokerArgs, block_on, client_config, connect_admin, connect_to};
use crate::login::{LoginArgs, local_token};
use crate::output::{print_line, print_note, print_secret};
use crate::target::{ADMIN_PORT, LOCAL_KAFKA, SelectedCluster, Target, with_port};

/// Time after which an advertised address counts as unreachable from this host.
const REACH_WAIT: Duration = Duration::from_secs(5);

/// `ouzel profile export`.
#[derive(Debug, Args)]
#[command(after_help = "\
In a node's working directory, --for is the only flag that you need. For a secure cluster, the output contains a \
password.

Examples:
  ouzel profile export --for librdkafka > kcat.conf && kcat -F kcat.conf -L
  ouzel profile export --for java --as alice --as-password-file alice.pass > client.properties
  ouzel profile export --for cli -b a.lan:9092 --token-file token > prod.toml")]
pub(crate) struct ExportArgs {
    /// Client to print the configuration for
    #[arg(long = "for", value_enum, value_name = "CLIENT")]
    format: Format,
    /// User that the client logs in as [default: the current user, or admin if you use the token]
    #[arg(long = "as", value_name = "USER")]
    as_user: Option<String>,
    /// File containing that user's password [default for admin: the password derived from the token]
    #[arg(long, value_name = "FILE")]
    as_password_file: Option<PathBuf>,
    /// Where to write the CA for librdkafka, whose configuration refers to it by path
    #[arg(long, value_name = "FILE", default_value = "ouzel-ca.pem")]
    authority_file: PathBuf,
    /// Admin ports to use instead of the ones that the brokers advertise; --for cli saves them in the profile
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
        print_note("these settings do not use TLS, so they will fail once security is enforced; add --token-file");
    }
    if settings.login.is_some_and(|(user, _)| user == ADMIN_USER) {
        print_note(
            "these settings log in as the superuser admin; for an application, see `ouzel user create` and --as",
        );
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
    // Unlike a plain write, a rename does not follow a link that someone has left at this well-known name.
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(path.with_file_name(""))
        .with_context(unwritten)?;
    file.write_all(text.as_bytes()).with_context(unwritten)?;
    file.persist(&path).with_context(unwritten)?;
    Ok(Some(path))
}

async fn checked_settings(args: &ExportArgs, mut target: Target) -> Result<ClientSettings> {
    // Here --ca-file names the CA for the client, so it does not rule out the token on this host.
    if target.is_default() && target.login.summary().is_none() {
        target.login.token_file = local_token();
    }
    let login = target.login.clone();
    let (user, passwords) = credentials(args, &login)?;
    let admin = args.admin.as_deref().map(|list| with_port(list, ADMIN_PORT));
    target.admin = admin.clone().or(target.admin);
    let kafka = match kafka_addresses(&target).await {
        Err(error) if target.is_default() => {
            LOCAL_KAFKA.clone_into(&mut target.address);
            kafka_addresses(&target).await.map_err(|_| error)?
        }
        found => found?,
    };
    // The nodes have chosen these names, and a line break in one would add a setting to the client's configuration.
    let is_plain = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:%".contains(&byte));
    if let Some(Address { host, .. }) = kafka.iter().find(|address| !is_plain(&address.host)) {
        bail!("a node advertises `{host}`, which is not a host name");
    }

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
            "the exported credentials would fail: {error}; specify a user and its password with --as and \
             --as-password-file"
        );
    }
    Err(match failures.swap_remove(0) {
        error @ ClientError::Tls { .. } => anyhow!(
            "the exported settings would fail: {error}; if the nodes use your own certificates, pass their \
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
            "only password credentials can be exported; add --as and --as-password-file"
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
        _ => bail!("the password of user {user} cannot be read from the cluster; pass it with --as-password-file"),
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
    print_note(&format!("warning: this host cannot reach {}; check the nodes' --advertise", settings.bootstrap));
    Ok(())
}

/// Returns the advertised Kafka addresses of the nodes, of which there is at least one.
async fn kafka_addresses(target: &Target) -> Result<Vec<Address>> {
    let nodes = connect_to(target, None).await?.admin().metadata(Some(Vec::new())).await?.nodes;
    ensure!(!nodes.is_empty(), "the broker did not list any nodes");
    // A Kafka listener has no ports for its shards.
    if nodes.iter().all(|node| node.shard_ports.is_empty()) {
        return Ok(nodes.iter().map(|node| Address::new(node.host.as_str(), node.port)).collect());
    }

    let cluster = SelectedCluster {
        bootstrap: Some(target.address.clone()),
        admin: target.admin.clone(),
        source: target.source.clone(),
        login: target.login.clone(),
    };
    let listed = async {
        let body = connect_admin(&cluster).await?.get(CLUSTER_PATH).await?;
        of_status(&serde_json::from_slice(&body)?, &nodes).context("a node has no Kafka listener")
    };
    listed.await.map_err(|error| {
        anyhow!(
            "{} is a native port, and looking up the Kafka ports failed: {error}; pass a Kafka port to --bootstrap",
            target.address
        )
    })
}

/// Returns the Kafka addresses of all nodes.
fn of_status(status: &ClusterStatus, advertised: &[NodeInfo]) -> Option<Vec<Address>> {
    let own = status.own()?;
    let parsed = |address: &Option<String>| Address::parse(address.as_deref()?).ok();
    let host = advertised.iter().find(|node| own.node == node.node.0)?.host.as_str();
    let listener = own.listeners.iter().find(|listener| listener.protocol == Protocol::Kafka)?;
    let mut kafka = vec![Address::new(listener.host.as_deref().unwrap_or(host), listener.port)];
    kafka.extend(status.nodes.iter().skip(1).filter_map(|node| parsed(&node.kafka)));
    Some(kafka)
}
