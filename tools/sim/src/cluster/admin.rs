//! Creates and deletes topics, and deletes records. The requests enter a node behind its handlers.

use std::cell::RefCell;
use std::rc::Rc;

use ouzel_broker_core::Command;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, Offset, PartitionIndex, TopicId};

use super::clients::{Clients, Load, SharedLedger};
use super::events;
use super::ledger::{Kind, Ledger};
use super::nodes::Processes;

/// Runs a topic of one kind, with its producers and consumers.
pub(super) async fn run_topic(clients: &Rc<Clients>, nodes: &Processes, kind: Kind, load: Load) {
    let mut epoch = 0;
    loop {
        let partitions = if kind == Kind::Plain { 1 + clients.draw(3) as u32 } else { 1 };
        let ledgers = create(clients, nodes, kind, partitions).await;
        for ledger in &ledgers {
            // Clients keep the epochs of a topic by its name (rule G10).
            ledger.borrow_mut().floor.epoch = epoch;
            for (producer, ledger) in (0..=clients.draw(2) as u32).zip(std::iter::repeat(Rc::clone(ledger))) {
                clients.spawn(async move |clients| clients.produce(&ledger, producer, load).await);
            }
            let ledger = Rc::clone(ledger);
            clients.spawn(async move |clients| clients.consume(&ledger).await);
        }
        while kind == Kind::Trimmed && !clients.is_ending.get() {
            clients.pause(500).await;
            delete_records(clients, nodes, &ledgers[0]).await;
        }
        clients.pause(1_000).await;
        if kind != Kind::Recreated || clients.is_ending.get() {
            return;
        }
        ledgers[0].borrow_mut().is_void = true;
        let Ledger { topic_id, floor, .. } = *ledgers[0].borrow();
        epoch = floor.epoch;
        change(clients, nodes, Command::DeleteTopicById { topic_id }, ErrorCode::UnknownTopicId).await;
        events::count("topic deleted", 1);
    }
}

/// Creates a topic, and returns the ledgers of its partitions.
pub(super) async fn create(clients: &Clients, nodes: &Processes, kind: Kind, partitions: u32) -> Vec<SharedLedger> {
    let topic_id = TopicId(clients.shard.random().max(1));
    let replicas = match (kind, clients.node_count) {
        (Kind::Single, _) | (_, ..3) => 1,
        (Kind::Recreated, _) if clients.draw(3) == 0 => 1,
        (_, 5..) if clients.draw(2) == 0 => 5,
        _ => 3,
    };
    let command = Command::CreateTopic {
        name: format!("{kind:?}"),
        topic_id,
        partitions,
        replication_factor: replicas,
        configs: clients.configs(kind),
        holder: Holder::UNKNOWN,
    };
    change(clients, nodes, command, ErrorCode::TopicAlreadyExists).await;
    let ledger = |index| Rc::new(RefCell::new(Ledger::new(kind, topic_id, PartitionIndex(index), replicas)));
    let ledgers: Vec<_> = (0..partitions).map(ledger).collect();
    clients.ledgers.borrow_mut().extend(ledgers.iter().cloned());
    ledgers
}

/// Returns the settings of a topic of one kind.
pub(super) fn configs(kind: Kind) -> Vec<(String, String)> {
    let configs: &[_] = match kind {
        Kind::Retained => &[("retention.bytes", "12000"), ("retention.ms", "900"), ("segment.ms", "400")],
        Kind::Compacted => &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("segment.ms", "300"),
            ("delete.retention.ms", "100"),
        ],
        _ => &[],
    };
    configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Repeats a command on any shard until it succeeds, or until the error `done` shows that an earlier attempt has.
pub(super) async fn change(clients: &Clients, nodes: &Processes, command: Command, done: ErrorCode) {
    loop {
        let proposed = nodes
            .shards()
            .get(clients.draw(2 * clients.node_count as u64) as usize)
            .map(|shard| shard.propose(command.clone()));
        if let Some(proposed) = proposed
            && let Ok(outcome) = proposed.await
        {
            let Some(error) = outcome.err().filter(|error| *error != done) else { return };
            assert!(error.is_retriable(), "{command:?} was refused with {error:?}");
            tracing::debug!(?command, ?error, "command refused");
        }
        clients.pause(20).await;
    }
}

/// Deletes about all acknowledged records.
pub(super) async fn delete_records(clients: &Clients, nodes: &Processes, ledger: &SharedLedger) {
    let Ledger { topic_id, partition, floor, log_start_max, .. } = *ledger.borrow();
    let to = floor.end.saturating_sub(clients.draw(3) * clients.draw(8));
    ledger.borrow_mut().log_start_max = log_start_max.max(to);
    let responses: Vec<_> =
        nodes.shards().iter().map(|shard| shard.delete_records(topic_id, partition, Offset(to))).collect();
    for response in responses {
        if let Ok(Some(log_start)) = response.await {
            assert!(log_start.0 >= to, "DeleteRecords up to {to} returned {log_start}");
            let floor = &mut ledger.borrow_mut().floor;
            floor.log_start = floor.log_start.max(log_start.0);
            events::count("records deleted", 1);
        }
    }
}
