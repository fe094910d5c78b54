//! Responses that stay encoded until somebody needs their contents.
//!
//! A report can list every group or partition of a shard, and encoding or decoding that in one go would stall the
//! shard. So its handler encodes it row by row and yields in between, the shards pass the bytes along, and the admin
//! thread decodes them. Bytes are also cheap to keep in a cache and to hand out many times.

use std::marker::PhantomData;

use bytes::Bytes;
use ouzel_protocol::native::{DecodeError, Field, write_extensible};

use crate::peers::call::Body;

/// The encoding of an `R`. On the wire, it is the same as the `R` itself.
#[derive(Clone, Debug)]
pub(crate) struct Encoded<R>(Bytes, PhantomData<R>);

impl<R: Field> Encoded<R> {
    /// Encodes a report that is small enough to encode without yielding.
    pub(crate) fn new(report: R) -> Self {
        Self(report.encode(), PhantomData)
    }

    /// Decodes the report. Do not call this on a shard unless the report is small.
    pub(crate) fn read(self) -> Result<R, DecodeError> {
        R::decode(self.0)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl<R> Body for Encoded<R> {
    fn encode(self) -> Bytes {
        self.0
    }

    fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self(bytes, PhantomData))
    }
}

/// Encodes one row for [`join_report`].
pub(crate) fn encode_row(row: &impl Field) -> Vec<u8> {
    let mut bytes = Vec::new();
    row.write(&mut bytes);
    bytes
}

/// Builds an extensible struct whose last field is a list of rows that are already encoded, so that the caller can
/// yield between the rows and leave some out. `before_rows` holds the other fields, followed by the number of rows.
pub(crate) fn join_report<R>(before_rows: &impl Field, rows: &[Vec<u8>]) -> Encoded<R> {
    let before_rows = encode_row(before_rows);
    let row_bytes: usize = rows.iter().map(Vec::len).sum();

    let mut report = Vec::with_capacity(size_of::<u32>() + before_rows.len() + row_bytes);
    write_extensible(&mut report, |out| {
        out.extend_from_slice(&before_rows);
        for row in rows {
            out.extend_from_slice(row);
        }
    });
    Encoded(report.into(), PhantomData)
}
