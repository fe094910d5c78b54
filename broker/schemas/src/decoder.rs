//! Decodes keys and values in Confluent's wire format, which is a zero byte, a four-byte schema id and the payload. Any
//! producer can choose the payloads and ids, so their size and the number of schema lookups are limited. This runs in
//! the admin server and in `ouzel consume`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::reason::shortened;
use crate::{Reason, SchemaId, SchemaType, Sources, Worker};

/// The largest payload that is decoded.
const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
/// The time for which a failed lookup is not repeated.
const FAILURE_TIME: Duration = Duration::from_secs(10);
/// Recent failures at which lookups pause. Binary numbers look like the wire format, each with another id.
const FAILURE_COUNT_MAX: usize = 32;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// A key or a value that names a schema.
#[derive(Debug)]
pub struct DecodedPayload {
    /// The id of the schema.
    pub id: SchemaId,
    /// The schema's type and the payload as JSON, or the reason why it was not decoded.
    pub json: Result<(SchemaType, String), String>,
}

/// A [`Worker`] with the schemas of one registry. It handles one lookup or payload at a time.
#[derive(Debug, Default)]
pub struct Decoder(Mutex<Cache>);

/// The results of lookups.
#[derive(Debug, Default)]
struct Cache {
    worker: Worker,
    /// Failures with their time, the oldest first. One without an id applies to all ids: the registry did not respond.
    failures: VecDeque<(Option<SchemaId>, String, Instant)>,
}

/// Splits a key or a value into its schema id and its payload. Returns `None` if it is not in the wire format.
#[must_use]
pub fn split_payload(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = SchemaId(u32::from_be_bytes(*id));
    // No schema has the id 0.
    (id.0 != 0).then_some((id, payload))
}

impl Decoder {
    /// Decodes the output of [`split_payload`]. `lookup` is only awaited if the schema is not loaded yet. Cancel-safe.
    pub async fn decode(
        &self,
        id: SchemaId,
        payload: &[u8],
        lookup: impl Future<Output = Result<Sources, Reason>>,
    ) -> DecodedPayload {
        DecodedPayload { id, json: self.0.lock().await.decode(id, payload, lookup).await }
    }

    /// See [`Worker::end_if_idle`].
    pub async fn end_if_idle(&self) {
        self.0.lock().await.worker.end_if_idle();
    }
}

impl Cache {
    async fn decode(
        &mut self,
        id: SchemaId,
        payload: &[u8],
        lookup: impl Future<Output = Result<Sources, Reason>>,
    ) -> Result<(SchemaType, String), String> {
        let schema_type = match self.worker.loaded_type(id) {
            Some(schema_type) => schema_type,
            None => self.load(id, lookup).await?,
        };
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("the payload is larger than {} KiB", PAYLOAD_BYTES_MAX / 1024));
        }
        let json = self.worker.decode(id, payload).await.map_err(|why| why.to_string())?;
        Ok((schema_type, json))
    }

    /// Gets a schema from the registry and has the worker parse it, unless that has failed recently.
    async fn load(
        &mut self,
        id: SchemaId,
        lookup: impl Future<Output = Result<Sources, Reason>>,
    ) -> Result<SchemaType, String> {
        self.failures.retain(|(.., at)| at.elapsed() < FAILURE_TIME);
        if let Some((_, why, _)) = self.failures.iter().find(|(failed, ..)| failed.is_none_or(|failed| failed == id)) {
            return Err(why.clone());
        }
        if self.failures.len() >= FAILURE_COUNT_MAX {
            return Err(format!("too many schemas were not found; pausing lookups for {FAILURE_TIME:?}"));
        }

        let (failed, why) = match tokio::time::timeout(LOOKUP_TIME_MAX, lookup).await {
            Ok(Ok(sources)) => {
                let schema_type = sources.schema_type;
                match self.worker.load(id, sources).await {
                    Ok(()) => return Ok(schema_type),
                    Err(why) => (Some(id), why.to_string()),
                }
            }
            Ok(Err(why)) => (Some(id), shortened(&why)),
            Err(_) => (None, "the schema registry did not respond in time".to_owned()),
        };
        self.failures.push_back((failed, why.clone(), Instant::now()));
        Err(why)
    }
}
