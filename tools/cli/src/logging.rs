//! The log: lines of text or JSON on stderr, filtered by level, and between them the JSON lines of the audit log, which
//! no level turns off. Never writes to stdout. Installed once, on the main thread; every thread may log.

mod json;

use std::fmt::{self, Write};
use std::io::IsTerminal;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use clap::ValueEnum;
use ouzel_broker::{AUDIT_TARGET, LogLevel, offer_log_level};
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use crate::printable::Escaping;
use json::JsonLines;

/// The form of the lines of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// Installs the log for the whole process. The default level is `info` for a broker, and `warn` for all other commands.
pub(crate) fn install(level: Option<&str>, format: LogFormat, is_server: bool) -> Result<()> {
    let text = level.unwrap_or(if is_server { "info" } else { "warn" });
    let filter = filter(text).with_context(|| format!("{} with --log-level or OUZEL_LOG", no_level(text)))?;
    let (filter, handle) = reload::Layer::new(filter);
    offer_log_level(Level { handle, initial: text.to_owned(), current: Mutex::new(text.to_owned()) });
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let lines = match format {
        LogFormat::Text => lines
            .fmt_fields(EscapedFields)
            .with_ansi(std::io::stderr().is_terminal())
            .with_target(false)
            .map_event_format(BareAudit)
            .boxed(),
        LogFormat::Json => lines.event_format(BareAudit(JsonLines)).boxed(),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot set up logging: {error}"))
}

/// Returns a level, or the reason why the text is none.
pub(crate) fn parse_level(text: &str) -> Result<String, String> {
    filter(text).filter(|_| !text.is_empty()).map(|_| text.to_owned()).ok_or_else(|| no_level(text))
}

fn no_level(text: &str) -> String {
    format!("`{text}` is not a log level; use error, warn, info, debug or trace")
}

/// The level of the installed log.
struct Level {
    handle: reload::Handle<Targets, Registry>,
    initial: String,
    current: Mutex<String>,
}

impl LogLevel for Level {
    fn current(&self) -> String {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn initial(&self) -> String {
        self.initial.clone()
    }

    fn update(&self, change: &dyn Fn(&str) -> String) -> Result<(), String> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let level = change(&current);
        let filter = filter(&level).ok_or_else(|| no_level(&level))?;
        self.handle.reload(filter).map_err(|error| error.to_string())?;
        *current = level;
        Ok(())
    }
}

/// The usual format of an event's message and fields, with control characters escaped. Clients choose many of the
/// values that we log, so a line break in one could otherwise forge a line, or an entry in the audit log.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

/// A format that writes the message of an audit event alone, so that the line is JSON. Other events pass through.
struct BareAudit<F>(F);

impl<S, N, F> FormatEvent<S, N> for BareAudit<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        if event.metadata().target() != AUDIT_TARGET {
            return self.0.format_event(context, writer, event);
        }
        // The usual format of fields escapes some control characters in a way that JSON does not know.
        let mut message = String::new();
        event.record(&mut |_: &tracing::field::Field, value: &dyn fmt::Debug| message = format!("{value:?}"));
        Escaping(&mut writer).write_str(&message)?;
        writeln!(writer)
    }
}

/// Parses a list of levels and `module=level` pairs. Skips empty items. The audit log is always on.
fn filter(text: &str) -> Option<Targets> {
    // Kafka's tools also offer `fatal`, and errors are the most severe events that we have.
    let text = text.replace("fatal", "error");
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    // `Targets` takes any other text for the name of a module, and then logs nothing.
    let is_plain = |item: &&str| item.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-:=".contains(letter));
    let has_level = |item: &&str| item.contains('=') || item.parse::<LevelFilter>().is_ok();
    let is_valid = items.iter().all(|item| is_plain(item) && has_level(item));
    let targets: Targets = is_valid.then(|| items.join(",").parse().ok())??;
    // That crate logs each retry. The broker logs the start and the end of an outage instead.
    let targets =
        if text.contains("object_store") { targets } else { targets.with_target("object_store", LevelFilter::OFF) };
    Some(targets.with_target(AUDIT_TARGET, LevelFilter::INFO))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_filter_has_a_default_level_and_levels_of_modules() {
        let parsed = filter("info, ouzel_storage=debug,").expect("it is valid");
        assert!(parsed.would_enable("ouzel_storage::write::commit", &Level::DEBUG));
        assert!(parsed.would_enable("ouzel_broker", &Level::INFO));
        assert!(!parsed.would_enable("ouzel_broker", &Level::DEBUG));
        assert!(!filter("fatal").expect("it is valid").would_enable("ouzel_broker", &Level::WARN));
        assert!(["?", "warning", "info,verbose", "ouzel_storage=loud"].iter().all(|text| filter(text).is_none()));
    }
}
