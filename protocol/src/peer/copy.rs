//! The bodies of the calls with which a node copies committed records from another one.

use super::message::Extent;
use crate::ids::{MetadataVersion, PartitionId, ProducerId, SetId};
use crate::native::table::structures;
use crate::native::{DecodeError, Field, Reader};

structures! {
    /// A request for the [`Manifest`](super::Manifest) of a replica set.
    #[derive(Copy)]
    ListRequest: extensible = "list request" {
        set: SetId;
        /// The manifest must cover the entries up to this index.
        index: u64;
        /// The token of the last manifest, if the sender has copied all of that. Unchanged partitions may then be left
        /// out.
        copied: Option<u64>;
    }

    /// A request for committed records.
    CopyRequest: extensible = "copy request" {
        /// The source must have this version of the metadata.
        version: MetadataVersion;
        bytes_max: usize;
        partitions: Vec<Extent>;
    }

    /// A request for the producers of partitions. For each of the first partitions, the response has a length (u32) and
    /// a producer snapshot. The length is 0 if the source lacks the partition.
    ProducersRequest: extensible = "request for producers" {
        /// The source must have this version of the metadata.
        version: MetadataVersion;
        /// The most producers that a partition of the sender remembers.
        count_max: usize;
        partitions: Vec<PartitionId>;
    }

    /// An idempotent producer that the source of a copy remembers in a partition.
    #[derive(Copy)]
    LiveProducer {
        partition: PartitionId;
        id: ProducerId;
        /// Time since its last batch.
        idle_ms: u64;
    }
}

/// The response to a [`CopyRequest`]: the operations, the list of the producers, and the bytes of that list (u32).
#[derive(Debug, PartialEq, Eq)]
pub struct CopyResponse<'a> {
    /// See [`operations`](super::operations()).
    pub operations: &'a [u8],
    /// The producers of these operations, without those that the source has forgotten.
    pub producers: Vec<LiveProducer>,
}

impl<'a> CopyResponse<'a> {
    /// Completes a response whose operations are in `out`.
    pub fn finish(producers: Vec<LiveProducer>, out: &mut Vec<u8>) {
        let operation_bytes = out.len();
        producers.write(out);
        (out.len() - operation_bytes).write(out);
    }

    /// Reads a response.
    ///
    /// # Errors
    /// The peer sent a malformed body.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (body, trailer) = bytes.split_at(bytes.len().saturating_sub(size_of::<u32>()));
        let list_bytes: usize = Reader::new("copy response", trailer).read("bytes of the producers")?;
        let (operations, _) = body.split_at(body.len().saturating_sub(list_bytes));
        let list = Reader::new("copy response", &body[operations.len()..]).take("producers", list_bytes)?;
        let mut reader = Reader::new("copy response", list);
        let producers = reader.read("producers")?;
        reader.finish()?;
        Ok(Self { operations, producers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_reads_back_and_no_damage_reads_as_the_original() {
        let producers = vec![LiveProducer { partition: PartitionId(1), id: ProducerId(2), idle_ms: 3 }];
        let mut bytes = b"operations".to_vec();
        CopyResponse::finish(producers.clone(), &mut bytes);
        let original = Some(CopyResponse { operations: b"operations", producers });
        assert_eq!(CopyResponse::decode(&bytes).ok(), original);
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(CopyResponse::decode(&damaged).ok(), original, "bit {bit}");
            assert_ne!(CopyResponse::decode(&bytes[..bit / 8]).ok(), original);
        }
    }
}
