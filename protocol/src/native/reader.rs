//! The only reader of native messages. Owns every check between a peer's bytes and our types: bounds, limits, UTF-8,
//! enumerations, and no bytes left over. Never asserts, never indexes, and never allocates memory only because a peer
//! claims a length. Any core.

use super::field::Field;
use crate::kafka::{DecodeError, DecodeProblem};

/// A cursor over the body of one message. A copy of it marks the start of a field.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    message: &'static str,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader of `bytes`. `message` names them in errors.
    #[must_use]
    pub fn new(message: &'static str, bytes: &'a [u8]) -> Reader<'a> {
        Reader { message, bytes, at: 0 }
    }

    /// Returns the name of the message and the position of the next byte, for errors.
    #[must_use]
    pub fn location(&self) -> (&'static str, usize) {
        (self.message, self.at)
    }

    pub(super) fn remaining(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }

    /// Returns an error at the next byte.
    pub(super) fn error(&self, what: &'static str, problem: DecodeProblem) -> DecodeError {
        DecodeError { message: self.message, what, at: self.at, problem }
    }

    /// Returns the error for a number without a meaning.
    pub fn unknown(&self, what: &'static str, expected: &'static str, got: impl Into<u64>) -> DecodeError {
        self.error(what, DecodeProblem::Unknown { expected, got: got.into() })
    }

    /// Returns the error for a value that is well-formed but breaks a rule of its type.
    pub fn invalid(&self, what: &'static str, expected: &'static str) -> DecodeError {
        self.error(what, DecodeProblem::Invalid { expected })
    }

    /// Reads a value of any type with an encoding.
    ///
    /// # Errors
    /// As [`Field::read`].
    #[inline]
    pub fn read<T: Field>(&mut self, what: &'static str) -> Result<T, DecodeError> {
        T::read(self, what)
    }

    /// Reads a later field of an extensible struct, or returns `default` if the struct ends before it.
    ///
    /// # Errors
    /// As [`Field::read`]. A field that is only partly there is an error.
    pub fn read_or<T: Field>(&mut self, what: &'static str, default: T) -> Result<T, DecodeError> {
        if self.remaining() == 0 { Ok(default) } else { self.read(what) }
    }

    /// Moves past an extensible struct, and returns a reader of its fields that ends where the struct ends.
    ///
    /// # Errors
    /// There are fewer bytes than the struct's length says.
    pub fn extensible(&mut self, what: &'static str) -> Result<Reader<'a>, DecodeError> {
        let length = self.length(what, usize::MAX)?;
        let at = self.at;
        self.take(what, length)?;
        Ok(Reader { message: self.message, bytes: self.bytes.get(..self.at).unwrap_or_default(), at })
    }

    /// Reads the next `count` bytes.
    ///
    /// # Errors
    /// There are fewer bytes.
    pub fn take(&mut self, what: &'static str, count: usize) -> Result<&'a [u8], DecodeError> {
        let end = self.at.saturating_add(count);
        match self.bytes.get(self.at..end) {
            Some(taken) => {
                self.at = end;
                Ok(taken)
            }
            None => Err(self.error(what, DecodeProblem::Truncated { expected: count, got: self.remaining() })),
        }
    }

    /// Reads the next `N` bytes, for an integer.
    #[inline]
    pub(super) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        let mut value = [0; N];
        value.copy_from_slice(self.take(what, N)?);
        Ok(value)
    }

    /// Reads a text of at most `max` bytes behind its `u16` length.
    ///
    /// # Errors
    /// The text is longer, or it is not UTF-8.
    pub fn text(&mut self, what: &'static str, max: usize) -> Result<&'a str, DecodeError> {
        let start = *self;
        let got = usize::from(self.read::<u16>(what)?);
        if got > max {
            return Err(start.error(what, DecodeProblem::TooMany { max, got }));
        }
        std::str::from_utf8(self.take(what, got)?).map_err(|_| start.error(what, DecodeProblem::NotUtf8))
    }

    /// Reads a `u32` length of at most `max`, without the bytes that it counts. They may follow later.
    pub(crate) fn length(&mut self, what: &'static str, max: usize) -> Result<usize, DecodeError> {
        let start = *self;
        let got = usize::try_from(self.read::<u32>(what)?).unwrap_or(usize::MAX);
        if got > max { Err(start.error(what, DecodeProblem::TooMany { max, got })) } else { Ok(got) }
    }

    /// Reads the number of elements in a list, each of at least `element_bytes_min`. If the elements cannot fit in the
    /// remaining bytes, the number is refused before memory is allocated.
    ///
    /// # Errors
    /// There are more than `max` elements, or more than fit.
    pub fn count(&mut self, what: &'static str, element_bytes_min: usize, max: usize) -> Result<usize, DecodeError> {
        let start = *self;
        let count = self.length(what, max)?;
        let expected = count.saturating_mul(element_bytes_min);
        if expected > self.remaining() {
            return Err(start.error(what, DecodeProblem::Truncated { expected, got: self.remaining() }));
        }
        Ok(count)
    }

    /// Ends the message.
    ///
    /// # Errors
    /// Bytes are left over.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            got => Err(self.error("end of message", DecodeProblem::Trailing { got })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_cannot_fit_is_refused_before_the_list_is_allocated() {
        let mut bytes = 1000_u32.to_le_bytes().to_vec();
        bytes.extend_from_slice(&[0; 64]);
        let mut reader = Reader::new("test", &bytes);
        let error = reader.count("list", 8, 10_000).unwrap_err();
        assert_eq!(error.problem, DecodeProblem::Truncated { expected: 8000, got: 64 });
        assert_eq!(error.to_string(), "malformed test: list at byte 0: expected 8000 bytes, got 64");
    }

    #[test]
    fn a_count_above_its_cap_is_refused() {
        let bytes = u32::MAX.to_le_bytes();
        let mut reader = Reader::new("test", &bytes);
        let error = reader.count("list", 0, 10).unwrap_err();
        assert_eq!(error.problem, DecodeProblem::TooMany { max: 10, got: u32::MAX as usize });
    }

    #[test]
    fn bytes_left_over_are_an_error_that_says_how_many() {
        let mut reader = Reader::new("test", &[1, 2, 3]);
        reader.read::<u8>("first").unwrap();
        assert_eq!(reader.finish().unwrap_err().problem, DecodeProblem::Trailing { got: 2 });
    }

    #[test]
    fn a_text_that_is_not_utf8_names_its_place() {
        let mut reader = Reader::new("test", &[9, 2, 0, 0xff, 0xfe]);
        reader.read::<u8>("first").unwrap();
        let error = reader.read::<String>("name").unwrap_err();
        assert_eq!((error.at, error.problem), (1, DecodeProblem::NotUtf8));
    }
}
