//! Nothing of an earlier assignment epoch of a partition reaches a later one (rules V5, V7, V8 and J6).

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use ouzel_broker_core::metadata::internal;
use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::{NodeId, TopicId};
use ouzel_runtime::OpenMode;
use ouzel_runtime::sync::Event;

use super::fixture::{Fixture, SLOT, TestPartition, shard};
use crate::cluster::ledger::Ledger;
use crate::cluster::nemesis;

/// The partition leaves a set and returns. A follower gets a batch of the first assignment epoch while its new copy is
/// empty.
pub(super) fn late_follower() {
    let mut fixture = Fixture::new(4, &[1, 2, 3]);
    let first = fixture.first.clone();
    fixture.until_copied(&first, 3);
    fixture.cut_records(3);
    fixture.write(&first, 0, 1);
    fixture.move_and_write(&[2]);
    fixture.reassign(&[1, 2, 3]);
    fixture.until_everywhere("the return", |image| image.begun_move(first.id).is_some());
    fixture.run_ms(20);
    fixture.cluster.world.heal_links();
    fixture.cluster.world.cut_link(fixture.cluster.machines[2], fixture.cluster.machines[3]);
    // That batch must not hold up the other partitions of the set.
    let second = fixture.second.clone();
    fixture.write(&second, 0, 1);
    fixture.until_copied(&second, 3);
    fixture.finish();
}

/// The only copy is lost while it moves, and its offsets are used again. The target has the old records, and learns of
/// all that from one snapshot of the metadata.
pub(super) fn lost_source() {
    // On a ring of six, the source and the target have no set in common, so every set keeps its majority.
    let mut fixture = Fixture::new(6, &[1]);
    let lost = fixture.first.clone();
    fixture.copy_without_freeze(&[(&lost, &[4])]);
    nemesis::cut_off(&mut fixture.cluster, 4);
    fixture.cluster.world.thaw(fixture.cluster.machines[0]);
    fixture.run_ms(4_000);

    fixture.cluster.world.replace_disk(fixture.cluster.machines[1]);
    fixture.cluster.accepts_loss = true;
    fixture.cluster.start(1);
    fixture.until("the join", |nodes| nodes.of(1).has_started());
    lost.ledger.borrow_mut().is_void = true;
    let Ledger { kind, topic_id, partition, .. } = *lost.ledger.borrow();
    let new = TestPartition { ledger: Rc::new(RefCell::new(Ledger::new(kind, topic_id, partition, 1))), ..lost };
    fixture.cluster.clients.ledgers.borrow_mut().push(Rc::clone(&new.ledger));
    (0..4).for_each(|_| fixture.write(&new, 1, 1));
    (0..200).for_each(|_| fixture.change(Command::AllocateProducerIds { count: 1 }));
    fixture.finish();
}

/// A batch waits for memory while its partition gets replicas.
pub(super) fn waiting_batch() {
    let mut fixture = Fixture::new(4, &[1]);
    let (released, memory) = (Rc::new(Event::new()), Rc::new(RefCell::new(Vec::new())));
    let owner = shard(&fixture.cluster.nodes, 1, SLOT);
    let (store, release, taken) = (owner.store(), Rc::clone(&released), Rc::clone(&memory));
    drop(owner.spawn(async move {
        while let (Ok(part), false) = (store.reserve(2_048).await, release.is_set()) {
            taken.borrow_mut().push(part);
        }
    }));
    let release = Rc::clone(&released);
    drop(owner.spawn(async move {
        release.wait().await;
        memory.take();
    }));
    drop(owner);
    // The reservations make the journal recycle. Until that has ended, a batch can still get in between two of them.
    fixture.run_ms(500);
    let end = |fixture: &Fixture| shard(&fixture.cluster.nodes, 1, SLOT).store().end_offset(fixture.first.id).ok();
    let end_before = end(&fixture);
    fixture.send(&fixture.first, 0, 1);
    fixture.run_ms(50);
    fixture.reassign(&[1, 2, 3]);
    fixture.until_cut_over();
    fixture.run_ms(50);
    assert_eq!(end(&fixture), end_before, "the batch has not waited");
    released.set();
    fixture.finish();
}

/// The partition leaves a set, grows, and returns to the same leader.
pub(super) fn return_to_a_set() {
    let mut fixture = Fixture::new(4, &[1, 2, 3]);
    fixture.move_and_write(&[1]);
    fixture.move_and_write(&[1, 2, 3]);
    fixture.finish();
}

/// The partition leaves a node and returns. The journal has both stays when the power fails.
pub(super) fn return_to_a_node() {
    let mut fixture = Fixture::new(4, &[3]);
    fixture.move_and_write(&[1]);
    fixture.move_and_write(&[3]);
    fixture.cluster.world.cut_power(fixture.cluster.machines[3]);
    fixture.finish();
}

/// A partition of the groups comes to a node that has a snapshot of them. The tombstones that would correct it live for
/// a day, so this scenario checks the file and not the groups.
pub(super) fn old_groups() {
    let mut fixture = Fixture::new(4, &[1]);
    fixture.change(Command::create_internal_topic(internal::OFFSETS_TOPIC, TopicId(3)));
    let image = shard(&fixture.cluster.nodes, 0, 0).image();
    let partitions = &image.topic(TopicId(3)).expect("it was created").partitions;
    let id =
        partitions.iter().find(|one| !image.replicas(one).contains(&NodeId(3))).expect("one is not there").partition_id;
    let path = PathBuf::from(format!("/data/groups/{:016x}.snapshot", id.0));
    let created = path.clone();
    drop(fixture.cluster.world.start(fixture.cluster.machines[3], u16::MAX - 1, |shard| async move {
        shard.fs().create_dir_all("/data/groups".as_ref()).await.expect("the disk has space");
        shard.fs().open(&created, OpenMode::Create).await.map(drop).expect("the disk has space");
    }));
    fixture.run_ms(50);
    fixture
        .change(Command::QueueMoves { cause: Cause::Reassignment, targets: vec![(id, [1, 2, 3].map(NodeId).into())] });
    fixture.cluster.settle();
    assert!(
        fixture.cluster.world.disk(fixture.cluster.machines[3]).read_file(&path).is_err(),
        "the snapshot is still there"
    );
    fixture.finish();
}
