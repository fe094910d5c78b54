//! The types of fields in a message, and their encodings. Owns the step between one Rust type and its bytes. The table
//! of a message says which fields it has in which version. Any core.

use super::error::KafkaError;
use super::reader::{DecodeError, DecodeProblem, Reader, Shape};
#[cfg(any(test, feature = "samples"))]
use super::sample::Sampler;
use super::writer::{EncodeError, EncodeProblem, Writer};
use crate::ids::TopicId;

/// A type with an encoding: an integer, a string, an array, or a structure of these. Structures implement it by their
/// table.
pub trait Field<'a>: Clone + Sized {
    /// Reads a value. `what` names the field in errors.
    ///
    /// # Errors
    /// The peer sent other bytes.
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError>;

    /// Writes the value. `what` names the field in errors.
    ///
    /// # Errors
    /// The version cannot carry the value; the caller is at fault.
    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError>;

    /// Returns the smallest size of an encoded value in bytes.
    fn bytes_min(shape: Shape) -> usize;

    /// Returns whether the value equals `default`, the field's default in its table. Arrays only compare their lengths,
    /// because their defaults have no elements, and `==` would compile a comparison for every structure.
    #[inline]
    fn equals_default(&self, default: &Self) -> bool
    where
        Self: PartialEq,
    {
        self == default
    }

    /// Returns a random value.
    #[cfg(any(test, feature = "samples"))]
    #[doc(hidden)]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self;
}

macro_rules! integers {
    ($($type:ty),*) => {
        $(
            impl<'a> Field<'a> for $type {
                #[inline]
                fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
                    Ok(<$type>::from_be_bytes(reader.array(what)?))
                }

                #[inline]
                fn write(&self, writer: &mut Writer<'_>, _: &'static str) -> Result<(), EncodeError> {
                    writer.raw(&self.to_be_bytes());
                    Ok(())
                }

                #[inline]
                fn bytes_min(_: Shape) -> usize {
                    size_of::<$type>()
                }

                #[cfg(any(test, feature = "samples"))]
                fn sample(sampler: &mut Sampler, _: Shape) -> Self {
                    sampler.integer(<$type>::BITS) as $type
                }
            }
        )*
    };
}

integers!(i8, i16, i32, i64, u16);

/// A floating-point number. Two are equal if their bits are.
#[derive(Debug, Clone, Copy, Default)]
pub struct Float64(pub f64);

impl PartialEq for Float64 {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float64 {}

impl<'a> Field<'a> for Float64 {
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(Self(f64::from_be_bytes(reader.array(what)?)))
    }

    fn write(&self, writer: &mut Writer<'_>, _: &'static str) -> Result<(), EncodeError> {
        writer.raw(&self.0.to_be_bytes());
        Ok(())
    }

    fn bytes_min(_: Shape) -> usize {
        size_of::<f64>()
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        Self(f64::from(i32::sample(sampler, shape)) / 4.0)
    }
}

/// Every byte except 0 is true, as in Kafka.
impl<'a> Field<'a> for bool {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(i8::read(reader, what)? != 0)
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        i8::from(*self).write(writer, what)
    }

    #[inline]
    fn bytes_min(_: Shape) -> usize {
        1
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, _: Shape) -> Self {
        sampler.flag()
    }
}

impl<'a> Field<'a> for KafkaError {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        i16::read(reader, what).map(KafkaError)
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        self.0.write(writer, what)
    }

    #[inline]
    fn bytes_min(_: Shape) -> usize {
        2
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        KafkaError(i16::sample(sampler, shape))
    }
}

/// Kafka's `uuid`: 16 bytes, the highest first. All zeros mean no id.
impl<'a> Field<'a> for TopicId {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(TopicId(u128::from_be_bytes(reader.array(what)?)))
    }

    fn write(&self, writer: &mut Writer<'_>, _: &'static str) -> Result<(), EncodeError> {
        writer.raw(&self.0.to_be_bytes());
        Ok(())
    }

    #[inline]
    fn bytes_min(_: Shape) -> usize {
        16
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, _: Shape) -> Self {
        TopicId(u128::from(sampler.draw()) << 64 | u128::from(sampler.draw()))
    }
}

impl<'a> Field<'a> for Option<&'a str> {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        let flexible = reader.shape().flexible;
        reader.string(what, flexible)
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        let flexible = writer.shape().flexible;
        writer.string(what, *self, flexible)
    }

    #[inline]
    fn bytes_min(shape: Shape) -> usize {
        if shape.flexible { 1 } else { 2 }
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        (sampler.below(4) > 0).then(|| Field::sample(sampler, shape))
    }
}

impl<'a> Field<'a> for Option<&'a [u8]> {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        match reader.length(what, usize::MAX)? {
            Some(length) => reader.take(what, length).map(Some),
            None => Ok(None),
        }
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        writer.length(what, self.map(<[u8]>::len))?;
        writer.raw(self.unwrap_or_default());
        Ok(())
    }

    #[inline]
    fn bytes_min(shape: Shape) -> usize {
        if shape.flexible { 1 } else { 4 }
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        (sampler.below(4) > 0).then(|| Field::sample(sampler, shape))
    }
}

/// Implements [`Field`] for types that cannot be null, with the encoding of their nullable forms.
macro_rules! never_null {
    ($($type:ty),*) => {$(
        impl<'a> Field<'a> for $type {
            #[inline]
            fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
                let value = Option::read(reader, what)?;
                value.ok_or_else(|| reader.error(what, DecodeProblem::Null))
            }

            fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
                Some(*self).write(writer, what)
            }

            #[inline]
            fn bytes_min(shape: Shape) -> usize {
                Option::<$type>::bytes_min(shape)
            }

            #[cfg(any(test, feature = "samples"))]
            fn sample(sampler: &mut Sampler, _: Shape) -> Self {
                sampler.text().as_ref()
            }
        }
    )*};
}

never_null!(&'a str, &'a [u8]);

/// Record batches in a message. This module never reads them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Records<'a> {
    /// Null.
    #[default]
    Null,
    /// Bytes of the message. A decoder returns a slice of the frame (see [`range_in`](super::range_in)).
    Here(&'a [u8]),
    /// The size of batches that the caller sends from their own buffer, in bytes. Only for a message that is written
    /// [in parts](super::append_response_parts).
    Elsewhere(usize),
}

impl<'a> Records<'a> {
    /// Returns the bytes; `None` for null and for batches in another buffer.
    #[must_use]
    pub fn bytes(self) -> Option<&'a [u8]> {
        match self {
            Records::Here(bytes) => Some(bytes),
            Records::Null | Records::Elsewhere(_) => None,
        }
    }
}

impl<'a> Field<'a> for Records<'a> {
    #[inline]
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(Option::read(reader, what)?.map_or(Records::Null, Records::Here))
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        match *self {
            Records::Null => None::<&[u8]>.write(writer, what),
            Records::Here(bytes) => bytes.write(writer, what),
            Records::Elsewhere(bytes) => {
                writer.length(what, Some(bytes))?;
                writer.gap(what, bytes)
            }
        }
    }

    #[inline]
    fn bytes_min(shape: Shape) -> usize {
        Option::<&[u8]>::bytes_min(shape)
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        Option::sample(sampler, shape).map_or(Records::Null, Records::Here)
    }
}

/// A structure with its own table, unlike the types above. Only these can have a leading byte that marks null.
pub trait Structure<'a>: Field<'a> {}

/// A structure that may be null. The leading byte is -1 for null.
impl<'a, T: Structure<'a>> Field<'a> for Option<T> {
    fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        match i8::read(reader, what)? {
            0.. => T::read(reader, what).map(Some),
            _ => Ok(None),
        }
    }

    fn write(&self, writer: &mut Writer<'_>, what: &'static str) -> Result<(), EncodeError> {
        match self {
            Some(value) => {
                1_i8.write(writer, what)?;
                value.write(writer, what)
            }
            None => (-1_i8).write(writer, what),
        }
    }

    fn bytes_min(_: Shape) -> usize {
        1
    }

    #[cfg(any(test, feature = "samples"))]
    fn sample(sampler: &mut Sampler, shape: Shape) -> Self {
        (sampler.below(4) > 0).then(|| T::sample(sampler, shape))
    }
}

/// Returns an error for null if the version does not allow it.
pub(super) fn check_null<T>(
    reader: &Reader<'_>,
    what: &'static str,
    value: Option<&T>,
    legal: bool,
) -> Result<(), DecodeError> {
    if value.is_none() && !legal { Err(reader.error(what, DecodeProblem::Null)) } else { Ok(()) }
}

pub(super) fn check_null_written<T>(
    writer: &Writer<'_>,
    what: &'static str,
    value: Option<&T>,
    legal: bool,
) -> Result<(), EncodeError> {
    if value.is_none() && !legal { Err(writer.error(what, EncodeProblem::Null)) } else { Ok(()) }
}

/// Appends a kind or version in two bytes, and then the fields of a structure. After an error, `out` is unchanged.
pub(super) fn write_prefixed<'a, T: Field<'a>>(
    prefix: i16,
    fields: &T,
    shape: Shape,
    name: &'static str,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = out.len();
    let mut writer = Writer::new(name, out, shape, None);
    writer.raw(&prefix.to_be_bytes());
    let result = fields.write(&mut writer, name);
    if result.is_err() {
        out.truncate(start);
    }
    result
}
