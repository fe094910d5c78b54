//! The check of the files: each acknowledged batch that retention must keep is on some disk, unless the operator has
//! overwritten its only copy. The search knows no format of files, so it also finds files that are set aside.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ouzel_runtime::sim::SimDisk;

use super::clients::SharedLedger;
use super::nodes::Cluster;

const PART_BYTES: usize = 16;
/// The positions of the checksum and of the end of the last timestamp, which the producer and its sequence follow.
const PARTS_AT: [usize; 2] = [17, 41];
const BLOCK: usize = 4096;

/// Two parts of a batch's header that no node changes. The border between a segment and a journal may cut one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchMark([[u8; PART_BYTES]; 2]);

impl BatchMark {
    pub(super) fn of(batch: &[u8]) -> Self {
        Self(PARTS_AT.map(|at| *batch[at..].first_chunk().expect("a batch has a header")))
    }
}

/// The partitions that had all of their records before a mistake. An accepted loss does not excuse their files.
pub(super) struct FileCheck {
    ledgers: Vec<SharedLedger>,
    destroyed: BTreeSet<BatchMark>,
}

impl FileCheck {
    pub(super) fn begin(cluster: &Cluster) -> Self {
        let mut ledgers = cluster.clients.ledgers.borrow().clone();
        ledgers.retain(|ledger| !ledger.borrow().is_void);
        Self { ledgers, destroyed: BTreeSet::new() }
    }

    /// Excuses the batches without replicas that the disk `old` has, and its successor `new` lacks.
    pub(super) fn note_replacement(&mut self, old: &SimDisk, new: &SimDisk) {
        let mut sent = BTreeSet::new();
        for ledger in self.ledgers.iter().map(|ledger| ledger.borrow()).filter(|ledger| ledger.may_be_single) {
            sent.extend(ledger.marks.values());
        }
        let gone = absent(sent, new);
        self.destroyed.extend(&gone - &absent(gone.clone(), old));
    }

    /// Returns a description of the first batch that no node has in its files.
    pub(super) fn flaw(&self, cluster: &Cluster) -> Option<String> {
        let lasting: Vec<_> = self.ledgers.iter().flat_map(|ledger| ledger.borrow().lasting_batches()).collect();
        let wanted = lasting.iter().map(|(mark, ..)| *mark).filter(|mark| !self.destroyed.contains(mark)).collect();
        let lost = cluster.machines.iter().fold(wanted, |wanted, one| absent(wanted, &cluster.world.disk(*one)));
        let (_, kind, offset) = lasting.iter().find(|(mark, ..)| lost.contains(mark))?;
        Some(format!("{kind:?}: no file has the batch at offset {offset}; {} batches are gone", lost.len()))
    }
}

/// Returns those of the marks that no file of a disk has.
fn absent(mut marks: BTreeSet<BatchMark>, disk: &SimDisk) -> BTreeSet<BatchMark> {
    let mut parts: BTreeSet<_> = marks.iter().flat_map(|mark| mark.0).collect();
    let prefix = |bytes: &[u8]| usize::from(u16::from_le_bytes([bytes[0], bytes[1]]));
    let mut is_prefix = vec![false; 1 << 16];
    parts.iter().for_each(|part| is_prefix[prefix(part)] = true);

    let mut paths = vec![PathBuf::from("/data")];
    while let Some(path) = paths.pop().filter(|_| !parts.is_empty()) {
        paths.extend(disk.read_dir(&path).unwrap_or_default().iter().map(|name| path.join(name)));
        let mut bytes = disk.read_file(&path).unwrap_or_default();
        // Most files end with many zeros. A part may end with some of them.
        let last = bytes.chunks(BLOCK).rposition(|block| block != [0; BLOCK]).unwrap_or(0);
        bytes.truncate((last + 1) * BLOCK + PART_BYTES);
        for window in bytes.windows(PART_BYTES).filter(|window| is_prefix[prefix(window)]) {
            parts.remove(window);
        }
    }
    marks.retain(|mark| mark.0.iter().all(|part| parts.contains(part)));
    marks
}
