//! The load of `bench produce`: a few batches that are built once and sent repeatedly, so that the generator spends
//! little CPU time beyond its system calls. Runs on the generator's thread.

use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result};
use bytes::Bytes;
use ouzel_protocol::{BatchBuilder, PartitionIndex};
use ouzel_toolkit::host::now_ms;

use crate::load::{BatchSource, ProduceSettings, Producer, Run, WorkerTask, produce_worker};
use crate::payload::{Payloads, Shape};

/// Number of different batches that are sent in turn. Together they fit into a core's cache.
const TEMPLATES: u64 = 4;

/// Batches that are built before the clock starts.
#[derive(Debug)]
pub(crate) struct Templates {
    shape: Shape,
    full: Vec<Bytes>,
    /// The shorter batch that ends a run with a fixed number of records.
    last: Option<Bytes>,
}

impl Templates {
    /// Builds the batches for a run that sends at most `records_max` records. Fails if they are too large.
    pub(crate) fn build(shape: Shape, records_max: Option<u64>) -> Result<Templates> {
        let full = (0..TEMPLATES).map(|seed| build_batch(shape, seed, shape.records)).collect::<Result<_>>()?;
        let rest = records_max.unwrap_or(0) % shape.records;
        let last = (rest > 0).then(|| build_batch(shape, TEMPLATES, rest)).transpose()?;
        Ok(Templates { shape, full, last })
    }
}

/// Returns the loop of one connection, which sends the templates from number `turn` on.
pub(crate) fn produce(
    run: &Rc<Run>,
    worker: Producer,
    settings: ProduceSettings,
    templates: &Rc<Templates>,
    turn: usize,
) -> WorkerTask {
    let source = TemplateSource { templates: templates.clone(), turn };
    Box::pin(produce_worker(run.clone(), worker, settings, source, |_, _| {}))
}

/// A source that returns the templates in turn.
#[derive(Debug)]
struct TemplateSource {
    templates: Rc<Templates>,
    turn: usize,
}

impl BatchSource for TemplateSource {
    fn records_per_batch(&self) -> u64 {
        self.templates.shape.records
    }

    fn batch(&mut self, _partition: PartitionIndex, records: u64, _intended: Instant) -> Result<Bytes> {
        if records < self.records_per_batch() {
            return Ok(self.templates.last.clone().expect("only the last batch of a limited run is short"));
        }
        self.turn = (self.turn + 1) % self.templates.full.len();
        Ok(self.templates.full[self.turn].clone())
    }
}

/// Builds a batch of `records` records, whose values depend on the seed.
pub(crate) fn build_batch(shape: Shape, seed: u64, records: u64) -> Result<Bytes> {
    let mut payloads = Payloads::new(seed);
    let mut builder = BatchBuilder::new(shape.dialect, shape.compression, None);
    let now_ms = now_ms();
    for _ in 0..records {
        builder.push(now_ms, None, Some(&payloads.value(shape)), &[]);
    }
    Ok(Bytes::from(builder.build().context("cannot build a batch of this size")?))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::limits::BATCH_BYTES_DEFAULT;
    use ouzel_protocol::{Dialect, check_produced};

    use super::*;

    #[test]
    fn templates_are_valid_batches() {
        let shape = Shape::for_tests(1024, 16);
        let mut source =
            TemplateSource { templates: Rc::new(Templates::build(shape, Some(55)).expect("templates")), turn: 0 };
        for records in [16, 16, 16, 7] {
            let batch = source.batch(PartitionIndex(0), records, Instant::now()).expect("batch");
            let header = check_produced(&batch).expect("valid");
            assert_eq!(u64::from(header.record_count), records);
        }
    }

    #[test]
    fn a_batch_of_any_record_size_fits_the_default_limit_of_a_broker() {
        for dialect in [Dialect::Kafka2, Dialect::Native] {
            for record_bytes in [1, 8, 63, 64, 100, 1_000, 8_192, 500_000] {
                for batch_bytes in [1, 16_384, 1_000_000, 1 << 20] {
                    let shape = Shape { dialect, ..Shape::new(record_bytes, batch_bytes) };
                    let bytes = build_batch(shape, 0, shape.records).expect("a batch").len();
                    assert!((batch_bytes * 2 / 5..=BATCH_BYTES_DEFAULT).contains(&bytes), "{bytes} bytes: {shape:?}");
                }
            }
        }
    }
}
