//! Scenarios of copies that must end with the state of their source (rules G30 and G31).

use ouzel_protocol::Offset;

use super::fixture::{Fixture, SLOT, shard};
use crate::cluster::damaged_start;
use crate::cluster::ledger::{Kind, Ledger};

/// A new copy stores a gap in place of all batches of a producer, and loses power. It then lacks no offset, so it asks
/// for nothing more.
pub(super) fn power_cut_behind_a_gap() {
    let mut fixture = Fixture::with_topic(4, &[1], Kind::Trimmed, Vec::new());
    let first = fixture.first.clone();
    let Ledger { topic_id, partition, floor, .. } = *first.ledger.borrow();
    first.ledger.borrow_mut().log_start_max = floor.end;
    let mut deleted = shard(&fixture.cluster.nodes, 1, SLOT).delete_records(topic_id, partition, Offset(floor.end));
    fixture.run_ms(100);
    assert_eq!(deleted.try_recv(), Some(Some(Offset(floor.end))));

    fixture.copy_without_freeze(&[(&first, &[1, 2, 3])]);
    fixture.cluster.world.cut_power(fixture.cluster.machines[3]);
    fixture.cluster.world.thaw(fixture.cluster.machines[0]);
    fixture.finish();
}

/// A replica loses the batches of two epochs with its journal. Its checkpoint still has the later epoch.
pub(super) fn lost_epochs() {
    let mut fixture = Fixture::new(3, &[1, 0, 2]);
    fixture.move_and_write(&[0, 1, 2]);
    fixture.cluster.settle();
    fixture.run_ms(300);
    fixture.kill(2);
    fixture.cluster.start(2);
    fixture.cluster.settle();

    fixture.kill(2);
    let edits = damaged_start::zeroed_journals(&fixture.cluster, 2);
    damaged_start::apply(&mut fixture.cluster, 2, edits);
    fixture.finish();
}
