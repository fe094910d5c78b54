//! The types of fields in a native message, and their encodings. Owns the step between one Rust type and its bytes. The
//! table of a message says which fields it has. The metadata log of the broker has the same encodings. Any core.
//!
//! Values to write come from our own logic, so a text or list above its limit is a broken invariant and causes a panic.

use std::sync::Arc;

use super::frame::FRAME_BYTES_MAX;
use super::limits::{PARTITIONS_MAX, SHARDS_MAX, STRING_BYTES_MAX, TOPICS_MAX};
use super::reader::Reader;
use super::table::structures;
use crate::cluster_id::ClusterId;
use crate::durability::Durability;
use crate::error_code::ErrorCode;
use crate::ids::{
    DirectoryId, FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId, PartitionIndex,
    ProducerEpoch, ProducerId, ReplicaId, SetId, ShardIndex, ShareSequence, ShareTicket, TopicId,
};
use crate::kafka::DecodeError;
use crate::transaction::{AbortedRange, Marker, Outcome, ProducerIdentity, TransactionNumber};

/// A type with an encoding: an integer, an id, a text, an option, a list, or a structure of these. Structures implement
/// it by their table.
pub trait Field: Sized {
    /// Smallest size of an encoded value in bytes.
    const BYTES_MIN: usize;
    /// Largest number of these values in one list.
    const LIST_MAX: usize = PARTITIONS_MAX;

    /// Reads a value. `what` names the field in errors.
    ///
    /// # Errors
    /// The bytes are damaged, or the peer sent something else.
    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError>;

    /// Appends the value. Panics when a text or list exceeds its limit.
    fn write(&self, out: &mut Vec<u8>);
}

/// Returns [`Field::BYTES_MIN`] of the field that a function selects, so that a table need not repeat the field's type.
#[doc(hidden)]
pub const fn bytes_min_of<S, T: Field>(_: fn(&S) -> &T) -> usize {
    T::BYTES_MIN
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field for $type {
            const BYTES_MIN: usize = size_of::<$type>();
            /// The ports of a node's shards are the only list of integers.
            const LIST_MAX: usize = SHARDS_MAX;

            #[inline]
            fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                reader.array(what).map(<$type>::from_le_bytes)
            }

            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }
        }
    )*};
}

integers!(i8, i64, u8, u16, u32, u64, u128);

macro_rules! ids {
    ($($id:ident($integer:ty)),* $(,)?) => {$(
        impl Field for $id {
            const BYTES_MIN: usize = <$integer>::BYTES_MIN;

            #[inline]
            fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                reader.read(what).map($id)
            }

            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }
        }
    )*};
}

ids! {
    ClusterId(u128),
    DirectoryId(u128),
    FeatureLevel(u16),
    Incarnation(u64),
    LeaderEpoch(u32),
    MetadataVersion(u64),
    NodeId(u32),
    PartitionId(u64),
    PartitionIndex(u32),
    ProducerEpoch(u16),
    ProducerId(u64),
    ReplicaId(u64),
    SetId(u32),
    ShardIndex(u16),
    ShareSequence(u64),
    ShareTicket(u64),
    TopicId(u128),
    TransactionNumber(u32),
}

/// Largest number of aborted ranges in one list: as many as fit into a frame.
const ABORTED_RANGES_MAX: usize = FRAME_BYTES_MAX / 16;

structures! {
    impl AbortedRange, list ABORTED_RANGES_MAX { producer, first_offset }
    impl Marker { producer, outcome, number }
    impl ProducerIdentity { id, epoch }
}

/// One byte: 0 for an abort, 1 for a commit.
impl Field for Outcome {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok(if reader.read(what)? { Self::Commit } else { Self::Abort })
    }

    fn write(&self, out: &mut Vec<u8>) {
        (*self == Self::Commit).write(out);
    }
}

/// A `u64` of at most `i64::MAX`.
impl Field for Offset {
    const BYTES_MIN: usize = 8;

    #[inline]
    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let start = *reader;
        match Offset(reader.read(what)?) {
            offset if offset <= Offset::MAX => Ok(offset),
            offset => Err(start.unknown(what, "at most i64::MAX", offset.0)),
        }
    }

    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }
}

/// One byte, 0 or 1.
impl Field for bool {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let start = *reader;
        match reader.read::<u8>(what)? {
            0 => Ok(false),
            1 => Ok(true),
            got => Err(start.unknown(what, "0 or 1", got)),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        u8::from(*self).write(out);
    }
}

impl Field for Durability {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let start = *reader;
        let got = reader.read(what)?;
        Durability::from_repr(got).ok_or_else(|| start.unknown(what, "0 (disk), 1 (written) or 2 (replicated)", got))
    }

    fn write(&self, out: &mut Vec<u8>) {
        (*self as u8).write(out);
    }
}

/// A `u16`. An unknown number becomes [`ErrorCode::Unknown`], since a newer broker may have more codes.
impl Field for ErrorCode {
    const BYTES_MIN: usize = 2;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.read(what).map(ErrorCode::from_wire)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.to_wire().write(out);
    }
}

/// A length or count in a `u32`. The bytes or elements that it counts may follow later.
impl Field for usize {
    const BYTES_MIN: usize = 4;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.length(what, FRAME_BYTES_MAX)
    }

    fn write(&self, out: &mut Vec<u8>) {
        u32::try_from(*self).expect("lengths and counts fit u32").write(out);
    }
}

/// A `u16` length and UTF-8.
impl Field for String {
    const BYTES_MIN: usize = 2;
    const LIST_MAX: usize = TOPICS_MAX;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.text(what, STRING_BYTES_MAX).map(str::to_owned)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_text(self, out);
    }
}

/// Appends a text as `String` does. Panics above [`STRING_BYTES_MAX`]: the caller must limit texts from outside.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    u16::try_from(text.len()).expect("a text has at most 65,535 bytes").write(out);
    out.extend_from_slice(text.as_bytes());
}

/// A byte that says whether a value follows, 0 or 1, and the value.
impl<T: Field> Field for Option<T> {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        if reader.read(what)? { reader.read(what).map(Some) } else { Ok(None) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }
}

/// No bytes.
impl Field for () {
    const BYTES_MIN: usize = 0;

    fn read(_: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        Ok(())
    }

    fn write(&self, _: &mut Vec<u8>) {}
}

/// The shared value itself.
impl<T: Field> Field for Arc<T> {
    const BYTES_MIN: usize = T::BYTES_MIN;
    const LIST_MAX: usize = T::LIST_MAX;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        reader.read(what).map(Arc::new)
    }

    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }
}

/// Two values, one after the other.
impl<A: Field, B: Field> Field for (A, B) {
    const BYTES_MIN: usize = A::BYTES_MIN + B::BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        Ok((reader.read(what)?, reader.read(what)?))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }
}

/// A `u32` count and the elements.
impl<T: Field> Field for Vec<T> {
    const BYTES_MIN: usize = 4;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let count = reader.count(what, T::BYTES_MIN, T::LIST_MAX)?;
        let mut elements = Vec::with_capacity(count);
        for _ in 0..count {
            elements.push(reader.read(what)?);
        }
        Ok(elements)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_count(self.len(), T::LIST_MAX, out);
        self.iter().for_each(|element| element.write(out));
    }
}

/// Appends an extensible struct: a `u32` length, and the bytes that `write_fields` appends.
pub fn write_extensible(out: &mut Vec<u8>, write_fields: impl FnOnce(&mut Vec<u8>)) {
    let length_at = out.len();
    0_u32.write(out);
    let fields_at = out.len();
    write_fields(out);

    let length = u32::try_from(out.len() - fields_at).expect("a struct is smaller than 4 GiB");
    out[length_at..fields_at].copy_from_slice(&length.to_le_bytes());
}

/// Appends a list from an iterator, as `Vec` does.
pub(super) fn write_list<T: Field>(elements: impl ExactSizeIterator<Item = T>, out: &mut Vec<u8>) {
    write_count(elements.len(), T::LIST_MAX, out);
    elements.for_each(|element| element.write(out));
}

/// Appends the number of elements in a list. `max` is the limit that the reader applies.
pub(super) fn write_count(count: usize, max: usize, out: &mut Vec<u8>) {
    assert!(count <= max, "a list of {count} elements exceeds its limit of {max}");
    count.write(out);
}
