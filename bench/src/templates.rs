//! The load of `bench produce`: a few batches that are built once and sent repeatedly, so that the generator spends
//! little CPU time beyond its system calls. Runs on the generator's thread.

use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result};
use bytes::Bytes;
use ouzel_protocol::{BatchBuilder, PartitionIndex};
use ouzel_toolkit::host::now_ms;
use ouzel_toolkit::wire::Wire;

use crate::load::{BatchSource, ProduceSettings, Run, Worker, WorkerTask, produce_worker};
use crate::payload::{Payloads, Shape};

/// Number of different batches that are sent in turn. Together they fit into a core's cache.
const TEMPLATES: u64 = 4;

/// Batches that are built before the clock starts.
#[derive(Debug)]
pub(crate) struct Templates {
    shape: Shape,
    full: Vec<Bytes>,
}

impl Templates {
    /// Builds the batches. Fails if they are too large.
    pub(crate) fn build(shape: Shape) -> Result<Templates> {
        let records = shape.records;
        let full = (0..TEMPLATES).map(|seed| build_batch(shape, seed, records)).collect::<Result<_>>()?;
        Ok(Templates { shape, full })
    }
}

/// Returns the loop of one connection, which sends the templates from number `turn` on.
pub(crate) fn produce(
    run: &Rc<Run>,
    worker: (Worker, Wire),
    settings: ProduceSettings,
    templates: &Rc<Templates>,
    turn: usize,
) -> WorkerTask {
    let source = TemplateSource { templates: templates.clone(), turn };
    Box::pin(produce_worker(run.clone(), worker, settings, source, |_, _| {}))
}

/// A source that returns the templates in turn. It builds the last, shorter batch of a run on demand.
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
            return build_batch(self.templates.shape, TEMPLATES, records);
        }
        self.turn = (self.turn + 1) % self.templates.full.len();
        Ok(self.templates.full[self.turn].clone())
    }
}

fn build_batch(shape: Shape, seed: u64, records: u64) -> Result<Bytes> {
    let mut payloads = Payloads::new(seed);
    let mut builder = BatchBuilder::new(shape.dialect, shape.compression, None);
    let now_ms = now_ms();
    for _ in 0..records {
        builder.push(now_ms, None, Some(&payloads.make(shape.record_bytes)), &[]);
    }
    Ok(Bytes::from(builder.build().context("cannot build a batch of this size")?))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::check_produced;

    use super::*;

    #[test]
    fn templates_are_valid_batches() {
        let shape = Shape::for_tests(1024, 16);
        let mut source = TemplateSource { templates: Rc::new(Templates::build(shape).expect("templates")), turn: 0 };
        for records in [16, 16, 16, 7] {
            let batch = source.batch(PartitionIndex(0), records, Instant::now()).expect("batch");
            let header = check_produced(&batch).expect("valid");
            assert_eq!(u64::from(header.record_count), records);
        }
    }
}
