//! The records of `__consumer_offsets`: the keys and values from which groups and their offsets are loaded, as Kafka
//! writes them. Owns the kinds of records and the step between a record and its bytes. The modules below own the
//! tables. Never decides the meaning of a record for a group. Any core.
//!
//! A key is two bytes of kind and the key's fields. A value is two bytes of version and the value's fields. A record
//! without a value is a tombstone. Keys are never flexible. Kinds 0 and 1 have the same fields: both are read, and 1 is
//! written. An unknown kind belongs to Kafka's share groups or streams groups, and is skipped, as Kafka skips
//! kinds that are newer than itself. Layouts: `group-coordinator/src/main/resources/common/message` of Apache Kafka.

mod classic;
mod consumer;
mod offset;
mod share;
#[cfg(test)]
mod tests;

pub use classic::*;
pub use consumer::*;
pub use offset::*;
pub use share::*;

use super::field::{Field, write_prefixed};
use super::limits::DATA_ELEMENTS_MAX;
use super::reader::{DecodeError, DecodeProblem, Reader, Shape};
#[cfg(any(test, feature = "samples"))]
use super::sample::Sampler;
use super::writer::EncodeError;

/// The shape of keys: they are not flexible, and their fields have no versions of their own.
const KEY: Shape = Shape { version: 0, flexible: false };

/// The versions of one kind of value.
struct Versions {
    /// The newest version that can be read.
    last: i16,
    /// The first flexible version.
    flexible_from: i16,
}

/// A value of some kind, which knows the version to write it in.
trait Value<'a>: Field<'a> {
    const VERSIONS: Versions;

    /// Returns the version in which Kafka writes a value with these fields.
    fn version(&self) -> i16;

    fn shape(version: i16) -> Shape {
        Shape { version, flexible: version >= Self::VERSIONS.flexible_from }
    }
}

macro_rules! records {
    ($($(#[$doc:meta])* $name:ident: $kind:literal $(| $older:literal)*, $key:ty => $value:ty;)*) => {
        /// A record of `__consumer_offsets`: its key, and its value unless it is a tombstone.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum StoredGroupRecord<'a> {
            $($(#[$doc])* $name($key, Option<$value>),)*
        }

        impl<'a> StoredGroupRecord<'a> {
            /// The known kinds, as they are written.
            pub const KINDS: &'static [i16] = &[$($kind),*];

            /// Reads a record; `None` if its kind is not known. Allocates nothing: arrays and strings refer to `key`
            /// and `value`, and all of them were checked.
            ///
            /// # Errors
            /// The stored bytes do not match their kind. The disk, or the writer of the record, is at fault.
            pub fn decode(key: &'a [u8], value: Option<&'a [u8]>) -> Result<Option<Self>, DecodeError> {
                let mut reader = Reader::new("key of a group record", key, KEY, DATA_ELEMENTS_MAX);
                let kind = i16::read(&mut reader, "kind")?;
                match kind {
                    $($kind $(| $older)* => {
                        let key = read_key(reader, stringify!($name))?;
                        let value = value.map(|bytes| read_value(bytes, stringify!($name))).transpose()?;
                        Ok(Some(StoredGroupRecord::$name(key, value)))
                    })*
                    _ => Ok(None),
                }
            }

            /// Appends the key.
            ///
            /// # Errors
            /// A string is longer than its length field allows: the caller is at fault, and `out` is unchanged.
            pub fn encode_key(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                match self {
                    $(StoredGroupRecord::$name(key, _) => write_prefixed($kind, key, KEY, stringify!($name), out),)*
                }
            }

            /// Appends the value in the version in which Kafka writes it, and returns `true`. For a tombstone, appends
            /// nothing and returns `false`.
            ///
            /// # Errors
            /// As [`encode_key`](Self::encode_key).
            pub fn encode_value(&self, out: &mut Vec<u8>) -> Result<bool, EncodeError> {
                match self {
                    $(StoredGroupRecord::$name(_, Some(value)) => {
                        let version = value.version();
                        write_prefixed(version, value, shape_of(value, version), stringify!($name), out)?;
                        Ok(true)
                    })*
                    _ => Ok(false),
                }
            }

            /// Returns a random record of this kind; of the first kind if `kind` is not known.
            #[cfg(any(test, feature = "samples"))]
            pub fn sample(kind: i16, sampler: &mut Sampler) -> StoredGroupRecord<'a> {
                match kind {
                    $($kind => {
                        let key = Field::sample(sampler, KEY);
                        let version = sampler.below(<$value as Value<'_>>::VERSIONS.last as u64 + 1) as i16;
                        let value = (sampler.below(8) > 0).then(|| Field::sample(sampler, <$value as Value<'_>>::shape(version)));
                        StoredGroupRecord::$name(key, value)
                    })*
                    _ => StoredGroupRecord::sample(Self::KINDS[0], sampler),
                }
            }
        }
    };
}

records! {
    /// The committed offset of a group in one partition.
    OffsetCommit: 1 | 0, OffsetCommitKey<'a> => OffsetCommitValue<'a>;
    /// A group of the classic protocol, with its members.
    GroupMetadata: 2, GroupMetadataKey<'a> => GroupMetadataValue<'a>;
    /// A group in which the broker assigns the partitions (KIP-848).
    ConsumerGroupMetadata: 3, ConsumerGroupKey<'a> => ConsumerGroupMetadataValue;
    /// The topics that such a group subscribed to, with their partitions. Only Kafka before 4.1 wrote this record; a
    /// hash in the record of the group has replaced it.
    ConsumerGroupPartitionMetadata: 4, ConsumerGroupKey<'a> => ConsumerGroupPartitionMetadataValue<'a>;
    /// A member of such a group, with its subscription.
    MemberMetadata: 5, ConsumerGroupMemberKey<'a> => MemberMetadataValue<'a>;
    /// The group epoch for which the assignment was made.
    TargetAssignmentMetadata: 6, ConsumerGroupKey<'a> => TargetAssignmentMetadataValue;
    /// The partitions that a member should read.
    TargetAssignmentMember: 7, ConsumerGroupMemberKey<'a> => TargetAssignmentMemberValue<'a>;
    /// The partitions that a member reads.
    CurrentMemberAssignment: 8, ConsumerGroupMemberKey<'a> => CurrentMemberAssignmentValue<'a>;
    /// The topics whose names match a regular expression.
    RegularExpression: 16, RegularExpressionKey<'a> => RegularExpressionValue<'a>;
    /// A share group. Kafka does not have the kinds from 1000 on.
    ShareGroupMetadata: 1000, ConsumerGroupKey<'a> => ShareGroupMetadataValue;
    /// The state of a share group in one partition (rule S1).
    SharePartition: 1001, SharePartitionKey<'a> => SharePartitionValue<'a>;
    /// A member of a share group, with its subscription.
    ShareMember: 1002, ConsumerGroupMemberKey<'a> => ShareMemberValue<'a>;
    /// A topic that a share group reads.
    ShareTopic: 1003, ShareTopicKey<'a> => ShareTopicValue;
    /// Some of the unfinished records of a large share partition.
    SharePage: 1004, SharePageKey<'a> => SharePageValue<'a>;
}

fn read_key<'a, K: Field<'a>>(mut reader: Reader<'a>, name: &'static str) -> Result<K, DecodeError> {
    let key = K::read(&mut reader, name)?;
    reader.finish("end of key")?;
    Ok(key)
}

fn read_value<'a, V: Value<'a>>(bytes: &'a [u8], name: &'static str) -> Result<V, DecodeError> {
    let mut reader = Reader::new(name, bytes, KEY, DATA_ELEMENTS_MAX);
    let version = i16::read(&mut reader, "version")?;
    if !(0..=V::VERSIONS.last).contains(&version) {
        return Err(reader.error("version", DecodeProblem::Version { got: version }));
    }
    reader.set_shape(V::shape(version));
    let value = V::read(&mut reader, name)?;
    reader.finish("end of value")?;
    Ok(value)
}

fn shape_of<'a, V: Value<'a>>(_: &V, version: i16) -> Shape {
    V::shape(version)
}
