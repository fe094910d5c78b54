//! The log: lines on stderr, filtered by level. Never writes to stdout. Installed once, on the main thread; every
//! thread may log.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use tracing_subscriber::EnvFilter;

/// Installs the log for the whole process. The default level is `info` for a broker, and `warn` for all other commands.
pub(crate) fn install(level: Option<&str>, is_server: bool) -> Result<()> {
    let text = level.unwrap_or(if is_server { "info" } else { "warn" });
    let filter = EnvFilter::try_new(text).with_context(|| {
        format!("`{text}` is not a log level; use error, warn, info, debug or trace with --log-level or OUZEL_LOG")
    })?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))
}
