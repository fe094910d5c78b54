//! A replica on this shard. Every event goes through [`LocalReplica::event`], which sends the resulting messages and
//! wakes up those tasks in `tasks.rs` that have work to do. An event never waits for a disk or a peer.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use ouzel_broker_core::replica::{ENTRY_BYTES_TARGET, EarlyAckLoss, Replica, ReplicaConfig, Role};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Message, Operation, Payload, RaftKind, RaftMessage, SetStatus, operations};
use ouzel_protocol::{Durability, ErrorCode, MetadataVersion, NodeId, ReplicaId, SetId};
use ouzel_runtime::Shard;
use ouzel_runtime::sync::Notify;
use ouzel_storage::Store;

use crate::peers::link::Link;
use crate::replication::early_acks::EarlyAcks;
use crate::replication::machine::Machine;
use crate::replication::pool::PoolShare;
use crate::replication::proposals::{ProposalOutcome, Proposals};
use crate::replication::readers::Readers;

/// How long after an announcement we keep reporting the same lag, so that the lag alone rarely causes a new one.
const LAG_ANNOUNCEMENT_MS: u64 = 1_000;
/// How long a failed attempt to catch up is reported. If no other failure follows, we assume that it is resolved.
const CATCH_UP_ERROR_MS: u64 = 5_000;

/// A [`Replica`] together with its links, its store, and the requests that are waiting for it.
pub(crate) struct LocalReplica {
    pub(super) config: ReplicaConfig,
    pub(super) shard: Shard,
    pub(super) store: Store,
    /// This replica's share of the shard's memory for entries.
    share: PoolShare,
    /// The Raft state, which does no I/O. Changes that can have consequences go through [`Self::event`].
    replica: RefCell<Replica>,
    /// The state that entries are applied to. The background tasks own it, so it is gone once they have ended. A strong
    /// reference would form a cycle, because the machine holds the shard's state, which holds this replica.
    machine: Weak<dyn Machine>,
    /// The link to the replica on each other node.
    pub(crate) links: RefCell<BTreeMap<NodeId, Rc<Link>>>,
    /// The open entry, and the entries that this replica has proposed as the leader but not applied yet.
    pub(super) proposals: RefCell<Proposals>,
    pub(super) readers: Readers,
    pub(super) early_acks: EarlyAcks,
    /// The role after the last event, which [`Self::event`] compares with the new one to detect a change.
    role: Cell<Role>,
    /// Set by [`Self::end`], so that the `Damaged` role of a retired set is not logged as a failure.
    is_set_retired: Cell<bool>,
    /// Whether producers were throttled at the last tick, so that we only log when it starts.
    is_throttling: Cell<bool>,
    /// Whether the replica was recovering at the last tick, so that we only log changes.
    was_recovering: Cell<bool>,
    /// Whether it had found a majority of the set recovering at the last tick.
    had_recovering_majority: Cell<bool>,
    /// Why the last attempt to restore a snapshot failed. Cleared when one succeeds.
    pub(super) catch_up_failure: RefCell<Option<CatchUpFailure>>,
    /// When the role last became `Leading`, in milliseconds since 1970, or 0 if it never has.
    leading_since_ms: Cell<i64>,
    /// The last term in which the role became `Leading`. Only used to log why the leadership ended.
    leading_term: Cell<u64>,
    /// The last status that this replica has announced, so that we only announce changes.
    announced: RefCell<Option<Announcement>>,
    /// The buffer for outgoing messages. It is empty between events, and only kept to reuse its allocation.
    outbox: Cell<Vec<RaftMessage>>,
    /// Wakes the task that writes to the journal.
    pub(super) has_writes: Notify,
    /// Wakes the task that applies entries and snapshots.
    pub(super) has_committed: Notify,
    /// Wakes the task that closes the open entry.
    pub(super) has_operations: Notify,
    /// Notified after every event, for anyone who is waiting for the replica's state to change.
    pub(crate) changed: Notify,
}

/// A failed attempt to copy a snapshot's content.
pub(super) struct CatchUpFailure {
    pub(super) error: String,
    /// When it failed, on the clock of [`LocalReplica::now_ms`].
    pub(super) at_ms: u64,
}

/// A status that this replica has published to the cluster.
struct Announcement {
    status: SetStatus,
    /// When it was published, on the clock of [`LocalReplica::now_ms`].
    at_ms: u64,
}

/// Operations that a leader has accepted, but that may not be committed yet.
pub(crate) struct PendingProposal {
    pub(super) replica: Rc<LocalReplica>,
    /// The outcome of the entry that holds the operations, or of the newest earlier entry if there were none.
    pub(super) outcome: Rc<ProposalOutcome>,
    /// How many replicas must have the operations on disk for [`Self::committed`]. Starts as 0, and has no effect
    /// unless it is more than a majority.
    pub(crate) min_insync_replicas: usize,
}

impl LocalReplica {
    pub(super) fn new(
        shard: &Shard,
        store: &Store,
        config: ReplicaConfig,
        share: PoolShare,
        replica: Replica,
        machine: &Rc<dyn Machine>,
    ) -> Self {
        Self {
            config,
            shard: shard.clone(),
            store: store.clone(),
            share,
            replica: RefCell::new(replica),
            machine: Rc::downgrade(machine),
            links: RefCell::default(),
            proposals: RefCell::default(),
            readers: Readers::default(),
            early_acks: EarlyAcks::default(),
            role: Cell::new(Role::Following),
            is_set_retired: Cell::new(false),
            is_throttling: Cell::new(false),
            was_recovering: Cell::new(false),
            had_recovering_majority: Cell::new(false),
            catch_up_failure: RefCell::default(),
            leading_since_ms: Cell::new(0),
            leading_term: Cell::new(0),
            announced: RefCell::default(),
            outbox: Cell::default(),
            has_writes: Notify::new(),
            has_committed: Notify::new(),
            has_operations: Notify::new(),
            changed: Notify::new(),
        }
    }

    /// Borrows the Raft state. Drop the borrow before the next [`Self::event`] or `.await`.
    pub(crate) fn state(&self) -> Ref<'_, Replica> {
        self.replica.borrow()
    }

    /// Returns the role after the last event.
    pub(crate) fn role(&self) -> Role {
        self.role.get()
    }

    /// Returns the error that is keeping this replica from catching up, if there was one recently.
    pub(crate) fn catch_up_error(&self) -> Option<String> {
        match &*self.catch_up_failure.borrow() {
            Some(failure) if self.now_ms() < failure.at_ms + CATCH_UP_ERROR_MS => Some(failure.error.clone()),
            _ => None,
        }
    }

    /// Returns the shard's monotonic time in milliseconds.
    pub(super) fn now_ms(&self) -> u64 {
        self.shard.now().as_nanos() / 1_000_000
    }

    /// Returns whether this replica is the serving leader, and a majority has heard from it so recently that it won't
    /// vote for anyone else yet. For proof that it still leads, use [`Self::is_confirmed`].
    pub(crate) fn has_lease(&self) -> bool {
        self.role() == Role::Leading && self.state().has_lease(self.now_ms())
    }

    /// Passes a message from a peer to the replica. Silently drops the whole message if the replica is damaged, or if
    /// there is no room for its records (see [`Self::accepts_while_full`]).
    pub(crate) fn step(&self, message: RaftMessage) {
        let is_full = self.store.refuses_appends() || !self.share.pools.lets_followers_append();
        if self.role() == Role::Damaged || (is_full && !self.accepts_while_full(&message)) {
            return;
        }

        // If entries are still queued for this follower, the heartbeat overtook them, and they must not count as lost.
        let is_waiting = message.kind == RaftKind::HeartbeatResponse && self.waiting_bytes(message.from.node()) > 0;
        self.event(|replica| {
            let now_ms = self.now_ms();
            if is_waiting {
                replica.note_waiting(now_ms, message.from);
            }
            replica.step(now_ms, message);
        });
    }

    /// Returns whether to handle a message although our disk or the shard's memory for entries is full.
    ///
    /// Messages of the metadata set and messages without records always pass. We only take records from a leader that
    /// has stopped accepting new ones and needs us to commit its backlog, and only if we can apply them, because they
    /// would otherwise pile up in our checkpoints.
    fn accepts_while_full(&self, message: &RaftMessage) -> bool {
        if message.set == SetId::METADATA {
            return true;
        }

        let with_records = message.entries.iter().filter(|entry| has_batch(entry));
        let bytes: usize = with_records.map(|entry| entry.body.bytes().len()).sum();
        let (pending_bytes, _) = self.state().memory_bytes();
        bytes == 0 || (message.is_full && self.store.can_drain(pending_bytes + bytes))
    }

    /// Does the periodic housekeeping, advances the timers of Raft and of the proposals, and announces any change in a
    /// leader's status. If the store is poisoned, it only fails the replica. A follower whose leader is
    /// [delayed](Self::is_leader_delayed) stops after the housekeeping.
    ///
    /// `has_metadata` says that the node is following a current metadata leader, without which it is unfit to lead
    /// partitions. `records_differ` says that one of this replica's partitions has other records than its peers.
    pub(crate) fn tick(&self, has_metadata: bool, records_differ: bool) {
        if let Some(error) = self.store.poisoned() {
            return self.fail(&error);
        }

        self.log_recovery_changes();
        self.log_early_ack_loss();
        self.forget_old_readers();
        self.early_acks.trim(self.state().applied());
        let busy_since_ms = self.store.disk_busy_since().map(|since| since.as_nanos() / 1_000_000);
        self.replica.borrow_mut().set_disk_busy_since(busy_since_ms);

        // On a follower whose link to the leader is congested, late heartbeats must not start an election.
        if self.is_leader_delayed() {
            return;
        }
        // On a leader, proposals must not time out while their entries are still crossing a slow link.
        if !self.state().waits_for_links() {
            self.proposals.borrow_mut().tick();
        }

        let is_full = self.store.refuses_appends();
        let is_fit = !is_full && (has_metadata || self.config.set == SetId::METADATA);
        self.event(|replica| {
            replica.set_disk_full(is_full);
            replica.set_records_differ(records_differ);
            replica.tick(self.now_ms(), is_fit);
        });

        if self.role() == Role::Leading {
            self.announce();
        }
        let is_throttling = self.state().is_throttling();
        let was_throttling = self.is_throttling.replace(is_throttling);
        if is_throttling && !was_throttling {
            tracing::info!(set = self.config.set.0, "throttling producers until a replica catches up");
        }
    }

    /// Logs when this replica starts or finishes recovering from lost writes, and when the other voters' responses show
    /// that a majority is recovering.
    fn log_recovery_changes(&self) {
        let set = self.config.set.0;
        let has_recovering_majority = self.state().has_found_recovering_majority();
        let had_recovering_majority = self.had_recovering_majority.replace(has_recovering_majority);
        if has_recovering_majority && !had_recovering_majority {
            tracing::error!(
                set,
                "a majority of the replica set may have lost writes: any records that only those replicas had are lost"
            );
        }

        let is_recovering = self.state().is_recovering();
        let was_recovering = self.was_recovering.replace(is_recovering);
        match (was_recovering, is_recovering) {
            (false, true) => {
                tracing::warn!(
                    set,
                    "a replica may have lost writes: it will catch up once it has a leader or all other replicas \
                     respond"
                );
            }
            (true, false) => tracing::info!(set, "a replica caught up after losing writes"),
            _ => {}
        }
    }

    /// Logs a warning if the replica has found since the last call that records which were acknowledged early may be
    /// lost.
    fn log_early_ack_loss(&self) {
        let set = self.config.set.0;
        let loss = self.replica.borrow_mut().take_early_ack_loss();
        match loss {
            Some(EarlyAckLoss::ElectedAfterTimeout) => tracing::warn!(
                set,
                "a crashed replica became the leader after it gave up waiting for the other replicas: records that \
                 were acknowledged early (ouzel.durability=replicated) may be lost"
            ),
            Some(EarlyAckLoss::Discarded(entries)) => tracing::warn!(
                set,
                entries,
                "a replica discarded entries that the new leader does not have: records that were acknowledged early \
                 (ouzel.durability=replicated) may be lost"
            ),
            None => {}
        }
    }

    /// Logs `error` and takes this replica out of its set until the next start, which fails its pending proposals. Does
    /// nothing if it is already damaged.
    pub(crate) fn fail(&self, error: &dyn std::fmt::Display) {
        if self.role() != Role::Damaged {
            tracing::error!(set = self.config.set.0, %error, "a replica failed");
            self.event(Replica::damage);
        }
    }

    /// Shuts down the replica of a retired set by marking it as damaged, which fails its pending proposals, and then
    /// removes the set from the store. Its tasks must have ended.
    pub(crate) async fn end(&self) {
        self.is_set_retired.set(true);
        self.event(Replica::damage);
        // This only fails if the log is poisoned or closed, and the next start will know that the set is retired.
        let _ = self.store.remove_set(self.config.set).await;
    }

    /// Runs `change` on the [`Replica`], returns its result, and acts on the consequences: updates the memory
    /// accounting, sends messages, completes or fails the closed entries that are now decided, [handles a new
    /// role](Self::change_role), and wakes the background tasks that have work and everyone who waits on `changed`.
    ///
    /// The replica is mutably borrowed throughout `change`, which therefore must not call [`Self::state`] or `event`.
    pub(crate) fn event<T>(&self, change: impl FnOnce(&mut Replica) -> T) -> T {
        let mut replica = self.replica.borrow_mut();
        let mut outbox = self.outbox.take();
        self.share.apply_limits(&mut replica);
        let result = change(&mut replica);
        replica.advance(&mut outbox);
        let (pending_bytes, window_bytes) = replica.memory_bytes();
        self.share.note_usage(pending_bytes, window_bytes);

        for message in outbox.drain(..) {
            self.send(&mut replica, message);
        }
        self.outbox.set(outbox);

        if replica.next_write().is_some() {
            self.has_writes.notify_all();
        }
        if replica.applied() < replica.committed() || replica.snapshot_offer().is_some() {
            self.has_committed.notify_all();
        }

        // The remaining steps borrow the replica again.
        let role = replica.role();
        let term = replica.term();
        let applied = replica.applied();
        let received = replica.received();
        drop(replica);

        let leader_term = if matches!(role, Role::Leading | Role::Elected) { Some(term) } else { None };
        self.proposals.borrow_mut().decide(leader_term, applied);
        if received > applied {
            self.proposals.borrow().note_received(received, || self.shard.now());
        }
        if role != self.role() {
            self.change_role(role, term);
        }
        self.proposals.borrow().assert_invariants(&self.state());

        if self.proposals.borrow().open_bytes() > 0 {
            self.has_operations.notify_all();
        }
        self.changed.notify_all();
        result
    }

    /// Sends a message, filling in a snapshot's content on the way. Drops the message and tells Raft so if there is no
    /// usable link, or if it carries entries and too many bytes are already queued on the link. A snapshot is silently
    /// dropped if the machine is gone.
    fn send(&self, replica: &mut Replica, mut message: RaftMessage) {
        let node = message.to.node();
        let links = self.links.borrow();
        let link = match links.get(&node) {
            Some(link) if link.carries(message.set) => link,
            _ => return replica.unreachable(node),
        };
        if !message.entries.is_empty() && link.waiting_bytes(message.set) > 2 * self.config.window_bytes_max {
            return replica.unreachable(node);
        }

        if let Some(snapshot) = &mut message.snapshot {
            let Some(machine) = self.machine.upgrade() else { return };
            snapshot.content = Payload::new(machine.snapshot());
        }
        link.send(Message::Raft(message));
    }

    /// Stores a role that differs from the previous one, and acts on the transition:
    ///
    /// - Leaving `Leading` logs why, fails the open entry, unstages the batches that are not applied
    ///   because they may never be committed (rule G5), and announces that the set has no leader.
    /// - Becoming `Leading` records the time and the term, and logs and announces the leadership.
    /// - Becoming `Damaged` logs an error, unless the set was retired.
    ///
    /// Other transitions are neither logged nor announced. Closed entries are not touched here: [`Self::event`] has
    /// already decided them, except in a leadership transfer (`Leading` to `Elected`), where they stay pending because
    /// the term goes on.
    fn change_role(&self, role: Role, term: u64) {
        let set = self.config.set.0;
        let was_leading = self.role.replace(role) == Role::Leading;
        if was_leading {
            let reason = match role {
                Role::Damaged if self.is_set_retired.get() => "the replica set was retired",
                Role::Damaged => "the replica failed",
                Role::Following if term > self.leading_term.get() => "another replica started an election",
                Role::Following => "lost contact with the majority",
                Role::Elected | Role::Leading => "a leadership transfer started",
            };
            tracing::info!(set, term, reason, "no longer the leader of a replica set");
            self.proposals.borrow_mut().abandon_open_entry();
            if !Mutation::StagedBatchesKept.is_active() {
                self.store.unstage(self.config.set);
            }
            self.announce();
        }

        match role {
            Role::Leading => {
                self.leading_since_ms.set(self.shard.wall_ms());
                self.leading_term.set(term);
                tracing::info!(set, term, "leading a replica set");
                self.announce();
            }
            Role::Damaged if self.is_set_retired.get() => {}
            Role::Damaged if self.state().has_diverged() => tracing::error!(
                set,
                "a replica is out of service: it has committed records that the other nodes have lost; save this data \
                 directory if you need them, and start the node with an empty one"
            ),
            Role::Damaged => tracing::error!(set, "a replica is out of service: check the disk, and restart the node"),
            Role::Following | Role::Elected => {}
        }
    }

    /// Publishes the set's [status](Self::current_status) to the cluster with the next sequence number. Does nothing if
    /// it is the same as last time, or if the machine is gone.
    fn announce(&self) {
        let now_ms = self.now_ms();
        let mut announced = self.announced.borrow_mut();
        let mut status = self.current_status(announced.as_ref(), now_ms);
        if announced.as_ref().is_some_and(|last| last.status == status) {
            return;
        }

        let Some(machine) = self.machine.upgrade() else { return };
        status.sequence += 1;
        *announced = Some(Announcement { status: status.clone(), at_ms: now_ms });
        machine.announce(status);
    }

    /// Returns the status to announce: the leader, its term, the in-sync replicas and the lag. A replica that has
    /// stopped leading repeats `last` without a leader. The sequence number is that of `last`, so that the two can be
    /// compared.
    fn current_status(&self, last: Option<&Announcement>, now_ms: u64) -> SetStatus {
        if let Some(last) = last
            && self.role() != Role::Leading
        {
            return SetStatus { leader: None, ..last.status.clone() };
        }

        // The lag changes all the time, so we only refresh it now and then.
        let lag_entries = match last {
            Some(last) if now_ms < last.at_ms + LAG_ANNOUNCEMENT_MS => last.status.lag_entries,
            _ => self.state().lag_entries(),
        };
        SetStatus {
            set: self.config.set,
            term: self.state().term(),
            sequence: last.map_or(0, |last| last.status.sequence),
            leader: Some(self.config.id.node()),
            in_sync: self.state().in_sync().map(ReplicaId::node).collect(),
            lag_entries,
            changed: MetadataVersion(0),
        }
    }

    /// Returns when this replica last became the serving leader, in milliseconds since 1970, or 0 if it never has.
    pub(crate) fn leading_since_ms(&self) -> i64 {
        self.leading_since_ms.get()
    }

    /// Fails with `DiskFull` if our own disk is full, or if this is a leader that has no majority with free space.
    pub(crate) fn check_space(&self) -> Result<(), ErrorCode> {
        if self.state().is_full() { Err(ErrorCode::DiskFull) } else { Ok(()) }
    }

    /// Returns whether the leader can accept more operations now, as far as its own backlog (rule G12), throttling for
    /// a follower that is catching up, the shard's memory and the links are concerned. Checks neither the role nor the
    /// disk space.
    pub(crate) fn has_capacity(&self) -> bool {
        self.state().has_capacity(self.proposals.borrow().open_bytes())
            && self.share.pools.lets_leaders_append()
            && !self.is_link_full()
    }

    /// Waits until there is capacity or the role is not `Leading`, and returns `Ok` in both cases. Reserves nothing.
    /// Cancel-safe.
    ///
    /// Batches for other sets are queued behind the caller, so instead of a long wait this fails: with `DiskFull` as
    /// [`Self::check_space`] does, or with `NotEnoughReplicas` if no majority is keeping up or the oldest entry is
    /// overdue.
    pub(crate) async fn wait_for_capacity(&self) -> Result<(), ErrorCode> {
        while self.role() == Role::Leading && !self.has_capacity() {
            self.check_space()?;
            if self.state().keeping_up_count() <= self.state().members().voters.len() / 2
                || self.proposals.borrow().is_stuck()
            {
                return Err(ErrorCode::NotEnoughReplicas);
            }
            self.changed.notified().await;
        }
        Ok(())
    }

    /// Closes the open entry, and waits until all operations so far are applied, or their leadership has ended. Has no
    /// deadline. Cancel-safe.
    pub(crate) async fn drained(&self) {
        self.close_entry();
        let last = self.state().last();
        while self.proposals.borrow().is_pending(last) {
            self.changed.notified().await;
        }
    }

    /// Calls `write` to append operations of about `bytes` bytes to the open entry, and returns its result together
    /// with a proposal to wait on. If it adds nothing, as for a duplicate batch, the proposal waits for all earlier
    /// operations instead. The open entry is closed first if the operations would make it too big, and a large batch
    /// gets an entry of its own.
    ///
    /// Fails with `NotLeader`, without calling `write`, unless the role is `Leading`. If `write` fails, it must leave
    /// the buffer unchanged, because nothing is rolled back. The caller checks [`Self::has_capacity`].
    pub(crate) fn propose<T>(
        self: &Rc<Self>,
        bytes: usize,
        write: impl FnOnce(&mut Vec<u8>) -> Result<T, ErrorCode>,
    ) -> Result<(T, PendingProposal), ErrorCode> {
        self.propose_at(Durability::Disk, bytes, write)
    }

    /// Does the same as [`Self::propose`]. At the level `replicated`, also asks the followers to confirm the operations
    /// as soon as they have them in memory.
    pub(crate) fn propose_at<T>(
        self: &Rc<Self>,
        durability: Durability,
        bytes: usize,
        write: impl FnOnce(&mut Vec<u8>) -> Result<T, ErrorCode>,
    ) -> Result<(T, PendingProposal), ErrorCode> {
        // A large batch gets an entry of its own, so that it can be written directly to its segment.
        let is_large = self.store.may_write_directly(bytes);
        if is_large || self.proposals.borrow().open_bytes() + bytes > ENTRY_BYTES_TARGET {
            self.close_entry();
        }
        if self.role() != Role::Leading {
            return Err(ErrorCode::NotLeader);
        }

        let written = write(self.proposals.borrow_mut().open_body())?;
        if durability == Durability::Replicated {
            self.proposals.borrow_mut().request_receipts();
        }
        let outcome = self.proposals.borrow().newest_outcome(self.state().applied());

        if is_large {
            self.close_entry();
        }
        self.has_operations.notify_all();
        Ok((written, PendingProposal { replica: Rc::clone(self), outcome, min_insync_replicas: 0 }))
    }

    /// Proposes the open entry to Raft immediately, as an [event](Self::event). Does nothing if it is empty.
    pub(super) fn close_entry(&self) {
        if self.proposals.borrow().open_bytes() == 0 {
            return;
        }
        self.event(|replica| self.proposals.borrow_mut().close(self.shard.now(), replica));
    }
}

/// Returns whether an entry contains records, as opposed to only deletions, barriers or a membership change.
fn has_batch(entry: &LogEntry) -> bool {
    let mut parsed = operations(entry.body.bytes()).map_while(Result::ok);
    !entry.is_membership && parsed.any(|(_, operation)| matches!(operation, Operation::Batch { .. }))
}

impl PendingProposal {
    /// Waits until the operations are on the disks of a majority, or of `min_insync_replicas` if that is more, and are
    /// applied here. Cancel-safe.
    ///
    /// Fails with `NotLeader` if the leadership ends first, or with `RequestTimedOut` at the entry's deadline. The
    /// operations may then still be committed, either by the next leader or, after a timeout, by this one. Fails with
    /// `NotEnoughReplicasAfterAppend` if they are committed, but too few replicas keep up for `min_insync_replicas`.
    pub(crate) async fn committed(self) -> Result<(), ErrorCode> {
        self.outcome.decided.wait().await;
        let replica = self.replica;
        let index = replica.proposals.borrow().result_of(&self.outcome)?;

        let majority = replica.state().members().voters.len() / 2 + 1;
        while self.min_insync_replicas > majority && replica.state().copies(index) < self.min_insync_replicas {
            if replica.state().keeping_up_count() < self.min_insync_replicas {
                return Err(ErrorCode::NotEnoughReplicasAfterAppend);
            }
            // A leader counts as in sync even if its own disk hangs, so the check above may never end this wait.
            if replica.proposals.borrow().is_overdue(&self.outcome) {
                return Err(ErrorCode::RequestTimedOut);
            }
            replica.changed.notified().await;
        }
        Ok(())
    }
}

impl std::fmt::Debug for PendingProposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingProposal").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}
