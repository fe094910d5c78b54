//! The target of the batches that `ouzel mirror` fetches from another cluster.

// This file only uses `ouzel-protocol`, so including it saves us from building the copier and its three libraries.
#[path = "../../../mirror/src/batches.rs"]
mod copier;

use ouzel_protocol::native::check_imported;
use ouzel_protocol::{AbortedRange, BatchFilter, Offset, ProducerId, batches, check_batch};

use crate::oracle::{Heap, bounded};

/// Converts the records of a fetch response for a mirror that ends at offset 2, where producer 1 has aborted its
/// transaction. The result must continue the mirror with intact batches that belong to no producer.
pub(super) fn fetched(bytes: &[u8]) -> bool {
    let start = Offset(2);
    let filter = BatchFilter::new(vec![AbortedRange { producer: ProducerId(1), first_offset: start }]);
    let heap = Heap { fixed: 1024, times: 3 };
    let Ok(run) = bounded(heap, bytes.len(), || copier::convert(bytes, filter, start)) else { return false };

    let mut end = start;
    for batch in batches(&run.bytes) {
        let (_, batch) = batch.expect("the run has whole batches");
        let header = check_batch(batch).expect("a converted batch is intact");
        assert!(header.base_offset >= end, "{header:?} overlaps offset {end}");
        if header.is_control() {
            check_imported(batch).expect("the only marker is a filler");
        } else {
            assert!(header.producer_id < 0 && !header.is_transactional(), "{header:?} has kept its producer");
        }
        end = header.end_offset();
    }
    assert_eq!(end, run.end);
    end > start
}
