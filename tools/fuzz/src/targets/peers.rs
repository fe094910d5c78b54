//! Targets of the protocol between nodes: frames, the messages behind their checksums, and the bodies of payloads.

use std::fmt::Debug;

use bytes::Bytes;
use ouzel_broker_core::Command;
use ouzel_broker_core::limits::ENTRY_RECORD_COUNT_MAX;
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::peer::{self, Operation, PEER_HEADER_BYTES, PeerHeader, decode_frame, encode_frame};

use crate::oracle::{Heap, bounded, settles};

/// Memory for nested lists. Each level may claim all remaining bytes.
const NESTED: Heap = Heap { fixed: 256, times: 64 };

pub(super) fn frame(bytes: &[u8]) -> bool {
    let decode = |bytes: &[u8]| {
        let header = PeerHeader::parse(bytes, bytes.len())?;
        decode_frame(&header, &Bytes::copy_from_slice(&bytes[PEER_HEADER_BYTES..]))
    };
    settles(NESTED, bytes, decode, |message, out| {
        let mut message = message.clone();
        encode_frame(&mut message, out);
        message.payloads().for_each(|payload| out.extend_from_slice(payload.bytes()));
    })
}

/// Checks the body of a payload that is one value.
pub(super) fn body<T: Field + Debug + PartialEq>(bytes: &[u8]) -> bool {
    settles(NESTED, bytes, |bytes| Reader::new("payload", bytes).read::<T>("body"), T::write)
}

/// Checks a list of commands. A command may have only one byte, so the limit of the list bounds its memory.
pub(super) fn commands(bytes: &[u8]) -> bool {
    let list_bytes = bytes.len().min(ENTRY_RECORD_COUNT_MAX) * size_of::<Command>();
    let heap = Heap { fixed: NESTED.fixed + list_bytes, ..NESTED };
    settles(heap, bytes, |bytes| Reader::new("payload", bytes).read::<Vec<Command>>("body"), Field::write)
}

pub(super) fn operations(bytes: &[u8]) -> bool {
    if !bounded(Heap::NONE, bytes.len(), || peer::operations(bytes).all(|operation| operation.is_ok())) {
        return false;
    }
    let mut written = Vec::new();
    for (partition, operation) in peer::operations(bytes).flatten() {
        match operation {
            Operation::LogStart(offset) => peer::write_log_start(partition, offset, &mut written),
            Operation::Deletion(offset, epoch) => peer::write_deletion(partition, offset, epoch, &mut written),
            Operation::Barrier(freeze) => peer::write_barrier(partition, freeze, &mut written),
            Operation::Batch { header, bytes: batch, position } => {
                assert!(bytes[position..].starts_with(batch), "a batch is not at its position");
                peer::write_batch(partition, &header, batch, &mut written);
            }
        }
    }
    assert!(written == bytes, "{bytes:02x?} was read and came back as {written:02x?}");
    true
}
