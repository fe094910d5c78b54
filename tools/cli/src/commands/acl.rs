//! `ouzel acl`: adds, lists and deletes ACLs. This module turns flags into ACLs and filters; the broker decides what
//! they allow. Runs on the CLI's main thread.

use std::net::IpAddr;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use ouzel_admin::presets::{self, Preset};
use ouzel_client::Admin;
use ouzel_protocol::access::{
    ADMIN_USER, AclBinding, AclBindingFilter, CLUSTER_NAME, Operation, PatternFilter, PatternType, Permission,
    ResourceType, TOKEN_USER, USER_PREFIX, WILDCARD,
};
use ouzel_protocol::units::counted;
use serde_json::{Value, json};

use crate::confirm::ConfirmArgs;
use crate::connect::{BrokerArgs, block_on, connect};
use crate::login::parse_user;
use crate::output::{print_json, print_line, print_note, table};

/// The resources that one flag names.
type Resource = (ResourceType, PatternType, String);

/// `ouzel acl ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// List ACLs
    #[command(after_help = "Examples:\n  ouzel acl list\n  ouzel acl list --user alice\n  \
                            ouzel acl list --topic orders --json")]
    List {
        /// Only show this user's ACLs
        #[arg(long, value_name = "USER", value_parser = parse_user)]
        user: Option<String>,
        /// Only show ACLs that apply to this topic
        #[arg(long, value_name = "TOPIC", conflicts_with = "group")]
        topic: Option<String>,
        /// Only show ACLs that apply to this group
        #[arg(long, value_name = "GROUP")]
        group: Option<String>,
        /// Only show ACLs that apply to this transactional id
        #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "group"])]
        transactional_id: Option<String>,
    },
    /// Allow or deny operations for a user
    ///
    /// Use --preset to grant everything that a typical producer or consumer needs, or --operation to choose individual
    /// operations.
    #[command(after_help = "Examples:\n  ouzel acl add --user alice --preset producer --topic orders\n  \
                            ouzel acl add --user alice --preset producer --topic orders --transactional-id shop-1\n  \
                            ouzel acl add --user bob --preset consumer --topic-prefix shop. --group billing\n  \
                            ouzel acl add --user carol --preset reader --topic '*' --group '*'\n  \
                            ouzel acl add --user prometheus --operation describe --cluster\n  \
                            ouzel acl add --user '*' --operation write --topic payments --deny")]
    #[command(mut_arg("user", |user| user.required(true)))]
    #[command(group = ArgGroup::new("action").required(true).args(["preset", "operations"]))]
    Add(AclArgs),
    /// Delete the ACLs that match a filter
    ///
    /// Deletes the allow rules that match all of the given flags, or the matching deny rules if you add --deny. Fails
    /// if nothing matches.
    #[command(after_help = "Examples:\n  ouzel acl delete --user alice --preset producer --topic orders\n  \
                            ouzel acl delete --user bob\n  ouzel acl delete --topic payments --deny")]
    Delete {
        #[command(flatten)]
        args: AclArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// `ouzel acl add` and `ouzel acl delete`.
#[derive(Debug, Args)]
pub(crate) struct AclArgs {
    /// User that the ACLs apply to, with or without `User:`, or '*' for all users
    #[arg(long, value_name = "USER", value_parser = parse_user)]
    pub(crate) user: Option<String>,
    /// Permissions for a common role: producer, consumer, or reader (for browsing in the console)
    #[arg(long, value_name = "ROLE", value_parser = parse_preset, requires = "user")]
    #[arg(conflicts_with_all = ["operations", "cluster", "deny"])]
    pub(crate) preset: Option<Preset>,
    /// Operations: read, write, create, delete, alter, describe, describe-configs, alter-configs, idempotent-write, all
    #[arg(long = "operation", value_name = "OPERATION", value_parser = parse_operation)]
    #[arg(num_args = 1.., value_delimiter = ',')]
    pub(crate) operations: Vec<Operation>,
    /// Topic name, or '*' for all topics (can be repeated)
    #[arg(long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// All topics that start with this prefix (can be repeated)
    #[arg(long = "topic-prefix", value_name = "PREFIX")]
    pub(crate) topic_prefixes: Vec<String>,
    /// Group name, or '*' for all groups (can be repeated)
    #[arg(long = "group", value_name = "GROUP")]
    pub(crate) groups: Vec<String>,
    /// All groups that start with this prefix (can be repeated)
    #[arg(long = "group-prefix", value_name = "PREFIX")]
    pub(crate) group_prefixes: Vec<String>,
    /// Transactional id, or '*' for all ids (can be repeated)
    #[arg(long = "transactional-id", value_name = "ID")]
    pub(crate) transactional_ids: Vec<String>,
    /// All transactional ids that start with this prefix (can be repeated)
    #[arg(long = "transactional-id-prefix", value_name = "PREFIX")]
    pub(crate) transactional_id_prefixes: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    pub(crate) cluster: bool,
    /// Only apply to clients that connect from this IP address
    #[arg(long, value_name = "IP")]
    pub(crate) host: Option<IpAddr>,
    /// Use deny rules, which take precedence over allow rules
    #[arg(long)]
    pub(crate) deny: bool,
}

pub(crate) fn run(command: &AclCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    // Flags that no broker could accept are refused before the connection is made.
    block_on(async {
        match command {
            AclCommand::List { user, topic, group, transactional_id } => {
                let flags = [
                    (ResourceType::Topic, topic),
                    (ResourceType::Group, group),
                    (ResourceType::TransactionalId, transactional_id),
                ];
                let (resource_type, name) =
                    flags.into_iter().find_map(|(kind, name)| Some((kind, name.clone()?))).unzip();
                let principal = user.as_deref().map(principal);
                let pattern = PatternFilter::Match;
                let filter = AclBindingFilter { resource_type, pattern, name, principal, ..Default::default() };
                print(None, connect(broker).await?.admin().acls(&filter).await?, json)
            }
            AclCommand::Add(args) => {
                let acls = bindings(args)?;
                connect(broker).await?.admin().create_acls(&acls).await?;
                warn_of_no_effect(args);
                print(Some("added"), acls, json)
            }
            AclCommand::Delete { args, confirm } => {
                let filters = filters(args)?;
                let admin = connect(broker).await?.admin();
                confirm.prompt(&admin, broker, json).await?.confirm("Delete all ACLs that match these flags?")?;
                delete(&admin, args, &filters, json).await
            }
        }
    })
}

/// Warns of ACLs that are valid, but hardly do what their author means.
fn warn_of_no_effect(args: &AclArgs) {
    if let Some(user @ (ADMIN_USER | TOKEN_USER)) = args.user.as_deref() {
        print_note(&format!("warning: {user} is a superuser, so ACLs have no effect on it"));
    }
    for (_, pattern_type, name) in resources(args) {
        let stands_for_all = pattern_type == PatternType::Literal && name == WILDCARD;
        if name.contains(WILDCARD) && !stands_for_all {
            print_note(&format!(
                "warning: the * in '{name}' is not a wildcard; to match a prefix, use --topic-prefix or \
                 --group-prefix without the *"
            ));
        }
    }
}

async fn delete(admin: &Admin, args: &AclArgs, filters: &[AclBindingFilter], json: bool) -> Result<()> {
    let deleted = admin.delete_acls(filters).await?;
    let denies = AclBindingFilter { permission: Some(Permission::Deny), ..AclBindingFilter::default() };
    // The ACLs are deleted, so a failure here only loses the hint.
    let denies = if args.deny { Vec::new() } else { admin.acls(&denies).await.unwrap_or_default() };
    let is_selected = |acl: &AclBinding| {
        filters.iter().any(|filter| AclBindingFilter { permission: None, ..filter.clone() }.matches(acl))
    };
    if denies.iter().any(is_selected) {
        print_note("warning: matching deny rules were kept; add --deny to delete them");
    }
    ensure!(!deleted.is_empty(), "no ACL matches, so nothing was deleted; see `ouzel acl list`");
    print(Some("deleted"), deleted, json)
}

/// Returns the ACLs that the flags name in full.
pub(super) fn bindings(args: &AclArgs) -> Result<Vec<AclBinding>> {
    let principal = principal(args.user.as_deref().unwrap_or(WILDCARD));
    let resources = resources(args);
    let mut acls = match args.preset {
        Some(preset) => of_preset(preset, &principal, &resources)?,
        None => of_operations(&args.operations, &principal, &resources)?,
    };
    for acl in &mut acls {
        acl.host = host(args).unwrap_or_else(|| WILDCARD.to_owned());
        acl.permission = permission(args);
    }
    acls.sort();
    acls.dedup();
    Ok(acls)
}

fn of_preset(preset: Preset, principal: &str, resources: &[Resource]) -> Result<Vec<AclBinding>> {
    let patterns = |wanted| -> Vec<presets::Pattern> {
        let of_kind = resources.iter().filter(|(kind, ..)| *kind == wanted);
        of_kind.map(|(_, pattern_type, name)| (*pattern_type, name.clone())).collect()
    };
    let [topics, groups, ids] = [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId].map(patterns);
    let (is_producer, is_consumer) = (matches!(preset, Preset::Producer), matches!(preset, Preset::Consumer));
    ensure!(!topics.is_empty() || !(is_producer || is_consumer), "this preset needs --topic or --topic-prefix");
    ensure!(!groups.is_empty() || !is_consumer, "a consumer needs --group or --group-prefix; use '*' for all groups");
    ensure!(
        groups.is_empty() || !is_producer,
        "the producer preset does not take a group; remove it, or use --preset consumer"
    );
    ensure!(ids.is_empty() || !is_consumer, "--transactional-id needs --preset producer or reader");
    let mut acls = presets::preset(preset, principal, &topics, &groups);
    for (pattern_type, id) in ids {
        let allow = |operation| AclBinding {
            pattern_type,
            ..AclBinding::allow(principal, operation, ResourceType::TransactionalId, &id)
        };
        acls.extend(is_producer.then(|| allow(Operation::Write)));
        acls.push(allow(Operation::Describe));
    }
    Ok(acls)
}

/// Returns an ACL for each operation on each resource for which it has a meaning.
fn of_operations(operations: &[Operation], principal: &str, resources: &[Resource]) -> Result<Vec<AclBinding>> {
    ensure!(
        !resources.is_empty(),
        "specify a resource with --topic, --topic-prefix, --group, --group-prefix, --transactional-id or --cluster"
    );
    let mut acls = Vec::new();
    for (kind, pattern_type, name) in resources {
        let known = kind.operations();
        let fitting = operations.iter().filter(|operation| **operation == Operation::All || known.contains(operation));
        let count_before = acls.len();
        acls.extend(fitting.map(|operation| AclBinding {
            pattern_type: *pattern_type,
            ..AclBinding::allow(principal, *operation, *kind, name)
        }));
        let known = known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        ensure!(acls.len() > count_before, "no --operation applies to a {kind}; choose from {known}");
    }
    for operation in operations {
        let is_used = acls.iter().any(|acl| acl.operation == *operation);
        ensure!(is_used, "--operation {operation} does not apply to these resources; remove it");
    }
    Ok(acls)
}

/// Returns the filters for `ouzel acl delete`. A missing flag selects all.
fn filters(args: &AclArgs) -> Result<Vec<AclBindingFilter>> {
    let base = AclBindingFilter {
        principal: args.user.as_deref().map(principal),
        host: host(args),
        permission: Some(permission(args)),
        ..AclBindingFilter::default()
    };
    if args.preset.is_some() {
        let of_any_host = |acl: AclBinding| AclBindingFilter { host: host(args), ..acl.into() };
        return Ok(bindings(args)?.into_iter().map(of_any_host).collect());
    }
    let of_resource = |(kind, pattern_type, name): Resource| AclBindingFilter {
        resource_type: Some(kind),
        pattern: if pattern_type == PatternType::Literal { PatternFilter::Literal } else { PatternFilter::Prefixed },
        name: Some(name),
        ..base.clone()
    };
    let mut filters: Vec<_> = resources(args).into_iter().map(of_resource).collect();
    if filters.is_empty() {
        ensure!(
            args.user.is_some() || args.host.is_some() || !args.operations.is_empty(),
            "without a filter this would delete all ACLs; add --user, --topic or another flag"
        );
        filters.push(base);
    }
    if args.operations.is_empty() {
        return Ok(filters);
    }
    let with = |operation| filters.iter().map(move |filter| AclBindingFilter { operation, ..filter.clone() });
    Ok(args.operations.iter().copied().map(Some).flat_map(with).collect())
}

fn resources(args: &AclArgs) -> Vec<Resource> {
    let cluster = Vec::from_iter(args.cluster.then(|| CLUSTER_NAME.to_owned()));
    let flags = [
        (ResourceType::Topic, PatternType::Literal, &args.topics),
        (ResourceType::Topic, PatternType::Prefixed, &args.topic_prefixes),
        (ResourceType::Group, PatternType::Literal, &args.groups),
        (ResourceType::Group, PatternType::Prefixed, &args.group_prefixes),
        (ResourceType::TransactionalId, PatternType::Literal, &args.transactional_ids),
        (ResourceType::TransactionalId, PatternType::Prefixed, &args.transactional_id_prefixes),
        (ResourceType::Cluster, PatternType::Literal, &cluster),
    ];
    let named =
        flags.into_iter().map(|(kind, pattern, names)| names.iter().map(move |name| (kind, pattern, name.clone())));
    named.flatten().collect()
}

fn principal(user: &str) -> String {
    format!("{USER_PREFIX}{user}")
}

fn host(args: &AclArgs) -> Option<String> {
    args.host.map(|address| address.to_canonical().to_string())
}

fn permission(args: &AclArgs) -> Permission {
    if args.deny { Permission::Deny } else { Permission::Allow }
}

/// Prints ACLs, after a line with the change if there is one.
fn print(change: Option<&str>, mut acls: Vec<AclBinding>, json: bool) -> Result<()> {
    acls.sort_by(|one, other| (&one.principal, one).cmp(&(&other.principal, other)));
    let cells = |acl: &AclBinding| {
        let AclBinding { principal, permission, operation, resource_type, pattern_type, name, host } = acl;
        let cells: [&dyn ToString; 7] = [principal, permission, operation, resource_type, pattern_type, name, host];
        cells.map(ToString::to_string)
    };
    if json {
        let keys = ["principal", "permission", "operation", "resource_type", "pattern_type", "name", "host"];
        let objects = acls.iter().map(|acl| keys.into_iter().zip(cells(acl)).collect::<Value>());
        return print_json(&json!({ "acls": objects.collect::<Value>() }));
    }
    let head = change.map(|change| format!("{change} {}\n", counted(acls.len(), "ACL"))).unwrap_or_default();
    let header = ["principal", "permission", "operation", "resource", "pattern", "name", "host"];
    print_line(&(head + &table(&header, &[], acls.iter().map(|acl| cells(acl).into()))))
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
