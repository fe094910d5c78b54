//! Arrays: read lazily from the frame, or written from a slice or a list. Owns both forms of one type, so that one
//! table serves both directions. Never allocates when it reads. Any core.

use std::fmt;

use super::field::Field;
use super::reader::{DecodeError, DecodeProblem, Reader, Shape};
#[cfg(any(test, feature = "samples"))]
use super::sample::Sampler;
use super::writer::{EncodeError, Writer};

/// The elements of an array.
///
/// A decoded array refers to the frame: every element was checked once, and is read again on each access. An array to
/// be encoded is made from a slice (no allocation) or a `Vec`.
#[derive(Clone)]
pub struct Array<'a, T>(Elements<'a, T>);

#[derive(Clone)]
enum Elements<'a, T> {
    /// The reader is at the first of `count` elements.
    Wire {
        reader: Reader<'a>,
        count: usize,
    },
    Slice(&'a [T]),
    List(Vec<T>),
    /// The number of elements that a [`RowWriter`](super::RowWriter) writes.
    Elsewhere(usize),
}

impl<'a, T> Array<'a, T> {
    /// The array without elements.
    pub const EMPTY: Array<'a, T> = Array(Elements::Slice(&[]));

    /// Returns an array of `count` elements that the caller writes itself. It yields no element.
    pub(super) fn elsewhere(count: usize) -> Self {
        Array(Elements::Elsewhere(count))
    }

    /// Returns the number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.0 {
            Elements::Wire { count, .. } | Elements::Elsewhere(count) => *count,
            Elements::Slice(slice) => slice.len(),
            Elements::List(list) => list.len(),
        }
    }

    /// Returns whether there are no elements.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<'a, T: Field<'a>> Array<'a, T> {
    /// Iterates over the elements in order. Each is read from the frame, or cloned if there is no frame.
    pub fn iter(&self) -> Iter<'_, 'a, T> {
        Iter(match &self.0 {
            Elements::Wire { reader, count } => IterState::Wire { reader: reader.clone(), count: *count },
            Elements::Slice(slice) => IterState::Slice(slice.iter()),
            Elements::List(list) => IterState::Slice(list.iter()),
            Elements::Elsewhere(_) => IterState::Slice([].iter()),
        })
    }
}

/// The iterator of an [`Array`].
pub struct Iter<'s, 'a, T>(IterState<'s, 'a, T>);

enum IterState<'s, 'a, T> {
    Wire { reader: Reader<'a>, count: usize },
    Slice(std::slice::Iter<'s, T>),
}

impl<'a, T: Field<'a>> Iterator for Iter<'_, 'a, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match &mut self.0 {
            IterState::Wire { reader, count } => {
                *count = count.checked_sub(1)?;
                // The element was read once already, so the read cannot fail now.
                T::read(reader, "element").ok()
            }
            IterState::Slice(slice) => slice.next().cloned(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let count = match &self.0 {
            IterState::Wire { count, .. } => *count,
            IterState::Slice(slice) => slice.len(),
        };
        (count, Some(count))
    }
}

impl<'a, T: Field<'a>> ExactSizeIterator for Iter<'_, 'a, T> {}

impl<'s, 'a, T: Field<'a>> IntoIterator for &'s Array<'a, T> {
    type Item = T;
    type IntoIter = Iter<'s, 'a, T>;

    fn into_iter(self) -> Iter<'s, 'a, T> {
        self.iter()
    }
}

impl<T> Default for Array<'_, T> {
    fn default() -> Self {
        Array::EMPTY
    }
}

impl<T> From<Vec<T>> for Array<'_, T> {
    fn from(list: Vec<T>) -> Self {
        Array(Elements::List(list))
    }
}

impl<T, const N: usize> From<[T; N]> for Array<'_, T> {
    fn from(elements: [T; N]) -> Self {
        Array(Elements::List(elements.into()))
    }
}

impl<'a, T> From<&'a [T]> for Array<'a, T> {
    fn from(slice: &'a [T]) -> Self {
        Array(Elements::Slice(slice))
    }
}

impl<'a, T> From<&'a Vec<T>> for Array<'a, T> {
    fn from(list: &'a Vec<T>) -> Self {
        Array(Elements::Slice(list))
    }
}

impl<'a, T, const N: usize> From<&'a [T; N]> for Array<'a, T> {
    fn from(slice: &'a [T; N]) -> Self {
        Array(Elements::Slice(slice))
    }
}

impl<T> FromIterator<T> for Array<'_, T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Array(Elements::List(elements.into_iter().collect()))
    }
}

impl<'a, T: Field<'a> + PartialEq> PartialEq for Array<'a, T> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<'a, T: Field<'a> + Eq> Eq for Array<'a, T> {}

impl<'a, T: Field<'a> + fmt::Debug> fmt::Debug for Array<'a, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<'a, T: Field<'a>> Field<'a> for Option<Array<'a, T>> {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        let Some(count) = reader.count(what, T::bytes_min(reader.shape()))? else { return Ok(None) };
        let elements = reader.clone();
        for _ in 0..count {
            T::read(reader, what)?;
        }
        reader.count_rows(elements.weight(), count);
        Ok(Some(Array(Elements::Wire { reader: elements, count })))
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        match self {
            Some(array) => array.write(writer, what),
            None => writer.length(what, None),
        }
    }

    #[inline]
    fn bytes_min(shape: Shape) -> usize {
        if shape.flexible { 1 } else { 4 }
    }

    #[inline]
    fn equals_default(&self, default: &Self) -> bool {
        assert!(default.as_ref().is_none_or(Array::is_empty), "the default of an array has no elements");
        self.as_ref().map(Array::len) == default.as_ref().map(Array::len)
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        (sampler.below(4) > 0).then(|| Field::sample(sampler, shape))
    }
}

impl<'a, T: Field<'a>> Field<'a> for Array<'a, T> {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        let value = Option::read(reader, what)?;
        value.ok_or_else(|| reader.error(what, DecodeProblem::Null))
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        writer.length(what, Some(self.len()))?;
        let elements = match &self.0 {
            Elements::Slice(slice) => slice,
            Elements::List(list) => list.as_slice(),
            Elements::Elsewhere(count) => return writer.gap(what, *count),
            // The frame may have another version than the one being written.
            Elements::Wire { .. } => &self.iter().collect::<Vec<_>>(),
        };
        elements.iter().try_for_each(|element| element.write(writer, what))
    }

    #[inline]
    fn bytes_min(shape: Shape) -> usize {
        Option::<Array<'a, T>>::bytes_min(shape)
    }

    #[inline]
    fn equals_default(&self, default: &Self) -> bool {
        assert!(default.is_empty(), "the default of an array has no elements");
        self.is_empty()
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        sampler.rows(|sampler| T::sample(sampler, shape)).into()
    }
}
