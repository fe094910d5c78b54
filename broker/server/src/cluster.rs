//! The part of a shard that only exists in a cluster. It starts the replicas and links that the metadata calls for,
//! drives the replicas' clocks, and transfers their leadership to other nodes when the broker stops.

mod batch_limits;
pub(crate) mod bootstrap;
pub(crate) mod connect;
pub(crate) mod copy;
mod gossip;
pub(crate) mod history;
pub(crate) mod join;
mod log_starts;
pub(crate) mod member;
pub(crate) mod metadata_copy;
pub(crate) mod metadata_set;
mod plain_links;
mod proposing;
mod records;
mod relay;
pub(crate) mod startup_check;
mod strangers;
pub(crate) mod tombstones;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::replica::{CRASH_WAIT_MS, Replica, ReplicaConfig, Role, TICK_MS, first_state};
use ouzel_broker_core::{MetadataImage, ReplicaSet};
use ouzel_protocol::peer::{Caller, Message};
use ouzel_protocol::{Durability, ErrorCode, SetId};
use ouzel_runtime::{Inbox, Listener, TaskHandle, timeout_at};
use ouzel_storage::{HistoryFile, StoredSet};

use crate::peers::call::{CallError, CallResult, Raw};
use crate::peers::calls::JoinCluster;
use crate::peers::links::Peer;
use crate::replication::local::LocalReplica;
use crate::replication::machine::Machine;
use crate::replication::tasks;
use crate::shard::controller::Controller;
use crate::shard::controller_messages::ControllerMessage;

use copy::pull::Puller;
use member::ShardPeers;

/// Longest wait for successors at a stop.
const LEADERSHIP_TRANSFER_WAIT: Duration = Duration::from_secs(1);
/// Sets of a shard whose uncommitted entries the reserve for the full disk covers.
const DRAINING_SETS: u64 = 3;

/// Starts the tasks of a shard. Only shard 0 has the controller and the file of the history.
pub(crate) fn start(
    member: &Rc<ShardPeers>,
    listener: Listener,
    controller: Option<(Controller, Inbox<ControllerMessage>)>,
    history_file: Option<HistoryFile>,
) {
    add_routes(member);
    member.state.store.reserve_for_drains(member.state.memory.replica_pools.pending_bytes_max() as u64 * DRAINING_SETS);
    let metadata = controller.map(|(controller, inbox)| {
        member.spawn(proposing::serve(Rc::clone(member), inbox));
        member.spawn(bootstrap::offer_settings(Rc::clone(member)));
        member.spawn(join::announce_start(Rc::clone(member)));
        member.spawn(startup_check::search(Rc::clone(member)));
        member.spawn(gossip::watch_metadata(Rc::clone(member)));
        member.spawn(batch_limits::report(Rc::clone(member)));
        member.spawn_in_background(plain_links::close(Rc::clone(member)));
        member
            .spawn(relay::keep_relay_routes(Rc::clone(member), |member| Message::Gossip(gossip::news(&member.state))));
        metadata_set::machine(&member.state, controller)
    });
    if let Some(file) = history_file {
        member.spawn(history::keep(Rc::clone(member), file));
    }
    member.spawn(follow_metadata(Rc::clone(member), metadata));
    member.spawn(connect::accept(Rc::clone(member), listener));
    member.spawn(gossip::spread(Rc::clone(member)));
    member.spawn(log_starts::follow(Rc::clone(member)));
    member.spawn(tick(Rc::clone(member)));
}

fn add_routes(member: &Rc<ShardPeers>) {
    let state = &member.state;
    let routes = &state.routes;
    routes.add(member, proposing::decide_commands);
    routes.add(member, reject_join);
    routes.add(state, metadata_copy::handle);
    routes.add(member, records::manifest);
    routes.add(member, copy::source::handle);
    routes.add(state, copy::producers::handle);
    routes.add(state, log_starts::handle);
    routes.add(state, tombstones::handle);
}

/// Rejects a request to join that arrives on a link. Only members have links.
async fn reject_join(_: Rc<ShardPeers>, _: JoinCluster, _: Caller) -> CallResult<Raw> {
    Err(CallError::new(ErrorCode::InvalidRequest, "the node is already a member"))
}

/// Gives the replicas their ticks. Stops the node if it gets no more metadata: it would lead topics that it never sees.
async fn tick(member: Rc<ShardPeers>) {
    /// Time between two ticks that is logged. Followers campaign after 11 ticks without a heartbeat.
    const LATE_TICK_MS: u64 = 8 * TICK_MS;

    let state = &member.state;
    let mut counted_bytes = 0;
    while state.replica(SetId::METADATA).is_none_or(|metadata| metadata.role() != Role::Damaged) {
        let begun = state.shard.now();
        state.shard.sleep(Duration::from_millis(TICK_MS)).await;
        let ms = (state.shard.now() - begun).as_millis();
        if ms >= u128::from(LATE_TICK_MS) {
            tracing::info!(
                shard = state.index.0,
                ms,
                "heartbeats are late: the shard stalled or is not getting enough CPU time"
            );
        }

        let is_informed = state.topics.leaders().is_informed;
        let differing = state.partitions.differing.sets(&state.store, &state.topics.image());
        state.replicas.borrow().iter().for_each(|(set, replica)| replica.tick(is_informed, differing.contains(set)));
        let used_bytes = state.memory.replica_pools.used_bytes();
        if std::mem::replace(&mut counted_bytes, used_bytes) != used_bytes {
            state.memory_changed();
        }
    }
    member.leave("its metadata replica failed; fix the error logged above and start the node again");
}

/// Hands all leaderships of this shard over, as far as there are successors.
pub(crate) async fn hand_over(member: &ShardPeers) {
    let state = &member.state;
    let replicas: Vec<_> = state.replicas.borrow().values().cloned().collect();
    replicas.iter().for_each(|replica| replica.event(Replica::retire));
    let deadline = state.shard.now() + LEADERSHIP_TRANSFER_WAIT;
    let leads = |replica: &&Rc<LocalReplica>| matches!(replica.role(), Role::Elected | Role::Leading);
    while let Some(replica) = replicas.iter().find(|replica| replica.role() == Role::Elected)
        && timeout_at(&state.shard, deadline, replica.changed.notified()).await.is_ok()
    {
        // A leader that was elected a moment ago knows its successors only now.
        replicas.iter().filter(leads).for_each(|replica| replica.event(Replica::retire));
    }
    let kept = replicas.iter().filter(leads).count();
    tracing::info!(still_leading = kept, shard = state.index.0, "leadership transfer finished");
}

/// Waits until this shard's replicas have synced every entry that may have been acknowledged early. Otherwise, stopping
/// all nodes under load could lose records without any crash (rule G34). Call it after [`hand_over`].
///
/// The wait has no deadline of its own, because a stop that succeeds has to mean that these entries are on disk. If the
/// disk does not recover, the time limit of the whole stop ends the process with a failure.
pub(crate) async fn sync_received(member: &ShardPeers) {
    let replicas: Vec<_> = member.state.replicas.borrow().values().cloned().collect();
    // A replica may have started since the handover.
    replicas.iter().for_each(|replica| replica.event(Replica::retire));

    for replica in replicas {
        replica.until_synced().await;
    }
}

async fn follow_metadata(member: Rc<ShardPeers>, mut metadata: Option<Rc<dyn Machine>>) {
    let state = &member.state;
    let mut stored = state.store.stored_sets();
    let puller = Puller::new(state, &member.throttled_until_ns);
    state.partitions.differing.load(&state.shard.fs(), &state.store, &state.topics, state.node).await;
    loop {
        let image = state.topics.image();
        if let Some(reason) = member.displaced_by(&image) {
            return member.leave(reason);
        }
        // A peer that keeps no history, or has missed the later start, has let this node in.
        if image.node(state.node).is_some_and(|known| known.incarnation > state.topics.incarnation) {
            return history::withdraw(&member, false);
        }
        let retired: Vec<_> = member.replica_tasks.borrow_mut().extract_if(.., |id, _| image.is_retired(*id)).collect();
        for (id, tasks) in retired {
            tasks.iter().for_each(TaskHandle::cancel);
            let replica = state.replicas.borrow_mut().remove(&id).expect("it was started");
            member.changes.forget(id);
            state.shard.spawn(async move { replica.end().await });
        }
        connect::forget_removed(&member, &image);
        let early_sets = sets_that_acknowledge_early(&image);
        let is_here =
            |set: &ReplicaSet| set.nodes.contains(&state.node) && set.shard(state.links.len() as u16) == state.index;
        for (id, set) in image.sets().filter(|(_, set)| is_here(set)) {
            if state.replica(id).is_none() {
                let machine = metadata
                    .take_if(|_| id == SetId::METADATA)
                    .unwrap_or_else(|| records::machine(&member, id, &puller));
                start_replica(&member, &image, (id, set), stored.remove(&id), machine);
            }
            let replica = state.replica(id).expect("it was started");
            replica.event(|replica| {
                replica.set_plan(image.plan(id), |node| image.is_in_maintenance(node));
                replica.set_acknowledges_early(early_sets.contains(&id));
            });
            for node in set.nodes.iter().copied().filter(|node| *node != state.node) {
                let peer = Peer { node, shard: set.shard(image.members()[&node].registration.shards()) };
                connect::keep_connected(&member, peer);
                replica.links.borrow_mut().insert(node, state.peer_links.link(peer));
            }
        }
        state.topics.until(|| state.topics.version() > image.version()).await;
    }
}

/// Returns the sets that have a partition at the durability level `replicated`.
fn sets_that_acknowledge_early(image: &MetadataImage) -> BTreeSet<SetId> {
    let topics = image.topics().filter(|topic| topic.config.rules().durability == Durability::Replicated);
    topics.flat_map(|topic| topic.partitions.iter().filter_map(|partition| partition.set)).collect()
}

fn start_replica(
    member: &ShardPeers,
    image: &MetadataImage,
    (id, set): (SetId, &ReplicaSet),
    stored: Option<StoredSet>,
    machine: Rc<dyn Machine>,
) {
    let state = &member.state;
    let pools = &state.memory.replica_pools;
    let pending_bytes_max = pools.pending_bytes_max();
    let config =
        ReplicaConfig { set: id, id: member.id, pending_bytes_max, window_bytes_max: pools.window_bytes_max() };
    let log =
        stored.map_or_else(|| Some((first_state(member.id, &set.bootstrap_nodes), Vec::new())), StoredSet::into_log);
    let replica = log.and_then(|(stored, entries)| Replica::new(config, stored, entries, image.plan(id)));
    let replica = replica.expect("recovery leaves only sound logs");
    if replica.is_waiting_after_crash() {
        tracing::info!(
            set = id.0,
            wait_ms = CRASH_WAIT_MS,
            "a replica is checking with the others for records that were acknowledged early before the crash"
        );
    }
    let (local, tasks) = tasks::start(&state.shard, &state.store, config, pools.share(), replica, machine);
    state.replicas.borrow_mut().insert(id, local);
    member.replica_tasks.borrow_mut().insert(id, tasks);
}
