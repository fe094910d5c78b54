//! The payloads of the records in a run, from a seeded generator. Runs on the generator's thread.
//!
//! Half of a payload is random and half is repeated text, so that a codec reaches about the same ratio as with real
//! events. Random bytes alone could not be compressed, and zeros would compress too well. The `compressed`
//! workload uses JSON from `orders` instead.

use ouzel_protocol::limits::BATCH_BYTES_DEFAULT;
use ouzel_protocol::{Codec, Dialect};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use crate::orders::order;

/// Upper bound on what either batch format adds to a record that has no key or headers.
const RECORD_OVERHEAD_BYTES: usize = 16;
/// Upper bound on what either format adds to a batch.
const BATCH_OVERHEAD_BYTES: usize = 256;

/// The form of the batches of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Bytes of each record's value.
    pub(crate) record_bytes: usize,
    /// Records in a full batch.
    pub(crate) records: u64,
    /// Layout of the records.
    pub(crate) dialect: Dialect,
    /// Codec of the batches.
    pub(crate) compression: Codec,
    /// Whether the values are JSON documents.
    pub(crate) is_json: bool,
}

impl Shape {
    /// Returns the shape of uncompressed Kafka batches with `batch_bytes` of values, and at least one record.
    ///
    /// Small records can take more space for their framing than for their values. A batch therefore gets fewer records
    /// if the framing would push it over the default `max.message.bytes`, where a broker would reject every batch.
    pub(crate) fn new(record_bytes: usize, batch_bytes: usize) -> Shape {
        let room = batch_bytes.max(BATCH_BYTES_DEFAULT) - BATCH_OVERHEAD_BYTES;
        let records = (batch_bytes / record_bytes).min(room / record_bytes.saturating_add(RECORD_OVERHEAD_BYTES));
        let records = records.max(1) as u64;
        Shape { record_bytes, records, dialect: Dialect::Kafka2, compression: Codec::None, is_json: false }
    }

    #[cfg(test)]
    pub(crate) fn for_tests(record_bytes: usize, records: u64) -> Self {
        Self { records, ..Shape::new(record_bytes, 0) }
    }
}

/// Words in the compressible half of a payload.
const WORDS: &[&str] = &[
    "order",
    "customer",
    "\"status\":",
    "pending",
    "shipped",
    "2026-01-01T00:00:00Z",
    "\"amount\":",
    "EUR",
    "\"id\":",
    "true",
    "null",
    "river",
];

/// A source of payloads. The same seed produces the same bytes.
#[derive(Debug)]
pub(crate) struct Payloads {
    rng: SmallRng,
}

impl Payloads {
    /// Creates a source from its seed.
    pub(crate) fn new(seed: u64) -> Payloads {
        Payloads { rng: SmallRng::seed_from_u64(seed) }
    }

    /// Overwrites `out` with a payload of the same length.
    pub(crate) fn fill(&mut self, out: &mut [u8]) {
        let random_bytes = out.len() / 2;
        let (random, text) = out.split_at_mut(random_bytes);
        self.rng.fill_bytes(random);
        let mut rest = text;
        while !rest.is_empty() {
            let word = WORDS[self.rng.random_range(0..WORDS.len())].as_bytes();
            let bytes = word.len().min(rest.len());
            let (head, tail) = rest.split_at_mut(bytes);
            head.copy_from_slice(&word[..bytes]);
            rest = tail;
        }
    }

    /// Returns the next value for a batch of this shape.
    pub(crate) fn value(&mut self, shape: Shape) -> Vec<u8> {
        if shape.is_json { order(&mut self.rng, shape.record_bytes) } else { self.make(shape.record_bytes) }
    }

    /// Returns the next payload, of this length.
    pub(crate) fn make(&mut self, bytes: usize) -> Vec<u8> {
        let mut payload = vec![0; bytes];
        self.fill(&mut payload);
        payload
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_payloads() {
        assert_eq!(Payloads::new(7).make(1024), Payloads::new(7).make(1024));
        assert_ne!(Payloads::new(7).make(1024), Payloads::new(8).make(1024));
    }

    #[test]
    fn every_length_is_filled() {
        for bytes in [0, 1, 2, 15, 16, 1023] {
            assert_eq!(Payloads::new(1).make(bytes).len(), bytes);
        }
    }
}
