//! The bytes of a key, a value or a header, as a program has them.

use bytes::Bytes;

/// The bytes of a key, a value or a header, which may be null.
///
/// You can convert one from `&str`, `&[u8]` or any other reference to bytes, and from `String`, `Vec<u8>`, [`Bytes`] or
/// an array. An `Option` of any of these works too, with `None` meaning null. Only an array is copied by the
/// conversion.
#[derive(Debug, Clone, Default)]
pub struct Payload<'a>(Kind<'a>);

#[derive(Debug, Clone, Default)]
enum Kind<'a> {
    #[default]
    Null,
    Borrowed(&'a [u8]),
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Payload<'_> {
    /// The null payload, which is not the same as an empty one. A record with a null value is a tombstone.
    pub const NULL: Payload<'static> = Payload(Kind::Null);

    /// Returns the bytes, or `None` for null.
    #[must_use]
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match &self.0 {
            Kind::Null => None,
            Kind::Borrowed(bytes) => Some(bytes),
            Kind::Owned(bytes) => Some(bytes),
            Kind::Shared(bytes) => Some(bytes),
        }
    }

    /// Copies the bytes if they are borrowed.
    #[must_use]
    pub fn into_owned(self) -> Payload<'static> {
        Payload(match self.0 {
            Kind::Null => Kind::Null,
            Kind::Borrowed(bytes) => Kind::Owned(bytes.to_vec()),
            Kind::Owned(bytes) => Kind::Owned(bytes),
            Kind::Shared(bytes) => Kind::Shared(bytes),
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.as_bytes().map_or(0, <[u8]>::len)
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Payload<'a> {
    fn from(bytes: &'a T) -> Self {
        Payload(Kind::Borrowed(bytes.as_ref()))
    }
}

impl From<Vec<u8>> for Payload<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Payload(Kind::Owned(bytes))
    }
}

impl From<String> for Payload<'_> {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl<const N: usize> From<[u8; N]> for Payload<'_> {
    fn from(bytes: [u8; N]) -> Self {
        Vec::from(bytes).into()
    }
}

impl From<Bytes> for Payload<'_> {
    fn from(bytes: Bytes) -> Self {
        Payload(Kind::Shared(bytes))
    }
}

impl<'a, T: Into<Payload<'a>>> From<Option<T>> for Payload<'a> {
    fn from(bytes: Option<T>) -> Self {
        bytes.map_or(Payload::NULL, Into::into)
    }
}
