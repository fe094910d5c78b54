//! `ouzel user`: creates, lists, deletes and purges users, and changes their passwords. The broker gets only salted
//! keys, never a password. Runs on the CLI's main thread.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use ouzel_client::{Admin, Secret, UserDescription};
use ouzel_protocol::access::{ADMIN_USER, AclBindingFilter, ScramMechanism, TOKEN_USER};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::PurgeRequest;
use ouzel_protocol::native::limits::TEXT_BYTES_MAX;
use serde_json::{Value, json};

use crate::confirm::ConfirmArgs;
use crate::connect::{BrokerArgs, block_on, connect};
use crate::login::parse_user;
use crate::output::{print_json, print_line, print_note, print_secret, table};

/// `ouzel user ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List the users that have a password
    #[command(after_help = "Example:\n  ouzel user list --json")]
    List,
    /// Create a user and print a generated password
    ///
    /// The password is only shown once. Use `ouzel acl add` to give the new user permissions.
    #[command(after_help = "Examples:\n  ouzel user create alice > alice.pass\n  \
                            ouzel user create bob --new-password-file bob.pass")]
    Create(PasswordArgs),
    /// Change a user's password and close their connections
    ///
    /// Generates and prints a new password, unless you pass --new-password-file.
    #[command(after_help = "Examples:\n  ouzel user password alice > alice.pass\n  \
                            ouzel user password admin --new-password-file admin.pass")]
    Password(PasswordArgs),
    /// Delete a user and close their connections
    ///
    /// The user's ACLs and quotas are kept.
    #[command(after_help = "Example:\n  ouzel user delete alice")]
    Delete {
        /// User name
        #[arg(value_name = "NAME", value_parser = parse_user)]
        name: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Delete a user's idle groups and transactional ids
    ///
    /// This is a dry run unless you add --execute. It also works for users that have been deleted.
    #[command(after_help = "Examples:\n  ouzel user purge alice\n  ouzel user purge Address:10.0.0.7 --execute")]
    Purge {
        /// User name, or a holder from the output of `ouzel cluster usage`
        #[arg(value_name = "NAME", value_parser = parse_holder)]
        holder: Holder,
        /// Delete the groups, their committed offsets and the ids, instead of only listing them
        #[arg(long)]
        execute: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// `ouzel user create` and `ouzel user password`.
#[derive(Debug, Args)]
pub(crate) struct PasswordArgs {
    /// User name
    #[arg(value_name = "NAME", value_parser = parse_user)]
    pub(crate) name: String,
    /// Read the password from this file instead of generating one; use /dev/stdin for a pipe
    #[arg(long, value_name = "FILE")]
    pub(crate) new_password_file: Option<PathBuf>,
}

pub(crate) fn run(command: UserCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    block_on(async {
        let admin = connect(broker).await?.admin();
        match command {
            UserCommand::List => list(&admin, json).await,
            UserCommand::Create(args) => set_password(&admin, &args, true, json).await,
            UserCommand::Password(args) => set_password(&admin, &args, false, json).await,
            UserCommand::Delete { name, confirm } => {
                confirm.prompt(&admin, broker, json).await?.confirm(&format!("Delete user {name}?"))?;
                delete(&admin, &name, json).await
            }
            UserCommand::Purge { holder, execute, confirm } => {
                if execute {
                    let question = format!("Delete the idle groups and transactional ids of {holder}?");
                    confirm.prompt(&admin, broker, json).await?.confirm(&question)?;
                }
                purge(&admin, &holder, execute, json).await
            }
        }
    })
}

async fn list(admin: &Admin, json: bool) -> Result<()> {
    // The name, the mechanisms, and the source of the password.
    let mut users: Vec<(String, Vec<String>, &str)> = Vec::new();
    for user in stored_users(admin).await? {
        users.push((user.name, user.mechanisms.iter().map(|(mechanism, _)| mechanism.to_string()).collect(), "stored"));
    }
    if users.iter().all(|(name, ..)| name != ADMIN_USER) {
        let both = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|mechanism| mechanism.to_string());
        users.push((ADMIN_USER.to_owned(), both.into(), "from the token"));
    }
    users.sort();
    if json {
        let users = users.iter().map(|(name, mechanisms, source)| {
            json!({ "user": name, "mechanisms": mechanisms, "built_in": name == ADMIN_USER, "password_source": source })
        });
        return print_json(&json!({ "users": users.collect::<Value>() }));
    }
    let rows = users.into_iter().map(|(name, mechanisms, source)| {
        let role = if name == ADMIN_USER { "built-in superuser" } else { "-" };
        vec![name, mechanisms.join(","), source.to_owned(), role.to_owned()]
    });
    print_line(&table(&["user", "mechanisms", "password", "role"], &[], rows))
}

async fn set_password(admin: &Admin, args: &PasswordArgs, is_new: bool, json: bool) -> Result<()> {
    let name = &args.name;
    let given = args.new_password_file.as_deref().map(Secret::read).transpose()?;
    let exists = is_stored(admin, name).await? || name == ADMIN_USER;
    ensure!(!is_new || !exists, "user {name} already exists; change its password with `ouzel user password {name}`");
    ensure!(is_new || exists, "user {name} does not exist; create it with `ouzel user create {name}`");
    let password = given.clone().unwrap_or_else(Secret::generate);
    admin.set_password(name, &password).await?;
    let generated = given.is_none().then(|| password.expose());
    let done = if is_new {
        format!("created user {name}; give it permissions with `ouzel acl add --user {name}`")
    } else {
        format!("changed the password for user {name} and closed its connections")
    };
    let object = json!({ "user": name, "created": is_new, "password": generated });
    match generated {
        None if json => print_json(&object),
        None => print_line(&done),
        Some(_) if json => print_secret(&object.to_string()),
        Some(password) => {
            print_secret(password)?;
            print_note(&done);
            print_note("the password was written to stdout and cannot be shown again");
            Ok(())
        }
    }
}

async fn delete(admin: &Admin, name: &str, json: bool) -> Result<()> {
    if !is_stored(admin, name).await? {
        ensure!(name != ADMIN_USER, "user {name} is built in; change its password with `ouzel user password {name}`");
        anyhow::bail!("user {name} does not exist; see `ouzel user list`");
    }
    admin.delete_user(name).await?;
    match name {
        _ if json => print_json(&json!({ "user": name, "deleted": true })),
        ADMIN_USER => print_line(&format!(
            "deleted the stored password for {name}; the password derived from the token is valid again"
        )),
        _ => print_line(&format!(
            "deleted user {name}; its ACLs, groups, quotas and topics were kept; remove the ACLs with `ouzel acl \
             delete --user {name}` and the groups with `ouzel user purge {name}`"
        )),
    }
}

async fn purge(admin: &Admin, holder: &Holder, execute: bool, json: bool) -> Result<()> {
    let found = admin.purge(&PurgeRequest { holder: holder.as_str().to_owned(), deletes: execute }).await?;
    let kinds = [("groups", found.groups), ("transactional ids", found.transactional_ids)];
    if json {
        let [groups, ids] = kinds
            .map(|(_, held)| json!({ "idle": held.idle_count, "in_use": held.busy_count, "examples": held.names }));
        let holder = holder.to_string();
        return print_json(
            &json!({ "holder": holder, "executed": execute, "groups": groups, "transactional_ids": ids }),
        );
    }

    let done = match kinds.iter().all(|(_, held)| held.idle_count == 0) {
        true => {
            format!("{holder} has no idle groups or transactional ids; `ouzel cluster usage` shows who has the most")
        }
        false if execute => {
            format!(
                "deleted the idle groups and transactional ids of {holder}; run this again later for any that are \
                 still in use"
            )
        }
        false => "nothing was deleted; add --execute to delete the idle ones, with their offsets".to_owned(),
    };
    let rows = kinds.into_iter().map(|(kind, held)| {
        vec![kind.to_owned(), held.idle_count.to_string(), held.busy_count.to_string(), held.names.join(" ")]
    });
    print_line(&format!("{}\n\n{done}", table(&["kind", "idle", "in use", "examples"], &[1, 2], rows)))
}

/// Returns whether the cluster stores a password of this user. Refuses the user of the token, which never has one.
async fn is_stored(admin: &Admin, name: &str) -> Result<bool> {
    ensure!(
        name != TOKEN_USER,
        "user {name} belongs to the cluster token; change its password with `ouzel token rotate`"
    );
    Ok(stored_users(admin).await?.iter().any(|user| user.name == name))
}

/// Returns the users that have a stored password, or fails if security is off.
async fn stored_users(admin: &Admin) -> Result<Vec<UserDescription>> {
    let users = admin.users().await?;
    // A broker without security returns an empty list, as Kafka does. Only a request for ACLs reveals the reason.
    if users.is_empty() {
        admin.acls(&AclBindingFilter::default()).await?;
    }
    Ok(users)
}

fn parse_holder(text: &str) -> Result<Holder, &'static str> {
    match text {
        _ if text.len() > TEXT_BYTES_MAX => Err("expected a shorter name"),
        _ if text == Holder::UNKNOWN.to_string() => Ok(Holder::UNKNOWN),
        _ if text.starts_with("Address:") => Ok(Holder::named(text)),
        _ => parse_user(text).map(|name| Holder::user(&name)),
    }
}
