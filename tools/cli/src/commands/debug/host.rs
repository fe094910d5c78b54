//! The parts of a bundle that come from this host. They need no running node. Never copies a file of settings or of a
//! data directory, and takes only the names of variables.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;
use tokio::time::timeout;

use super::args::BundleArgs;
use super::parts::Parts;
use super::secrets::Secrets;
use crate::commands::version;
use crate::login::{LoginArgs, local_token};

/// Files below `/proc`.
const OF_KERNEL: [&str; 8] =
    ["version", "uptime", "loadavg", "meminfo", "cpuinfo", "diskstats", "mounts", "self/limits"];
const LOG_BYTES_MAX: u64 = 8 << 20;
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(60);
/// The directory that exists if systemd runs this host.
const SYSTEMD: &str = "/run/systemd/system";

/// Adds the parts of this host, and the secrets that it keeps in known places.
pub(super) async fn collect(args: &BundleArgs, parts: &mut Parts, secrets: &mut Secrets) -> Result<()> {
    let token = args.data_dir.as_deref().map(ouzel_broker::token_link).or_else(local_token);
    secrets.add_login(&LoginArgs::of_token(token));
    secrets.add_login(&LoginArgs::of_environment());
    parts.add("host/ouzel-version.json", Ok(version::as_json().to_string()));
    parts.add("host/variables.txt", Ok(variable_names()));
    for file in OF_KERNEL {
        let content = std::fs::read(Path::new("/proc").join(file));
        parts.add(&format!("host/proc/{file}"), content.map_err(Into::into));
    }
    let ouzel = || Command::new("/proc/self/exe");
    if let Some(file) = &args.config {
        secrets.add_settings(&String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()));
        parts.add("host/config.json", stdout_of(ouzel().args(["config", "--json", "--config"]).arg(file)).await);
    }
    if let Some(data_dir) = &args.data_dir {
        parts.add("host/inspect.txt", stdout_of(ouzel().args(["inspect", "--"]).arg(data_dir)).await);
    }
    for (index, file) in args.logs.iter().enumerate() {
        let name = format!("logs/{index}-{}", file.file_name().unwrap_or_default().display());
        parts.add(&name, end_of(file).with_context(|| format!("cannot read {}", file.display())));
    }
    if args.logs.is_empty() && Path::new(SYSTEMD).exists() {
        let words = ["--unit=ouzel", "--lines=20000", "--output=cat", "--no-pager"];
        parts.add("logs/journal.log", stdout_of(Command::new("journalctl").args(words)).await);
    }
    Ok(())
}

/// Returns the names of the variables that may configure a broker.
fn variable_names() -> String {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned() + "\n");
    let mut names: Vec<String> =
        names.filter(|name| name.starts_with("OUZEL_") || name.starts_with("KAFKA_")).collect();
    names.sort();
    names.concat()
}

/// Runs a program. Its output counts even if it fails, as `ouzel inspect` does after it has described a damage.
async fn stdout_of(command: &mut Command) -> Result<Vec<u8>> {
    let output = timeout(PROGRAM_TIME_MAX, command.kill_on_drop(true).output()).await;
    let output = output.with_context(|| format!("timed out after {PROGRAM_TIME_MAX:?}"))??;
    ensure!(output.status.success() || !output.stdout.is_empty(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(if output.status.success() { output.stdout } else { [output.stdout, output.stderr].concat() })
}

/// Returns the last whole lines of a file. The rest of a cut line could be a secret without its name.
fn end_of(path: &Path) -> Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let skipped = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    if skipped > 0 {
        file.seek(SeekFrom::Start(skipped))?;
    }
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    if skipped > 0 {
        bytes.drain(..bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1));
    }
    Ok(bytes)
}
