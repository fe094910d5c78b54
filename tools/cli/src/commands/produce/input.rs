//! The input of `ouzel produce`: lines of stdin, whole files, or one tombstone.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use ouzel_protocol::limits::BATCH_BYTES_MAX;
use tokio::io::{BufReader, Stdin};

use super::args::ProduceArgs;
use super::lines::next_line;
use crate::units::human_bytes;

/// Most bytes that are read from stdin at once.
const READ_BYTES: usize = 256 * 1024;
const RECORD_BYTES_MAX: u64 = BATCH_BYTES_MAX as u64;
/// JSON needs up to six characters for a byte, and more for the fields.
const JSON_BYTES_MAX: u64 = 8 * RECORD_BYTES_MAX;

/// A reader of the bytes of one record after another.
pub(super) struct Input<'a> {
    args: &'a ProduceArgs,
    stdin: BufReader<Stdin>,
    count: usize,
}

impl Input<'_> {
    pub(super) fn new(args: &ProduceArgs) -> Input<'_> {
        Input { args, stdin: BufReader::with_capacity(READ_BYTES, tokio::io::stdin()), count: 0 }
    }

    /// Reads the next record into `bytes`. Returns false at the end.
    pub(super) async fn next(&mut self, bytes: &mut Vec<u8>) -> Result<bool> {
        self.count += 1;
        if self.args.tombstone {
            return Ok(self.count == 1);
        }
        if self.args.files.is_empty() {
            let separator = self.args.record_separator.as_deref().unwrap_or(b"\n");
            let bytes_max = if self.args.format.is_some() { JSON_BYTES_MAX } else { RECORD_BYTES_MAX };
            return next_line(&mut self.stdin, bytes, separator, bytes_max).await;
        }
        let Some(path) = self.args.files.get(self.count - 1) else { return Ok(false) };
        *bytes = read_whole(path).with_context(|| format!("cannot read --file {}", path.display()))?;
        Ok(true)
    }
}

/// Names the record with this number for an error. The first record has the number 1.
pub(super) fn name_of(args: &ProduceArgs, number: u64) -> String {
    match args.files.get(number as usize - 1) {
        Some(path) => format!("file {}", path.display()),
        None => format!("{} {number}", unit_of(args)),
    }
}

/// Returns the user's word for a record of this input.
pub(super) fn unit_of(args: &ProduceArgs) -> &'static str {
    if args.tombstone || args.record_separator.is_some() || !args.files.is_empty() { "record" } else { "line" }
}

fn read_whole(path: &Path) -> Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(RECORD_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= BATCH_BYTES_MAX,
        "a record can be at most {}; split the file",
        human_bytes(RECORD_BYTES_MAX)
    );
    Ok(bytes)
}
