//! The state that a node keeps for itself: its identity, and the start whose journals are in force. The file has two
//! slots of one block each. Both hold the same state, except while it is written. Pure functions over bytes.
//!
//! A slot, little-endian, followed by zeros:
//!
//! | Bytes | Field |
//! |---|---|
//! | 0..8 | magic `OUZLNODE` |
//! | 8..12 | version, 1 |
//! | 12..16 | CRC-32C of the whole block, with these four bytes as zeros |
//! | 16..32 | cluster id |
//! | 32..48 | directory id |
//! | 48..56 | inode of this file |
//! | 56..64 | birth time of this file in nanoseconds since 1970, or 0 |
//! | 64..72 | incarnation |
//! | 72..80 | metadata version |
//! | 80..84 | node id |
//! | 84..86 | number of shards |
//!
//! Every version keeps the first 16 bytes, so that a reader can tell a newer version from damage.

use ouzel_protocol::{ClusterId, DirectoryId, Incarnation, MetadataVersion, NodeId};
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{BLOCK, FormatError, checksum_with_hole, is_blank};

/// Name of the file in a data directory.
pub const FILE_NAME: &str = "node-state";
/// Size of the file.
pub const FILE_BYTES: usize = 2 * BLOCK;

const MAGIC: u64 = u64::from_le_bytes(*b"OUZLNODE");
const VERSION: u32 = 1;
const CRC_AT: usize = std::mem::offset_of!(Layout, crc);

/// The identity of a node, and its last start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The cluster whose records the directory holds.
    pub cluster_id: ClusterId,
    /// The node that uses the directory.
    pub node: NodeId,
    /// Drawn anew for an empty directory and for a copy (rule G2).
    pub directory_id: DirectoryId,
    /// The file into which this state was written.
    pub fingerprint: Fingerprint,
    /// The start whose journals are in force.
    pub incarnation: Incarnation,
    /// Number of these journals.
    pub shards: u16,
    /// The version of the metadata that was durable when this state was written.
    pub metadata_version: MetadataVersion,
}

/// The properties of a file that a rename keeps and a copy does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// Inode number.
    pub inode: u64,
    /// Birth time in nanoseconds since 1970; 0 if the file system has none.
    pub birth_ns: u64,
}

/// The content of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    /// A slot that was never written.
    Blank,
    /// A whole state.
    Valid(NodeState),
    /// A torn or damaged slot.
    Damaged(FormatError),
    /// An intact slot in this version of the format, which a newer ouzel wrote.
    Newer(u32),
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Layout {
    magic: U64,
    version: U32,
    crc: U32,
    cluster_id: U128,
    directory_id: U128,
    inode: U64,
    birth_ns: U64,
    incarnation: U64,
    metadata_version: U64,
    node: U32,
    shards: U16,
}

impl NodeState {
    /// Returns the bytes of one slot.
    pub fn encode(&self) -> [u8; BLOCK] {
        let layout = Layout {
            magic: MAGIC.into(),
            version: VERSION.into(),
            crc: U32::ZERO,
            cluster_id: self.cluster_id.0.into(),
            directory_id: self.directory_id.0.into(),
            inode: self.fingerprint.inode.into(),
            birth_ns: self.fingerprint.birth_ns.into(),
            incarnation: self.incarnation.0.into(),
            metadata_version: self.metadata_version.0.into(),
            node: self.node.0.into(),
            shards: self.shards.into(),
        };
        let mut block = [0; BLOCK];
        block[..size_of::<Layout>()].copy_from_slice(layout.as_bytes());
        finish(&mut block);
        block
    }

    /// Returns the state that was written last.
    pub fn newest(slots: &[Slot]) -> Option<Self> {
        let states = slots.iter().filter_map(|slot| if let Slot::Valid(state) = slot { Some(*state) } else { None });
        states.max_by_key(Self::progress)
    }

    /// Returns a value that rises with every write.
    pub(crate) fn progress(&self) -> (Incarnation, MetadataVersion) {
        (self.incarnation, self.metadata_version)
    }
}

/// Decodes both slots of a file of any length.
pub fn decode(file: &[u8]) -> [Slot; 2] {
    [0, 1].map(|index| decode_slot(file.chunks(BLOCK).nth(index).unwrap_or_default()).unwrap_or_else(Slot::Damaged))
}

fn decode_slot(block: &[u8]) -> Result<Slot, FormatError> {
    if is_blank(block) {
        return Ok(Slot::Blank);
    }
    let (Ok((layout, _)), BLOCK) = (Layout::read_from_prefix(block), block.len()) else {
        return Err(FormatError::new("length of the node state", BLOCK as u64, block.len() as u64));
    };
    FormatError::equal("magic of the node state", MAGIC, layout.magic.get())?;
    let crc = checksum_with_hole(block, CRC_AT).unwrap_or_default();
    FormatError::equal("CRC of the node state", crc, layout.crc.get())?;
    if layout.version.get() != VERSION {
        return Ok(Slot::Newer(layout.version.get()));
    }
    FormatError::at_least("shards of the node state", 1u16, layout.shards.get())?;
    Ok(Slot::Valid(NodeState {
        cluster_id: ClusterId(layout.cluster_id.get()),
        node: NodeId(layout.node.get()),
        directory_id: DirectoryId(layout.directory_id.get()),
        fingerprint: Fingerprint { inode: layout.inode.get(), birth_ns: layout.birth_ns.get() },
        incarnation: Incarnation(layout.incarnation.get()),
        shards: layout.shards.get(),
        metadata_version: MetadataVersion(layout.metadata_version.get()),
    }))
}

fn finish(block: &mut [u8; BLOCK]) {
    let crc = checksum_with_hole(block, CRC_AT).expect("the checksum is inside the block");
    block[CRC_AT..][..4].copy_from_slice(&crc.to_le_bytes());
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::testing::for_every_flipped_bit;
    use super::*;

    pub(crate) const STATE: NodeState = NodeState {
        cluster_id: ClusterId(1),
        directory_id: DirectoryId(2),
        fingerprint: Fingerprint { inode: 3, birth_ns: 4 },
        incarnation: Incarnation(5),
        metadata_version: MetadataVersion(6),
        node: NodeId(7),
        shards: 8,
    };

    #[test]
    fn a_state_reads_back_and_its_bytes_never_change() {
        let mut golden = [0; BLOCK];
        golden[..9].copy_from_slice(b"OUZLNODE\x01");
        (1..).zip([16, 32, 48, 56, 64, 72, 80, 84]).for_each(|(value, at)| golden[at] = value);
        let crc = ouzel_protocol::crc::crc32c(&golden);
        golden[12..16].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(STATE.encode(), golden);
        assert_eq!(decode(&golden), [Slot::Valid(STATE), Slot::Blank]);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_damages_one_slot_and_leaves_the_other() {
        let file = STATE.encode().repeat(2);
        let check = |position: usize, damaged: &[u8]| {
            let slots = decode(damaged);
            assert!(matches!(slots[position / BLOCK], Slot::Damaged(_)), "byte {position}");
            assert_eq!(NodeState::newest(&slots), Some(STATE));
        };
        for_every_flipped_bit(&file, check);
        (BLOCK + 1..FILE_BYTES).for_each(|end| check(end, &file[..end]));
    }

    #[test]
    fn a_newer_version_is_not_taken_for_damage() {
        let mut block = STATE.encode();
        block[8] = 2;
        finish(&mut block);
        assert_eq!(decode(&block)[0], Slot::Newer(2));
    }
}
