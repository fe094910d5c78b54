//! Limits of Kafka's protocol: the number of elements in one array of a request, and the length of a string. Owns the
//! numbers and the relations between them. Never enforces them: the reader does. Any core.
//!
//! A count is refused if it exceeds its limit, or if so many elements cannot fit in the remaining bytes. Memory is
//! never allocated for a count that a peer claims, and the broker grants memory by the
//! [`Weight`](super::Weight) of a request. So the limits bound the work of one request, not its memory.

use crate::limits::{BATCH_BYTES_MAX, TOPIC_NAME_BYTES_MAX};

/// The largest frame that a broker accepts, in bytes and without the four bytes of length: Kafka's
/// `socket.request.max.bytes`.
pub const FRAME_BYTES_MAX: usize = 100 * 1024 * 1024;

/// The longest string in bytes. Its length is an `i16`, and Kafka applies the same limit to varint lengths.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// The largest number of elements in one array that names partitions of many topics, as in requests that read or write
/// records.
pub(super) const DATA_ELEMENTS_MAX: usize = 262_144;

/// The largest number of elements in one array of a request for administration or groups.
pub(super) const ADMIN_ELEMENTS_MAX: usize = 65_536;

/// The largest number of elements in one array of a request that has no list of its own.
pub(super) const FEW_ELEMENTS_MAX: usize = 1024;

/// The most rows of a whole request: the elements of all its arrays, and its tagged fields. One request can name all
/// topics and partitions of the largest cluster. A message is decoded in one go, and this bounds the time for that.
pub const REQUEST_ROW_COUNT_MAX: u32 = 393_216;

/// Bytes of a string that count as one more row.
pub const ROW_TEXT_BYTES: usize = 64;

/// The most rows of a header.
pub(super) const HEADER_ROW_COUNT_MAX: u32 = 1024;

const _: () = assert!(DATA_ELEMENTS_MAX + ADMIN_ELEMENTS_MAX < REQUEST_ROW_COUNT_MAX as usize);
const _: () = assert!(STRING_BYTES_MAX / ROW_TEXT_BYTES < HEADER_ROW_COUNT_MAX as usize);
const _: () = assert!(TOPIC_NAME_BYTES_MAX <= STRING_BYTES_MAX);
const _: () = assert!(BATCH_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX <= i32::MAX as usize);
const _: () = assert!(FEW_ELEMENTS_MAX <= ADMIN_ELEMENTS_MAX && ADMIN_ELEMENTS_MAX <= DATA_ELEMENTS_MAX);
