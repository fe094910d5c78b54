//! The witness of a journal: the facts that must outlive the end of that journal (rule J4). The file has two slots of
//! one block each, which are written in turn. Pure functions over bytes.
//!
//! A slot, little-endian, followed by zeros:
//!
//! | Bytes | Field |
//! |---|---|
//! | 0..4 | magic `OZWT` |
//! | 4..6 | version, 1 |
//! | 6..8 | flags: bit 0 is set after a clean stop |
//! | 8..12 | CRC-32C of the whole block, with these four bytes as zeros |
//! | 12..16 | number of damaged segments |
//! | 16..24 | generation: the slot with the higher one counts |
//! | 24..32 | journal id |
//! | 32..40 | durable sequence |
//! | 40..48 | metadata version |
//! | 36 for each damaged segment | partition, base offset, first and end offset of the damage (u64), generation (u32) |

use std::ops::Range;

use ouzel_protocol::{MetadataVersion, Offset, PartitionId};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::{BLOCK, FormatError, checksum_with_hole};

/// Name of the file in the directory of its journal.
pub const FILE_NAME: &str = "witness";
/// Size of the file. It never grows, so a full disk cannot stop the witness.
pub const FILE_BYTES: usize = 2 * BLOCK;
/// Most damaged segments in a slot.
pub const DAMAGE_COUNT_MAX: usize = (BLOCK - size_of::<Header>()) / size_of::<DamageLayout>();

const MAGIC: u32 = u32::from_le_bytes(*b"OZWT");
const VERSION: u16 = 1;
const FLAG_CLOSED: u16 = 1;
const CRC_AT: usize = std::mem::offset_of!(Header, crc);

/// The content of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witness {
    /// One more than that of the write before. Its parity selects the slot.
    pub generation: u64,
    /// The journal. A witness proves nothing about another one.
    pub journal_id: u64,
    /// This commit and all before it were durable.
    pub durable_sequence: u64,
    /// This version was durable in the metadata log; 0 if none was noted.
    pub metadata_version: MetadataVersion,
    /// Set if the store has stopped cleanly.
    pub is_closed: bool,
    /// The known damage. A segment may have been repaired or deleted since.
    pub damage: Vec<SegmentDamage>,
}

/// The damaged offsets of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct SegmentDamage {
    pub partition: PartitionId,
    pub base: Offset,
    pub generation: u32,
    pub offsets: Range<Offset>,
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Header {
    magic: U32,
    version: U16,
    flags: U16,
    crc: U32,
    damage_count: U32,
    generation: U64,
    journal_id: U64,
    durable_sequence: U64,
    metadata_version: U64,
}

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct DamageLayout {
    partition: U64,
    base: U64,
    from: U64,
    end: U64,
    generation: U32,
}

impl Witness {
    /// Returns the bytes of one slot.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.damage.len() <= DAMAGE_COUNT_MAX);
        let header = Header {
            magic: MAGIC.into(),
            version: VERSION.into(),
            flags: U16::new(if self.is_closed { FLAG_CLOSED } else { 0 }),
            crc: U32::ZERO,
            damage_count: U32::new(self.damage.len() as u32),
            generation: self.generation.into(),
            journal_id: self.journal_id.into(),
            durable_sequence: self.durable_sequence.into(),
            metadata_version: self.metadata_version.0.into(),
        };
        let mut block = header.as_bytes().to_vec();
        for damage in &self.damage {
            let layout = DamageLayout {
                partition: damage.partition.0.into(),
                base: damage.base.0.into(),
                from: damage.offsets.start.0.into(),
                end: damage.offsets.end.0.into(),
                generation: damage.generation.into(),
            };
            block.extend_from_slice(layout.as_bytes());
        }
        block.resize(BLOCK, 0);

        let crc = checksum_with_hole(&block, CRC_AT).expect("the checksum is inside the block");
        block[CRC_AT..][..4].copy_from_slice(&crc.to_le_bytes());
        block
    }

    /// Returns the newest valid slot of a file of any length, and the error of a slot that is not valid. With a
    /// `journal_id`, a slot of another journal is not valid.
    pub fn decode(file: &[u8], journal_id: Option<u64>) -> (Option<Self>, Option<FormatError>) {
        let slots = [0, 1].map(|index| decode_slot(file.chunks(BLOCK).nth(index).unwrap_or_default(), journal_id));
        let error = slots.iter().find_map(|slot| slot.as_ref().err().copied());
        (slots.into_iter().flatten().max_by_key(|slot| slot.generation), error)
    }
}

fn decode_slot(block: &[u8], journal_id: Option<u64>) -> Result<Witness, FormatError> {
    let (Ok((header, rest)), BLOCK) = (Header::read_from_prefix(block), block.len()) else {
        return Err(FormatError::new("length of the witness", BLOCK as u64, block.len() as u64));
    };
    FormatError::equal("magic of the witness", MAGIC, header.magic.get())?;
    FormatError::equal("CRC of the witness", checksum_with_hole(block, CRC_AT).unwrap_or_default(), header.crc.get())?;
    FormatError::equal("version of the witness", VERSION, header.version.get())?;
    let own_id = header.journal_id.get();
    FormatError::equal("journal id of the witness", journal_id.unwrap_or(own_id), own_id)?;
    FormatError::at_most("damaged segments of the witness", DAMAGE_COUNT_MAX as u64, header.damage_count.get())?;

    let layouts = rest.chunks(size_of::<DamageLayout>()).flat_map(DamageLayout::read_from_bytes);
    let damage = layouts.take(header.damage_count.get() as usize).map(|layout| SegmentDamage {
        partition: PartitionId(layout.partition.get()),
        base: Offset(layout.base.get()),
        generation: layout.generation.get(),
        offsets: Offset(layout.from.get())..Offset(layout.end.get()),
    });
    Ok(Witness {
        generation: header.generation.get(),
        journal_id: own_id,
        durable_sequence: header.durable_sequence.get(),
        metadata_version: MetadataVersion(header.metadata_version.get()),
        is_closed: header.flags.get() & FLAG_CLOSED != 0,
        damage: damage.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::testing::for_every_flipped_bit;
    use super::*;

    fn sample(generation: u64, damage_count: usize) -> Witness {
        let offsets = Offset(7)..Offset(8);
        let damage = SegmentDamage { partition: PartitionId(5), base: Offset(6), generation: 9, offsets };
        let damage = vec![damage; damage_count];
        let metadata_version = MetadataVersion(4);
        Witness { generation, journal_id: 2, durable_sequence: 3, metadata_version, is_closed: true, damage }
    }

    #[test]
    fn the_bytes_of_a_slot_never_change() {
        let bytes = sample(1, 1).encode();
        assert_eq!(&bytes[..8], b"OZWT\x01\0\x01\0");
        assert_eq!(bytes[12..16], [1, 0, 0, 0]);
        assert_eq!(bytes[16..88], Vec::from_iter((1..=9).flat_map(u64::to_le_bytes)));
    }

    #[test]
    fn the_newest_slot_of_the_right_journal_counts() {
        for other in [1, 3] {
            let file = [2, other].map(|generation| sample(generation, DAMAGE_COUNT_MAX).encode()).concat();
            assert_eq!(Witness::decode(&file, Some(2)), (Some(sample(other.max(2), DAMAGE_COUNT_MAX)), None));
            assert!(matches!(Witness::decode(&file, Some(3)), (None, Some(_))));
            assert!(matches!(Witness::decode(&file[..BLOCK - 1], None), (None, Some(_))));
        }
    }

    #[test]
    fn a_flipped_bit_is_reported_and_leaves_the_other_slot() {
        let older = sample(1, 0).encode();
        for_every_flipped_bit(&sample(2, 1).encode(), |_, damaged| {
            let (witness, error) = Witness::decode(&[damaged, &older].concat(), None);
            assert_eq!((witness, error.is_some()), (Some(sample(1, 0)), true));
        });
    }
}
