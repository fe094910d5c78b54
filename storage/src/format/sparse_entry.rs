//! The payload of a *sparse entry*: an entry of a replica set in which references stand for some batches (rule J15).
//! Any thread may call these functions. The payload is a sequence of parts, in the order of the entry's body.
//!
//! | Bytes | Field of a part |
//! |---|---|
//! | 1 | 0 for operations, 1 for a reference |
//! | 4 | length of the content, little-endian |
//! | the length | whole operations as the body has them, or one reference (`replicated_direct_write.rs`) |
//!
//! If the only part is a reference without a shared block, the payload is that reference. This short form has its own
//! kind of journal entry. Both have the header of a set entry (`sets.rs`).

use super::FormatError;
use super::commit::EntryKind;
use super::replicated_direct_write::ReplicatedDirectWriteRef;
use super::sets::BatchOrigin;

/// Bytes of an operation before its batch: the kind, the partition and the length.
const BATCH_PREFIX_BYTES: usize = 13;
const OPERATIONS: u8 = 0;
const REFERENCE: u8 = 1;

/// A part of a sparse entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// Bytes of the body.
    Verbatim(&'a [u8]),
    /// An encoded [`ReplicatedDirectWriteRef`].
    Reference(&'a [u8]),
}

/// Splits the payload of a sparse entry of either kind.
///
/// # Errors
/// If a part is cut off, or has an unknown kind.
pub fn parts(kind: EntryKind, mut payload: &[u8]) -> Result<Vec<Part<'_>>, FormatError> {
    if kind == EntryKind::ReplicatedDirectWrite {
        return Ok(vec![Part::Reference(payload)]);
    }

    let mut parts = Vec::new();
    while let Some((tag, rest)) = payload.split_first() {
        let short = |needed: u32| FormatError::new("bytes of a part of a sparse entry", needed, rest.len() as u64);
        let (length, rest) = rest.split_first_chunk().ok_or(short(4))?;
        let length = u32::from_le_bytes(*length);
        let (content, rest) = rest.split_at_checked(length as usize).ok_or(short(length))?;
        parts.push(match *tag {
            OPERATIONS => Part::Verbatim(content),
            REFERENCE => Part::Reference(content),
            other => return Err(FormatError::new("kind of a part of a sparse entry (at most)", REFERENCE, other)),
        });
        payload = rest;
    }
    Ok(parts)
}

/// Returns the batch at `origin`, or its reference.
pub(crate) fn find_batch(kind: EntryKind, payload: &[u8], origin: BatchOrigin) -> Option<Part<'_>> {
    let mut position = origin.position;
    for part in parts(kind, payload).ok()? {
        let body_bytes = match part {
            Part::Verbatim(bytes) if position < bytes.len() => {
                return bytes.get(position..position + origin.bytes).map(Part::Verbatim);
            }
            Part::Verbatim(bytes) => bytes.len(),
            Part::Reference(_) if position == BATCH_PREFIX_BYTES => return Some(part),
            Part::Reference(bytes) => BATCH_PREFIX_BYTES + ReplicatedDirectWriteRef::batch_of(bytes)?.total_bytes(),
        };
        position = position.checked_sub(body_bytes)?;
    }
    None
}

/// Returns the kind and the payload of the journal entry for `body`. Each reference comes with the position of its
/// batch in the body, in rising order.
pub(crate) fn encode(body: &[u8], references: &[(usize, ReplicatedDirectWriteRef)]) -> (EntryKind, Vec<u8>) {
    if let [(_, only)] = references
        && only.shared_checksum.is_none()
        && body.len() == BATCH_PREFIX_BYTES + only.location.bytes
    {
        return (EntryKind::ReplicatedDirectWrite, only.encode());
    }

    let mut payload = Vec::new();
    let mut taken = 0;
    for (position, reference) in references {
        push_part(OPERATIONS, &body[taken..position - BATCH_PREFIX_BYTES], &mut payload);
        push_part(REFERENCE, &reference.encode(), &mut payload);
        taken = position + reference.location.bytes;
    }
    push_part(OPERATIONS, &body[taken..], &mut payload);
    (EntryKind::SparseSetEntry, payload)
}

fn push_part(tag: u8, content: &[u8], payload: &mut Vec<u8>) {
    if !content.is_empty() {
        payload.push(tag);
        payload.extend(u32::try_from(content.len()).expect("an entry is far below 4 GiB").to_le_bytes());
        payload.extend_from_slice(content);
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::batch::parse_header;
    use ouzel_protocol::peer::write_batch;
    use ouzel_protocol::{BatchBuilder, Codec, Dialect, Offset, PartitionId, SetId};

    use super::super::BLOCK;
    use super::super::replicated_direct_write::BatchLocation;
    use super::super::testing::for_every_flipped_bit;
    use super::*;

    fn push_batch(value_bytes: usize, body: &mut Vec<u8>) -> (BatchOrigin, Vec<u8>) {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        builder.push(0, None, Some(&vec![7; value_bytes]), &[]);
        let batch = builder.build().expect("a batch").to_vec();
        write_batch(PartitionId(3), &parse_header(&batch).expect("a header"), &batch, body);
        (BatchOrigin { set: SetId(1), index: 1, position: body.len() - batch.len(), bytes: batch.len() }, batch)
    }

    fn reference_to(batch: &[u8]) -> ReplicatedDirectWriteRef {
        let location =
            BatchLocation { partition: PartitionId(3), segment_base: Offset(0), position: 4090, bytes: batch.len() };
        ReplicatedDirectWriteRef::new(location, parse_header(batch).expect("a header"), batch, None)
    }

    #[test]
    fn each_batch_of_a_sparse_entry_is_found_and_no_change_of_its_bytes_goes_unseen() {
        let mut body = Vec::new();
        let [first, large, last] = [1, BLOCK, 2].map(|bytes| push_batch(bytes, &mut body));
        let reference = reference_to(&large.1);
        let encoded = reference.encode();
        let (kind, payload) = encode(&body, &[(large.0.position, reference)]);

        let before = [&[0, 82, 0, 0, 0], &body[..82]].concat();
        let behind = [&[0, 83, 0, 0, 0], &body[body.len() - 83..]].concat();
        assert_eq!(payload, [&before[..], &[1, encoded.len() as u8, 0, 0, 0], &encoded, &behind].concat());

        assert_eq!(find_batch(kind, &payload, first.0), Some(Part::Verbatim(&first.1)));
        assert_eq!(find_batch(kind, &payload, large.0), Some(Part::Reference(&encoded)));
        assert_eq!(find_batch(kind, &payload, last.0), Some(Part::Verbatim(&last.1)));
        assert_eq!(find_batch(kind, &payload, BatchOrigin { position: large.0.position + 1, ..large.0 }), None);
        assert!((0..payload.len()).all(|cut| find_batch(kind, &payload[..cut], last.0).is_none()));
        for_every_flipped_bit(&payload, |_, bytes| assert_ne!(parts(kind, bytes), parts(kind, &payload)));
    }

    #[test]
    fn only_a_single_reference_without_a_shared_block_has_the_short_form() {
        let mut body = Vec::new();
        let (origin, batch) = push_batch(BLOCK, &mut body);
        let reference = reference_to(&batch);
        let short = (EntryKind::ReplicatedDirectWrite, reference.encode());
        assert_eq!(encode(&body, &[(origin.position, reference.clone())]), short);

        let sharing = ReplicatedDirectWriteRef { shared_checksum: Some(0x0102_0304), ..reference };
        assert_eq!(sharing.encode(), [&short.1[..], &[4, 3, 2, 1]].concat());
        assert_eq!(ReplicatedDirectWriteRef::decode(&sharing.encode()).as_ref(), Ok(&sharing));
        assert_eq!(encode(&body, &[(origin.position, sharing)]).0, EntryKind::SparseSetEntry);
    }
}
