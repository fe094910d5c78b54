//! Manages the child process that parses schemas and payloads. A panic, an endless loop or a huge allocation in a
//! parser kills only that process (`docs/design/tools.md`). `worker/program.rs` is the program that it runs.

mod program;

use std::collections::HashMap;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::{Difference, Direction, Forms, SchemaId, SchemaType, Sources};
use program::{MEMORY_BYTES_MAX, Request};
pub use program::{SCHEMA_WORKER_COMMAND, handle_worker_requests, run_schema_worker};

/// The time for one schema, one pair of schemas, or one payload.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(2);
/// The size of a response. A small schema can have a huge normalized form, which must not end up in our memory.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// The number of schemas that one process keeps for decoding. Their total size is limited too.
const LOADED_COUNT_MAX: usize = 128;

/// A handle that starts its process when it needs one. Dropping it kills the process.
///
/// All methods are cancel-safe, but cancelling one ends the process, so schemas must then be loaded again.
#[derive(Debug, Default)]
pub struct Worker {
    running: Option<Running>,
    was_used: bool,
}

/// The reason why the worker has no result.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The schema or the payload is invalid, or it exceeds the limits of the process.
    #[error("{0}")]
    Rejected(String),
    /// The host did not let us start the process, which says nothing about the input.
    #[error("cannot start the process that parses schemas: {0}")]
    NotStarted(#[source] io::Error),
}

#[derive(Debug)]
struct Running {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    loaded: HashMap<SchemaId, SchemaType>,
    loaded_bytes: usize,
}

impl Worker {
    /// Validates a schema, and returns the forms in which the registry stores it.
    pub async fn prepare(&mut self, sources: Sources, normalize: bool) -> Result<Forms, WorkerError> {
        self.call(&Request::Prepare { sources, normalize }).await
    }

    /// Returns the changes from `old` to `new` that break compatibility in any of the directions.
    pub async fn compare(
        &mut self,
        new: Sources,
        old: Sources,
        directions: &[Direction],
    ) -> Result<Vec<Difference>, WorkerError> {
        self.call(&Request::Compare { new, old, directions: directions.to_vec() }).await
    }

    /// Returns the type of a schema, or `None` if it has to be loaded before it can decode or encode.
    #[must_use]
    pub fn loaded_type(&self, id: SchemaId) -> Option<SchemaType> {
        self.running.as_ref()?.loaded.get(&id).copied()
    }

    /// Parses a schema and keeps it under its id. If the process already has too many, a new one replaces it.
    pub async fn load(&mut self, id: SchemaId, sources: Sources) -> Result<(), WorkerError> {
        let schema_type = sources.schema_type;
        let bytes = sources.bytes();
        self.running
            .take_if(|full| full.loaded.len() >= LOADED_COUNT_MAX || full.loaded_bytes + bytes > Sources::BYTES_MAX);
        self.call::<()>(&Request::Load { id, sources }).await?;

        let running = self.running.as_mut().expect("the process has just responded");
        running.loaded.insert(id, schema_type);
        running.loaded_bytes += bytes;
        Ok(())
    }

    /// Returns the JSON for a payload, which is what follows the id in a key or a value. The schema must be loaded.
    pub async fn decode(&mut self, id: SchemaId, payload: &[u8]) -> Result<String, WorkerError> {
        self.call(&Request::Decode { id, payload: BASE64_STANDARD.encode(payload) }).await
    }

    /// Returns a whole key or value in Confluent's wire format. The schema must be loaded. `message` selects a Protobuf
    /// message other than the first.
    pub async fn encode(&mut self, id: SchemaId, json: &str, message: Option<&str>) -> Result<Vec<u8>, WorkerError> {
        let request = Request::Encode { id, json: json.to_owned(), message: message.map(str::to_owned) };
        let payload: String = self.call(&request).await?;

        let mut bytes = [&[0][..], &id.0.to_be_bytes()].concat();
        BASE64_STANDARD.decode_vec(payload, &mut bytes).map_err(|error| WorkerError::Rejected(error.to_string()))?;
        Ok(bytes)
    }

    /// Ends the process if it has not been used since the previous call of this method.
    pub fn end_if_idle(&mut self) {
        if !std::mem::take(&mut self.was_used) {
            self.running = None;
        }
    }

    /// Sends a request. Keeps the process only if it has responded, so that no later request gets this response.
    async fn call<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, WorkerError> {
        self.was_used = true;
        self.running.take_if(Running::has_exited);
        let mut running = match self.running.take() {
            Some(running) => running,
            None => Running::start().map_err(WorkerError::NotStarted)?,
        };

        let why = match tokio::time::timeout(REQUEST_TIME_MAX, running.exchange(request)).await {
            Ok(Ok(response)) => {
                self.running = Some(running);
                return response.map_err(WorkerError::Rejected);
            }
            Ok(Err(_)) => format!("the parser crashed, or needed more than {} MiB", MEMORY_BYTES_MAX >> 20),
            Err(_) => format!("the parser took more than {REQUEST_TIME_MAX:?}"),
        };
        // The process may have exited already.
        let _ = running.child.kill().await;
        Err(WorkerError::Rejected(why))
    }
}

impl Running {
    fn start() -> io::Result<Self> {
        // This path names the running version even after a package has replaced the file.
        let mut child = Command::new("/proc/self/exe")
            .arg0("ouzel")
            .arg(SCHEMA_WORKER_COMMAND)
            .env_clear()
            // Otherwise mimalloc maps 1 GiB before the process can limit its memory.
            .env("MIMALLOC_ARENA_RESERVE", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Ctrl-C must not reach the worker, because its parent still prints the records that it has fetched.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take().expect("stdin is a pipe");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is a pipe"));
        Ok(Self { child, stdin, stdout, loaded: HashMap::new(), loaded_bytes: 0 })
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    async fn exchange<T: DeserializeOwned>(&mut self, request: &Request) -> io::Result<Result<T, String>> {
        self.stdin.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
        let mut line = String::new();
        (&mut self.stdout).take(RESPONSE_BYTES_MAX).read_line(&mut line).await?;
        Ok(serde_json::from_str(&line)?)
    }
}
