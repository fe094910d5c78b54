//! `kafka-topics`: lists, creates, describes and deletes topics.

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use ouzel_protocol::ClusterId;
use ouzel_protocol::kafka::{
    ApiKey, Array, CreatableConfig, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, KafkaError,
    MetadataRequest, MetadataResponse, MetadataTopic, config_source, resource_type,
};
use ouzel_toolkit::flags::parse_pair;
use ouzel_toolkit::kafka::{Connection, REQUEST_TIMEOUT_MS, RunError};

use super::bootstrap::{Bootstrap, BootstrapArgs};
use crate::commands::topic::{check_delete, without_brackets};
use crate::output::print_line;
use crate::printable::printable;
use crate::selection::parse_pattern;

/// `kafka-topics`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true), allow_negative_numbers = true)]
pub(crate) struct TopicsArgs {
    /// List topics
    #[arg(long, group = "action")]
    list: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Show each topic's partitions and settings
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// Name of the new topic, or a regular expression for existing ones
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of the new topic [default: the broker's]
    #[arg(long, value_name = "N")]
    partitions: Option<i32>,
    /// Replication factor of the new topic [default: the broker's]
    #[arg(long, value_name = "R")]
    replication_factor: Option<i16>,
    /// Setting of the new topic, may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    config: Vec<(String, String)>,
    /// Succeed if the new topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Succeed if no topic matches
    #[arg(long)]
    if_exists: bool,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal: bool,
    /// Describe only under-replicated partitions
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader
    #[arg(long)]
    unavailable_partitions: bool,
    #[command(flatten)]
    bootstrap: BootstrapArgs,
}

/// Runs the action. An error also goes to stdout, where scripts look for that of Kafka's tool.
pub(super) async fn run(args: &TopicsArgs) -> Result<()> {
    let bootstrap = Bootstrap::new(&args.bootstrap)?;
    let outcome = match &args.topic {
        Some(name) if args.create => bootstrap.retry(async |connection| create(connection, name, args).await).await,
        _ => act_on_existing(&bootstrap, args).await,
    };
    // A closed stdout must not hide the failure.
    let report = |error: &anyhow::Error| {
        drop(print_line(&printable(&format!("Error while executing topic command : {error}"))));
    };
    outcome.inspect_err(report)?.iter().try_for_each(|line| print_line(line))
}

/// Creates a topic, and returns the lines to print.
async fn create(connection: &mut Connection, name: &str, args: &TopicsArgs) -> Result<Vec<String>, RunError> {
    let configs =
        args.config.iter().map(|(name, value)| CreatableConfig { name, value: Some(without_brackets(value)) });
    let topic = CreatableTopic {
        name,
        num_partitions: args.partitions.unwrap_or(-1),
        replication_factor: args.replication_factor.unwrap_or(-1),
        configs: configs.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: [topic].into(), timeout_ms: REQUEST_TIMEOUT_MS, validate_only: false };
    let response = connection.call(&request).await?;

    let results: CreateTopicsResponse<'_> = response.decode()?;
    let result = results.topics.iter().next().ok_or_else(|| response.bad("the topic is missing"))?;
    if args.if_not_exists && result.error_code == KafkaError::TOPIC_ALREADY_EXISTS {
        return Ok(Vec::new());
    }
    RunError::check(ApiKey::CreateTopics, result.error_code, result.error_message)?;
    Ok(vec![format!("Created topic {name}.")])
}

/// Lists, describes or deletes the matching topics, and returns the lines to print.
async fn act_on_existing(bootstrap: &Bootstrap, args: &TopicsArgs) -> Result<Vec<String>> {
    let wanted = args.topic.as_deref().unwrap_or(".*");
    let pattern = parse_pattern(&wanted.trim_matches(['"', '\'']).replace(',', "|").replace(' ', ""))?;
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response = bootstrap.retry(async |connection| connection.call(&request).await).await?;
    let metadata: MetadataResponse<'_> = response.decode()?;

    let topics = metadata.topics.iter().filter(|topic| !(args.exclude_internal && topic.is_internal));
    let mut topics: Vec<_> = topics.filter_map(|topic| Some((topic.name?, topic))).collect();
    topics.retain(|(name, topic)| *name == wanted || (pattern.fits(name) && !(args.delete && topic.is_internal)));
    topics.sort_by_key(|(name, _)| *name);
    if args.list {
        return Ok(vec![topics.iter().map(|(name, _)| printable(name)).collect::<Vec<_>>().join("\n")]);
    }
    let may_be_empty = args.if_exists || args.topic.is_none();
    ensure!(may_be_empty || !topics.is_empty(), "Topic '{wanted}' does not exist as expected");

    let mut lines = Vec::new();
    for (name, topic) in &topics {
        if args.delete {
            check_delete(name, false)?;
            bootstrap.retry(async |connection| delete(connection, name).await).await?;
        } else {
            lines.extend(describe(bootstrap, name, topic, args).await?);
        }
    }
    Ok(lines)
}

async fn delete(connection: &mut Connection, name: &str) -> Result<(), RunError> {
    let request =
        DeleteTopicsRequest { topic_names: [name].into(), timeout_ms: REQUEST_TIMEOUT_MS, ..Default::default() };
    let response = connection.call(&request).await?;
    let results: DeleteTopicsResponse<'_> = response.decode()?;
    // An earlier attempt may have deleted the topic.
    let mut existing = results.responses.iter().filter(|one| one.error_code != KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
    existing.try_for_each(|result| RunError::check(ApiKey::DeleteTopics, result.error_code, result.error_message))
}

async fn describe(
    bootstrap: &Bootstrap,
    name: &str,
    topic: &MetadataTopic<'_>,
    args: &TopicsArgs,
) -> Result<Vec<String>> {
    let shown = printable(name);
    let mut lines = Vec::new();
    let mut partitions: Vec<_> = topic.partitions.iter().collect();
    if args.under_replicated_partitions || args.unavailable_partitions {
        partitions.retain(|partition| {
            (args.under_replicated_partitions && partition.isr_nodes.len() < partition.replica_nodes.len())
                || (args.unavailable_partitions && partition.leader_id < 0)
        });
    } else {
        lines.push(format!(
            "Topic: {shown}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
            // Kafka writes the ids of topics like those of clusters.
            ClusterId(topic.topic_id.0),
            partitions.len(),
            partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
            bootstrap.retry(async |connection| changed_configs(connection, name).await).await?,
        ));
    }

    let listed = |nodes: &Array<'_, i32>| nodes.iter().map(|node| node.to_string()).collect::<Vec<_>>().join(",");
    lines.extend(partitions.iter().map(|partition| {
        format!(
            "\tTopic: {shown}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}\tElr: \tLastKnownElr: ",
            partition.partition_index,
            if partition.leader_id < 0 { "none".to_owned() } else { partition.leader_id.to_string() },
            listed(&partition.replica_nodes),
            listed(&partition.isr_nodes),
        )
    }));
    Ok(lines)
}

/// Returns the settings of a topic that are not defaults, separated by commas.
async fn changed_configs(connection: &mut Connection, name: &str) -> Result<String, RunError> {
    let resource =
        DescribeConfigsResource { resource_type: resource_type::TOPIC, resource_name: name, configuration_keys: None };
    let request = DescribeConfigsRequest { resources: [resource].into(), ..Default::default() };
    let response = connection.call(&request).await?;

    let results: DescribeConfigsResponse<'_> = response.decode()?;
    let result = results.results.iter().next().ok_or_else(|| response.bad("the topic is missing"))?;
    RunError::check(ApiKey::DescribeConfigs, result.error_code, result.error_message)?;
    let changed = result.configs.iter().filter(|config| config.config_source != config_source::DEFAULT);
    let pairs: Vec<_> = changed.map(|config| format!("{}={}", config.name, config.value.unwrap_or("null"))).collect();
    Ok(printable(&pairs.join(",")))
}
