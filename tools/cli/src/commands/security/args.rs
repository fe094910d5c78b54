//! The command lines of `ouzel token`, `user`, `acl`, `quota` and `security`. This module only parses.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Arg, ArgGroup, Args, Subcommand};
use ouzel_admin::presets::Preset;
use ouzel_protocol::access::{Operation, USER_PREFIX};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::limits::TEXT_BYTES_MAX;

use crate::commands::cluster::args::AdminArgs;
use crate::units::parse_bytes;

/// `ouzel token ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Print a new cluster token; all nodes of a cluster get the same one
    #[command(after_help = "Example:\n  ouzel token create > token && chmod 600 token")]
    Create,
    /// Add a new token to a token file, or drop the old one; the cluster keeps running
    #[command(after_help = "Examples:\n  \
                            ouzel token rotate token             the file then has both tokens\n  \
                            ouzel token rotate token --finish    the file then has only the new one")]
    Rotate {
        /// The token file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Drop the old token, after all nodes have both; its CA stays until `ouzel security replace-ca`
        #[arg(long)]
        finish: bool,
    },
    /// Print the certificate authority that clients must trust, in PEM; it is no secret
    #[command(
        after_help = "This CA can sign for any name, so keep it out of browsers and of a system's trust store.\n\n\
                            Example:\n  ouzel token authority token > ca.pem"
    )]
    Authority {
        /// The token file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// `ouzel user ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List the users that have a password
    #[command(after_help = "Example:\n  ouzel user list --json")]
    List,
    /// Create a user, without any permission, and print its generated password
    #[command(after_help = "Examples:\n  ouzel user create alice > alice.pass\n  \
                            ouzel user create bob --new-password-file bob.pass")]
    Create(PasswordArgs),
    /// Replace the password of a user, print the generated one, and close the user's connections
    #[command(after_help = "Examples:\n  ouzel user password alice > alice.pass\n  \
                            ouzel user password admin --new-password-file admin.pass")]
    Password(PasswordArgs),
    /// Delete a user, and close its connections; its ACLs and quotas stay
    #[command(after_help = "Example:\n  ouzel user delete alice")]
    Delete {
        /// Name of the user
        #[arg(value_name = "NAME", value_parser = parse_user)]
        name: String,
    },
    /// Show or delete the idle groups and transactional ids that a user holds, also a deleted user
    #[command(after_help = "Examples:\n  ouzel user purge alice\n  ouzel user purge Address:10.0.0.7 --execute")]
    Purge {
        /// Name of the user, or a holder as `ouzel cluster usage` shows it
        #[arg(value_name = "NAME", value_parser = parse_holder)]
        holder: Holder,
        /// Delete them, with their committed offsets
        #[arg(long)]
        execute: bool,
    },
}

/// `ouzel user create` and `ouzel user password`.
#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// Name of the user
    #[arg(value_name = "NAME", value_parser = parse_user)]
    pub(crate) name: String,
    /// File with the new password; /dev/stdin reads it from a pipe [default: a generated password]
    #[arg(long, value_name = "FILE")]
    pub(crate) new_password_file: Option<PathBuf>,
}

/// `ouzel acl ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// List the ACLs
    #[command(after_help = "Examples:\n  ouzel acl list\n  ouzel acl list --user alice\n  \
                            ouzel acl list --topic orders --json")]
    List {
        /// Only the ACLs of this user
        #[arg(long, value_name = "USER", value_parser = parse_user)]
        user: Option<String>,
        /// Only the ACLs that apply to this topic
        #[arg(long, value_name = "TOPIC", conflicts_with = "group")]
        topic: Option<String>,
        /// Only the ACLs that apply to this group
        #[arg(long, value_name = "GROUP")]
        group: Option<String>,
        /// Only the ACLs that apply to this transactional id
        #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "group"])]
        transactional_id: Option<String>,
    },
    /// Allow or deny operations to a user
    #[command(after_help = "Examples:\n  ouzel acl add --user alice --preset producer --topic orders\n  \
                            ouzel acl add --user alice --preset producer --topic orders --transactional-id shop-1\n  \
                            ouzel acl add --user bob --preset consumer --topic-prefix shop. --group billing\n  \
                            ouzel acl add --user carol --preset reader --topic '*' --group '*'\n  \
                            ouzel acl add --user prometheus --operation describe --cluster\n  \
                            ouzel acl add --user '*' --operation write --topic payments --deny")]
    #[command(mut_arg("user", |user| user.required(true)))]
    #[command(group = ArgGroup::new("action").required(true).args(["preset", "operations"]))]
    Add(AclArgs),
    /// Delete the ACLs that match all given flags: those that allow, or with --deny those that deny
    #[command(after_help = "Examples:\n  ouzel acl delete --user alice --preset producer --topic orders\n  \
                            ouzel acl delete --user bob\n  ouzel acl delete --topic payments --deny")]
    Delete(AclArgs),
}

/// `ouzel acl add` and `ouzel acl delete`.
#[derive(Debug, Args)]
pub(crate) struct AclArgs {
    /// User of the ACLs, with or without `User:`; '*' stands for all users
    #[arg(long, value_name = "USER", value_parser = parse_user)]
    pub(crate) user: Option<String>,
    /// The operations of a role: producer, consumer, or reader (of the console)
    #[arg(long, value_name = "ROLE", value_parser = parse_preset, requires = "user")]
    #[arg(conflicts_with_all = ["operations", "cluster", "deny"])]
    pub(crate) preset: Option<Preset>,
    /// Operations: read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write, all
    #[arg(long = "operation", value_name = "OPERATION", value_parser = parse_operation)]
    #[arg(num_args = 1.., value_delimiter = ',')]
    pub(crate) operations: Vec<Operation>,
    /// A topic, may be repeated; '*' stands for all topics
    #[arg(long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// All topics whose names begin with this, may be repeated
    #[arg(long = "topic-prefix", value_name = "PREFIX")]
    pub(crate) topic_prefixes: Vec<String>,
    /// A group, may be repeated; '*' stands for all groups
    #[arg(long = "group", value_name = "GROUP")]
    pub(crate) groups: Vec<String>,
    /// All groups whose names begin with this, may be repeated
    #[arg(long = "group-prefix", value_name = "PREFIX")]
    pub(crate) group_prefixes: Vec<String>,
    /// A transactional id, may be repeated; '*' stands for all ids
    #[arg(long = "transactional-id", value_name = "ID")]
    pub(crate) transactional_ids: Vec<String>,
    /// All transactional ids that begin with this, may be repeated
    #[arg(long = "transactional-id-prefix", value_name = "PREFIX")]
    pub(crate) transactional_id_prefixes: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    pub(crate) cluster: bool,
    /// Only for clients at this IP address
    #[arg(long, value_name = "IP")]
    pub(crate) host: Option<IpAddr>,
    /// ACLs that deny; they win over all that allow
    #[arg(long)]
    pub(crate) deny: bool,
}

/// `ouzel quota ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas
    #[command(after_help = "Example:\n  ouzel quota list --json")]
    List,
    /// Limit the bytes per second that some clients produce or consume at each node
    #[command(after_help = "Examples:\n  ouzel quota set --user alice --produce 10MiB --consume 50MiB\n  \
                            ouzel quota set --each-client-id --produce 1MiB")]
    #[command(group = ArgGroup::new("rate").required(true).multiple(true))]
    Set {
        #[command(flatten)]
        clients: QuotaClients,
        /// Produced bytes per second, like 10MiB
        #[arg(long, group = "rate", value_name = "RATE", value_parser = parse_rate)]
        produce: Option<u64>,
        /// Consumed bytes per second, like 10MiB
        #[arg(long, group = "rate", value_name = "RATE", value_parser = parse_rate)]
        consume: Option<u64>,
    },
    /// Delete both limits of some clients, or one of them
    #[command(after_help = "Examples:\n  ouzel quota delete --user alice\n  \
                            ouzel quota delete --each-client-id --produce")]
    Delete {
        #[command(flatten)]
        clients: QuotaClients,
        /// Only the limit for producing
        #[arg(long)]
        produce: bool,
        /// Only the limit for consuming
        #[arg(long)]
        consume: bool,
    },
}

/// The clients of a quota.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct QuotaClients {
    /// The connections of this user
    #[arg(long, value_name = "USER", value_parser = parse_user, conflicts_with = "each_user")]
    pub(crate) user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long)]
    pub(crate) each_user: bool,
    /// The connections with this client id
    #[arg(long, value_name = "ID", conflicts_with = "each_client_id")]
    pub(crate) client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long)]
    pub(crate) each_client_id: bool,
}

/// `ouzel security ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum SecurityCommand {
    /// Show the mode of each node, the clients that would fail under enforcement, and the next step
    #[command(after_help = "Examples:\n  ouzel security status\n  \
                            ouzel security status --admin a.lan:9191 --token-file token --json")]
    Status(AdminArgs),
    /// Require TLS, logins and ACLs on all nodes, for good
    #[command(after_help = "Examples:\n  ouzel security enforce --token-file token\n  ouzel security enforce --force")]
    Enforce {
        /// Enforce even though some clients will fail
        #[arg(long)]
        force: bool,
        /// Trust the passwords that were set before all nodes had the token, when a stranger could set them too
        #[arg(long)]
        keep_passwords: bool,
        #[command(flatten)]
        port: AdminArgs,
    },
    /// After a rotation, test which clients trust the new CA, and drop the old one from the token file if all do
    #[command(after_help = "The test makes all clients connect again. One that lacks the new CA sees a failed \
                            handshake.\n\nExamples:\n  ouzel security replace-ca token --dry-run\n  \
                            ouzel security replace-ca token")]
    ReplaceCa(ReplaceCaArgs),
}

/// `ouzel security replace-ca`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceCaArgs {
    /// The token file; also the login, unless another one is given
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Duration of the test, in which each client must connect
    // A node looks at its idle connections every 5 s.
    #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(6..))]
    pub(crate) wait: u32,
    /// Only test, and leave the file as it is
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Drop the old CA without a test; clients that lack the new one fail at once
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) port: AdminArgs,
}

/// Leaves the login only the flag `--login-user`, for commands in which `--user` names their subject.
pub(crate) fn long_login_user(flag: Arg) -> Arg {
    flag.long("login-user").alias(None::<&'static str>).help("Log in as this user [env: OUZEL_USER]")
}

fn parse_user(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix(USER_PREFIX).unwrap_or(text) {
        "" => Err("expected the name of a user"),
        name => Ok(name.to_owned()),
    }
}

fn parse_holder(text: &str) -> Result<Holder, &'static str> {
    match text {
        _ if text.len() > TEXT_BYTES_MAX => Err("expected a shorter name"),
        _ if text == Holder::UNKNOWN.to_string() => Ok(Holder::UNKNOWN),
        _ if text.starts_with("Address:") => Ok(Holder::named(text)),
        _ => parse_user(text).map(|name| Holder::user(&name)),
    }
}

fn parse_preset(text: &str) -> Result<Preset, &'static str> {
    text.parse().map_err(|_| "expected producer, consumer or reader")
}

/// Parses an operation in our spelling or in Kafka's: `describe-configs`, `DescribeConfigs`, `DESCRIBE_CONFIGS`.
fn parse_operation(text: &str) -> Result<Operation, &'static str> {
    let letters = |name: &str| name.replace(['-', '_'], "").to_ascii_lowercase();
    let mut all = (0..i8::MAX).filter_map(Operation::from_repr);
    all.find(|operation| letters(&operation.to_string()) == letters(text)).ok_or(
        "expected read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write \
         or all",
    )
}

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let rate = parse_bytes(text.strip_suffix("/s").unwrap_or(text)).ok();
    rate.filter(|rate| *rate > 0).ok_or("expected bytes per second above 0, like 10MiB")
}
