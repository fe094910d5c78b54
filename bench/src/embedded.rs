//! The broker that `--embedded` starts: `ouzel serve` as a child process, on free ports and in its own directory. This
//! module owns the child and its directory, and kills and reaps the child when it is dropped. The broker is not linked
//! in, so its CPU time, its memory and its crashes are real. Runs on the caller's thread. Starting blocks it.

use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ouzel_toolkit::host::default_parent;
use tempfile::TempDir;

use crate::process;

/// Time limit for a broker to become ready, which includes the recovery of a full journal.
const READY_WAIT_MAX: Duration = Duration::from_secs(120);
/// Time between two checks whether a stopping broker has ended.
const STOP_POLL: Duration = Duration::from_millis(10);
/// Name of the broker's log file in the run's directory.
const LOG_FILE: &str = "serve.log";

/// Returns the path of the running binary, so that its broker has the same version.
pub(crate) fn own_binary() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the ouzel binary to start the broker")
}

/// Returns the arguments that pass these settings to `ouzel serve`.
pub(crate) fn set_flags(settings: &[(String, String)]) -> Vec<OsString> {
    settings.iter().flat_map(|(key, value)| ["--set".into(), format!("{key}={value}").into()]).collect()
}

/// Settings with which the broker is started.
#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    /// The `ouzel` binary.
    pub binary: PathBuf,
    /// Number of shards. `None` lets the broker choose.
    pub shards: Option<u16>,
    /// Parent of the run's own directory. `None` uses the temporary directory, or the current one if that is in memory.
    pub parent: Option<PathBuf>,
    /// Cores on which the broker is kept. If there are none, the kernel chooses.
    pub cores: Vec<usize>,
    /// The broker's data directory. `None` uses the run's own directory.
    pub data_dir: Option<PathBuf>,
    /// The broker's token. With `None`, the broker inherits `OUZEL_TOKEN_FILE`, or is open.
    pub token_file: Option<PathBuf>,
    /// Additional arguments for `serve`.
    pub arguments: Vec<OsString>,
    /// Additional environment variables.
    pub environment: Vec<(OsString, OsString)>,
}

impl EmbeddedOptions {
    /// Creates options with defaults for everything but the binary.
    pub fn new(binary: impl Into<PathBuf>) -> EmbeddedOptions {
        EmbeddedOptions {
            binary: binary.into(),
            shards: None,
            parent: None,
            cores: Vec::new(),
            data_dir: None,
            token_file: None,
            arguments: Vec::new(),
            environment: Vec::new(),
        }
    }
}

/// The addresses of a broker's ready line. `None` if it printed `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReadyLine {
    kafka: Option<String>,
    native: Option<String>,
    admin: Option<String>,
}

impl ReadyLine {
    /// Parses a line such as `ouzel ready kafka=- native=127.0.0.1:9192 admin=- shards=2`. Returns `None` for any other
    /// line.
    fn parse(line: &str) -> Option<ReadyLine> {
        let words = line.trim_end().strip_prefix("ouzel ready ")?;
        let address = |name: &str| {
            let value = words.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?;
            (value != "-").then(|| value.to_string())
        };
        Some(ReadyLine { kafka: address("kafka"), native: address("native"), admin: address("admin") })
    }
}

/// A broker of this process. Dropping it kills and reaps the broker and removes its directory.
#[derive(Debug)]
pub struct Embedded {
    options: EmbeddedOptions,
    directory: TempDir,
    running: Option<BrokerProcess>,
}

#[derive(Debug)]
struct BrokerProcess {
    child: Child,
    /// Kept open. The broker ends when this pipe closes, so it does not outlive a generator that was killed.
    stdin: Option<ChildStdin>,
    ready: ReadyLine,
}

impl Embedded {
    /// Starts a broker in a new directory and waits until it is ready. Blocks the thread. An error contains the last
    /// lines of the broker's log.
    pub fn start(options: EmbeddedOptions) -> Result<Embedded> {
        let parent = options.parent.clone().unwrap_or_else(default_parent);
        let directory = tempfile::Builder::new()
            .prefix("ouzel-bench-")
            .tempdir_in(&parent)
            .with_context(|| format!("cannot create a directory for the embedded broker in {}", parent.display()))?;
        let mut embedded = Embedded { options, directory, running: None };
        embedded.start_process()?;
        Ok(embedded)
    }

    /// Returns the broker's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.options.data_dir.clone().unwrap_or_else(|| self.directory.path().join("data"))
    }

    /// Returns the address of the native listener, for a client's bootstrap.
    pub fn bootstrap(&self) -> &str {
        self.running().ready.native.as_deref().expect("a broker without a native listener is never kept")
    }

    /// Returns the address of the Kafka listener.
    pub fn kafka(&self) -> Option<&str> {
        self.running().ready.kafka.as_deref()
    }

    /// Returns the address of the admin listener.
    pub fn admin(&self) -> Option<&str> {
        self.running().ready.admin.as_deref()
    }

    /// Returns the process id of the broker.
    pub fn pid(&self) -> u32 {
        self.running().child.id()
    }

    /// Kills the broker like `kill -9`, and reaps it. Its data remains. [`Embedded::restart`] starts it again.
    pub fn kill(&mut self) {
        if let Some(mut running) = self.running.take() {
            end(&mut running.child);
        }
    }

    /// Starts the broker again on the same data, with another number of shards if `shards` is given. The ports may
    /// change.
    pub fn restart(&mut self, shards: Option<u16>) -> Result<()> {
        self.kill();
        self.options.shards = shards.or(self.options.shards);
        self.start_process()
    }

    /// Stops the broker in an orderly way, waits for its end and reaps it. Its data remains, as after
    /// [`Embedded::kill`]. Fails if the broker ends with another code than 0, or has to be killed after the time limit
    /// of a start.
    pub fn stop(&mut self) -> Result<()> {
        let Some(mut running) = self.running.take() else { return Ok(()) };
        drop(running.stdin.take());
        let deadline = Instant::now() + READY_WAIT_MAX;
        let status = loop {
            if let Some(status) = running.child.try_wait()? {
                break status;
            }
            if Instant::now() >= deadline {
                end(&mut running.child);
                bail!(
                    "the broker did not stop within {} s; its log ends with: {}",
                    READY_WAIT_MAX.as_secs(),
                    self.log_tail()
                );
            }
            std::thread::sleep(STOP_POLL);
        };
        if !status.success() {
            bail!("the broker exited with {status} during shutdown; its log ends with: {}", self.log_tail());
        }
        Ok(())
    }

    /// Starts the broker on its data and kills it after the time `after`, even if it is not ready. Calls `before_kill`
    /// right before the kill. Fails if the broker ends by itself before that.
    pub fn start_and_kill(
        &mut self,
        shards: Option<u16>,
        after: Duration,
        before_kill: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.kill();
        self.options.shards = shards.or(self.options.shards);
        let mut child = self.spawn()?;
        std::thread::sleep(after);
        let ended = child.try_wait()?;
        let done = before_kill();
        end(&mut child);
        match ended {
            Some(status) => {
                bail!("the broker exited with {status} during startup; its log ends with: {}", self.log_tail())
            }
            None => done,
        }
    }

    /// Returns the exit status of a broker that ended by itself. Returns `None` while it runs, and after it was killed
    /// or stopped.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.running.as_mut().and_then(|running| running.child.try_wait().ok().flatten())
    }

    /// Keeps the directory with the data and the log after this value is dropped. Returns its path.
    pub fn keep(&mut self) -> PathBuf {
        self.directory.disable_cleanup(true);
        self.directory.path().to_path_buf()
    }

    /// Returns everything that the broker has written to stderr since its first start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join(LOG_FILE)).unwrap_or_default()
    }

    /// Returns the last lines of the broker's log, for an error message.
    pub fn log_tail(&self) -> String {
        const LINES: usize = 5;
        let text = self.log();
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LINES)..];
        if tail.is_empty() { "(empty)".to_string() } else { tail.join(" | ") }
    }

    fn running(&self) -> &BrokerProcess {
        self.running.as_ref().expect("the broker was killed and not restarted")
    }

    fn spawn(&self) -> Result<Child> {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.directory.path().join(LOG_FILE))?;
        let mut command = Command::new(&self.options.binary);
        command.arg("serve").arg("--data-dir").arg(self.data_dir());
        command.args(["--native", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.arg("--stop-with-stdin");
        if let Some(shards) = self.options.shards {
            command.arg("--shards").arg(shards.to_string());
        }
        if let Some(token_file) = &self.options.token_file {
            command.arg("--token-file").arg(token_file);
        }
        // The variables of Kafka's images are meant for another broker, or for clients.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KAFKA_")) {
            command.env_remove(name);
        }
        command.args(&self.options.arguments).envs(self.options.environment.iter().map(|(name, value)| (name, value)));
        // The broker gets its own process group: Ctrl-C ends only the run, and the run then ends the broker.
        command.process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let spawn = |command: &mut Command| {
            command.spawn().with_context(|| format!("cannot start the broker {}", self.options.binary.display()))
        };
        if self.options.cores.is_empty() {
            return spawn(&mut command);
        }
        // A child inherits the cores of the thread that starts it.
        let before = process::cores()?;
        process::pin_to(&self.options.cores)?;
        let child = spawn(&mut command);
        process::pin_to(&before)?;
        child
    }

    fn start_process(&mut self) -> Result<()> {
        let mut child = self.spawn()?;
        let stdin = child.stdin.take();
        match wait_ready(&mut child) {
            Ok(ready) if ready.native.is_some() => {
                self.running = Some(BrokerProcess { child, stdin, ready });
                Ok(())
            }
            Ok(_) => {
                end(&mut child);
                bail!("the embedded broker has no native listener; its log ends with:\n{}", self.log_tail())
            }
            Err(error) => {
                end(&mut child);
                Err(error.context(format!("the embedded broker did not start; its log ends with: {}", self.log_tail())))
            }
        }
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads the child's stdout until its ready line. A thread, which ends with the child, reads the rest.
fn wait_ready(child: &mut Child) -> Result<ReadyLine> {
    let stdout = child.stdout.take().context("the child has no stdout")?;
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("embedded-stdout".to_string()).spawn(move || {
        for line in BufReader::new(stdout).lines() {
            let Ok(line) = line else { break };
            if let Some(ready) = ReadyLine::parse(&line) {
                // The receiver is gone after the first ready line or the time limit. Later lines have no reader.
                let _ = sender.send(ready);
            }
        }
    })?;
    match receiver.recv_timeout(READY_WAIT_MAX) {
        Ok(ready) => Ok(ready),
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            let status = child.wait().context("the broker cannot be reaped")?;
            bail!("it exited with {status} before it was ready")
        }
        Err(mpsc::RecvTimeoutError::Timeout) => bail!("it was not ready within {} s", READY_WAIT_MAX.as_secs()),
    }
}

fn end(child: &mut Child) {
    // Both calls fail only if the child has ended and was reaped, and nobody else reaps it.
    let _ = child.kill();
    let _ = child.wait();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_line_is_parsed_and_a_dash_is_no_address() {
        let ready = ReadyLine::parse("ouzel ready kafka=- native=127.0.0.1:9192 admin=- shards=2\n").expect("ready");
        assert_eq!(ready.native.as_deref(), Some("127.0.0.1:9192"));
        assert_eq!(ready.admin, None);
        assert_eq!(ReadyLine::parse("ouzel is warming up"), None);
    }

    #[test]
    fn the_error_names_a_missing_binary() {
        let mut options = EmbeddedOptions::new("/nonexistent/ouzel");
        options.parent = Some(std::env::temp_dir());
        let error = Embedded::start(options).expect_err("no such binary");
        assert!(format!("{error:#}").contains("/nonexistent/ouzel"), "{error:#}");
    }

    #[test]
    fn a_child_that_ends_before_it_is_ready_is_an_error() {
        let mut options = EmbeddedOptions::new("/bin/false");
        options.parent = Some(std::env::temp_dir());
        let error = Embedded::start(options).expect_err("false never gets ready");
        assert!(format!("{error:#}").contains("before it was ready"), "{error:#}");
    }
}
