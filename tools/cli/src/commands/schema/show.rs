//! `ouzel schema list` and `ouzel schema get`.

use anyhow::{Context, Result, bail};
use ouzel_schemas::api::SchemaResponse;
use ouzel_schemas::{Reference, SchemaId, SchemaType, Version, compact_json};
use serde::Serialize;
use serde_json::json;

use super::args::{GetArgs, ListArgs};
use crate::output::{print_json, print_line, print_note, table};
use crate::progress::Progress;
use crate::registry::{Registry, VersionChoice, VersionState, existing_history, existing_version};
use crate::shell::shell_word;

/// The depth beyond which JSON is not indented any further, so that a hostile schema cannot grow quadratically.
const INDENT_DEPTH_MAX: usize = 16;

/// A version in a list. A soft-deleted subject has no latest version, so it only has a name.
#[derive(Serialize)]
struct Row {
    subject: String,
    version: Option<Version>,
    id: Option<SchemaId>,
    #[serde(rename = "type")]
    schema_type: Option<SchemaType>,
    deleted: bool,
}

/// Prints the latest version of each subject, or all versions of one.
pub(super) async fn list(registry: &Registry, args: &ListArgs, json: bool) -> Result<()> {
    let mut rows = Vec::new();
    if let Some(subject) = &args.subject {
        for (version, state) in existing_history(registry, subject).await? {
            let schema = registry.version(subject, VersionChoice::Number(version)).await?;
            let row = Row::new(subject, schema.as_ref());
            rows.push(Row { version: Some(version), deleted: state == VersionState::Deleted, ..row });
        }
    } else {
        let mut subjects = registry.subjects(args.deleted).await?;
        subjects.retain(|subject| subject.starts_with(args.prefix.as_deref().unwrap_or_default()));
        let mut progress = Progress::new(json);
        for subject in &subjects {
            progress.show(format!("read {} of {} subjects", rows.len(), subjects.len()));
            let latest = registry.version(subject, VersionChoice::Latest).await?;
            rows.push(Row::new(subject, latest.as_ref()));
        }
    }

    if json {
        let name = if args.subject.is_some() { "versions" } else { "subjects" };
        return print_json(&json!({ name: rows }));
    }
    print_line(&table(&["subject", "version", "id", "type", "state"], &[1, 2], rows.into_iter().map(Row::cells)))
}

/// Prints a schema in a form that can be saved and registered again.
pub(super) async fn get(registry: &Registry, args: &GetArgs, json: bool) -> Result<()> {
    if let Some(subject) = &args.subject
        && subject.parse::<u32>().is_ok()
        && registry.history(subject).await?.is_empty()
    {
        bail!("subject {subject} does not exist; for the schema with that id, use --id {subject}");
    }
    let schema = match &args.subject {
        Some(subject) => existing_version(registry, subject, args.version.unwrap_or_default()).await?,
        None => {
            let id = SchemaId(args.id.expect("clap requires a subject or an id"));
            let schema = registry.schema(id).await?.with_context(|| format!("there is no schema with id {id}"))?;
            SchemaResponse { id: Some(id), ..schema }
        }
    };
    if json {
        return print_json(&json!({
            "subject": schema.subject,
            "version": schema.version,
            "id": schema.id,
            "type": schema.schema_type,
            "references": schema.references,
            "deleted": schema.deleted,
            "schema": schema.schema,
        }));
    }

    for Reference { name, subject, version } in &schema.references {
        let reference = format!("{name}={subject}:{version}");
        print_note(&format!(
            "this schema refers to another one; to register it again, add --reference {}",
            shell_word(&reference)
        ));
    }
    match schema.schema_type {
        SchemaType::Avro | SchemaType::Json => print_line(&indented(&schema.schema)),
        SchemaType::Protobuf => print_line(schema.schema.replace("\r\n", "\n").trim_end()),
    }
}

impl Row {
    fn new(subject: &str, schema: Option<&SchemaResponse>) -> Row {
        Row {
            subject: subject.to_owned(),
            version: schema.and_then(|schema| schema.version),
            id: schema.and_then(|schema| schema.id),
            schema_type: schema.map(|schema| schema.schema_type),
            deleted: schema.is_none(),
        }
    }

    fn cells(self) -> Vec<String> {
        vec![
            self.subject,
            self.version.map_or_else(|| "-".to_owned(), |version| version.to_string()),
            self.id.map_or_else(|| "-".to_owned(), |id| id.to_string()),
            self.schema_type.map_or("-", SchemaType::label).to_owned(),
            if self.deleted { "deleted" } else { "active" }.to_owned(),
        ]
    }
}

/// Lays out a JSON text on several lines. Unlike parsing and printing it, this keeps the order of keys and the digits
/// of numbers.
fn indented(json: &str) -> String {
    let line_break = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_DEPTH_MAX)));
    let compact = compact_json(json);
    let mut characters = compact.chars().peekable();
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut is_in_string = false;
    while let Some(character) = characters.next() {
        if !is_in_string && matches!(character, '}' | ']') {
            depth = depth.saturating_sub(1);
            text.push_str(&line_break(depth));
        }
        text.push(character);

        match character {
            '"' => is_in_string = !is_in_string,
            '\\' => text.extend(characters.next()),
            _ if is_in_string => {}
            '{' | '[' if matches!(characters.peek(), Some('}' | ']')) => text.extend(characters.next()),
            '{' | '[' => {
                depth += 1;
                text.push_str(&line_break(depth));
            }
            ',' => text.push_str(&line_break(depth)),
            ':' => text.push(' '),
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_keeps_strings_numbers_and_the_order_of_keys() {
        let text = indented(r#"{"z":"a\",{:\\", "a":[1.50,{}]}"#);
        assert_eq!(text, "{\n  \"z\": \"a\\\",{:\\\\\",\n  \"a\": [\n    1.50,\n    {}\n  ]\n}");
        assert!(indented(&"[".repeat(1000)).len() < 40_000);
    }
}
