//! Writes decoded payloads as JSON of limited size and depth. Names from the schema can make the text of a small
//! payload huge, and each `google.protobuf.Any` is decoded only while it is written.

use std::io::{self, Write};

use serde_json::Serializer;
use serde_json::ser::Formatter;

use crate::Reason;

const BYTES_MAX: usize = 2 * 1024 * 1024;
const DEPTH_MAX: usize = 48;

/// Returns the text that `write` gives to a serializer.
pub(super) fn text(
    write: impl FnOnce(&mut Serializer<Text, Depth>) -> serde_json::Result<()>,
) -> Result<String, Reason> {
    let mut serializer = Serializer::with_formatter(Text(Vec::new()), Depth(0));
    write(&mut serializer)?;
    Ok(String::from_utf8(serializer.into_inner().0)?)
}

/// A buffer of at most [`BYTES_MAX`].
pub(super) struct Text(Vec<u8>);

impl Write for Text {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > BYTES_MAX {
            return Err(io::Error::other(format!("the JSON is larger than {} MiB", BYTES_MAX >> 20)));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of open objects, at most [`DEPTH_MAX`].
pub(super) struct Depth(usize);

impl Formatter for Depth {
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > DEPTH_MAX {
            return Err(io::Error::other(format!("the payload is nested more than {DEPTH_MAX} levels deep")));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 -= 1;
        writer.write_all(b"}")
    }
}
