//! Manages the child process that decodes payloads, including its time limit and the schemas that it has already
//! parsed. A panic, an endless loop or a huge allocation in a decoder kills only that process (`docs/design/tools.md`).
//! `decoder.rs` is the program that it runs.

use std::collections::HashMap;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::decoder::{MEMORY_BYTES_MAX, Request, Response, SCHEMA_DECODER_COMMAND};
use super::lookup::{self, Format, Source};
use super::reason::Reason;

/// The time for one schema or one payload.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(2);
const PARSED_COUNT_MAX: usize = 128;
/// The total size of the sources of parsed schemas.
const PARSED_BYTES_MAX: usize = 4 * lookup::BYTES_MAX;

/// A decoder that starts its process when it needs one. Dropping it kills the process.
#[derive(Debug, Default)]
pub(super) struct DecoderProcess(Option<Running>);

#[derive(Debug)]
struct Running {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    parsed: HashMap<u32, Format>,
    parsed_bytes: usize,
}

impl DecoderProcess {
    /// Returns the format of a schema; `None` if the schema must be parsed first.
    pub(super) fn format_of(&self, id: u32) -> Option<Format> {
        self.0.as_ref()?.parsed.get(&id).copied()
    }

    /// Parses a schema and returns its format. If the process has too many schemas, a new one replaces it.
    ///
    /// Cancel-safe: the process ends, and all schemas must be parsed again.
    pub(super) async fn parse(&mut self, id: u32, root: Source, imports: Vec<Source>) -> Result<Format, Reason> {
        let format = root.format()?;
        let bytes: usize = imports.iter().chain([&root]).map(|source| source.schema.len()).sum();
        self.0.take_if(|full| full.parsed.len() >= PARSED_COUNT_MAX || full.parsed_bytes + bytes > PARSED_BYTES_MAX);
        let (running, response) = self.call(&Request::Parse { id, root, imports }).await?;
        response?;
        running.parsed.insert(id, format);
        running.parsed_bytes += bytes;
        Ok(format)
    }

    /// Returns a payload as JSON. Cancel-safe as [`parse`](Self::parse) is.
    pub(super) async fn decode(&mut self, id: u32, payload: &[u8]) -> Result<String, Reason> {
        let (_, response) = self.call(&Request::Decode { id, payload: BASE64_STANDARD.encode(payload) }).await?;
        Ok(response?)
    }

    /// Sends a request. Keeps the process only if it has responded, so that no later request gets this response.
    async fn call(&mut self, request: &Request) -> Result<(&mut Running, Response), Reason> {
        let mut running = match self.0.take() {
            Some(running) => running,
            None => Running::start().map_err(|why| format!("cannot start the decoder process: {why}"))?,
        };
        let why = match tokio::time::timeout(REQUEST_TIME_MAX, running.exchange(request)).await {
            Ok(Ok(response)) => return Ok((self.0.insert(running), response)),
            Ok(Err(_)) => format!("the decoder crashed, or needed more than {} MiB", MEMORY_BYTES_MAX >> 20),
            Err(_) => format!("the decoder took more than {REQUEST_TIME_MAX:?}"),
        };
        running.child.kill().await?;
        Err(why.into())
    }
}

impl Running {
    fn start() -> io::Result<Self> {
        // This path names the running version even after a package has replaced the file.
        let mut child = Command::new("/proc/self/exe")
            .arg0("ouzel")
            .arg(SCHEMA_DECODER_COMMAND)
            .env_clear()
            // Otherwise mimalloc maps 1 GiB before the process can limit its memory.
            .env("MIMALLOC_ARENA_RESERVE", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Ctrl-C must not reach the decoder, because its parent still prints the records that it has fetched.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take().expect("stdin is a pipe");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is a pipe"));
        Ok(Self { child, stdin, stdout, parsed: HashMap::new(), parsed_bytes: 0 })
    }

    async fn exchange(&mut self, request: &Request) -> io::Result<Response> {
        self.stdin.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
        let mut line = String::new();
        self.stdout.read_line(&mut line).await?;
        Ok(serde_json::from_str(&line)?)
    }
}
