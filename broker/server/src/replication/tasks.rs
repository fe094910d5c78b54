//! The four background tasks of a replica. They wait for space in the journal, for flushes, for the `Machine` and
//! for the open entry's timer. Each waits for only one of these, so that none of them can hold up another.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::replica::{Replica, ReplicaConfig, WriteMark};
use ouzel_protocol::peer::{RaftMessage, Write};
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{Shard, TaskHandle, timeout_at};
use ouzel_storage::{Ack, StorageError, Store};

use crate::replication::local::{CatchUpFailure, LocalReplica};
use crate::replication::machine::{ApplyError, Machine};
use crate::replication::pool::PoolShare;

/// Pause after an entry could not be applied because the disk is full, or a snapshot could not be restored.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Bytes of a backlog that we write before yielding. Yielding after each small entry would never let a busy shard catch
/// up.
const BACKLOG_SLICE_BYTES: usize = 1024 * 1024;

/// The journal writes whose flush the replica is waiting for, in order.
#[derive(Default)]
struct Flushes {
    queue: RefCell<VecDeque<(Ack, WriteMark)>>,
    /// Notified when a write is added to the queue.
    filled: Notify,
}

/// Creates a [`LocalReplica`] and spawns its four tasks. They run until they are cancelled, except that the two that
/// deal with the journal fail the replica and end at the first storage error.
pub(crate) fn start(
    shard: &Shard,
    store: &Store,
    config: ReplicaConfig,
    share: PoolShare,
    replica: Replica,
    machine: Rc<dyn Machine>,
) -> (Rc<LocalReplica>, [TaskHandle; 4]) {
    let local = Rc::new(LocalReplica::new(shard, store, config, share, replica, &machine));
    let flushes = Rc::default();
    let tasks = [
        shard.spawn(write(Rc::clone(&local), Rc::clone(&machine), Rc::clone(&flushes))),
        shard.spawn(await_flushes(Rc::clone(&local), flushes)),
        shard.spawn(apply(Rc::clone(&local), machine)),
        shard.spawn(close_entries(Rc::clone(&local))),
    ];
    (local, tasks)
}

/// Moves the replica's writes into the journal as space allows, and passes those whose flush matters to
/// [`await_flushes`] instead of waiting for them. Stamps each write of the Raft state with the machine's metadata
/// version. If reserving space returns an error, fails the replica and ends.
async fn write(local: Rc<LocalReplica>, machine: Rc<dyn Machine>, flushes: Rc<Flushes>) {
    let next_bytes = || local.state().next_write().map(Write::bytes_max);
    let mut slice_bytes = 0;
    loop {
        let Some(bytes) = next_bytes() else {
            local.has_writes.notified().await;
            continue;
        };
        if must_apply_first(&local, &*machine) {
            local.changed.notified().await;
            continue;
        }

        let reservation = match local.store.reserve_for_set(bytes).await {
            // A newer state may have replaced the write during the wait.
            Ok(_) if next_bytes() != Some(bytes) => continue,
            Ok(reservation) => reservation,
            Err(error) => return local.fail(&error),
        };
        let (mut write, mark) = local.event(Replica::take_write).expect("only this task takes writes");
        if let Write::State { state, .. } = &mut write {
            state.metadata_version = machine.metadata_version();
        }
        let ack = local.store.write_for_set(reservation, local.config.set, write, mark.is_some());
        if let Some(mark) = mark {
            flushes.queue.borrow_mut().push_back((ack, mark));
            flushes.filled.notify_all();
        }

        // Yield now and then during a backlog, so that the apply task can run and find out whether it has to wait for
        // the store.
        slice_bytes += bytes;
        if slice_bytes >= BACKLOG_SLICE_BYTES && has_backlog(&local.state()) {
            slice_bytes = 0;
            local.shard.yield_now().await;
        }
    }
}

/// Returns whether writing has to pause, because the replica has a backlog and the machine is waiting for the store.
/// Otherwise new entries would take all the space in a full journal, and every checkpoint would have to hold them (rule
/// G12). Always false while the disk is full.
fn must_apply_first(local: &LocalReplica, machine: &dyn Machine) -> bool {
    machine.waits_for_store() && has_backlog(&local.state()) && !local.store.refuses_appends()
}

/// Returns whether a replica's next write is an entry, although it has no [capacity](Replica::has_capacity) left.
fn has_backlog(replica: &Replica) -> bool {
    matches!(replica.next_write(), Some(Write::Entry { .. })) && !replica.has_capacity(0)
}

/// Tells the replica about each completed flush, in the order of the writes. If one fails, fails the replica and ends.
async fn await_flushes(local: Rc<LocalReplica>, flushes: Rc<Flushes>) {
    loop {
        let next = flushes.queue.borrow_mut().pop_front();
        let Some((ack, mark)) = next else {
            flushes.filled.notified().await;
            continue;
        };
        match ack.await {
            Ok(_) => local.event(|replica| replica.flushed(mark)),
            Err(error) => return local.fail(&error),
        }
    }
}

/// Applies committed entries to the machine. When none is left, it restores the snapshot that the leader has offered,
/// if there is one.
///
/// An entry is retried while the disk is full. If the machine turns out to be missing earlier entries, the replica
/// [starts over](Replica::start_over). Any other error from an entry fails the replica.
async fn apply(local: Rc<LocalReplica>, machine: Rc<dyn Machine>) {
    loop {
        let entry = local.state().next_committed();
        let offer = local.state().snapshot_offer().cloned();
        match (entry, offer) {
            (Some((index, body)), _) => match machine.apply(index, body.bytes()).await {
                Ok(()) => local.event(|replica| replica.note_applied(index)),
                Err(ApplyError::Storage(StorageError::DiskFull { .. })) => local.shard.sleep(RETRY_PAUSE).await,
                Err(error) if error.is_state_behind() => {
                    tracing::error!(
                        set = local.config.set.0, %error,
                        "a replica is missing applied entries; resyncing it"
                    );
                    local.event(Replica::start_over);
                }
                Err(error) => local.fail(&error),
            },
            (None, Some(offer)) => {
                let is_copied = restore_snapshot(&local, &*machine, offer).await;
                local.event(|replica| replica.end_snapshot_offer(is_copied));
            }
            (None, None) => local.has_committed.notified().await,
        }
    }
}

/// Copies the state that a snapshot stands for, and returns whether that succeeded. On failure, it records the error
/// for [`LocalReplica::catch_up_error`] and sleeps for [`RETRY_PAUSE`] before it returns, but does not retry, because
/// the leader will offer another snapshot. Success clears the recorded error.
async fn restore_snapshot(local: &LocalReplica, machine: &dyn Machine, offer: RaftMessage) -> bool {
    let set = offer.set.0;
    let leader = offer.from.node();
    let started = local.shard.now();
    let Some(snapshot) = offer.snapshot else { return false };

    // The leader says what to copy. The other replicas supply any records that it fails to deliver, for example
    // because its copy is damaged.
    let mut sources = vec![leader];
    sources.extend(local.links.borrow().keys().filter(|node| **node != leader));
    let restored = machine.restore(&sources, &snapshot).await;

    if let Err(error) = restored {
        local.catch_up_failure.replace(Some(CatchUpFailure { error: error.to_string(), at_ms: local.now_ms() }));
        if !local.store.refuses_appends() {
            tracing::warn!(set, %leader, %error, "a replica could not catch up; retrying");
        }
        local.shard.sleep(RETRY_PAUSE).await;
        return false;
    }

    local.catch_up_failure.replace(None);
    let ms = (local.shard.now() - started).as_millis();
    tracing::info!(set, %leader, index = snapshot.index, ms, "a replica finished copying its leader's state");
    true
}

/// Proposes the open entry to Raft whenever it is due, as decided by `Proposals::closes_at`.
async fn close_entries(local: Rc<LocalReplica>) {
    loop {
        let closes_at = local.proposals.borrow().closes_at();
        match closes_at {
            None => local.has_operations.notified().await,
            Some(at) if at <= local.shard.now() => local.close_entry(),
            Some(at) => drop(timeout_at(&local.shard, at, local.has_operations.notified()).await),
        }
    }
}
