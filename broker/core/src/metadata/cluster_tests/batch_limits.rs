//! The largest batch of a cluster, and its bytes.

use super::*;

const MIB: u32 = 1024 * 1024;

fn report(node: u32, memory_mib: u32, journal_mib: u32) -> Command {
    let limits = BatchLimits { of_memory: memory_mib * MIB, of_journal: journal_mib * MIB };
    Command::SetBatchLimits { node: NodeId(node), limits }
}

#[test]
fn the_smallest_memory_and_the_largest_journal_decide_the_largest_batch() {
    let mut image = cluster(3);
    assert_eq!(image.largest_batch(), None);
    for (command, mib, node, setting) in [
        (report(0, 64, 2), 2, 0, "journal.bytes.max"),
        (report(1, 64, 8), 8, 1, "journal.bytes.max"),
        (report(2, 4, 2), 4, 2, "memory.bytes.max"),
        (report(2, 64, 2), 8, 1, "journal.bytes.max"),
    ] {
        run(&mut image, command);
        let bytes = (mib * MIB) as usize;
        assert_eq!(image.largest_batch(), Some(LargestBatch { bytes, node: NodeId(node), setting }));
    }
    assert!(!image.is_changed_by(&image.propose(report(2, 64, 2)).unwrap()));
    assert_eq!(image.propose(report(3, 64, 2)), Err(MetadataError::NoNode));
}

#[test]
fn the_limits_have_their_golden_bytes() {
    let mut image = cluster(1);
    assert_golden(&image.propose(report(0, 4, 2)).unwrap().encode(), "0200 0b 00000000 00004000 00002000");
    run(&mut image, report(0, 4, 2));
    let snapshot = image.encode_snapshot();
    // The empty parts after the limits take 53 bytes.
    let end = snapshot.len() - 53;
    assert_golden(&snapshot[end - 16..end], "01000000 00000000 00004000 00002000");
}
