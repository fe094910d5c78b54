//! The tools that check a cluster: `kafka-broker-api-versions`, `kafka-cluster` and `cub`.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use ouzel_client::Address;
use ouzel_client::wire::OpenKafkaStream;
use ouzel_protocol::kafka::{ApiKey, ApiVersion, KafkaError, MetadataBroker, MetadataResponse};
use ouzel_toolkit::kafka::{Connection, RunError};

use super::bootstrap::{Bootstrap, BootstrapArgs, explain, request_brokers};
use crate::connect::client_config;
use crate::output::print_line;
use crate::printable::printable;

/// `kafka-cluster ...`.
#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// Print the cluster id
    #[command(mut_args(with_config_alias))]
    ClusterId(BootstrapArgs),
}

/// `cub ...`.
#[derive(Subcommand)]
pub(crate) enum CubCommand {
    /// Wait until enough brokers have joined the cluster
    #[command(mut_args(with_config_alias))]
    KafkaReady(ReadyArgs),
}

/// `cub kafka-ready`.
#[derive(Args)]
pub(crate) struct ReadyArgs {
    /// Minimum number of brokers
    brokers: usize,
    /// Timeout in seconds
    seconds: u64,
    #[command(flatten)]
    bootstrap: BootstrapArgs,
}

/// Prints each broker with its versions. Like Kafka's tool, it does not wait, and needs only one broker to succeed.
pub(super) async fn print_api_versions(args: &BootstrapArgs) -> Result<()> {
    let bootstrap = Bootstrap::new(args)?;
    let response = bootstrap.try_each(&request_brokers).await.map_err(explain)?;
    let metadata: MetadataResponse<'_> = response.decode()?;

    let config = client_config(bootstrap.security);
    for MetadataBroker { node_id, host, port, rack } in &metadata.brokers {
        let versions = match OpenKafkaStream::connect(&Address::new(host, port.try_into()?), &config).await {
            Ok(open) => format!("(\n{}\n)", open.versions.iter().map(version_line).collect::<Vec<_>>().join(",\n")),
            Err(error) => printable(&format!("ERROR: {error}")),
        };
        let (host, rack) = (printable(host), printable(rack.unwrap_or("null")));
        print_line(&format!("{host}:{port} (id: {node_id} rack: {rack} isFenced: false) -> {versions}"))?;
    }
    Ok(())
}

pub(super) async fn print_id(args: &BootstrapArgs) -> Result<()> {
    let response = Bootstrap::new(args)?.retry(request_brokers).await?;
    let metadata: MetadataResponse<'_> = response.decode()?;
    let id = metadata.cluster_id.context("the node has not joined its cluster yet; see `ouzel health`")?;
    print_line(&format!("Cluster ID: {}", printable(id)))
}

pub(super) async fn wait_for_brokers(args: &ReadyArgs) -> Result<()> {
    let count = async |connection: &mut Connection| {
        let found = request_brokers(connection).await?.decode::<MetadataResponse<'_>>()?.brokers.len();
        if found >= args.brokers {
            return Ok(());
        }
        let message = format!("expected {} brokers, but found {found}; see `ouzel cluster status`", args.brokers);
        // Any retriable code continues the wait.
        Err(RunError::Refused { api: ApiKey::Metadata, code: KafkaError::LEADER_NOT_AVAILABLE, message })
    };
    Bootstrap::new(&args.bootstrap)?.retry_for(Duration::from_secs(args.seconds), count).await
}

fn with_config_alias(option: clap::Arg) -> clap::Arg {
    if option.get_id() == "command_config" { option.visible_alias("config") } else { option }
}

fn version_line(version: &ApiVersion) -> String {
    let ApiVersion { api_key, min_version: min, max_version: max } = version;
    let name = ApiKey::from_wire(*api_key).map_or("UNKNOWN", |key| key.api().name);
    let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
    format!("\t{name}({api_key}): {range} [usable: {max}]")
}
