//! Promises for any bytes: a parser's memory is limited, and a decoded value can be encoded again.
//!
//! This module owns the promises that several formats share. A promise of a single format is in the file of its target.
//! Every function panics if the promise is broken, which is how a target reports a failure. Only the allocations of the
//! current thread are counted.

use std::fmt::Debug;

/// Limit for the memory that a parser holds on the heap at one time: `fixed + times * input`, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Heap {
    /// Bytes for any input: the text of an error, or a decoder's window.
    pub fixed: usize,
    /// Bytes for each byte of input.
    pub times: usize,
}

impl Heap {
    /// No memory at all, not even for an error.
    pub const NONE: Heap = Heap { fixed: 0, times: 0 };

    /// A message. Lists of strings are the worst case: 48 bytes of two headers for 3 bytes on the wire.
    pub const MESSAGE: Heap = Heap { fixed: 0, times: 18 };

    /// Slots of the store's files. They have about the same size in memory as on disk, in a list that doubles as it
    /// grows.
    pub const SLOTS: Heap = Heap { fixed: 256, times: 4 };
}

/// Runs `parse` for an input of `input_bytes`. Panics if `parse` held more memory than `heap` allows.
pub fn bounded<T>(heap: Heap, input_bytes: usize, parse: impl FnOnce() -> T) -> T {
    let mut parsed = None;
    let taken = allocation_counter::measure(|| parsed = Some(parse())).bytes_max;
    let allowed = heap.fixed + heap.times * input_bytes;
    assert!(taken <= allowed as u64, "{taken} bytes of memory for {input_bytes} bytes of input, allowed are {allowed}");
    parsed.expect("the counter runs what it measures")
}

/// Checks a format in which every value has exactly one encoding: a decoded value must be encoded to the same bytes.
/// Returns whether the bytes were accepted.
pub fn exact<T, E>(
    heap: Heap,
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, E>,
    encode: impl Fn(&T, &mut Vec<u8>),
) -> bool {
    let Ok(value) = bounded(heap, bytes.len(), || decode(bytes)) else { return false };
    let mut written = Vec::new();
    encode(&value, &mut written);
    assert!(written == bytes, "{bytes:02x?} was read and came back as {written:02x?}");
    true
}

/// Checks a format that loses something on purpose, such as an error code that this side does not know, or a sentence
/// that is too long. The new encoding must be readable, and must not change any more. If it is not shorter than the
/// input, the value must also be the same. Returns whether the bytes were accepted.
pub fn settles<T: Debug + PartialEq, E: Debug>(
    heap: Heap,
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, E>,
    encode: impl Fn(&T, &mut Vec<u8>),
) -> bool {
    let Ok(value) = bounded(heap, bytes.len(), || decode(bytes)) else { return false };
    let mut written = Vec::new();
    encode(&value, &mut written);
    let again = decode(&written).unwrap_or_else(|error| panic!("{value:?} was written as {written:02x?}: {error:?}"));
    let mut twice = Vec::new();
    encode(&again, &mut twice);
    assert!(twice == written, "{value:?} became {again:?} on the second reading");
    assert!(written.len() < bytes.len() || again == value, "{value:?} became {again:?} though nothing was cut");
    true
}
