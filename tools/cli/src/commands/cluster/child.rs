//! One node of `ouzel cluster try`: its ports, its files and its process. Must run on the CLI's main thread, because
//! the kernel kills a node when the thread that started it ends.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, FromArgMatches};
use ouzel_runtime::private;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::config::EffectiveSettings;
use crate::config::args::SettingArgs;

/// The ports to choose from. The kernel gives none of them to a client, so they stay free while a node is down.
const PORTS: std::ops::Range<u16> = 19_090..20_000;
const PORTS_PER_NODE: u16 = 10;
const SMALL: [&str; 6] = ["--shards", "1", "--set", "journal.bytes.max=64MiB", "--set", "memory.bytes.max=256MiB"];
/// The settings that a node gets as flags, which would silently override `--set`.
const FIXED_KEYS: [&str; 10] =
    ["data_dir", "node.id", "join", "shards", "kafka", "native", "admin", "peer", "http", "token.file"];
/// Time for a clean stop, after which a node is killed.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// A listener, as its distance from the first port of the node. The shard takes the port after the native one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Port {
    Admin = 1,
    Kafka = 2,
    Native = 3,
    Peer = 5,
    Http = 9,
}

/// A node that runs as a child process. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct ChildNode {
    pub(super) id: u32,
    /// The data directory. The log and the note of the first port are beside it.
    path: PathBuf,
    token_file: Option<PathBuf>,
    /// Further settings, of which the last one with a key applies.
    settings: Vec<(String, String)>,
    first_port: u16,
    /// Occupies the first port, so that another trial takes other ports.
    _claim: TcpListener,
    process: Option<Child>,
    /// The time at which the last process was found dead.
    ended: Option<Instant>,
}

impl ChildNode {
    /// Returns whether an earlier trial has left this node in `directory`.
    pub(super) fn exists(directory: &Path, id: u32) -> bool {
        directory.join(format!("node-{id}.port")).exists()
    }

    /// Checks each of the user's settings on its own, as `ouzel serve` would.
    pub(super) fn check_settings(settings: &[(String, String)]) -> Result<()> {
        for (key, _) in settings {
            ensure!(
                !FIXED_KEYS.contains(&key.as_str()),
                "`ouzel cluster try` chooses `{key}` for each node; to set it yourself, use `ouzel serve`"
            );
        }
        EffectiveSettings::load(&SettingArgs { set: settings.to_vec(), ..SettingArgs::default() }, []).map(drop)
    }

    /// Chooses the ports of a node. An existing node keeps its ports, because the others look for it there.
    pub(super) fn new(
        directory: &Path,
        id: u32,
        token_file: Option<PathBuf>,
        settings: Vec<(String, String)>,
    ) -> Result<Self> {
        let path = directory.join(format!("node-{id}"));
        let note = path.with_extension("port");
        let noted = fs::read_to_string(&note).ok().and_then(|text| text.trim().parse().ok());
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let claim_free = |first| {
            let claim = bind(first)?;
            (first + 1..first + PORTS_PER_NODE).all(|port| bind(port).is_some()).then_some((first, claim))
        };
        let (first_port, claim) = match noted.filter(|first| PORTS.contains(first)) {
            Some(first) => Some(first).zip(bind(first)).with_context(|| {
                format!(
                    "{} needs port {first} again, but it is in use; stop the other `ouzel cluster try` first",
                    path.display()
                )
            })?,
            None => PORTS.step_by(PORTS_PER_NODE.into()).find_map(claim_free).context("cannot find free ports")?,
        };
        let file = private::file_options().create(true).truncate(true).write(true).open(&note);
        file.and_then(|mut file| writeln!(file, "{first_port}"))
            .with_context(|| format!("cannot write {}", note.display()))?;
        Ok(Self { id, path, token_file, settings, first_port, _claim: claim, process: None, ended: None })
    }

    pub(super) fn address(&self, port: Port) -> String {
        format!("127.0.0.1:{}", self.first_port + port as u16)
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref()?.id()
    }

    /// Checks that the node's settings fit together, so that a mistake is reported before any node starts.
    pub(super) fn check_config(&self, join: &str) -> Result<()> {
        let parser = SettingArgs::augment_args(clap::Command::new("serve").no_binary_name(true));
        let args = SettingArgs::from_arg_matches(&parser.try_get_matches_from(self.flags(join))?)?;
        // The node does not inherit OUZEL_CONFIG.
        EffectiveSettings::load(&SettingArgs { config: None, ..args }, [])?.broker_config().map(drop)
    }

    /// Starts the node, at once or `pause` after it was killed. Fails if the node has failed by itself.
    pub(super) fn keep_running(&mut self, join: &str, pause: Duration) -> Result<()> {
        if let Some(process) = &mut self.process {
            let Some(status) = process.try_wait()? else { return Ok(()) };
            (self.process, self.ended) = (None, Some(Instant::now()));
            let kills = [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP].map(|signal| Some(signal.as_raw()));
            if !status.success() && !kills.contains(&status.signal()) {
                bail!("node {} failed ({status}): {}", self.id, self.last_words());
            }
        }
        if self.ended.is_none_or(|ended| ended.elapsed() >= pause) {
            self.process = Some(self.spawn(join).with_context(|| format!("cannot start node {}", self.id))?);
        }
        Ok(())
    }

    /// Stops all nodes, including frozen ones, and waits for their end.
    pub(super) async fn stop_all(nodes: &mut [Self]) {
        for pid in nodes.iter().filter_map(|node| Pid::from_raw(node.pid()?.cast_signed())) {
            // A signal fails only if the process has ended.
            let _ = kill_process(pid, Signal::TERM).and_then(|()| kill_process(pid, Signal::CONT));
        }
        let deadline = tokio::time::Instant::now() + STOP_WAIT;
        for mut process in nodes.iter_mut().filter_map(|node| node.process.take()) {
            if tokio::time::timeout_at(deadline, process.wait()).await.is_err() {
                let _ = process.kill().await;
            }
        }
    }

    /// Returns the flags of `ouzel serve` that configure this node.
    fn flags(&self, join: &str) -> Vec<OsString> {
        let mut flags = vec!["--data-dir".into(), self.path.clone().into()];
        flags.extend(["--node-id", &self.id.to_string(), "--join", join].into_iter().chain(SMALL).map(OsString::from));
        let listeners = [
            ("--kafka", Port::Kafka),
            ("--native", Port::Native),
            ("--admin", Port::Admin),
            ("--peer", Port::Peer),
            ("--http", Port::Http),
        ];
        for (flag, port) in listeners {
            flags.extend([flag.into(), self.address(port).into()]);
        }
        if let Some(path) = &self.token_file {
            flags.extend(["--token-file".into(), path.into()]);
        }
        flags.extend(self.settings.iter().map(|(key, value)| format!("--set={key}={value}").into()));
        flags
    }

    fn spawn(&self, join: &str) -> std::io::Result<Child> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").args(self.flags(join)).args(["--die-with", &std::process::id().to_string()]);
        // These variables are meant for another broker, or for clients.
        for (name, _) in std::env::vars_os().filter(|(name, _)| crate::config::is_variable_of_kafka(name)) {
            command.env_remove(name);
        }
        // Settings in the environment are meant for a real broker.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"OUZEL_") && name != "OUZEL_LOG" {
                command.env_remove(name);
            }
        }
        let log = private::file_options().create(true).append(true).open(self.path.with_extension("log"))?;
        // In a process group of its own, the node does not get the terminal's Ctrl-C as a second signal.
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0).kill_on_drop(true).spawn()
    }

    /// Returns the error at the end of the log, or else its last lines.
    fn last_words(&self) -> String {
        let log = fs::read_to_string(self.path.with_extension("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let error = lines.last().and_then(|line| line.strip_prefix("error: "));
        error.map_or_else(|| lines[lines.len().saturating_sub(4)..].join("; "), str::to_owned)
    }
}
