//! The Job that brings a running cluster in line with the declared settings, topics and users. It never deletes a
//! topic.
//!
//! Every step is idempotent, so after a failure that may pass, such as a node that is restarting, it simply starts
//! over. Helm's timeout limits how long anyone waits for it, and the next upgrade or an uninstall ends it by revoking
//! its service account, so it cannot apply outdated values later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use ouzel_admin::durations::with_unit;
use ouzel_admin::retention_check::Scope;
use ouzel_admin_api::ClusterStatus;
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};
use ouzel_client::{Admin, Client, ClientError, ClientSecurity, ErrorCode, NewTopic, TopicChange};

use super::declarations::{Declarations, Topic};
use super::secrets::Secrets;
use super::state::State;
use super::users::UserProvisioner;
use crate::config::Setting;
use crate::confirm::warn_of_losses;
use crate::connect::{client_config, parse};
use crate::login::LoginArgs;
use crate::output::{print_line, print_note};
use crate::target::{ADMIN_PORT, KAFKA_PORT, with_port};

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The number of pods that bootstrap a cluster together.
const FOUNDER_COUNT_MAX: usize = 3;

/// The error of a cluster that is still forming.
#[derive(Debug, thiserror::Error)]
#[error("only {0} of the first nodes have joined the cluster")]
struct TooFewNodes(usize);

pub(super) async fn run(declared: &Declarations) -> Result<()> {
    let secrets = Secrets::of_pod()?;
    let mut last_problem = String::new();
    loop {
        match provision(declared, &secrets).await {
            Err(error) if is_transient(&error) => {
                let problem = format!("{error:#}");
                if problem != last_problem {
                    print_note(&format!("waiting: {problem}"));
                }
                last_problem = problem;
            }
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    error.is::<TooFewNodes>()
        || error.is::<reqwest::Error>()
        || error.downcast_ref().is_some_and(|error| !matches!(error, &HttpError::Denied { .. }))
        || error.downcast_ref().is_some_and(ClientError::is_retriable)
}

async fn provision(declared: &Declarations, secrets: &Secrets) -> Result<()> {
    let state_secret = format!("{}-state", declared.release.name);
    let mut state = State::load(secrets, &state_secret).await?;
    let login = LoginArgs::of_environment();
    let admin = connect(declared, login.security()?).await?;

    // Users come first, so that a rejected topic cannot keep a removed user's access open.
    if let Some(keyring) = &login.keyring()? {
        state.update_ca(keyring);
        state.claim_users(declared, &admin.cluster_id().await?);
        state.save(secrets, &state_secret).await?;
        UserProvisioner { declared, state: &state, admin: &admin, secrets, keyring }.run().await?;
        state.settle_users(declared);
    }

    state.claim_settings(declared);
    state.save(secrets, &state_secret).await?;
    apply_settings(&admin, &declared.settings, &state.settings).await.context("settings")?;
    for (name, topic) in &declared.topics {
        apply_topic(&admin, name, topic, &state).await.with_context(|| format!("topics.{name}"))?;
    }

    state.settle_settings(declared);
    state.save(secrets, &state_secret).await?;
    print_line("applied the values")
}

/// Connects once the first nodes have joined, because a topic needs them for its replicas.
async fn connect(declared: &Declarations, security: ClientSecurity) -> Result<Admin> {
    let service = &declared.release.service;
    let body = Http::new(&with_port(service, ADMIN_PORT)).with_security(&security).get(CLUSTER_PATH).await?;
    let node_count = parse::<ClusterStatus>(&body)?.nodes.len();
    if node_count < declared.release.replicas.min(FOUNDER_COUNT_MAX) {
        return Err(TooFewNodes(node_count).into());
    }
    Ok(Client::connect(with_port(service, KAFKA_PORT), client_config(security)).await?.admin())
}

/// Applies the `declared` settings, and resets the other `managed` ones.
async fn apply_settings(admin: &Admin, declared: &BTreeMap<String, String>, managed: &BTreeSet<String>) -> Result<()> {
    // A single node lists fewer settings here, because it reads the others from its own configuration.
    let before = admin.cluster_settings().await?;
    let mut changes = Vec::new();
    for key in before.iter().map(|setting| &setting.key).filter(|key| managed.contains(*key)) {
        // Deleting the setting would only bring back the value with which the cluster was installed.
        let default = Setting::find(key).map(|setting| setting.default.to_string());
        let value = declared.get(key).cloned().or(default);
        changes.push((key.clone(), value.filter(|value| value != "auto")));
    }
    if changes.is_empty() {
        return Ok(());
    }

    warn_of_losses(admin, Scope::Cluster, &changes, false).await?;
    admin.alter_cluster(&changes).await?;
    for setting in admin.cluster_settings().await? {
        if let Some(old) = before.iter().find(|old| old.key == setting.key && old.value != setting.value) {
            let key = &setting.key;
            print_line(&format!(
                "changed {key} from {} to {}",
                with_unit(key, &old.value),
                with_unit(key, &setting.value)
            ))?;
        }
    }
    Ok(())
}

async fn apply_topic(admin: &Admin, name: &str, topic: &Topic, state: &State) -> Result<()> {
    let mut new = NewTopic::named(name);
    if let Some(partitions) = topic.partitions {
        new = new.partitions(partitions);
    }
    if let Some(factor) = topic.replication_factor {
        new = new.replication_factor(factor);
    }
    for (key, value) in &topic.config {
        new = new.config(key, value);
    }

    match admin.create_topic(new).await {
        Ok(_) => print_line(&format!("created topic {name}")),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            alter_topic(admin, name, topic, state).await
        }
        Err(error) => Err(error.into()),
    }
}

async fn alter_topic(admin: &Admin, name: &str, topic: &Topic, state: &State) -> Result<()> {
    let count = admin.partition_count(name).await?;
    match topic.partitions {
        Some(wanted) if wanted > count => {
            admin.alter_topic(name, TopicChange::default().partitions(Some(wanted))).await?;
            print_line(&format!("topic {name} now has {wanted} partitions"))?;
        }
        // This is not an error, because it would make a rollback impossible.
        Some(wanted) if wanted < count => {
            print_note(&format!("warning: topic {name} keeps its {count} partitions, because they cannot be removed"));
        }
        _ => {}
    }

    let configs =
        Vec::from_iter(state.topic_settings[name].iter().map(|key| (key.clone(), topic.config.get(key).cloned())));
    if !configs.is_empty() {
        warn_of_losses(admin, Scope::Topic(name), &configs, false).await?;
        let before = admin.describe_topic(name).await?.configs;
        admin.alter_topic(name, TopicChange::default().configs(configs)).await?;
        for (key, value, _) in admin.describe_topic(name).await?.configs {
            if let Some((_, old, _)) = before.iter().find(|(old_key, old, _)| *old_key == key && *old != value) {
                let old = with_unit(&key, old);
                let value = with_unit(&key, &value);
                print_line(&format!("changed {key} of topic {name} from {old} to {value}"))?;
            }
        }
    }

    // Setting the factor also discards a manual assignment, so it is not repeated.
    if let Some(factor) = topic.replication_factor
        && state.replication_factors.get(name) != Some(&factor)
    {
        admin.set_replication_factor(name, factor).await?;
    }
    Ok(())
}
