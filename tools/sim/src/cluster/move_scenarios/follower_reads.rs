//! Scenarios of a consumer that knows of an offset which the leader has not applied yet (rule G22).

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::ErrorCode;

use super::fixture::{Fixture, SLOT, shard};
use crate::cluster::clients::Load;
use crate::cluster::connection::Connection;
use crate::cluster::ledger::Kind;
use crate::cluster::nodes::Processes;

/// The followers commit without the leader's disk, until its journal has no room to apply an entry.
pub(super) fn stalled_leader() {
    let mut fixture = Fixture::new(3, &[1, 2, 0]);
    fixture.until_led(fixture.set(), &[1]);
    let id = fixture.first.id;
    let end = |nodes: &Processes, node| {
        shard(nodes, node, SLOT).store().offsets(id).expect("each node has the partition").high_watermark.0
    };

    fixture.cluster.world.stall_disk(fixture.cluster.machines[1], Duration::from_secs(5));
    let ledger = Rc::clone(&fixture.first.ledger);
    let load = Load::Steady { bytes: 2_000, every: Duration::from_millis(2) };
    fixture.cluster.clients.spawn(async move |clients| clients.produce(&ledger, 1, load).await);
    fixture.until("a follower that is ahead", |nodes| end(nodes, 2) > end(nodes, 1));

    let offset = end(&fixture.cluster.nodes, 2);
    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.clients.spawn(async move |clients| {
        let fetched = Connection::to(&clients.shard, clients.node_count, 1).fetch(&ledger, offset, 0).await;
        assert_ne!(fetched.map(|result| result.error), Some(ErrorCode::OffsetOutOfRange));
    });
    fixture.finish();
}

/// All disks are stalled, so a batch is acknowledged long before it is committed. Its producer then seeks past it.
pub(super) fn early_ack() {
    let configs = vec![("ouzel.durability".to_owned(), "replicated".to_owned())];
    let mut fixture = Fixture::with_topic(3, &[1, 2, 0], Kind::Plain, configs);
    fixture.until_led(fixture.set(), &[1]);
    fixture.run_ms(200);

    for machine in fixture.cluster.machines.clone() {
        fixture.cluster.world.stall_disk(machine, Duration::from_secs(1));
    }
    fixture.write(&fixture.first.clone(), 0, 1);
    let end = fixture.first.ledger.borrow().floor.end;
    let shown = shard(&fixture.cluster.nodes, 1, SLOT).store().offsets(fixture.first.id).expect("node 1 leads");
    assert!(shown.high_watermark.0 < end, "the batch was acknowledged before it was committed");

    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.clients.spawn(async move |clients| {
        let fetched = Connection::to(&clients.shard, clients.node_count, 1).fetch(&ledger, end, 0).await;
        assert_eq!(fetched.map(|result| (result.error, result.high_watermark.0)), Some((ErrorCode::None, end)));
    });
    let ledger = Rc::clone(&fixture.first.ledger);
    fixture.cluster.clients.spawn(async move |clients| {
        assert_eq!(Connection::to(&clients.shard, clients.node_count, 1).latest_offset(&ledger).await, Some(end));
    });
    fixture.read(1);
    fixture.finish();
}
