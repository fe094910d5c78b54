//! Decodes keys and values in Confluent's wire format: a zero byte, a schema id of four bytes, and the payload. Owns
//! the cache of schemas. Any producer chooses payloads and ids, so size, depth and the number of lookups are limited.
//! Runs on the admin thread.

mod avro;
mod json;
mod lookup;
mod protobuf;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use lookup::Source;

/// The largest payload that is decoded. A Protobuf message may need 200 times its size in memory, one at a time.
const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
const CACHED_COUNT_MAX: usize = 128;
/// The total size of the sources of cached schemas.
const CACHED_BYTES_MAX: usize = 4 * lookup::BYTES_MAX;
/// The time for which a failed lookup is not repeated.
const FAILURE_TIME: Duration = Duration::from_secs(10);
/// Recent failures at which lookups pause. Binary numbers look like the wire format, each with another id.
const FAILURE_COUNT_MAX: usize = 32;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
const REASON_CHARACTERS_MAX: usize = 300;

/// The reason why a schema or a payload cannot be used. It is only shown.
type Reason = Box<dyn std::error::Error + Send + Sync>;

/// A key or a value that names a schema.
pub(super) struct DecodedPayload {
    pub(super) id: u32,
    /// The name of the format and the payload as JSON, or the reason why it was not decoded.
    pub(super) json: Result<(&'static str, String), String>,
}

/// A schema registry.
#[derive(Debug)]
pub(super) struct Registry {
    url: String,
    /// Held during a lookup, so that the registry gets one request at a time.
    cache: Mutex<Cache>,
}

/// The results of lookups by id, the oldest first.
#[derive(Debug, Default)]
struct Cache {
    /// Schemas, with the size of their sources.
    schemas: VecDeque<(u32, Arc<Schema>, usize)>,
    /// Failures, with their time. One without an id applies to all ids: the registry did not respond.
    failures: VecDeque<(Option<u32>, String, Instant)>,
}

#[derive(Debug)]
enum Schema {
    Avro(Box<avro::Decoder>),
    Protobuf(protobuf::Decoder),
    Json,
}

impl Registry {
    pub(super) fn new(url: &str) -> Self {
        Self { url: url.trim_end_matches('/').to_owned(), cache: Mutex::default() }
    }

    /// Returns `None` if the bytes are not in the wire format. No schema has the id 0.
    pub(super) async fn decode(&self, bytes: Option<&[u8]>) -> Option<DecodedPayload> {
        let (id, payload) = bytes?.strip_prefix(&[0])?.split_first_chunk()?;
        let id = Some(u32::from_be_bytes(*id)).filter(|id| *id != 0)?;
        let json = self.schema(id).await.and_then(|schema| schema.decode(payload).map_err(|why| shortened(&why)));
        Some(DecodedPayload { id, json })
    }

    async fn schema(&self, id: u32) -> Result<Arc<Schema>, String> {
        let mut cache = self.cache.lock().await;
        let Cache { schemas, failures } = &mut *cache;
        if let Some((_, schema, _)) = schemas.iter().find(|(known, ..)| *known == id) {
            return Ok(Arc::clone(schema));
        }
        failures.retain(|(.., at)| at.elapsed() < FAILURE_TIME);
        if let Some((_, why, _)) = failures.iter().find(|(failed, ..)| failed.is_none_or(|failed| failed == id)) {
            return Err(why.clone());
        }
        if failures.len() >= FAILURE_COUNT_MAX {
            return Err(format!("many schemas were not found; lookups pause for {FAILURE_TIME:?}"));
        }
        let (failed, why) = match tokio::time::timeout(LOOKUP_TIME_MAX, self.load(id)).await {
            Ok(Ok((schema, bytes))) => {
                schemas.push_back((id, Arc::clone(&schema), bytes));
                while schemas.len() > CACHED_COUNT_MAX
                    || schemas.iter().map(|(.., bytes)| bytes).sum::<usize>() > CACHED_BYTES_MAX
                {
                    schemas.pop_front();
                }
                return Ok(schema);
            }
            Ok(Err(why)) => (Some(id), shortened(&why)),
            Err(_) => (None, format!("the schema registry at {} did not respond in time", self.url)),
        };
        failures.push_back((failed, why.clone(), Instant::now()));
        Err(why)
    }

    async fn load(&self, id: u32) -> Result<(Arc<Schema>, usize), Reason> {
        let (root, imports) = lookup::sources(&self.url, id).await?;
        let schema = match root.schema_type.as_deref() {
            None | Some("AVRO") => Schema::Avro(Box::new(avro::Decoder::new(&root, &imports)?)),
            Some("PROTOBUF") => Schema::Protobuf(protobuf::Decoder::new(&root, &imports)?),
            Some("JSON") => Schema::Json,
            Some(other) => return Err(format!("schemas of type {other} are not supported").into()),
        };
        Ok((Arc::new(schema), imports.iter().chain([&root]).map(|Source { schema, .. }| schema.len()).sum()))
    }
}

impl Schema {
    fn decode(&self, payload: &[u8]) -> Result<(&'static str, String), Reason> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("the payload is larger than {} KiB", PAYLOAD_BYTES_MAX / 1024).into());
        }
        Ok(match self {
            Self::Avro(decoder) => ("Avro", decoder.decode(payload)?),
            Self::Protobuf(decoder) => ("Protobuf", decoder.decode(payload)?),
            Self::Json => ("JSON", std::str::from_utf8(payload)?.to_owned()),
        })
    }
}

fn shortened(why: &Reason) -> String {
    why.to_string().chars().take(REASON_CHARACTERS_MAX).collect()
}
