//! The log as JSON: one object for each event, on one line.

use std::fmt::{self, Write};

use ouzel_toolkit::host::now_ms;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::printable::Escaping;
use crate::units::rfc_3339;

/// A format that writes `timestamp`, `level`, `target`, `message` and the other fields of an event.
pub(super) struct JsonLines;

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut object = Object(Map::new());
        object.add("timestamp", rfc_3339(now_ms()));
        object.add("level", event.metadata().level().as_str());
        object.add("target", event.metadata().target());
        event.record(&mut object);
        write!(Escaping(&mut writer), "{}", Value::Object(object.0))?;
        writeln!(writer)
    }
}

struct Object(Map<String, Value>);

impl Object {
    /// Adds a field. If its name is taken, as by the feature `level` of an event, the name gets a prefix.
    fn add(&mut self, name: &str, value: impl Into<Value>) {
        let name = if self.0.contains_key(name) { format!("field_{name}") } else { name.to_owned() };
        self.0.insert(name, value.into());
    }
}

impl Visit for Object {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), value);
    }
}
