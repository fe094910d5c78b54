//! Nothing of an earlier stay of a partition reaches a later one (rules V5, V7, V8 and J6).

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;

use ouzel_broker_core::metadata::internal;
use ouzel_broker_core::{Cause, Command};
use ouzel_protocol::{NodeId, TopicId};
use ouzel_runtime::OpenMode;
use ouzel_runtime::sync::Event;

use super::stage::{Actor, SLOT, Stage, shard};
use crate::cluster::ledger::Ledger;
use crate::cluster::nemesis;

/// The partition leaves a set and returns. A follower gets a batch of the first stay while its new copy is empty.
pub(super) fn late_follower() {
    let mut stage = Stage::new(4, &[1, 2, 3]);
    let first = stage.first.clone();
    stage.until_copied(&first, 3);
    stage.cut_records(3);
    stage.write(&first, 0, 1);
    stage.move_and_write(&[2]);
    stage.reassign(&[1, 2, 3]);
    stage.until_everywhere("the return", |image| image.begun_move(first.id).is_some());
    stage.run_ms(20);
    stage.cluster.world.heal_links();
    stage.cluster.world.cut_link(stage.cluster.machines[2], stage.cluster.machines[3]);
    // That batch must not hold up the other partitions of the set.
    let second = stage.second.clone();
    stage.write(&second, 0, 1);
    stage.until_copied(&second, 3);
    stage.finish();
}

/// The only copy is lost while it moves, and its offsets are used again. The target has the old records, and learns of
/// all that from one snapshot of the metadata.
pub(super) fn lost_source() {
    // On a ring of six, the source and the target have no set in common, so every set keeps its majority.
    let mut stage = Stage::new(6, &[1]);
    let lost = stage.first.clone();
    stage.copy_without_seal(&[(&lost, &[4])]);
    nemesis::cut_off(&mut stage.cluster, 4);
    stage.cluster.world.thaw(stage.cluster.machines[0]);
    stage.run_ms(4_000);

    stage.cluster.world.replace_disk(stage.cluster.machines[1]);
    stage.cluster.accepts_loss = true;
    stage.cluster.start(1);
    stage.until("the join", |nodes| nodes.of(1).has_started());
    lost.ledger.borrow_mut().is_void = true;
    let Ledger { kind, topic_id, partition, .. } = *lost.ledger.borrow();
    let new = Actor { ledger: Rc::new(RefCell::new(Ledger::new(kind, topic_id, partition, 1))), ..lost };
    stage.cluster.clients.ledgers.borrow_mut().push(Rc::clone(&new.ledger));
    (0..4).for_each(|_| stage.write(&new, 1, 1));
    (0..200).for_each(|_| stage.change(Command::AllocateProducerIds { count: 1 }));
    stage.finish();
}

/// A batch waits for memory while its partition gets replicas.
pub(super) fn waiting_batch() {
    let mut stage = Stage::new(4, &[1]);
    let (released, memory) = (Rc::new(Event::new()), Rc::new(RefCell::new(Vec::new())));
    let owner = shard(&stage.cluster.nodes, 1, SLOT);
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
    stage.run_ms(50);
    stage.send(&stage.first, 0, 1);
    stage.run_ms(50);
    stage.reassign(&[1, 2, 3]);
    stage.until_switched();
    stage.run_ms(50);
    assert!(stage.cluster.waiting_client().is_some(), "the batch has not waited");
    released.set();
    stage.finish();
}

/// The partition leaves a set, grows, and returns to the same leader.
pub(super) fn return_to_a_set() {
    let mut stage = Stage::new(4, &[1, 2, 3]);
    stage.move_and_write(&[1]);
    stage.move_and_write(&[1, 2, 3]);
    stage.finish();
}

/// The partition leaves a node and returns. The journal has both stays when the power fails.
pub(super) fn return_to_a_node() {
    let mut stage = Stage::new(4, &[3]);
    stage.move_and_write(&[1]);
    stage.move_and_write(&[3]);
    stage.cluster.world.cut_power(stage.cluster.machines[3]);
    stage.finish();
}

/// A partition of the groups comes to a node that has a snapshot of them. The tombstones that would correct it live for
/// a day, so this story checks the file and not the groups.
pub(super) fn old_groups() {
    let mut stage = Stage::new(4, &[1]);
    stage.change(Command::create_internal_topic(internal::OFFSETS_TOPIC, TopicId(3)));
    let image = shard(&stage.cluster.nodes, 0, 0).image();
    let partitions = &image.topic(TopicId(3)).expect("it was created").partitions;
    let id =
        partitions.iter().find(|one| !image.replicas(one).contains(&NodeId(3))).expect("one is not there").partition_id;
    let path = PathBuf::from(format!("/data/groups/{:016x}.snapshot", id.0));
    let created = path.clone();
    drop(stage.cluster.world.start(stage.cluster.machines[3], u16::MAX - 1, |shard| async move {
        shard.fs().create_dir_all("/data/groups".as_ref()).await.expect("the disk has space");
        shard.fs().open(&created, OpenMode::Create).await.map(drop).expect("the disk has space");
    }));
    stage.run_ms(50);
    stage.change(Command::QueueMoves { cause: Cause::Reassignment, targets: vec![(id, [1, 2, 3].map(NodeId).into())] });
    stage.cluster.settle();
    assert!(
        stage.cluster.world.disk(stage.cluster.machines[3]).read_file(&path).is_err(),
        "the snapshot is still there"
    );
    stage.finish();
}
