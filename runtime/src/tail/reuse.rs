//! Memory of dropped chunks, kept for new ones. Owns the free lists of one thread, within the budget of its ledgers.
//! Does not decide how large a chunk is. If a chunk is dropped on another core, its memory is freed there.

use std::cell::RefCell;
use std::sync::Arc;

use super::ledger::ChunkLedger;
use crate::buf::{ALIGN, Block};

/// The number of chunk sizes, all powers of two, that are kept for reuse. Chunks are made and dropped at the rate of
/// the log, and for fresh memory the kernel must clear a page for each 4 KiB (measured: half of a shard's CPU at 1,024
/// busy partitions).
const CLASSES: usize = 7;
const BYTES_LARGEST: usize = ALIGN << (CLASSES - 1);
/// Bytes of other sizes that a thread takes before a size counts as out of use.
const STALE_AFTER_BYTES: u64 = 16 * 1024 * 1024;
/// The budget of a thread for which none was set.
const BUDGET_DEFAULT: usize = 128 * 1024 * 1024;

struct BlockCache {
    /// Counts chunks that have no other ledger.
    ledger: Arc<ChunkLedger>,
    /// Kept blocks, each with the ledger that counts it.
    classes: [Vec<(Block, Arc<ChunkLedger>)>; CLASSES],
    /// Bytes that were taken in all, and that number at the last take of each class.
    taken_bytes: u64,
    last_taken: [u64; CLASSES],
}

thread_local! {
    static REUSED: RefCell<BlockCache> = RefCell::new(BlockCache {
        ledger: Arc::new(ChunkLedger::new(BUDGET_DEFAULT)),
        classes: Default::default(),
        taken_bytes: 0,
        last_taken: [0; CLASSES],
    });
}

pub(super) fn ledger() -> Arc<ChunkLedger> {
    REUSED.with_borrow(|reused| Arc::clone(&reused.ledger))
}

/// Returns memory of `bytes` bytes, rounded up to a multiple of [`ALIGN`], and counts it as live in `ledger`.
pub(super) fn take(bytes: usize, ledger: &Arc<ChunkLedger>) -> Block {
    let bytes = bytes.max(1).next_multiple_of(ALIGN);
    let block = REUSED.with_borrow_mut(|reused| reused.take(bytes, ledger));
    ledger.made(bytes);
    block
}

/// Counts memory that was allocated elsewhere as live in `ledger`. Frees kept memory to stay within the budget.
pub(super) fn adopt(bytes: usize, ledger: &ChunkLedger) {
    REUSED.with_borrow_mut(|reused| reused.trim(ledger.excess(bytes)));
    ledger.made(bytes);
}

/// Returns the kept memory that exceeds the budget to the kernel, because the budget has fallen. Its next user may need
/// blocks of another size, for which the allocator would take fresh pages while it still holds these.
pub(super) fn release_excess(ledger: &ChunkLedger) {
    REUSED.with_borrow_mut(|reused| {
        while ledger.excess(0) > 0
            && let Some((block, keeper)) = reused.classes.iter_mut().rev().find_map(Vec::pop)
        {
            keeper.kept_no_more(block.len());
            block.discard();
        }
    });
}

/// Takes back the memory of a chunk after its last holder was dropped. Keeps it for reuse or frees it.
pub(super) fn give_back(block: Block, home: &Arc<ChunkLedger>) {
    home.gone(block.len());
    // A thread that is ending keeps nothing: the block is then freed with the closure.
    let _ = REUSED.try_with(move |reused| reused.borrow_mut().keep(block, home));
}

fn class_of(bytes: usize) -> Option<usize> {
    let fits = bytes.is_power_of_two() && (ALIGN..=BYTES_LARGEST).contains(&bytes);
    fits.then(|| (bytes / ALIGN).trailing_zeros() as usize)
}

impl BlockCache {
    fn take(&mut self, bytes: usize, ledger: &ChunkLedger) -> Block {
        if let Some(class) = class_of(bytes) {
            self.taken_bytes += bytes as u64;
            self.last_taken[class] = self.taken_bytes;
            if let Some((block, keeper)) = self.classes[class].pop() {
                keeper.kept_no_more(bytes);
                return block;
            }
        }
        self.trim(ledger.excess(bytes));
        Block::new(bytes, false)
    }

    /// Frees at least `bytes` bytes of kept memory, if there is that much. Starts with the largest blocks, which are
    /// the fewest.
    fn trim(&mut self, bytes: usize) {
        let mut freed = 0;
        for class in (0..CLASSES).rev() {
            while freed < bytes
                && let Some((block, keeper)) = self.classes[class].pop()
            {
                freed += block.len();
                keeper.kept_no_more(block.len());
                self.free(block, class);
            }
        }
    }

    fn keep(&mut self, block: Block, home: &Arc<ChunkLedger>) {
        let bytes = block.len();
        let Some(class) = class_of(bytes).filter(|_| home.is_assigned_here()) else { return };
        if home.excess(bytes) == 0 {
            home.kept(bytes);
            self.classes[class].push((block, Arc::clone(home)));
        } else {
            // The budget has fallen, so this is the same case as in `release_excess`.
            block.discard();
        }
    }

    /// Frees a block. Chunks get smaller as more partitions have records, and the allocator reuses a block only for its
    /// own size. So a block of a size that is out of use goes back to the kernel.
    fn free(&self, block: Block, class: usize) {
        if self.taken_bytes - self.last_taken[class] > STALE_AFTER_BYTES {
            block.discard();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tail::TailChunk;

    const KIB: usize = 1024;

    #[test]
    fn live_and_kept_memory_together_stay_within_the_budget() {
        // Uses a new thread, because other tests also make chunks.
        std::thread::spawn(|| {
            let ledger = ledger();
            ledger.set_budget(64 * KIB);
            let chunks: Vec<_> = (0..4).map(|_| TailChunk::with_capacity(32 * KIB)).collect();
            assert_eq!((ledger.live_bytes(), ledger.kept_bytes()), (128 * KIB, 0), "what is needed is given");
            drop(chunks);
            assert_eq!((ledger.live_bytes(), ledger.kept_bytes()), (0, 64 * KIB), "but no more than that is kept");
            let _small = TailChunk::with_capacity(4 * KIB);
            assert_eq!((ledger.live_bytes(), ledger.kept_bytes()), (4 * KIB, 32 * KIB), "other sizes make room");
        })
        .join()
        .expect("the thread ends well");
    }

    #[test]
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    fn a_size_that_is_out_of_use_leaves_the_resident_memory() {
        use std::os::unix::fs::FileExt;

        std::thread::spawn(|| {
            ledger().set_budget(0);
            let filled = || {
                let mut chunk = TailChunk::with_capacity(64 * KIB);
                chunk.append(&[1; 64 * KIB]);
                chunk
            };
            // The neighbours keep the allocator from returning the pages by itself.
            let [_before, stale, _after] = [filled(), filled(), filled()];
            let page = stale.slice(0..1).as_ptr().addr() / ALIGN + 1;
            (0..=STALE_AFTER_BYTES / 8192).for_each(|_| drop(TailChunk::with_capacity(8 * KIB)));
            let is_resident = || {
                let mut entry = [0; 8];
                let pages = std::fs::File::open("/proc/self/pagemap").expect("the map of pages");
                pages.read_exact_at(&mut entry, 8 * page as u64).expect("an entry");
                u64::from_ne_bytes(entry) >> 63 == 1
            };
            assert!(is_resident());
            drop(stale);
            assert!(!is_resident());
        })
        .join()
        .expect("the thread ends well");
    }

    #[test]
    fn a_chunk_is_counted_until_its_last_slice_is_dropped_on_any_thread() {
        std::thread::spawn(|| {
            let ledger = ledger();
            let mut chunk = TailChunk::with_capacity(8 * KIB);
            chunk.append(&[1; 100]);
            let slice = chunk.slice(0..100);
            drop(chunk);
            assert_eq!(ledger.live_bytes(), 8 * KIB);
            std::thread::spawn(move || drop(slice)).join().expect("the thread ends well");
            assert_eq!((ledger.live_bytes(), ledger.kept_bytes()), (0, 0));
        })
        .join()
        .expect("the thread ends well");
    }
}
