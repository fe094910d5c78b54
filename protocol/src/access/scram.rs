//! The stored form of a password (RFC 5802). `ouzel_security` derives and checks it.

use std::fmt;
use std::ops::RangeInclusive;

use strum::{Display, EnumString, FromRepr, VariantArray};

use super::numbered;
use crate::kafka::DecodeError;
use crate::native::{Field, Reader};

/// A SCRAM hash function, numbered as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Display, EnumString, FromRepr, VariantArray)]
#[repr(i8)]
pub enum ScramMechanism {
    /// SHA-256 (RFC 7677).
    #[strum(serialize = "SCRAM-SHA-256")]
    Sha256 = 1,
    /// SHA-512.
    #[strum(serialize = "SCRAM-SHA-512")]
    Sha512 = 2,
}

numbered!(ScramMechanism);

impl ScramMechanism {
    /// Returns the length of a key in bytes.
    #[must_use]
    pub fn key_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// The keys that a broker uses to check a password. They are not enough to authenticate, but they allow offline
/// guessing, so `Debug` hides them.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are the names of RFC 5802")]
pub struct ScramCredential {
    pub mechanism: ScramMechanism,
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl ScramCredential {
    /// The iteration counts that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
    /// The maximum salt length, in bytes.
    pub const SALT_BYTES_MAX: usize = 128;

    /// Returns whether the iteration count and the salt and key lengths are valid.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        Self::ITERATIONS.contains(&self.iterations)
            && (1..=Self::SALT_BYTES_MAX).contains(&self.salt.len())
            && [&self.stored_key, &self.server_key].iter().all(|key| key.len() == self.mechanism.key_bytes())
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} iterations", self.mechanism, self.iterations)
    }
}

/// The mechanism, the iterations, and then salt, stored key and server key, each behind a `u32` length.
impl Field for ScramCredential {
    const BYTES_MIN: usize = 17;

    fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        let (mechanism, iterations) = reader.read("credential")?;
        let mut bytes = |what| {
            let length = reader.length(what, Self::SALT_BYTES_MAX)?;
            reader.take(what, length).map(<[u8]>::to_vec)
        };
        Ok(Self { mechanism, iterations, salt: bytes("salt")?, stored_key: bytes("key")?, server_key: bytes("key")? })
    }

    fn write(&self, out: &mut Vec<u8>) {
        (self.mechanism, self.iterations).write(out);
        for bytes in [&self.salt, &self.stored_key, &self.server_key] {
            bytes.len().write(out);
            out.extend_from_slice(bytes);
        }
    }
}
