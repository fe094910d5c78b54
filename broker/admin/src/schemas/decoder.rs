//! The program of the decoder process, and its messages. Parses schemas and decodes payloads with libraries that may
//! panic, loop or allocate without end on hostile input. `decoder_process.rs` starts and ends the process.
//!
//! Each line of stdin is a [`Request`] as JSON, and each line of stdout a [`Response`].

use std::collections::HashMap;
use std::io::{self, Write};
use std::process::ExitCode;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::{Resource, Rlimit, Signal, set_parent_process_death_signal, setrlimit};
use serde::{Deserialize, Serialize};

use super::lookup::{Format, Source};
use super::reason::{Reason, shortened};
use super::{avro, protobuf};

/// The first argument with which the admin server starts its own program again. That program must then call
/// [`run_schema_decoder`].
pub const SCHEMA_DECODER_COMMAND: &str = "__decode-schemas";

/// The memory of the process. A Protobuf message may need 200 times its size.
pub(super) const MEMORY_BYTES_MAX: u64 = 128 << 20;
/// Decoders recurse up to their depth limits, with large frames in the build of the tests.
const STACK_BYTES: usize = 16 << 20;

#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Request {
    /// Parses a schema and keeps it under its id.
    Parse { id: u32, root: Source, imports: Vec<Source> },
    /// Decodes a payload, given as Base64, with a parsed schema.
    Decode { id: u32, payload: String },
}

/// The payload as JSON, an empty text for a parsed schema, or the reason for a failure.
pub(super) type Response = Result<String, String>;

enum Schema {
    Avro(Box<avro::Decoder>),
    Protobuf(protobuf::Decoder),
    Json,
}

/// Handles the requests of an admin server on stdin until it closes. Call it from `main`, in place of any other work.
#[must_use]
pub fn run_schema_decoder() -> ExitCode {
    let thread = confine().and_then(|()| std::thread::Builder::new().stack_size(STACK_BYTES).spawn(handle_requests));
    match thread.map(|thread| thread.join()) {
        Ok(Ok(Ok(()))) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Limits the harm that this process can do to its host.
fn confine() -> io::Result<()> {
    // A process in an endless loop would not notice that stdin has closed.
    set_parent_process_death_signal(Some(Signal::KILL))?;
    for (resource, limit) in [(Resource::Data, MEMORY_BYTES_MAX), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })?;
    }
    Ok(())
}

fn handle_requests() -> io::Result<()> {
    let mut schemas = HashMap::new();
    let mut stdout = io::stdout().lock();
    for line in io::stdin().lines() {
        let response: Response = handle(&mut schemas, serde_json::from_str(&line?)?).map_err(|why| shortened(&why));
        writeln!(stdout, "{}", serde_json::to_string(&response)?)?;
    }
    Ok(())
}

fn handle(schemas: &mut HashMap<u32, Schema>, request: Request) -> Result<String, Reason> {
    match request {
        Request::Parse { id, root, imports } => {
            let schema = match root.format()? {
                Format::Avro => Schema::Avro(Box::new(avro::Decoder::new(&root, &imports)?)),
                Format::Protobuf => Schema::Protobuf(protobuf::Decoder::new(&root, &imports)?),
                Format::Json => Schema::Json,
            };
            schemas.insert(id, schema);
            Ok(String::new())
        }
        Request::Decode { id, payload } => {
            let payload = BASE64_STANDARD.decode(payload)?;
            match schemas.get(&id).ok_or("the schema has not been parsed")? {
                Schema::Avro(decoder) => decoder.decode(&payload),
                Schema::Protobuf(decoder) => decoder.decode(&payload),
                Schema::Json => Ok(String::from_utf8(payload)?),
            }
        }
    }
}
