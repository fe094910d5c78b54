//! Decodes keys and values in Confluent's wire format, which is a zero byte, a four-byte schema id and the payload. Any
//! producer can choose the payloads and ids, so their size and the number of schema lookups are limited. This runs in
//! the admin server and in `ouzel consume`, and leaves all parsing of schemas and payloads to a child process.

mod avro;
mod decoder;
mod decoder_process;
mod json;
mod lookup;
mod protobuf;
mod reason;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

pub use decoder::{SCHEMA_DECODER_COMMAND, run_schema_decoder};
use decoder_process::DecoderProcess;
use lookup::Format;
use reason::shortened;

/// The largest payload that is decoded.
const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
/// The interval at which the decoder's process is ended if it was not used since the last time.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// The time for which a failed lookup is not repeated.
const FAILURE_TIME: Duration = Duration::from_secs(10);
/// Recent failures at which lookups pause. Binary numbers look like the wire format, each with another id.
const FAILURE_COUNT_MAX: usize = 32;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);

/// A key or a value that names a schema.
#[derive(Debug)]
pub struct DecodedPayload {
    /// The id of the schema.
    pub id: u32,
    /// The name of the format and the payload as JSON, or the reason why it was not decoded.
    pub json: Result<(&'static str, String), String>,
}

/// A schema registry. Its decoder is a child process, which runs this program with [`SCHEMA_DECODER_COMMAND`].
#[derive(Debug)]
pub struct Registry {
    url: String,
    /// Held during a lookup, so that the registry and the decoder get one request at a time.
    cache: Mutex<Cache>,
}

/// The results of lookups.
#[derive(Debug, Default)]
struct Cache {
    /// The process that has the parsed schemas.
    decoder: DecoderProcess,
    was_used: bool,
    /// Failures with their time, the oldest first. One without an id applies to all ids: the registry did not respond.
    failures: VecDeque<(Option<u32>, String, Instant)>,
}

impl Registry {
    /// Returns a client of the registry at an `http` or `https` URL. It connects with its first lookup.
    #[must_use]
    pub fn new(url: &str) -> Self {
        Self { url: url.trim_end_matches('/').to_owned(), cache: Mutex::default() }
    }

    /// Returns `None` if the bytes are not in the wire format. No schema has the id 0. Cancel-safe.
    pub async fn decode(&self, bytes: Option<&[u8]>) -> Option<DecodedPayload> {
        let (id, payload) = bytes?.strip_prefix(&[0])?.split_first_chunk()?;
        let id = Some(u32::from_be_bytes(*id)).filter(|id| *id != 0)?;
        Some(DecodedPayload { id, json: self.json(id, payload).await })
    }

    /// Ends the decoder's process whenever it has been idle for a while. Never returns.
    pub(super) async fn end_idle_decoder(&self) {
        loop {
            tokio::time::sleep(IDLE_TIME).await;
            let mut cache = self.cache.lock().await;
            if !std::mem::take(&mut cache.was_used) {
                cache.decoder = DecoderProcess::default();
            }
        }
    }

    async fn json(&self, id: u32, payload: &[u8]) -> Result<(&'static str, String), String> {
        let mut cache = self.cache.lock().await;
        cache.was_used = true;
        let format = match cache.decoder.format_of(id) {
            Some(format) => format,
            None => cache.load(&self.url, id).await?,
        };
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(format!("the payload is larger than {} KiB", PAYLOAD_BYTES_MAX / 1024));
        }
        let text = cache.decoder.decode(id, payload).await.map_err(|why| shortened(&why))?;
        Ok((format.into(), text))
    }
}

impl Cache {
    /// Gets a schema from the registry and has the decoder parse it, unless that has failed recently.
    async fn load(&mut self, url: &str, id: u32) -> Result<Format, String> {
        self.failures.retain(|(.., at)| at.elapsed() < FAILURE_TIME);
        if let Some((_, why, _)) = self.failures.iter().find(|(failed, ..)| failed.is_none_or(|failed| failed == id)) {
            return Err(why.clone());
        }
        if self.failures.len() >= FAILURE_COUNT_MAX {
            return Err(format!("too many schemas were not found; pausing lookups for {FAILURE_TIME:?}"));
        }
        let (failed, why) = match tokio::time::timeout(LOOKUP_TIME_MAX, lookup::sources(url, id)).await {
            Ok(Ok((root, imports))) => match self.decoder.parse(id, root, imports).await {
                Ok(format) => return Ok(format),
                Err(why) => (Some(id), shortened(&why)),
            },
            Ok(Err(why)) => (Some(id), shortened(&why)),
            Err(_) => (None, format!("the schema registry at {url} did not respond in time")),
        };
        self.failures.push_back((failed, why.clone(), Instant::now()));
        Err(why)
    }
}
