//! The brokers that a tool names, and the wait for them. Requests use Kafka's protocol, so that a health check tests
//! the port as a Kafka client sees it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ouzel_client::{Address, ClientSecurity};
use ouzel_protocol::kafka::{ApiKey, KafkaError, MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ouzel_toolkit::flags::parse_pair;
use ouzel_toolkit::kafka::{Connection, Response, RunError};
use tokio::time::{sleep, timeout};

use super::properties::Properties;
use crate::connect::BrokerArgs;
use crate::output::print_note;

/// Pause between two attempts.
pub(super) const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Kafka's default for `default.api.timeout.ms` and `max.block.ms`.
const TIMEOUT_DEFAULT_MS: u64 = 60_000;

/// The options that all tools have.
#[derive(Args)]
pub(crate) struct BootstrapArgs {
    /// Brokers to connect to, separated by commas
    #[arg(short, long, aliases = ["broker-list", "bootstrap_broker_list"], value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Kafka client properties file
    #[arg(short, long, aliases = ["producer.config", "consumer.config"], value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Kafka client property, may be repeated
    #[arg(long, aliases = ["producer-property", "consumer-property"])]
    #[arg(value_name = "KEY=VALUE", value_parser = parse_pair)]
    command_property: Vec<(String, String)>,
    /// Kafka's tools ignore words that belong to no option, such as `|| exit 1` in a health check without a shell.
    #[arg(hide = true)]
    ignored: Vec<String>,
}

/// The addresses of the brokers, with the settings of the client.
pub(super) struct Bootstrap {
    pub(super) broker: BrokerArgs,
    pub(super) properties: Properties,
    pub(super) security: ClientSecurity,
    addresses: Vec<Address>,
}

impl Bootstrap {
    pub(super) fn new(args: &BootstrapArgs) -> Result<Bootstrap> {
        if !args.ignored.is_empty() {
            print_note(&format!("warning: ignoring extra arguments: {}", args.ignored.join(" ")));
        }
        let properties = Properties::read(args.command_config.as_deref(), &args.command_property)?;
        let list = args.bootstrap_server.as_deref().or(properties.get("bootstrap.servers"));
        let list = list.context("no broker specified; add --bootstrap-server HOST:PORT")?;
        let list = list.trim_end_matches(',').split(',').map(host_and_port).collect::<Vec<_>>().join(",");

        let broker = BrokerArgs { bootstrap: Some(list), profile: None, login: properties.login()? };
        let target = broker.target()?;
        let addresses = target.address.split(',').map(Address::parse).collect::<Result<_, _>>()?;
        Ok(Bootstrap { broker, properties, security: target.login.security()?, addresses })
    }

    /// Returns the time limit in a property.
    pub(super) fn time_limit(&self, key: &str) -> Result<Duration> {
        let ms = self.properties.get(key).map_or(Ok(TIMEOUT_DEFAULT_MS), str::parse);
        Ok(Duration::from_millis(ms.with_context(|| format!("{key} must be a number of milliseconds"))?))
    }

    /// Repeats an operation while its errors are retriable, as Kafka's admin client does.
    pub(super) async fn retry<T>(&self, operation: impl AsyncFn(&mut Connection) -> Result<T, RunError>) -> Result<T> {
        self.retry_for(self.time_limit("default.api.timeout.ms")?, operation).await
    }

    /// Repeats an operation while its errors are retriable. After the time limit, fails with the last error.
    pub(super) async fn retry_for<T>(
        &self,
        limit: Duration,
        operation: impl AsyncFn(&mut Connection) -> Result<T, RunError>,
    ) -> Result<T> {
        let mut last = anyhow!("no broker responded; check --bootstrap-server");
        let attempts = async {
            loop {
                match self.try_each(&operation).await {
                    Err(error) if error.is_retriable() => last = explain(error),
                    outcome => return outcome.map_err(explain),
                }
                sleep(RETRY_EVERY).await;
            }
        };
        let outcome = timeout(limit, attempts).await;
        outcome.unwrap_or_else(|_| Err(last.context(format!("timed out after {limit:?}"))))
    }

    /// Runs an operation at one address after another, while its errors are retriable.
    pub(super) async fn try_each<T>(
        &self,
        operation: &impl AsyncFn(&mut Connection) -> Result<T, RunError>,
    ) -> Result<T, RunError> {
        let mut last = None;
        for address in &self.addresses {
            let attempt = async { operation(&mut self.connect(address).await?).await };
            match attempt.await {
                Err(error) if error.is_retriable() => last = Some(error),
                outcome => return outcome,
            }
        }
        Err(last.expect("the list has at least one address"))
    }

    /// Connects to one broker and logs in.
    pub(super) async fn connect(&self, address: &Address) -> Result<Connection, RunError> {
        Connection::open_as("ouzel-kafka-tool", address, &self.security).await
    }
}

/// Requests the metadata without topics.
pub(super) async fn request_brokers(connection: &mut Connection) -> Result<Response, RunError> {
    connection.call(&MetadataRequest::default()).await
}

/// Fails if a topic does not exist. With `may_create`, a broker with `auto.create.topics.enable` creates it.
pub(super) async fn request_topic(connection: &mut Connection, name: &str, may_create: bool) -> Result<(), RunError> {
    let topics = Some([MetadataRequestTopic { name: Some(name), ..Default::default() }].into());
    let request = MetadataRequest { topics, allow_auto_topic_creation: may_create, ..Default::default() };
    let response = connection.call(&request).await?;
    let metadata: MetadataResponse<'_> = response.decode()?;
    let code = metadata.topics.iter().next().map_or(KafkaError::UNKNOWN_TOPIC_OR_PARTITION, |topic| topic.error_code);
    RunError::check(ApiKey::Metadata, code, Some(&format!("topic {name}: {}", code.message())))
}

/// Words an error with the options of Kafka's tools.
pub(super) fn explain(error: RunError) -> anyhow::Error {
    let remedy = "check --bootstrap-server, and security.protocol and the credentials in --command-config";
    match error {
        RunError::Refused { code, message, .. } if message.is_empty() => anyhow!("{}", code.message()),
        RunError::Refused { message, .. } => anyhow!(message),
        RunError::Opening(error) => anyhow!("{error}; {remedy}"),
        RunError::Silent { address, seconds } => anyhow!("{address} has not responded for {seconds} s"),
        error => anyhow!("{error}; {remedy}"),
    }
}

/// Accepts `PLAINTEXT://host:9092` and `:9092`, as Kafka's clients do.
fn host_and_port(text: &str) -> String {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest).trim();
    if text.rfind(':') == Some(0) { format!("localhost{text}") } else { text.to_owned() }
}
