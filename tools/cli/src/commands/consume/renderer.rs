//! Turns a record into the bytes that stdout or the command of `--exec` gets.

use anyhow::Result;
use ouzel_client::ConsumedRecord;

use super::format::Format;
use super::schemas::{Decoded, Schemas};

/// The format of one run, with its decoder.
pub(super) struct Renderer {
    pub(super) format: Format,
    pub(super) schemas: Option<Schemas>,
}

impl Renderer {
    /// Replaces the contents of `line` with a formatted record.
    pub(super) async fn render(&mut self, record: &ConsumedRecord, line: &mut Vec<u8>) -> Result<()> {
        let decoded = match &mut self.schemas {
            Some(schemas) => schemas.decode(record).await,
            None => Decoded::default(),
        };
        line.clear();
        self.format.append(record, &decoded, line)
    }
}
