//! The id with which a cluster claims its folder of the bucket, and its bytes.

use std::fmt;

use ouzel_protocol::native::{DecodeError, Field, Reader};

/// A random id that tells a cluster from its copies, which have the same cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerId(pub u128);

impl Field for OwnerId {
    const BYTES_MIN: usize = size_of::<u128>();

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.read(what).map(Self)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }
}

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
