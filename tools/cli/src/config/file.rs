//! Reads a TOML configuration file into keys and values, each with its line. Knows no setting. Runs on the CLI's main
//! thread.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::nearest::of_kafka;

/// One value of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The key, with a dot between its parts.
    pub(super) key: String,
    pub(super) text: String,
    /// The line of the key, counted from 1.
    pub(super) line: usize,
}

/// Reads all values of a file, in the order of their lines.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>> {
    let file_name = path.display().to_string();
    let text = std::fs::read_to_string(path).with_context(|| cannot_read(path))?;
    parse(&file_name, &text)
}

/// Returns the message for a file that cannot be read.
pub(super) fn cannot_read(path: &Path) -> String {
    format!("cannot read the configuration file {}; check the path given to --config", path.display())
}

fn parse(file_name: &str, text: &str) -> Result<Vec<Entry>> {
    let table = DeTable::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(text, span.start));
        // The line may come from Kafka's server.properties.
        let pair = text.lines().nth(line - 1).and_then(|line| line.split_once('='));
        let unknown = pair.map(|(key, _)| key.trim()).filter(|key| ouzel_broker::Setting::find(key).is_none());
        let with_name = |hint| format!("{hint}; if the file is in Kafka's format, its name must end in .properties");
        let hint = unknown.and_then(of_kafka).map(with_name).unwrap_or_default();
        anyhow!("{file_name}:{line} is not valid TOML: {}{hint}", error.message())
    })?;
    let mut entries = Vec::new();
    flatten(file_name, text, "", table.get_ref(), &mut entries)?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// Appends the values of a table to `entries`, with dotted keys.
fn flatten(file_name: &str, text: &str, prefix: &str, table: &DeTable<'_>, entries: &mut Vec<Entry>) -> Result<()> {
    for (name, value) in table {
        let line = line_of(text, name.span().start);
        let key = if prefix.is_empty() { name.get_ref().to_string() } else { format!("{prefix}.{}", name.get_ref()) };
        if let DeValue::Table(table) = value.get_ref() {
            flatten(file_name, text, &key, table, entries)?;
            continue;
        }
        match text_of(value) {
            Some(text) => entries.push(Entry { key, text, line }),
            None => {
                let kind = value.get_ref().type_str();
                bail!(
                    "`{key}` in {file_name}:{line} is of type {kind}, but a setting must be a string, number, boolean \
                     or list"
                );
            }
        }
    }
    Ok(())
}

/// Returns a value in the form that a flag has: the elements of a list are separated by commas. Returns `None` for a
/// type that no setting has.
fn text_of(value: &Spanned<DeValue<'_>>) -> Option<String> {
    match value.get_ref() {
        DeValue::Array(elements) if !elements.is_empty() => {
            Some(elements.iter().map(scalar).collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => scalar(value),
    }
}

fn scalar(value: &Spanned<DeValue<'_>>) -> Option<String> {
    match value.get_ref() {
        DeValue::String(text) => Some(text.to_string()),
        // TOML also has hexadecimal, octal and binary integers. Settings are decimal.
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok().map(|n| n.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(switch) => Some(switch.to_string()),
        _ => None,
    }
}

fn line_of(text: &str, byte: usize) -> usize {
    text.bytes().take(byte).filter(|byte| *byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_dotted_keys_are_one_and_each_value_has_its_line() {
        let text = "# first\nshards = 2\n\n[journal.bytes]\nmax = \"64MiB\"\n[connections]\nmax.idle.ms = 1_000\n";
        let entries = parse("f", text).expect("TOML");
        let seen: Vec<_> = entries.iter().map(|entry| (entry.key.as_str(), entry.text.as_str(), entry.line)).collect();
        assert_eq!(
            seen,
            [("shards", "2", 2), ("journal.bytes.max", "64MiB", 5), ("connections.max.idle.ms", "1000", 7)]
        );
    }

    #[test]
    fn a_list_is_its_elements_with_commas() {
        let entries = parse("f", "kafka = [\"0.0.0.0:1\", \"b=0.0.0.0:2\"]\ncpus = [0, 1]").expect("TOML");
        let seen: Vec<_> = entries.iter().map(|entry| entry.text.as_str()).collect();
        assert_eq!(seen, ["0.0.0.0:1,b=0.0.0.0:2", "0,1"]);
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_line() {
        for (text, words) in
            [("\nshards = ", "f:2 is not valid TOML"), ("\n\na = []", "f:3"), ("a = 07:30:00", "datetime")]
        {
            let error = parse("f", text).expect_err(text).to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
