//! Gets a schema and the schemas that it refers to from a registry with Confluent's HTTP API. Limits their number and
//! their size. Follows no redirect.

use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::reason::Reason;
use crate::fetch::body;

/// The size of all responses for one schema.
pub(super) const BYTES_MAX: usize = 1024 * 1024;
const REFERENCE_COUNT_MAX: usize = 64;

/// A schema as the registry has it.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Source {
    /// The name under which another schema refers to this one.
    #[serde(default)]
    pub(super) name: String,
    pub(super) schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr)]
pub(super) enum Format {
    Avro,
    Protobuf,
    #[strum(serialize = "JSON")]
    Json,
}

impl Source {
    pub(super) fn format(&self) -> Result<Format, Reason> {
        match self.schema_type.as_deref() {
            None | Some("AVRO") => Ok(Format::Avro),
            Some("PROTOBUF") => Ok(Format::Protobuf),
            Some("JSON") => Ok(Format::Json),
            Some(other) => Err(format!("schemas of type {other} are not supported").into()),
        }
    }

    /// Returns whether a Protobuf schema is a descriptor in Base64, and not a `.proto` text.
    fn is_serialized(&self) -> bool {
        BASE64_STANDARD.decode(&self.schema).is_ok()
    }
}

/// Returns a schema, and all schemas that it needs. Each of those follows the ones that it needs itself.
pub(super) async fn sources(url: &str, id: u32) -> Result<(Source, Vec<Source>), Reason> {
    let mut bytes_left = BYTES_MAX;
    let mut current = get(&format!("{url}/schemas/ids/{id}"), &mut bytes_left).await?;
    let format = match current.format()? {
        // Apicurio returns a schema as it was registered, and fails to serialize one that is serialized already.
        Format::Protobuf if current.is_serialized() => "",
        // The serialized format is a descriptor, in which the registry has resolved its built-in types.
        Format::Protobuf => match get(&format!("{url}/schemas/ids/{id}?format=serialized"), &mut bytes_left).await {
            Ok(serialized) if serialized.is_serialized() => {
                current = serialized;
                "&format=serialized"
            }
            // Apicurio does not encode the descriptor of a text, so the text is used.
            _ => "",
        },
        Format::Json => return Ok((current, Vec::new())),
        Format::Avro => "",
    };
    let mut waiting = Vec::<Source>::new();
    let mut done = Vec::new();
    loop {
        let Some(Reference { name, subject, version }) = current.references.as_mut().and_then(Vec::pop) else {
            let Some(parent) = waiting.pop() else { return Ok((current, done)) };
            done.push(std::mem::replace(&mut current, parent));
            continue;
        };
        if done.iter().any(|source| source.name == name) {
            continue;
        }
        // A circle of references ends here too.
        if waiting.len() + done.len() >= REFERENCE_COUNT_MAX {
            return Err(format!("the schema has more than {REFERENCE_COUNT_MAX} references").into());
        }
        let subject = utf8_percent_encode(&subject, NON_ALPHANUMERIC);
        let address = format!("{url}/subjects/{subject}/versions/{version}?deleted=true{format}");
        let source = Source { name, ..get(&address, &mut bytes_left).await? };
        waiting.push(std::mem::replace(&mut current, source));
    }
}

async fn get(url: &str, bytes_left: &mut usize) -> Result<Source, Reason> {
    let body = body(url, *bytes_left).await.map_err(|why| format!("cannot get {url}: {why}"))?;
    *bytes_left -= body.len();
    Ok(serde_json::from_slice(&body).map_err(|why| format!("{url} is not a valid schema: {why}"))?)
}
