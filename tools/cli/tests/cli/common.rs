//! Shared parts of the binary's tests: running a command, and a broker for each test.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// The binary under test.
pub(crate) const OUZEL: &str = env!("CARGO_BIN_EXE_ouzel");
/// Settings for small journals, which are created quickly and wrap soon.
pub(crate) const SMALL: &[&str] = &["--set", "journal.bytes.max=32MiB", "--set", "memory.bytes.max=64MiB"];

/// Creates a temporary directory on a real file system, beside the build.
pub(crate) fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory")
}

/// Returns a command of the binary, without the settings in the environment and the user's profiles.
pub(crate) fn ouzel(words: &[&str]) -> Command {
    let mut command = Command::new(OUZEL);
    for (name, _) in std::env::vars_os() {
        if ["OUZEL_", "KAFKA_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env("XDG_CONFIG_HOME", "/nonexistent").args(words).stdin(Stdio::null());
    command
}

/// Returns the words of a command line without quotes.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command to its end.
pub(crate) fn run(words: &[&str]) -> Output {
    ouzel(words).output().expect("the binary runs")
}

/// Runs a command with `input` on stdin to its end.
pub(crate) fn run_with_input(words: &[&str], input: &[u8]) -> Output {
    let mut child = ouzel(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut stdin = child.stdin.take().expect("stdin");
    let input = input.to_vec();
    // A command that fails early does not read all of its input. Then writing fails, but only the command's own error
    // matters.
    let writer = std::thread::spawn(move || drop(stdin.write_all(&input)));
    let output = child.wait_with_output().expect("the binary ends");
    writer.join().expect("the writer ends");
    output
}

/// Returns the stdout of a command that must have succeeded.
pub(crate) fn stdout_of(output: &Output) -> String {
    assert!(output.status.success(), "{}: {}", output.status, stderr_of(output));
    String::from_utf8(output.stdout.clone()).expect("text")
}

/// Returns the stderr of a command.
pub(crate) fn stderr_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Asserts that a command failed with one error line, plain or JSON, that contains all of `words`.
pub(crate) fn assert_refused(output: &Output, words: &[&str]) {
    let stderr = stderr_of(output);
    assert!(!output.status.success(), "not refused: {stderr}");
    assert!(output.status.code().is_some(), "ended by a signal: {stderr}");
    let errors: Vec<&str> =
        stderr.lines().filter(|line| line.starts_with("error: ") || line.starts_with(r#"{"error":"#)).collect();
    assert_eq!(errors.len(), 1, "one error line: {stderr}");
    assert_eq!(stderr.trim_end().lines().last(), Some(errors[0]), "the error comes last: {stderr}");
    for word in words {
        assert!(errors[0].contains(word), "`{word}` in: {}", errors[0]);
    }
}

/// Returns every command of the binary as a list of words, taken from the help: `topic`, `topic create`, ...
pub(crate) fn commands() -> Vec<Vec<String>> {
    let mut known = Vec::new();
    let mut unread = vec![Vec::new()];
    while let Some(words) = unread.pop() {
        let help = stdout_of(&ouzel(&[]).args(&words).arg("--help").output().expect("the binary runs"));
        let below = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = below.take_while(|line| !line.is_empty()).filter_map(|line| line.strip_prefix("  "));
        let names = names.filter_map(|line| line.split(' ').next()).filter(|name| !name.is_empty() && *name != "help");
        unread.extend(names.map(|name| [&words[..], &[name.to_string()]].concat()));
        known.extend((!words.is_empty()).then_some(words));
    }
    known.sort();
    known
}

/// A running broker. It is killed and reaped when it is dropped.
pub(crate) struct Broker {
    child: Child,
    stdin: Option<ChildStdin>,
    data_dir: PathBuf,
    pub(crate) ready: String,
    pub(crate) native: String,
    pub(crate) kafka: String,
    pub(crate) admin: String,
}

impl Broker {
    /// Starts a broker on free ports and waits for its ready line.
    pub(crate) fn start(data_dir: &Path, words: &[&str]) -> Broker {
        Broker::start_at("127.0.0.1:0", data_dir, words)
    }

    /// Like [`Broker::start`], but with the native listener at this address.
    pub(crate) fn start_at(native: &str, data_dir: &Path, words: &[&str]) -> Broker {
        let mut child = ouzel(&["serve", "--native", native, "--kafka", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
            .args(["--log-level", "error", "--stop-with-stdin"])
            .arg("--data-dir")
            .arg(data_dir)
            .args(SMALL)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the broker starts");
        let mut ready = String::new();
        let mut stdout = BufReader::new(child.stdout.take().expect("stdout"));
        stdout.read_line(&mut ready).expect("a ready line");
        let address =
            |prefix| ready.split(' ').find_map(|word| word.strip_prefix(prefix)).expect("an address").to_string();
        let native = address("native=");
        let kafka = address("kafka=");
        let admin = address("admin=");
        let stdin = child.stdin.take();
        Broker {
            child,
            stdin,
            data_dir: data_dir.to_path_buf(),
            ready: ready.trim_end().to_string(),
            native,
            kafka,
            admin,
        }
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Runs a command against this broker.
    pub(crate) fn run(&self, words: &[&str]) -> Output {
        run(&[words, &["--bootstrap", &self.native]].concat())
    }

    /// Runs a command that must succeed and returns its stdout.
    pub(crate) fn stdout(&self, words: &[&str]) -> String {
        stdout_of(&self.run(words))
    }

    /// Runs a command that must succeed and reads its stdout as JSON.
    pub(crate) fn json(&self, words: &[&str]) -> serde_json::Value {
        serde_json::from_str(&self.stdout(&[words, &["--json"]].concat())).expect("one JSON object")
    }

    /// Produces a record for each line of `input`.
    pub(crate) fn produce(&self, words: &[&str], input: &str) -> Output {
        run_with_input(&[&["produce"], words, &["--bootstrap", &self.native]].concat(), input.as_bytes())
    }

    /// Creates the topic `orders` with two partitions and six records. The group `billing` has read four of them.
    pub(crate) fn let_billing_read_four_of_six_orders(&self) {
        self.stdout(&["topic", "create", "orders", "--partitions", "2", "--config", "segment.bytes=2097152"]);
        stdout_of(&self.produce(&["orders"], "1\n2\n3\n4\n5\n6\n"));
        let words = ["consume", "orders", "--group", "billing", "--from", "earliest", "--count", "4"];
        assert_eq!(self.stdout(&words).lines().count(), 4);
    }

    /// Kills the broker with `kill -9`, and starts it again on the same data.
    pub(crate) fn kill_and_restart(mut self, words: &[&str]) -> Broker {
        self.child.kill().expect("killed");
        self.child.wait().expect("reaped");
        Broker::start(&self.data_dir.clone(), words)
    }

    /// Stops the broker in good order. Its exit code must be 0.
    pub(crate) fn stop(mut self) {
        drop(self.stdin.take());
        let status = self.child.wait().expect("ended");
        assert!(status.success(), "{status}");
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // Both fail only if the broker was stopped and reaped before.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns an address whose port is free. The next port, which the shard uses, is free too.
pub(crate) fn free_neighbours() -> String {
    // No other test uses this address, so none takes the ports during a restart.
    static NEXT_HOST: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = Ipv4Addr::new(127, high, low, NEXT_HOST.fetch_add(1, Ordering::Relaxed));
    for _ in 0..1000 {
        let first = TcpListener::bind((host, 0)).expect("a free port").local_addr().expect("bound");
        if first.port().checked_add(1).is_some_and(|above| TcpListener::bind((first.ip(), above)).is_ok()) {
            return first.to_string();
        }
    }
    panic!("no two free ports stand beside each other");
}

/// A running child whose stdout is read by lines. It is killed when it is dropped.
pub(crate) struct RunningCommand {
    child: Child,
    pub(crate) lines: BufReader<std::process::ChildStdout>,
}

impl RunningCommand {
    /// Starts a command whose output is read while it runs.
    pub(crate) fn start(words: &[&str]) -> RunningCommand {
        let mut child = ouzel(words).stdout(Stdio::piped()).spawn().expect("the binary runs");
        let lines = BufReader::new(child.stdout.take().expect("stdout"));
        RunningCommand { child, lines }
    }

    /// Returns the next line, without its newline.
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).expect("a line");
        line.trim_end().to_string()
    }

    /// Returns the rest of the output, and the exit status.
    pub(crate) fn rest(mut self) -> (String, std::process::ExitStatus) {
        let mut rest = String::new();
        self.lines.read_to_string(&mut rest).expect("text");
        (rest, self.child.wait().expect("ended"))
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
pub(crate) fn until(mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(30), "the condition does not hold in time");
        std::thread::sleep(Duration::from_millis(20));
    }
}
