//! Gets a schema and the schemas that it refers to from a registry with Confluent's HTTP API, and limits their number
//! and their size.

use std::collections::HashSet;
use std::vec;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::api::{SchemaResponse, path_segment};
use crate::{Import, Reason, Reference, SchemaId, SchemaType, Sources};

/// The memory for the lists of references of a schema and its imports. Those of a schema that our own registry accepts
/// take at most 24 MiB.
const REFERENCE_BYTES_MAX: usize = 32 << 20;

/// A way to read from a registry.
pub trait Fetch: Sync {
    /// Returns the body at a path such as `/schemas/ids/1`. Fails unless the status is 200, and must limit the size.
    fn fetch(&self, path: &str) -> impl Future<Output = Result<Vec<u8>, Reason>> + Send;
}

/// Returns the schema with this id, and all schemas that it needs. If two references have the same name, the first one
/// wins, as it does in the registry and in the serializers.
pub async fn sources(registry: &impl Fetch, id: SchemaId) -> Result<Sources, Reason> {
    let mut root = get(registry, &format!("/schemas/ids/{id}")).await?;
    let mut format = "";
    // A descriptor is better than a text, because the registry has resolved its built-in types. Apicurio returns each
    // schema as it was registered, though, and fails or returns the text if we ask for a descriptor.
    if root.schema_type == SchemaType::Protobuf
        && !is_descriptor(&root)
        && let Ok(serialized) = get(registry, &format!("/schemas/ids/{id}?format=serialized")).await
        && is_descriptor(&serialized)
    {
        root = serialized;
        format = "&format=serialized";
    }

    let mut sources = Sources { schema_type: root.schema_type, text: root.schema, imports: Vec::new() };
    let mut reference_bytes = bytes_of(&root.references);
    let mut root_references = root.references.into_iter();
    // The imports whose own references are still being fetched, the innermost last.
    let mut waiting = Vec::<(Import, vec::IntoIter<Reference>)>::new();
    let mut names = HashSet::new();
    let mut bytes = sources.text.len();
    loop {
        let references = waiting.last_mut().map_or(&mut root_references, |(_, references)| references);
        let Some(Reference { name, subject, version }) = references.next() else {
            let Some((import, _)) = waiting.pop() else { return Ok(sources) };
            sources.imports.push(import);
            continue;
        };
        if !names.insert(name.clone()) {
            continue;
        }

        let path = format!("/subjects/{}/versions/{version}?deleted=true{format}", path_segment(&subject));
        let referenced = get(registry, &path).await?;
        bytes += referenced.schema.len();
        reference_bytes += bytes_of(&referenced.references);
        let is_too_large = bytes > Sources::BYTES_MAX || reference_bytes > REFERENCE_BYTES_MAX;
        if names.len() > Sources::IMPORT_COUNT_MAX || is_too_large {
            return Err(too_large());
        }
        waiting.push((Import { name, text: referenced.schema }, referenced.references.into_iter()));
    }
}

async fn get(registry: &impl Fetch, path: &str) -> Result<SchemaResponse, Reason> {
    let body = registry.fetch(path).await?;
    let schema: SchemaResponse =
        serde_json::from_slice(&body).map_err(|why| format!("the response for {path} is not a schema: {why}"))?;
    if schema.references.len() > Sources::IMPORT_COUNT_MAX {
        return Err(too_large());
    }
    Ok(schema)
}

fn too_large() -> Reason {
    let (count, mib) = (Sources::IMPORT_COUNT_MAX, Sources::BYTES_MAX >> 20);
    format!("the schema has more than {count} references, or more than {mib} MiB with them").into()
}

fn bytes_of(references: &[Reference]) -> usize {
    references.iter().map(|one| size_of::<Reference>() + one.name.len() + one.subject.len()).sum()
}

fn is_descriptor(schema: &SchemaResponse) -> bool {
    BASE64_STANDARD.decode(&schema.schema).is_ok()
}
