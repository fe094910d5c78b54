//! Gets a schema and the schemas that it refers to from a registry with Confluent's HTTP API, and limits their number
//! and their size.

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::api::{SchemaResponse, path_segment};
use crate::{Import, Reason, Reference, SchemaId, SchemaType, Sources};

/// A way to read from a registry.
pub trait Fetch: Sync {
    /// Returns the body at a path such as `/schemas/ids/1`. Fails unless the status is 200, and must limit the size.
    fn fetch(&self, path: &str) -> impl Future<Output = Result<Vec<u8>, Reason>> + Send;
}

/// Returns the schema with this id, and all schemas that it needs.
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
    let mut root_references = root.references;
    // The imports whose own references are still being fetched, the innermost last.
    let mut waiting = Vec::<(Import, Vec<Reference>)>::new();
    let mut bytes = sources.text.len();
    loop {
        let references = waiting.last_mut().map_or(&mut root_references, |(_, references)| references);
        let Some(Reference { name, subject, version }) = references.pop() else {
            let Some((import, _)) = waiting.pop() else { return Ok(sources) };
            sources.imports.push(import);
            continue;
        };
        if sources.imports.iter().any(|import| import.name == name) {
            continue;
        }

        let path = format!("/subjects/{}/versions/{version}?deleted=true{format}", path_segment(&subject));
        let referenced = get(registry, &path).await?;
        bytes += referenced.schema.len();
        // A cycle of references ends here too.
        if waiting.len() + sources.imports.len() >= Sources::IMPORT_COUNT_MAX || bytes > Sources::BYTES_MAX {
            let (count, mib) = (Sources::IMPORT_COUNT_MAX, Sources::BYTES_MAX >> 20);
            return Err(format!("the schema has more than {count} references, or more than {mib} MiB with them").into());
        }
        waiting.push((Import { name, text: referenced.schema }, referenced.references));
    }
}

async fn get(registry: &impl Fetch, path: &str) -> Result<SchemaResponse, Reason> {
    let body = registry.fetch(path).await?;
    Ok(serde_json::from_slice(&body).map_err(|why| format!("the response for {path} is not a schema: {why}"))?)
}

fn is_descriptor(schema: &SchemaResponse) -> bool {
    BASE64_STANDARD.decode(&schema.schema).is_ok()
}
