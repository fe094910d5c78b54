//! The program of the worker process, and its messages. Each line of stdin is a [`Request`] as JSON, and each line of
//! stdout is either its result or the reason why it failed.

use std::collections::HashMap;
use std::io::{self, BufRead, Write};
use std::process::ExitCode;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::{Resource, Rlimit, Signal, set_parent_process_death_signal, setrlimit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::languages::Parsed;
use crate::reason::shortened;
use crate::{Difference, Direction, Reason, SchemaId, Sources};

/// The first argument with which a [`Worker`](super::Worker) starts this program again. The program must then call
/// [`run_schema_worker`].
pub const SCHEMA_WORKER_COMMAND: &str = "__schema-worker";

/// The memory of the process. A Protobuf message may need 200 times its size.
pub(super) const MEMORY_BYTES_MAX: u64 = 128 << 20;
/// Decoders recurse up to their depth limits, with large frames in the build of the tests.
const STACK_BYTES: usize = 16 << 20;

/// See the methods of [`Worker`](super::Worker). Payloads are in Base64.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Request {
    Prepare { sources: Sources, normalize: bool },
    Compare { new: Sources, old: Sources, directions: Vec<Direction> },
    Load { id: SchemaId, sources: Sources },
    Decode { id: SchemaId, payload: String },
    Encode { id: SchemaId, json: String, message: Option<String> },
}

/// Handles the requests on stdin until it closes. Call it from `main`, in place of any other work.
pub fn run_schema_worker() -> ExitCode {
    let work = || handle_worker_requests(io::stdin().lock(), io::stdout().lock());
    let thread = confine().and_then(|()| std::thread::Builder::new().stack_size(STACK_BYTES).spawn(work));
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

/// Handles requests in the calling thread, without any of the worker's limits. It is only public for `tools/fuzz`.
#[doc(hidden)]
pub fn handle_worker_requests(input: impl BufRead, mut output: impl Write) -> io::Result<()> {
    let mut loaded = HashMap::new();
    for line in input.lines() {
        let response = handle(&mut loaded, serde_json::from_str(&line?)?).map_err(|why| shortened(&why));
        writeln!(output, "{}", serde_json::to_string(&response)?)?;
    }
    Ok(())
}

fn handle(loaded: &mut HashMap<SchemaId, Parsed>, request: Request) -> Result<Value, Reason> {
    const NOT_LOADED: &str = "the schema has not been loaded";
    Ok(match request {
        Request::Prepare { sources, normalize } => json!(Parsed::parse(&sources)?.forms(normalize)?),
        Request::Compare { new, old, directions } => {
            let differences = Parsed::parse(&new)?.differences(&Parsed::parse(&old)?, &directions);
            json!(Vec::from_iter(differences.iter().map(shortened_difference)))
        }
        Request::Load { id, sources } => {
            loaded.insert(id, Parsed::parse(&sources)?);
            Value::Null
        }
        Request::Decode { id, payload } => {
            loaded.get(&id).ok_or(NOT_LOADED)?.decode(&BASE64_STANDARD.decode(payload)?)?.into()
        }
        Request::Encode { id, json, message } => {
            BASE64_STANDARD.encode(loaded.get(&id).ok_or(NOT_LOADED)?.encode(&json, message.as_deref())?).into()
        }
    })
}

/// Cuts the parts of a difference, which quote names that the schema's author has chosen.
fn shortened_difference(Difference { path, problem, remedy }: &Difference) -> Difference {
    Difference { path: shortened(path), problem: shortened(problem), remedy: shortened(remedy) }
}
