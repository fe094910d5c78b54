//! Stories of copies that must end with the state of their source (rules G30 and G31).

use ouzel_protocol::Offset;

use super::stage::{SLOT, Stage, shard};
use crate::cluster::damaged_start;
use crate::cluster::ledger::{Kind, Ledger};

/// A new copy stores a gap in place of all batches of a producer, and loses power. It then lacks no offset, so it asks
/// for nothing more.
pub(super) fn power_cut_behind_a_gap() {
    let mut stage = Stage::with_topic(4, &[1], Kind::Trimmed, Vec::new());
    let first = stage.first.clone();
    let Ledger { topic_id, partition, floor, .. } = *first.ledger.borrow();
    first.ledger.borrow_mut().log_start_max = floor.end;
    let mut deleted = shard(&stage.cluster.nodes, 1, SLOT).delete_records(topic_id, partition, Offset(floor.end));
    stage.run_ms(100);
    assert_eq!(deleted.try_recv(), Some(Some(Offset(floor.end))));

    stage.copy_without_seal(&[(&first, &[1, 2, 3])]);
    stage.cluster.world.cut_power(stage.cluster.machines[3]);
    stage.cluster.world.thaw(stage.cluster.machines[0]);
    stage.finish();
}

/// A replica loses the batches of two epochs with its journal. Its checkpoint still has the later epoch.
pub(super) fn lost_epochs() {
    let mut stage = Stage::new(3, &[1, 0, 2]);
    stage.move_and_write(&[0, 1, 2]);
    stage.cluster.settle();
    stage.run_ms(300);
    stage.kill(2);
    stage.cluster.start(2);
    stage.cluster.settle();

    stage.kill(2);
    let edits = damaged_start::zeroed_journals(&stage.cluster, 2);
    damaged_start::apply(&mut stage.cluster, 2, edits);
    stage.finish();
}
