//! Values that are archives of rkyv. They are validated, and then read in place. The program's own features of rkyv
//! decide their format.

use bytes::Bytes;
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::BoxedError;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Serialize};

use crate::consumed::ConsumedRecord;
use crate::error::{Cause, ClientError};
use crate::record::Record;

impl<'a> Record<'a> {
    /// Sets the value to the rkyv archive of `value`. Read it with [`ConsumedRecord::rkyv`].
    ///
    /// # Errors
    /// Fails if rkyv cannot serialize the value.
    pub fn rkyv<T>(self, value: &T) -> Result<Record<'a>, ClientError>
    where
        T: for<'arena> Serialize<HighSerializer<AlignedVec, ArenaHandle<'arena>, BoxedError>>,
    {
        match rkyv::to_bytes(value) {
            Ok(archive) => Ok(self.value(Bytes::from_owner(archive))),
            Err(error) => {
                Err(ClientError::Serialize { topic: self.topic.into(), format: "rkyv", source: Cause::new(error) })
            }
        }
    }
}

impl ConsumedRecord {
    /// Validates the value as an rkyv archive of a `T`, and returns a reference into it without deserializing anything.
    ///
    /// A value can start at any address within its batch. If you enable rkyv's `unaligned` feature, the reference
    /// always points straight into the fetched bytes. Otherwise, the first call copies a misaligned value into an
    /// aligned buffer that the record keeps. A topic's producers and consumers must all use the same rkyv features.
    ///
    /// # Errors
    /// Fails if the record is a tombstone, or its value is not a valid archive of a `T`.
    pub fn rkyv<T>(&self) -> Result<&T::Archived, ClientError>
    where
        T: Archive<Archived: for<'bytes> CheckBytes<HighValidator<'bytes, BoxedError>>>,
    {
        let value = self.value_for::<T>()?;
        // The root is at the end. Parts of the archive may need a larger alignment than the root.
        if value.as_ptr_range().end.addr().is_multiple_of(align_of::<T::Archived>())
            && let Ok(archived) = rkyv::access::<T::Archived, BoxedError>(value)
        {
            return Ok(archived);
        }
        let aligned = self.aligned.0.get_or_init(|| {
            let mut aligned = AlignedVec::with_capacity(value.len());
            aligned.extend_from_slice(value);
            Box::new(aligned)
        });
        rkyv::access::<T::Archived, BoxedError>(aligned).map_err(|error| self.unreadable::<T>(error))
    }
}
