//! Entries of the metadata log: one record, or several that became durable by one append and are applied together.
//!
//! An entry of one record has the bytes of that record (`record.rs`). An entry of several records, little-endian:
//!
//! | Field | Type | Meaning |
//! |---|---|---|
//! | version | u16 | 2, as in a record |
//! | kind | u8 | 7: no record has this kind |
//! | records | u32 x (length u32, record) | at least 2 records, in the order in which they are applied |
//!
//! Nothing may follow the last record, and entries cannot be nested.

use ouzel_protocol::native::{Field, Reader};

use super::record::{Record, SEVERAL, VERSION};
use crate::error::{MetadataError, malformed};
use crate::limits;

/// Bytes of a length, and of the version and the kind with which each record begins.
const RECORD_BYTES_MIN: usize = 4 + 3;

/// Encodes an entry with these records.
///
/// # Panics
/// There is no record, or there are more than [`limits::ENTRY_RECORD_COUNT_MAX`].
pub fn encode_entry(records: &[Record]) -> Vec<u8> {
    assert!((1..=limits::ENTRY_RECORD_COUNT_MAX).contains(&records.len()), "{} records in an entry", records.len());
    if let [record] = records {
        return record.encode();
    }
    let mut entry = Vec::new();
    VERSION.write(&mut entry);
    SEVERAL.write(&mut entry);
    records.len().write(&mut entry);
    for record in records {
        let bytes = record.encode();
        bytes.len().write(&mut entry);
        entry.extend_from_slice(&bytes);
    }
    entry
}

/// Decodes an entry that [`encode_entry`] wrote.
///
/// # Errors
/// [`MetadataError::Malformed`]: the bytes are damaged, or a newer version wrote them.
pub fn decode_entry(bytes: &[u8]) -> Result<Vec<Record>, MetadataError> {
    let mut reader = Reader::new("metadata entry", bytes);
    let version: u16 = reader.read("version")?;
    let kind: u8 = reader.read("kind")?;
    if (version, kind) != (VERSION, SEVERAL) {
        return Ok(vec![Record::decode(bytes)?]);
    }
    let count = reader.count("records", RECORD_BYTES_MIN, limits::ENTRY_RECORD_COUNT_MAX)?;
    if count < 2 {
        return Err(malformed(&reader, format!("an entry of several records has {count}")));
    }
    let mut records = Vec::with_capacity(count);
    for _ in 0..count {
        let length = reader.read("length")?;
        records.push(Record::decode(reader.take("record", length)?)?);
    }
    reader.finish()?;
    Ok(records)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{ClusterId, Incarnation, LeaderEpoch, NodeId, ProducerId, TopicId};

    use super::*;
    use crate::topic_config::TopicConfig;

    fn sample() -> Vec<Record> {
        let ids = Record::ProducerIdBlock { first: ProducerId(0x3e8), count: 1000 };
        vec![Record::TopicDeleted { topic_id: TopicId(0x1122) }, ids]
    }

    const GOLDEN: &str = "0200 07 02000000 \
        13000000 0200 03 22110000000000000000000000000000 \
        0f000000 0200 05 e803000000000000 e8030000";

    fn unhex(text: &str) -> Vec<u8> {
        let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
        digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
    }

    #[test]
    fn an_entry_of_several_records_has_the_golden_bytes_and_reads_back() {
        assert_eq!(encode_entry(&sample()), unhex(GOLDEN));
        assert_eq!(decode_entry(&unhex(GOLDEN)), Ok(sample()));
    }

    #[test]
    fn several_of_the_smallest_records_of_each_kind_read_back() {
        let topic_id = TopicId(1);
        let config = TopicConfig::default();
        let leader_epoch = LeaderEpoch(0);
        let smallest = [
            Record::NodeStarted { node: NodeId(0), incarnation: Incarnation(1), shards: 1, moves: Vec::new() },
            Record::TopicCreated {
                restore: None,
                topic_id,
                name: "t".to_owned(),
                replication_factor: 1,
                config: config.clone(),
                leader_epoch,
                partitions: Vec::new(),
                holder: Default::default(),
            },
            Record::TopicDeleted { topic_id },
            Record::TopicAltered { topic_id, config, leader_epoch, added: Vec::new() },
            Record::ProducerIdBlock { first: ProducerId(0), count: 1 },
            Record::ClusterNamed { cluster_id: ClusterId(1) },
            Record::ClusterConfigured { settings: Default::default(), overrides: Default::default() },
            Record::SettingsBootstrapped { settings: Default::default() },
        ];
        for record in smallest {
            let records = vec![record; 2];
            assert_eq!(decode_entry(&encode_entry(&records)), Ok(records));
        }
    }

    #[test]
    fn an_entry_of_one_record_is_that_record() {
        for record in sample() {
            let bytes = encode_entry(std::slice::from_ref(&record));
            assert_eq!(bytes, record.encode());
            assert_eq!(decode_entry(&bytes), Ok(vec![record]));
        }
    }

    #[test]
    fn flipping_any_bit_cutting_or_padding_never_panics() {
        let bytes = encode_entry(&sample());
        for at in 0..bytes.len() {
            assert!(decode_entry(&bytes[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut damaged = bytes.clone();
                damaged[at] ^= 1 << bit;
                assert_ne!(decode_entry(&damaged), Ok(sample()), "bit {bit} of byte {at} means nothing");
            }
        }
        let mut padded = bytes;
        padded.push(0);
        assert!(decode_entry(&padded).is_err());
        let several = encode_entry(&sample());
        let mut nested = unhex("0200 07 02000000");
        for _ in 0..2 {
            nested.extend((several.len() as u32).to_le_bytes());
            nested.extend(&several);
        }
        assert!(decode_entry(&nested).is_err(), "an entry within an entry");
    }
}
