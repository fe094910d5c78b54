//! `ouzel schema register` and `ouzel schema check`, which both read a schema from a file.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use ouzel_schemas::api::{CheckResponse, SchemaRequest};
use ouzel_schemas::{Mode, Reference, SchemaId, SchemaType, Sources};
use reqwest::StatusCode;
use serde_json::json;

use super::args::{CheckArgs, ReferenceChoice, RegisterArgs, RegistryArgs, SchemaFileArgs};
use crate::interrupt::Signals;
use crate::output::{print_json, print_line, warn};
use crate::printable::printable;
use crate::registry::{
    ImportMode, Registry, VersionChoice, existing_version, is_invalid_schema, status_of, suggestion,
};

/// The result of a check, and whether there was anything to check against.
struct CheckResult {
    response: CheckResponse,
    is_new: bool,
}

pub(super) async fn register(registry: &Registry, args: &RegisterArgs, json: bool) -> Result<()> {
    let subject = &args.schema.subject;
    let name = name_of(&args.schema.file);
    let schema = read_schema(registry, &args.schema).await?;
    check_is_new(registry, subject, json).await?;
    let before = registry.find(subject, &schema, args.normalize).await.ok();

    let registered = match args.id {
        Some(id) => import(registry, subject, &SchemaRequest { id: Some(id), ..schema.clone() }, args.force).await,
        None => registry.register(subject, &schema, args.normalize).await,
    };
    let registered = registered.map_err(|error| with_hint(error, &args.schema));
    let id = registered.with_context(|| format!("cannot register {name} under subject {subject}"))?;
    let is_unchanged = before.as_ref().is_some_and(|found| found.id == Some(id));
    // The schema is registered, so a failure here only loses its version number.
    let found = if is_unchanged { before } else { registry.find(subject, &schema, args.normalize).await.ok() };
    let version = found.filter(|found| found.id == Some(id)).and_then(|found| found.version);

    if json {
        return print_json(&json!({ "subject": subject, "version": version, "id": id }));
    }
    let version = version.map_or_else(|| "a version".to_owned(), |version| format!("version {version}"));
    let done = if is_unchanged { format!("{name} was already registered") } else { format!("registered {name}") };
    print_line(&printable(&format!("{done} as {version} of subject {subject}, with id {id}")))
}

/// Prints each difference that makes a schema incompatible. Any other error begins with "cannot check", so that the log
/// of a CI job shows whether the schema is at fault.
pub(super) async fn check(selected: &RegistryArgs, args: &CheckArgs, json: bool) -> Result<()> {
    let subject = &args.schema.subject;
    let name = name_of(&args.schema.file);
    let result = compare(selected, args, json).await.map_err(|error| with_hint(error, &args.schema));
    let CheckResult { response, is_new } =
        result.with_context(|| format!("cannot check {name} against subject {subject}"))?;
    let CheckResponse { is_compatible, messages } = response;
    let differences = messages.unwrap_or_default();

    let printed = if json {
        print_json(&json!({
            "subject": subject,
            "is_compatible": is_compatible,
            "is_new": is_new,
            "differences": differences,
        }))
    } else if !is_compatible {
        differences.iter().try_for_each(|difference| print_line(&printable(difference)))
    } else if is_new {
        print_line(&printable(&format!("subject {subject} is new, so {name} would be its first version")))
    } else {
        print_line(&printable(&format!("{name} is compatible with subject {subject}")))
    };
    // A closed stdout counts as a success, so the result comes first.
    ensure!(
        is_compatible,
        "{name} is not compatible with subject {subject}; change the schema, or change the compatibility level with \
         `ouzel schema config`"
    );
    printed
}

/// Registers a schema with the id that it has, and leaves the subject in the mode that it had.
async fn import(registry: &Registry, subject: &str, schema: &SchemaRequest, force: bool) -> Result<SchemaId> {
    let mut mode = ImportMode::new(registry, registry.mode(None).await?.unwrap_or_default());
    // Ctrl-C must not end the process between these few requests.
    let _signals = Signals::new()?;
    let imported = match mode.enter(subject, &[Mode::Import]).await {
        Ok(()) => registry.import(subject, schema, force).await,
        Err(error) => Err(error),
    };
    mode.restore().await?;

    let id = imported?;
    ensure!(i32::try_from(id.0).ok() == schema.id, "the registry ignored --id, and gave the schema the id {id}");
    Ok(id)
}

/// Names the flag that may fix an invalid schema, which the registry cannot know.
fn with_hint(error: anyhow::Error, args: &SchemaFileArgs) -> anyhow::Error {
    let message = format!("{error:#}");
    if !is_invalid_schema(&error) {
        return error;
    }
    if message.contains("add a reference") || message.contains("`references`") {
        return anyhow!("{message}; to add a reference, pass --reference NAME=SUBJECT");
    }
    if args.schema_type.is_none() && args.file.extension().is_some_and(|extension| extension == "json") {
        return anyhow!("{message}; it was read as JSON Schema because it ends in .json, so for Avro, add --type avro");
    }
    error
}

async fn compare(selected: &RegistryArgs, args: &CheckArgs, json: bool) -> Result<CheckResult> {
    let subject = &args.schema.subject;
    let registry = selected.open().await?;
    let schema = read_schema(&registry, &args.schema).await?;
    if let Some(version) = args.version {
        existing_version(&registry, subject, version).await?;
        return Ok(CheckResult { response: registry.check(subject, Some(version), &schema).await?, is_new: false });
    }

    if args.must_exist {
        existing_version(&registry, subject, VersionChoice::Latest).await?;
    }
    let is_new = check_is_new(&registry, subject, json).await?;
    let response = match registry.check(subject, None, &schema).await {
        // Other registries may refuse to check a new subject, or may only check against a given version.
        Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) && registry.url().is_some() => {
            if is_new {
                CheckResponse { is_compatible: true, messages: None }
            } else {
                registry.check(subject, Some(VersionChoice::Latest), &schema).await?
            }
        }
        result => result?,
    };
    Ok(CheckResult { response, is_new })
}

/// Returns whether a subject has no versions yet, and warns if the user has probably meant another one.
async fn check_is_new(registry: &Registry, subject: &str, json: bool) -> Result<bool> {
    let is_new = registry.version(subject, VersionChoice::Latest).await?.is_none();
    if is_new && let Some(suggestion) = suggestion(registry, subject).await {
        warn(&format!("subject {subject} is new; {suggestion}"), json);
    }
    Ok(is_new)
}

/// Reads the file, and looks up the versions that it refers to.
async fn read_schema(registry: &Registry, args: &SchemaFileArgs) -> Result<SchemaRequest> {
    let name = name_of(&args.file);
    let extension = args.file.extension().and_then(|extension| extension.to_str());
    let schema_type = match (args.schema_type, extension) {
        (Some(schema_type), _) => schema_type,
        (None, Some("avsc")) => SchemaType::Avro,
        (None, Some("proto")) => SchemaType::Protobuf,
        (None, Some("json")) => SchemaType::Json,
        (None, _) => bail!("cannot tell the type of {name}; add --type avro, --type protobuf or --type json"),
    };
    let schema = read_text(&args.file).with_context(|| format!("cannot read {name}"))?;

    let mut references = Vec::new();
    for ReferenceChoice { name, subject, version } in &args.references {
        let found = existing_version(registry, subject, *version).await;
        let found = found.with_context(|| format!("cannot resolve the reference {name}"))?;
        let version = found.version.with_context(|| format!("the registry did not send the version of {subject}"))?;
        references.push(Reference { name: name.clone(), subject: subject.clone(), version: i32::try_from(version.0)? });
    }
    Ok(SchemaRequest { schema, schema_type: Some(schema_type.to_string()), references, ..SchemaRequest::default() })
}

fn read_text(path: &Path) -> Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(Sources::BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= Sources::BYTES_MAX, "it is larger than {} MiB", Sources::BYTES_MAX >> 20);
    String::from_utf8(bytes).ok().context("it is not UTF-8 text")
}

fn name_of(path: &Path) -> String {
    if path == Path::new("-") { "the schema from stdin".to_owned() } else { path.display().to_string() }
}
