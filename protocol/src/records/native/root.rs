//! The root of a native archive, and the rkyv wrapper that writes its fields.
//!
//! rkyv's own integers and vectors take their byte order, alignment and pointer width from Cargo features. Cargo
//! unifies features over the whole program, so a feature chosen here would change the archives of the client's users,
//! and theirs would change ours. The types of this file have one layout under all features (rule F2). Any core.

use rkyv::bytecheck::CheckBytes;
use rkyv::munge::munge;
use rkyv::rancor::{Failure, Fallible};
use rkyv::rend::unaligned::{i32_ule, u32_ule};
use rkyv::ser::Writer;
use rkyv::with::{ArchiveWith, SerializeWith};
use rkyv::{Place, Portable};
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

/// Size of the archive's root in bytes.
pub(crate) const ROOT_BYTES: usize = 104;

/// The last bytes of an archive. [`ArchivedColumns`](super::ArchivedColumns) has the layout.
#[derive(Portable, CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
pub(in crate::records) struct Root {
    pub(super) present: u32_ule,
    pub(super) blob_bytes: u32_ule,
    pub(super) key_ends: ColumnPointer,
    pub(super) value_ends: ColumnPointer,
    pub(super) timestamps: ColumnPointer,
    pub(super) timestamps_wide: ColumnPointer,
    pub(super) offsets: ColumnPointer,
    pub(super) key_nulls: ColumnPointer,
    pub(super) value_nulls: ColumnPointer,
    pub(super) header_ends: ColumnPointer,
    pub(super) header_key_ends: ColumnPointer,
    pub(super) header_value_ends: ColumnPointer,
    pub(super) header_nulls: ColumnPointer,
    pub(super) blob: ColumnPointer,
}

const _: () = assert!(size_of::<Root>() == ROOT_BYTES && align_of::<Root>() == 1);

/// A relative pointer to a column.
#[derive(Portable, CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
pub(in crate::records) struct ColumnPointer {
    /// Bytes from this field to the column's first element.
    start: i32_ule,
    /// Number of elements.
    count: u32_ule,
}

impl Root {
    /// Returns the root of an archive, and the bytes before it; `None` if the archive is too short.
    pub(super) fn split_off(archive: &[u8]) -> Option<(&Self, &[u8])> {
        let columns = archive.get(..archive.len().checked_sub(ROOT_BYTES)?)?;
        Some((rkyv::api::low::access::<Self, Failure>(archive).ok()?, columns))
    }
}

impl ColumnPointer {
    /// Splits the column off the front of `rest`; `None` if this pointer points elsewhere, or `rest` is too short.
    pub(super) fn take<'a, T: FromBytes + Immutable + Unaligned>(&self, rest: &mut &'a [u8]) -> Option<&'a [T]> {
        let target = std::ptr::from_ref(self).addr().wrapping_add_signed(self.start.to_native() as isize);
        if target != rest.as_ptr().addr() {
            return None;
        }
        let (column, after) = <[T]>::ref_from_prefix_with_elems(rest, self.count.to_native() as usize).ok()?;
        *rest = after;
        Some(column)
    }
}

/// Adjusts the bytes of a root to a blob that has changed its length. The blob is the last column, so each pointer
/// reaches across it.
pub(crate) fn resize_blob(root: &mut [u8], old_bytes: usize, new_bytes: usize) {
    // The limit on an unpacked batch keeps all numbers within 31 bits.
    let growth = new_bytes as i32 - old_bytes as i32;
    let (pointers, _) = root[std::mem::offset_of!(Root, key_ends)..].as_chunks_mut::<4>();
    for start in pointers.iter_mut().step_by(2) {
        *start = (i32::from_le_bytes(*start) - growth).to_le_bytes();
    }
    root[ROOT_BYTES - 4..].copy_from_slice(&(new_bytes as u32).to_le_bytes());
}

/// An rkyv wrapper that archives a field in the layout of [`Root`].
pub(in crate::records) struct FixedLayout;

impl ArchiveWith<u32> for FixedLayout {
    type Archived = u32_ule;
    type Resolver = ();

    fn resolve_with(number: &u32, (): (), out: Place<u32_ule>) {
        out.write(u32_ule::from_native(*number));
    }
}

impl<S: Fallible + ?Sized> SerializeWith<u32, S> for FixedLayout {
    fn serialize_with(_: &u32, _: &mut S) -> Result<(), S::Error> {
        Ok(())
    }
}

impl<T> ArchiveWith<Vec<T>> for FixedLayout {
    type Archived = ColumnPointer;
    /// The position of the column in the output.
    type Resolver = usize;

    fn resolve_with(column: &Vec<T>, position: usize, out: Place<ColumnPointer>) {
        // The limit on a batch's size keeps both numbers within 31 bits.
        let distance = (out.pos() - position) as i32;
        munge!(let ColumnPointer { start, count } = out);
        start.write(i32_ule::from_native(-distance));
        count.write(u32_ule::from_native(column.len() as u32));
    }
}

impl<T: IntoBytes + Immutable + Unaligned, S: Fallible + Writer + ?Sized> SerializeWith<Vec<T>, S> for FixedLayout {
    fn serialize_with(column: &Vec<T>, serializer: &mut S) -> Result<usize, S::Error> {
        let position = serializer.pos();
        serializer.write(column.as_bytes())?;
        Ok(position)
    }
}
