//! The only reader of Kafka's messages. Owns every check between a peer's bytes and our types: bounds, caps, signs of
//! lengths, UTF-8, and no bytes left over. Never asserts, never indexes, never allocates. Any core.
//!
//! Integers are big-endian. Varints have seven bits per byte, the low bits first. In *flexible* versions, lengths are
//! unsigned varints of length + 1, and every structure ends in tagged fields (Kafka's protocol guide, KIP-482).

use super::limits::{ROW_TEXT_BYTES, STRING_BYTES_MAX};

/// An error in the layout of a message of either protocol. The peer that sent the message is at fault, and its
/// connection is closed, as in Kafka.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {message}: {what} at byte {at}: {problem}")]
pub struct DecodeError {
    /// The message that was being read, such as `Produce request`.
    pub message: &'static str,
    /// The field that was being read.
    pub what: &'static str,
    /// Position in the body (after the header) at which the check failed.
    pub at: usize,
    /// The problem with the field.
    pub problem: DecodeProblem,
}

/// The problem with one field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum DecodeProblem {
    /// The body ends inside the field, or is too short for the number of elements that it claims.
    #[error("expected {expected} bytes, got {got}")]
    Truncated { expected: usize, got: usize },
    /// A length or count below -1.
    #[error("a length cannot be {got}")]
    Negative { got: i32 },
    /// The field is null, but this version does not allow it.
    #[error("cannot be null")]
    Null,
    /// A count or length exceeds its limit.
    #[error("expected at most {max}, got {got}")]
    TooMany { max: usize, got: usize },
    /// The whole message has more rows than its limit.
    #[error("too many elements and strings in one message; split the request")]
    TooManyRows,
    #[error("expected UTF-8")]
    NotUtf8,
    /// The number has no meaning.
    #[error("expected {expected}, got {got}")]
    Unknown { expected: &'static str, got: u64 },
    /// The value is well-formed but breaks a rule of its type.
    #[error("expected {expected}")]
    Invalid { expected: &'static str },
    #[error("a varint exceeds 32 bits")]
    Varint,
    /// Bytes follow the last known field of the message or of a tagged field.
    #[error("expected the end, got {got} more bytes")]
    Trailing { got: usize },
    #[error("unknown version {got}")]
    Version { got: i16 },
}

/// The encoding of a version of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shape {
    /// The version.
    pub version: i16,
    /// Whether lengths are varints and structures end in tagged fields.
    pub flexible: bool,
}

/// The parts of a message that take memory when it is handled. A row may have one byte on the wire, so the size of a
/// message says little about them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Weight {
    /// Elements of the message's own arrays, such as topics or groups.
    pub outer_rows: u32,
    /// Elements of the arrays inside those, such as partitions.
    pub inner_rows: u32,
    /// Bytes of all strings.
    pub text_bytes: u32,
}

/// A cursor over the body of one message.
#[derive(Debug, Clone)]
pub struct Reader<'a> {
    message: &'static str,
    rest: &'a [u8],
    /// Position in the body of the end of `rest`.
    ends_at: usize,
    shape: Shape,
    count_max: u32,
    /// Rows that the rest of the message may have.
    rows_left: u32,
    /// The weight of the bytes that were read.
    weight: Weight,
}

impl<'a> Reader<'a> {
    /// Creates a reader of `bytes`. None of its arrays may have more than `count_max` elements.
    pub(super) fn new(message: &'static str, bytes: &'a [u8], shape: Shape, count_max: usize) -> Reader<'a> {
        let count_max = u32::try_from(count_max).unwrap_or(u32::MAX);
        let weight = Weight::default();
        Reader { message, rest: bytes, ends_at: bytes.len(), shape, count_max, rows_left: u32::MAX, weight }
    }

    /// Limits the rows of the whole message.
    pub(super) fn with_rows_max(self, rows_left: u32) -> Self {
        Self { rows_left, ..self }
    }

    /// Counts rows against the limit of the message, before they are read.
    #[inline]
    fn take_rows(&mut self, what: &'static str, count: usize) -> Result<(), DecodeError> {
        let left = u32::try_from(count).ok().and_then(|count| self.rows_left.checked_sub(count));
        self.rows_left = left.ok_or_else(|| self.error(what, DecodeProblem::TooManyRows))?;
        Ok(())
    }

    /// Returns the weight of the bytes that were read.
    pub(super) fn weight(&self) -> Weight {
        self.weight
    }

    /// Counts an array of `count` elements that was just read. The arrays that were counted since `before` are inside
    /// it.
    pub(super) fn count_rows(&mut self, before: Weight, count: usize) {
        let Weight { outer_rows, inner_rows, .. } = &mut self.weight;
        *inner_rows = inner_rows.saturating_add(outer_rows.saturating_sub(before.outer_rows));
        *outer_rows = before.outer_rows.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
    }

    /// Returns the version that is read, and its encoding.
    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Switches to another version. Used when the bytes themselves begin with their version.
    pub(super) fn set_shape(&mut self, shape: Shape) {
        self.shape = shape;
    }

    /// Returns the bytes that were not read yet.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns an error at the next byte.
    #[cold]
    pub(super) fn error(&self, what: &'static str, problem: DecodeProblem) -> DecodeError {
        DecodeError { message: self.message, what, at: self.ends_at.saturating_sub(self.rest.len()), problem }
    }

    /// Reads the next `count` bytes.
    #[inline]
    pub(super) fn take(&mut self, what: &'static str, count: usize) -> Result<&'a [u8], DecodeError> {
        match self.rest.split_at_checked(count) {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(taken)
            }
            None => Err(self.error(what, DecodeProblem::Truncated { expected: count, got: self.rest.len() })),
        }
    }

    /// Reads the next `N` bytes, for an integer.
    #[inline]
    pub(super) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        match self.rest.split_first_chunk::<N>() {
            Some((taken, rest)) => {
                self.rest = rest;
                Ok(*taken)
            }
            None => Err(self.error(what, DecodeProblem::Truncated { expected: N, got: self.rest.len() })),
        }
    }

    /// Reads an unsigned varint of at most 32 bits.
    #[inline]
    pub(super) fn uvarint(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        let [byte @ 0..0x80, rest @ ..] = self.rest else { return self.long_uvarint(what) };
        self.rest = rest;
        Ok(u32::from(*byte))
    }

    fn long_uvarint(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        let mut value = 0_u32;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array(what)?;
            // The fifth byte has room for four bits.
            if shift == 28 && byte > 0x0f {
                return Err(self.error(what, DecodeProblem::Varint));
            }
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(self.error(what, DecodeProblem::Varint))
    }

    /// Reads a length or count of at most `max`; `None` for null. It has four bytes, or is a varint in flexible
    /// versions.
    pub(super) fn length(&mut self, what: &'static str, max: usize) -> Result<Option<usize>, DecodeError> {
        let length = if self.shape.flexible {
            self.uvarint(what)?.checked_sub(1)
        } else {
            self.fixed_length(what, |reader| Ok(i32::from_be_bytes(reader.array(what)?)))?
        };
        self.capped(what, length, max)
    }

    /// Reads a length as [`length`](Self::length) does, but with two bytes if it is not a varint.
    pub(super) fn short_length(&mut self, what: &'static str, flexible: bool) -> Result<Option<usize>, DecodeError> {
        let length = if flexible {
            self.uvarint(what)?.checked_sub(1)
        } else {
            self.fixed_length(what, |reader| Ok(i32::from(i16::from_be_bytes(reader.array(what)?))))?
        };
        self.capped(what, length, STRING_BYTES_MAX)
    }

    fn fixed_length(
        &mut self,
        what: &'static str,
        read: impl FnOnce(&mut Self) -> Result<i32, DecodeError>,
    ) -> Result<Option<u32>, DecodeError> {
        match read(self)? {
            -1 => Ok(None),
            got => u32::try_from(got).map(Some).map_err(|_| self.error(what, DecodeProblem::Negative { got })),
        }
    }

    fn capped(&self, what: &'static str, length: Option<u32>, max: usize) -> Result<Option<usize>, DecodeError> {
        let Some(length) = length else { return Ok(None) };
        let got = usize::try_from(length).unwrap_or(usize::MAX);
        if got > max {
            return Err(self.error(what, DecodeProblem::TooMany { max, got }));
        }
        Ok(Some(got))
    }

    /// Reads the count of an array; `None` for null. The count must be within the limit, and its elements, each of at
    /// least `element_bytes_min`, must fit in the remaining bytes.
    pub(super) fn count(&mut self, what: &'static str, element_bytes_min: usize) -> Result<Option<usize>, DecodeError> {
        let count = self.length(what, self.count_max as usize)?;
        let expected = count.unwrap_or(0).saturating_mul(element_bytes_min);
        if expected > self.rest.len() {
            return Err(self.error(what, DecodeProblem::Truncated { expected, got: self.rest.len() }));
        }
        self.take_rows(what, count.unwrap_or(0))?;
        Ok(count)
    }

    /// Reads a string; `None` for null. `flexible` is an argument because the string in a request header has two bytes
    /// of length in every version.
    pub(super) fn string(&mut self, what: &'static str, flexible: bool) -> Result<Option<&'a str>, DecodeError> {
        let Some(length) = self.short_length(what, flexible)? else { return Ok(None) };
        let bytes = self.take(what, length)?;
        self.take_rows(what, length / ROW_TEXT_BYTES)?;
        self.weight.text_bytes = self.weight.text_bytes.saturating_add(u32::try_from(length).unwrap_or(u32::MAX));
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(Some(text)),
            Err(_) => Err(self.error(what, DecodeProblem::NotUtf8)),
        }
    }

    /// Reads the tagged fields at the end of a structure in flexible versions. `known` reads the value of a tag that it
    /// knows and returns whether it did. Other tags are skipped.
    #[inline]
    pub(super) fn tags(
        &mut self,
        known: &mut dyn FnMut(u32, &mut Reader<'a>) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        let [0, rest @ ..] = self.rest else { return self.present_tags(known) };
        self.rest = rest;
        Ok(())
    }

    #[cold]
    fn present_tags(
        &mut self,
        known: &mut dyn FnMut(u32, &mut Reader<'a>) -> Result<bool, DecodeError>,
    ) -> Result<(), DecodeError> {
        const WHAT: &str = "tagged fields";
        let count = self.uvarint(WHAT)?;
        for _ in 0..count {
            self.take_rows(WHAT, 1)?;
            let tag = self.uvarint(WHAT)?;
            let length = usize::try_from(self.uvarint(WHAT)?).unwrap_or(usize::MAX);
            let bytes = self.take(WHAT, length)?;
            let ends_at = self.ends_at.saturating_sub(self.rest.len());
            let mut value = Reader { rest: bytes, ends_at, ..self.clone() };
            if known(tag, &mut value)? {
                value.finish(WHAT)?;
                self.weight = value.weight;
                self.rows_left = value.rows_left;
            }
        }
        Ok(())
    }

    /// Ends the read. Bytes that are left over are an error.
    pub(super) fn finish(&self, what: &'static str) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            got => Err(self.error(what, DecodeProblem::Trailing { got })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXED: Shape = Shape { version: 0, flexible: false };
    const FLEXIBLE: Shape = Shape { version: 0, flexible: true };

    fn reader(bytes: &[u8], shape: Shape) -> Reader<'_> {
        Reader::new("test", bytes, shape, 10)
    }

    #[test]
    fn varints_match_the_protocol_guide() {
        for (bytes, value) in [
            (&[0][..], 0),
            (&[0x7f], 127),
            (&[0x80, 1], 128),
            (&[0xff, 0xff, 0xff, 0xff, 0x0f], u32::MAX),
            // Kafka accepts a varint that is longer than necessary.
            (&[0x81, 0], 1),
        ] {
            assert_eq!(reader(bytes, FLEXIBLE).uvarint("n"), Ok(value));
            for cut in 0..bytes.len() {
                let error = reader(&bytes[..cut], FLEXIBLE).uvarint("n").unwrap_err();
                assert_eq!(error.problem, DecodeProblem::Truncated { expected: 1, got: 0 });
            }
        }
        for bytes in [[0xff, 0xff, 0xff, 0xff, 0x1f], [0x80, 0x80, 0x80, 0x80, 0x80]] {
            assert_eq!(reader(&bytes, FLEXIBLE).uvarint("n").unwrap_err().problem, DecodeProblem::Varint);
        }
    }

    #[test]
    fn a_count_is_bounded_by_its_cap_and_by_the_remaining_bytes() {
        let problem = |bytes: &[u8], shape| reader(bytes, shape).count("list", 8).unwrap_err().problem;
        assert_eq!(problem(&[0, 0, 0, 11], FIXED), DecodeProblem::TooMany { max: 10, got: 11 });
        assert_eq!(problem(&[12], FLEXIBLE), DecodeProblem::TooMany { max: 10, got: 11 });
        assert_eq!(problem(&[0, 0, 0, 2, 9], FIXED), DecodeProblem::Truncated { expected: 16, got: 1 });
        assert_eq!(problem(&[0xff, 0xff, 0xff, 0xfe], FIXED), DecodeProblem::Negative { got: -2 });
        assert_eq!(reader(&[0xff; 4], FIXED).count("list", 8), Ok(None));
        assert_eq!(reader(&[0], FLEXIBLE).count("list", 8), Ok(None));
    }

    #[test]
    fn elements_strings_and_tagged_fields_share_the_rows_of_a_message() {
        let bytes = [&[3, 65][..], &[b'x'; 64], &[2, 0, 0, 0, 0]].concat();
        let read = |rows_max| {
            let mut reader = reader(&bytes, FLEXIBLE).with_rows_max(rows_max);
            reader.count("list", 1)?;
            reader.string("name", true)?;
            reader.tags(&mut |_, _| Ok(false))
        };
        assert_eq!(read(5), Ok(()));
        for (rows_max, what) in [(1, "list"), (2, "name"), (4, "tagged fields")] {
            let error = read(rows_max).unwrap_err();
            assert_eq!((error.what, error.problem), (what, DecodeProblem::TooManyRows));
        }
    }

    #[test]
    fn a_string_that_is_not_utf8_names_its_field() {
        let error = reader(&[0, 2, 0xff, 0xfe], FIXED).string("name", false).unwrap_err();
        assert_eq!(error.to_string(), "malformed test: name at byte 4: expected UTF-8");
    }

    #[test]
    fn a_tagged_field_ends_at_its_declared_length() {
        let read = |bytes| {
            let mut seen = Vec::new();
            let result = reader(bytes, FLEXIBLE).tags(&mut |tag, value| {
                seen.push(tag);
                Ok(tag == 1 && value.array::<1>("one").is_ok())
            });
            (result.map_err(|error| (error.at, error.problem)), seen)
        };
        assert_eq!(read(&[2, 1, 1, 7, 9, 3, 0, 0, 0]), (Ok(()), vec![1, 9]));
        assert_eq!(read(&[1, 1, 2, 7, 7]), (Err((4, DecodeProblem::Trailing { got: 1 })), vec![1]));
        let (result, _) = read(&[1, 1, 9]);
        assert_eq!(result, Err((3, DecodeProblem::Truncated { expected: 9, got: 0 })));
    }
}
