//! Turns the batches of a fetch response into ones that can be imported. Pure.
//!
//! Only committed records are kept, and they lose their producers, because this cluster would abort a transaction that
//! none of its coordinators knows. Their bytes and offsets don't change.

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, Magic, without_producer};
use ouzel_protocol::{BatchError, BatchFilter, LeaderEpoch, Marker, Offset, batches, check_batch};

/// The batches for one import.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) bytes: Vec<u8>,
    /// Where the mirror ends once it has them.
    pub(crate) end: Offset,
}

/// Converts the whole batches in `records` for a mirror that ends at `end`. If the last ones have no committed records,
/// a filler takes their place, so that the mirror ends where they do.
///
/// # Errors
/// The first new batch cannot be copied, for this reason. If it is a later one, the run just ends before it.
pub(crate) fn convert(records: &[u8], mut filter: BatchFilter, end: Offset) -> Result<Run, String> {
    let mut run = Run { bytes: Vec::with_capacity(records.len()), end };
    let mut skipped = None;
    for batch in batches(records) {
        let reached = skipped.map_or(run.end, |(end, _)| end);
        let checked = batch.and_then(|(_, bytes)| Ok((check_batch(bytes)?, bytes)));
        let (header, bytes) = match checked {
            Ok((header, bytes)) if header.magic == Magic::Kafka2 => (header, bytes),
            _ if reached > end => break,
            Ok(_) | Err(BatchError::UnknownMagic { .. }) => {
                return Err(format!("the records after offset {end} are in a format from before Kafka 0.11"));
            }
            Err(error) => return Err(format!("the source sent an invalid batch after offset {end}: {error}")),
        };

        let has_records = filter.admits(&header) && header.record_count > 0;
        if header.end_offset() <= reached {
            continue;
        }
        if !has_records {
            skipped = Some((header.end_offset(), header.max_timestamp));
            continue;
        }
        if header.base_offset < reached {
            return Err(format!(
                "the source has a batch at offset {} that overlaps offset {reached}",
                header.base_offset
            ));
        }

        let header = if header.producer_id < 0 && !header.is_transactional() {
            header
        } else {
            without_producer(&header, bytes)
        };
        run.bytes.extend_from_slice(&header.to_bytes());
        run.bytes.extend_from_slice(&bytes[BATCH_HEADER_BYTES..]);
        run.end = header.end_offset();
        skipped = None;
    }

    if let Some((end, timestamp)) = skipped {
        run.fill_to(end, timestamp);
    }
    Ok(run)
}

impl Run {
    /// Adds a batch without records that ends at `end`, unless the run already reaches it.
    pub(crate) fn fill_to(&mut self, end: Offset, timestamp: i64) {
        if end > self.end {
            self.bytes.extend(filler(end, timestamp));
            self.end = end;
        }
    }
}

/// Returns a marker that all clients skip. Some of them cannot get past a plain gap at the end of a log.
fn filler(end: Offset, timestamp: i64) -> Vec<u8> {
    let (_, mut batch) = Marker::FILLER.to_batch(LeaderEpoch(0), timestamp);
    batch[..size_of::<u64>()].copy_from_slice(&(end.0 - 1).to_be_bytes());
    batch.to_vec()
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::native::check_imported;
    use ouzel_protocol::{AbortedRange, BatchBuilder, Codec, Dialect, ProducerId};

    use super::*;

    /// Returns a batch with two records, in a transaction if it has a producer.
    fn batch(base_offset: u64, producer: Option<i64>) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        for _ in 0..2 {
            builder.push_with(0, None, Some(b"value"), std::iter::empty());
        }
        if let Some(id) = producer {
            builder.set_producer(id, 0, 0);
            builder.set_transactional();
        }
        let mut bytes = Vec::new();
        builder.build_into(&mut bytes).unwrap();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        bytes
    }

    fn offsets(run: &Run) -> Vec<(u64, bool)> {
        let headers = batches(&run.bytes).map(|batch| check_imported(batch.unwrap().1).unwrap());
        headers.map(|header| (header.base_offset.0, header.is_control())).collect()
    }

    #[test]
    fn aborted_and_known_batches_are_left_out_and_a_filler_ends_the_run() {
        let records = [batch(0, None), batch(2, Some(1)), batch(4, Some(2)), batch(6, Some(1))].concat();
        let filter = BatchFilter::new(vec![AbortedRange { producer: ProducerId(1), first_offset: Offset(2) }]);
        let run = convert(&records, filter, Offset(2)).unwrap();
        assert_eq!((offsets(&run), run.end), (vec![(4, false), (7, true)], Offset(8)));
    }

    #[test]
    fn a_cut_or_damaged_batch_ends_the_run_and_is_only_an_error_at_its_start() {
        let mut damaged = batch(2, None);
        *damaged.last_mut().unwrap() ^= 1;
        for rest in [&damaged[..], &damaged[..70]] {
            let run = convert(&[&batch(0, None), rest].concat(), BatchFilter::default(), Offset::ZERO).unwrap();
            assert_eq!(run.end, Offset(2));
        }
        assert!(convert(&damaged, BatchFilter::default(), Offset(2)).is_err());
        assert!(convert(&batch(0, None), BatchFilter::default(), Offset(1)).is_err());
    }
}
