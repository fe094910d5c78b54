//! A real broker for the tests of a program. This module runs the `ouzel` program as a child process.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::setters::setters;

/// The variable that names the program.
const PROGRAM_VARIABLE: &str = "OUZEL_BIN";
/// Longest wait for the broker's ready line.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Settings that let many brokers run at once.
const SMALL: [(&str, &str); 3] = [("shards", "1"), ("journal.bytes.max", "32MiB"), ("memory.bytes.max", "64MiB")];

/// A real broker with free ports and an empty data directory. Needs the feature `test-broker`.
///
/// Dropping it ends the broker and deletes its data. The broker also ends if the test's process is killed.
///
/// ```no_run
/// # use ouzel_client::{NewTopic, TestBroker};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let broker = TestBroker::start().await?;
/// let client = broker.client().await?;
/// client.admin().create_topic(NewTopic::named("orders")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestBroker {
    process: Process,
    native: String,
    kafka: String,
    admin: String,
    schema_registry_url: String,
}

/// Settings for a [`TestBroker`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TestBrokerConfig {
    /// The path of the `ouzel` binary. Defaults to the `OUZEL_BIN` environment variable, or else `ouzel` on the `PATH`.
    pub program: PathBuf,
    /// The broker settings, with the keys that `ouzel config --explain` lists. By default, the broker has one shard and
    /// 64 MiB of memory.
    pub settings: Vec<(String, String)>,
}

#[derive(Debug)]
struct Process {
    child: Child,
    directory: TempDir,
}

impl Drop for Process {
    fn drop(&mut self) {
        // The data are deleted next, so a clean stop would only cost time. Both calls fail only for a child that is
        // gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Default for TestBrokerConfig {
    fn default() -> Self {
        let program = std::env::var_os(PROGRAM_VARIABLE).unwrap_or_else(|| "ouzel".into()).into();
        TestBrokerConfig { program, settings: Vec::new() }
    }
}

setters!(TestBrokerConfig { program: impl Into<PathBuf>, });

impl TestBrokerConfig {
    /// Adds a broker setting.
    #[must_use]
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    fn command(&self, directory: &Path) -> io::Result<Command> {
        let mut command = Command::new(&self.program);
        // The variables of the test's own program must not configure the broker.
        for (name, _) in std::env::vars_os() {
            if ["OUZEL_", "KAFKA_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.args(["serve", "--stop-with-stdin", "--log-level", "warn", "--data-dir"]).arg(directory.join("data"));
        for listener in ["--native", "--kafka", "--admin", "--http"] {
            command.args([listener, "127.0.0.1:0"]);
        }
        for (key, value) in SMALL {
            if !self.settings.iter().any(|(given, _)| given == key) {
                command.arg(format!("--set={key}={value}"));
            }
        }
        command.args(self.settings.iter().map(|(key, value)| format!("--set={key}={value}")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(directory.join("log"))?);
        Ok(command)
    }
}

impl TestBroker {
    /// Starts a broker, and waits until it accepts clients. The `ouzel` binary must be on the `PATH`, unless the
    /// `OUZEL_BIN` environment variable points to it.
    ///
    /// # Errors
    /// Fails if the binary cannot be run, or if the broker does not start, in which case the error includes its log.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future kills the broker and deletes its data.
    pub async fn start() -> io::Result<TestBroker> {
        TestBroker::start_with(TestBrokerConfig::default()).await
    }

    /// Starts a broker like [`start`](Self::start), with custom settings.
    ///
    /// # Errors
    /// Same as [`start`](Self::start).
    ///
    /// # Cancel safety
    /// Cancel-safe, like [`start`](Self::start).
    pub async fn start_with(config: TestBrokerConfig) -> io::Result<TestBroker> {
        let directory = TempDir::with_prefix("ouzel-test-")?;
        let mut child = config.command(directory.path())?.spawn().map_err(|error| {
            let program = config.program.display();
            let remedy = format!("put `ouzel` on the PATH, or set {PROGRAM_VARIABLE} to its path");
            io::Error::new(error.kind(), format!("cannot run {program}: {error}; {remedy}"))
        })?;
        let mut stdout = child.stdout.take().map(BufReader::new).ok_or(io::ErrorKind::BrokenPipe)?;
        let mut process = Process { child, directory };
        // The thread ends with the process, at the latest.
        let reading = tokio::task::spawn_blocking(move || {
            let mut ready = String::new();
            stdout.read_line(&mut ready).map(|_| (ready, stdout.into_inner()))
        });
        let Ok(read) = tokio::time::timeout(START_TIMEOUT, reading).await else {
            return Err(process.failure(&format!("is not ready after {START_TIMEOUT:?}")));
        };
        let (ready, stdout) = read??;
        // An open pipe lets the broker print further lines.
        process.child.stdout = Some(stdout);
        let address = |prefix| ready.split_whitespace().find_map(|word| word.strip_prefix(prefix)).map(str::to_owned);
        match ["native=", "kafka=", "admin=", "http="].map(address) {
            [Some(native), Some(kafka), Some(admin), Some(http)] => {
                Ok(TestBroker { process, native, kafka, admin, schema_registry_url: format!("http://{http}") })
            }
            _ => Err(process.failure("did not start")),
        }
    }

    /// Connects a client with the default settings.
    ///
    /// # Errors
    /// Same as [`Client::connect`].
    ///
    /// # Cancel safety
    /// Cancel-safe, like [`Client::connect`].
    pub async fn client(&self) -> Result<Client, ClientError> {
        Client::connect(self.address(), ClientConfig::default()).await
    }

    /// Returns the address for [`Client::connect`], as `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.native
    }

    /// Returns the address for Kafka clients, as `HOST:PORT`.
    #[must_use]
    pub fn kafka_address(&self) -> &str {
        &self.kafka
    }

    /// Returns the address of the web console and the metrics, as `HOST:PORT`.
    #[must_use]
    pub fn admin_address(&self) -> &str {
        &self.admin
    }

    /// Returns the URL of the broker's schema registry, as `http://HOST:PORT`.
    #[must_use]
    pub fn schema_registry_url(&self) -> &str {
        &self.schema_registry_url
    }

    /// Returns the warnings and errors that the broker has logged.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }
}

impl Process {
    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    fn failure(&self, problem: &str) -> io::Error {
        io::Error::other(format!("the test broker {problem}; its log: {}", self.log().trim_end()))
    }
}
