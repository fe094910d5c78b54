//! Moves partitions at random while the faults strike: to any nodes, factor and slot, with cancellations and drains.

use std::rc::Rc;

use ouzel_broker_core::{Cause, Command, Decommission, MetadataImage};
use ouzel_protocol::{ErrorCode, NodeId, PartitionId};

use super::admin;
use super::clients::Clients;
use super::ledger::{Kind, Ledger};
use super::nodes::{Cluster, Processes};
use super::rot::ROTTING_NODE;

/// Starts a mover. It runs until the clients end, and leaves no node drained.
pub(super) fn start(cluster: &Cluster, pause_ms_max: u64) {
    let nodes = Rc::clone(&cluster.nodes);
    cluster.clients.spawn(async move |clients| run(&clients, &nodes, pause_ms_max).await);
}

async fn run(clients: &Clients, nodes: &Processes, pause_ms_max: u64) {
    let change = async |command| admin::change(clients, nodes, command, ErrorCode::None).await;
    while !clients.is_ending.get() {
        clients.pause(if clients.draw(2) == 0 { 100 } else { pause_ms_max }).await;
        // The other nodes must suffice for every factor that a topic may get.
        if matches!(clients.node_count, 4 | 6) && clients.draw(8) == 0 {
            let node = NodeId(1 + clients.draw(clients.node_count as u64 - 1) as u32);
            // A partition with one replica could move to the node whose segments rot.
            if clients.ledgers.borrow().iter().all(|ledger| !ledger.borrow().may_be_single) {
                change(Command::SetDecommission { node, departure: Some(Decommission::Drain) }).await;
                clients.pause(2_000).await;
                change(Command::SetDecommission { node, departure: None }).await;
            }
        } else if let Some(command) = draw_move(clients, nodes) {
            change(command).await;
        }
    }
}

fn draw_move(clients: &Clients, nodes: &Processes) -> Option<Command> {
    let ledgers = clients.ledgers.borrow();
    let mut ledger = ledgers.get(clients.draw(ledgers.len().max(1) as u64) as usize)?.borrow_mut();
    let Ledger { kind, topic_id, partition, .. } = *ledger;
    let image = nodes.shards().first()?.image();
    // The check of progress needs a majority for its topics.
    let id = image.partition(topic_id, partition).filter(|_| kind < Kind::Older)?.partition_id;
    let command = draw_change(clients, &image, id, &[1, 3, 3, 3, 5])?;
    if let Command::QueueMoves { cause: Cause::Reassignment, targets } = &command {
        ledger.may_be_single |= targets[0].1.len() == 1;
    }
    Some(command)
}

/// Draws the next change of a partition: a cancellation, another slot, or other nodes with one of these factors.
pub(super) fn draw_change(
    clients: &Clients,
    image: &MetadataImage,
    id: PartitionId,
    factors: &[usize],
) -> Option<Command> {
    if image.move_of(id).is_some() && clients.draw(2) == 0 {
        return Some(Command::CancelMoves { seen: u64::MAX.into(), partitions: vec![id] });
    }
    if clients.draw(4) == 0 {
        let nodes = image.replicas(image.locate(id)?.2).to_vec();
        let cause = Cause::Cores { slot: clients.draw(4) as u16 };
        return Some(Command::QueueMoves { cause, targets: vec![(id, nodes)] });
    }
    let factor = factors[clients.draw(factors.len() as u64) as usize].min((clients.node_count - 1) | 1);
    let mut free: Vec<_> = (0..clients.node_count).filter(|node| factor > 1 || *node != ROTTING_NODE).collect();
    let target = (0..factor).map(|_| NodeId(free.swap_remove(clients.draw(free.len() as u64) as usize) as u32));
    Some(Command::QueueMoves { cause: Cause::Reassignment, targets: vec![(id, target.collect())] })
}
