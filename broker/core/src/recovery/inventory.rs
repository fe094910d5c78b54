//! The inventory of a data directory, and the file that takes it to other hosts. Fields have the encodings of the
//! native protocol.
//!
//! | Field | Type |
//! |---|---|
//! | magic with the version | the bytes `OUZINV01` |
//! | node, registration | u32, as in the metadata |
//! | random bits, highest term, committed version | u128, u64, u64 |
//! | copies | u32 x (partition id u64, epoch u32, end u64, soundness u8, log start u64) |
//! | metadata | length u32, snapshot |
//! | CRC-32C of all bytes before it | u32 |

use std::collections::BTreeMap;

use ouzel_protocol::crc::crc32c;
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::{MetadataVersion, NodeId, PartitionId, structures};

use crate::error::malformed;
use crate::unclean_election::SurvivingReplica;
use crate::{MetadataError, MetadataImage, Registration};

const MAGIC: u64 = u64::from_le_bytes(*b"OUZINV01");

/// The content of the data directory of a stopped node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inventory {
    /// The node whose directory this is.
    pub node: NodeId,
    /// The id of the directory, and the addresses of the node.
    pub registration: Registration,
    /// Random bits for the id of the new cluster.
    pub drawn: u128,
    /// The highest term of the node's replicas.
    pub term_max: u64,
    /// The last version of the metadata that the node knew to be committed.
    pub committed: MetadataVersion,
    /// The partitions of which the directory has a replica.
    pub copies: BTreeMap<PartitionId, SurvivingReplica>,
    /// The metadata, with the changes that the node has only stored.
    pub image: MetadataImage,
}

impl Inventory {
    /// Returns whether this inventory still has the metadata and the records of the `present` one.
    pub fn describes(&self, present: &Self) -> bool {
        let facts = |of: &Self| {
            let ends = Vec::from_iter(of.copies.iter().map(|(id, copy)| (*id, copy.end)));
            (of.registration.directory_id, of.image.cluster_id(), of.image.version(), ends)
        };
        facts(self) == facts(present)
    }

    /// Returns the bytes of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        (MAGIC, self.node).write(&mut bytes);
        self.registration.write(&mut bytes);
        (self.drawn, (self.term_max, self.committed)).write(&mut bytes);
        Vec::from_iter(self.copies.clone()).write(&mut bytes);
        let snapshot = self.image.encode_snapshot();
        snapshot.len().write(&mut bytes);
        bytes.extend(snapshot);
        crc32c(&bytes).write(&mut bytes);
        bytes
    }

    /// Reads the bytes of the file.
    ///
    /// # Errors
    /// The bytes are damaged, or another version of ouzel wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, MetadataError> {
        let mut reader = Reader::new("inventory", bytes);
        let is_whole = bytes.split_last_chunk().is_some_and(|(rest, crc)| crc32c(rest) == u32::from_le_bytes(*crc));
        if !is_whole || reader.read::<u64>("magic")? != MAGIC {
            return Err(malformed(&reader, "the checksum or the version is wrong"));
        }

        let (node, registration) = reader.read("node")?;
        let (drawn, (term_max, committed)) = reader.read("numbers")?;
        let copies = reader.read::<Vec<(PartitionId, SurvivingReplica)>>("copies")?.into_iter().collect();
        let length = reader.read("length of the metadata")?;
        let image = MetadataImage::decode_snapshot(reader.take("metadata", length)?)?;
        Ok(Self { node, registration, drawn, term_max, committed, copies, image })
    }
}

structures! {
    impl SurvivingReplica { epoch, end, is_intact, log_start }
}
