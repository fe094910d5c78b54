//! The calls that the admin thread can send to one shard.
//!
//! Sending never blocks: a call either goes into the shard's admin queue immediately or is refused. The caller applies
//! its own time limit, and gives up by dropping the receiver.
//!
//! The shard handles its queue one call at a time. A call that has to wait, for the disk or for other shards, gets its
//! own task so that the queue cannot block or deadlock. The admin server's limit on concurrent requests bounds the
//! number of these tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join;
use ouzel_broker_core::Command;
use ouzel_broker_core::estimate::CopyProgress;
use ouzel_broker_core::planner::Usage;
use ouzel_broker_core::unclean_election::{ElectionScope, UncleanElection};
use ouzel_protocol::peer::{MoveEstimate, SchemaLogPart, SchemaLogPosition};
use ouzel_protocol::{ErrorCode, IsolationLevel, NodeId};
use ouzel_remote::DescribedBackup;
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_runtime::{Mailbox, SendError};

use crate::api::admin::parts::ShardParts;
use crate::api::admin::reading::{self, ReadPart, ReadStart};
use crate::api::admin::view::View;
use crate::limits;
use crate::peers::call::{PeerCall, ShardCall};
use crate::peers::calls::{
    GetClientsReport, GetGroupsReport, GetLocksReport, GetQueuesReport, GetRequestsReport, GetTopicsReport, MadeBackup,
};
use crate::peers::encoded::Encoded;
use crate::peers::reports::{
    ClientsReport, GroupsReport, LocksReport, LogQuery, PartitionLog, QueuesReport, RequestsReport, TopicsReport,
};
use crate::requests::change_log::Requester;
use crate::requests::partition_requests::PartitionRef;
use crate::services::backups;
use crate::services::comparisons::{VerificationOptions, VerificationReport};
use crate::services::coordinators::CoordinatorError;
use crate::services::groups::Groups;
use crate::services::moves;
use crate::services::reports::connections::{ConnectionsSnapshot, GetConnectionsSnapshot};
use crate::services::reports::counters::{GetShardSnapshot, ShardSnapshot};
use crate::services::reports::groups::{GetGroupDetail, GetGroupsSnapshot, GroupDetail, GroupsSnapshot};
use crate::services::reports::logs::{self, LogSource};
use crate::services::reports::scope::{Responses, Scope, gather};
use crate::services::reports::security;
use crate::services::reports::shard::backlog;
use crate::services::reports::survey::{Reports, estimate, survey};
use crate::services::reports::topics::{GetTopicsSnapshot, KeptTopics, TopicsSnapshot};
use crate::services::schema_log;
use crate::services::tiers::switch_off;
use crate::services::transactions::Transactions;
use crate::shard::calls::{Call, PreparedCall};
use crate::shard::metadata_changes;
use crate::shard::queues::ShardAddress;
use crate::shard::status::ShardStatus;

/// The senders into one shard.
#[derive(Clone, Debug)]
pub struct ShardHandle {
    pub(crate) queues: ShardAddress,
    pub(crate) groups: Mailbox<Call<Groups>>,
    pub(crate) transactions: Mailbox<Call<Transactions>>,
    pub(crate) admin: Mailbox<Call<ShardParts>>,
}

/// The receiver of a call's result, or the reason why the shard did not take the call.
pub type PendingResponse<R> = Result<Receiver<R>, NoResponse>;

/// The reason why a shard did not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum NoResponse {
    #[error("the shard is not running")]
    Gone,
    #[error("the shard already has {} admin requests queued", limits::ADMIN_QUEUE_COUNT_MAX)]
    Busy,
    #[error("the shard did not respond in time")]
    Late,
}

impl ShardHandle {
    /// Returns whether the shard is still running.
    pub fn is_running(&self) -> bool {
        !self.admin.is_closed()
    }

    /// Returns the name of each queue into the shard, and the number of messages that wait in it.
    pub fn queue_lengths(&self) -> [(&'static str, usize); 8] {
        let ShardAddress { produce, requests, parked, markers, coordinators, publish, controller } = &self.queues;
        [
            ("produce", produce.queued()),
            ("requests", requests.queued()),
            ("parked", parked.queued()),
            ("groups", self.groups.queued()),
            ("transactions", self.transactions.queued() + markers.queued() + coordinators.queued()),
            ("admin", self.admin.queued()),
            ("publish", publish.queued()),
            ("plane", controller.queued()),
        ]
    }

    /// Requests the shard's state, after waiting for everything that a small client request would. The result is `None`
    /// if that takes too long.
    pub fn probe(&self) -> PendingResponse<Option<ShardStatus>> {
        self.send(Call::<ShardParts>::in_task(async |here| here.services.reporter.probe().await))
    }

    /// Requests the metadata, with the leaders and running nodes that the shard has heard of.
    pub fn view(&self) -> PendingResponse<View> {
        self.send(Call::<ShardParts>::in_turn(async |here| View::new(&here.state)))
    }

    /// Requests the reports of all nodes. Takes up to two seconds. If `is_thorough`, every node probes its disk and the
    /// ports of its peers now.
    pub fn survey(&self, is_thorough: bool) -> PendingResponse<Reports> {
        self.send(Call::<ShardParts>::in_task(async move |here| survey(&here.state, is_thorough).await))
    }

    /// Requests the reason why the shard has not caught up with its cluster. The result is `None` if it has.
    pub fn backlog(&self) -> PendingResponse<Option<String>> {
        self.send(Call::<ShardParts>::in_turn(async |here| backlog(&here.state)))
    }

    /// Requests all counters of the shard, except those by topic.
    pub fn snapshot(&self) -> PendingResponse<Box<ShardSnapshot>> {
        self.call_in_turn(GetShardSnapshot)
    }

    /// Requests the request counters from each shard in a scope. Takes up to two seconds.
    pub fn requests_reports(&self, scope: Scope) -> PendingResponse<Responses<RequestsReport>> {
        self.gather(scope, GetRequestsReport {})
    }

    /// Requests the busiest clients from each shard in a scope. Takes up to two seconds.
    pub fn clients_reports(&self, scope: Scope) -> PendingResponse<Responses<ClientsReport>> {
        self.gather(scope, GetClientsReport {})
    }

    /// Requests the size and traffic of topics from each shard in a scope. Takes up to two seconds.
    pub fn topics_reports(&self, scope: Scope) -> PendingResponse<Responses<TopicsReport>> {
        self.gather(scope, GetTopicsReport {})
    }

    /// Requests the groups and their lag from each shard in a scope. Takes up to two seconds.
    pub fn groups_reports(&self, scope: Scope) -> PendingResponse<Responses<GroupsReport>> {
        self.gather(scope, GetGroupsReport {})
    }

    /// Requests the jobs of share groups from each shard in a scope. Takes up to two seconds.
    pub fn queues_reports(&self, scope: Scope) -> PendingResponse<Responses<QueuesReport>> {
        self.gather(scope, GetQueuesReport {})
    }

    /// Requests the locked jobs of share groups from each shard in a scope. Takes up to two seconds.
    pub fn locks_reports(&self, scope: Scope) -> PendingResponse<Responses<LocksReport>> {
        self.gather(scope, GetLocksReport {})
    }

    /// Requests traffic and size for each topic of `kept`, and one sum for all other topics.
    pub fn topics(&self, kept: Arc<KeptTopics>) -> PendingResponse<TopicsSnapshot> {
        self.call_in_turn(GetTopicsSnapshot { kept })
    }

    /// Requests the log of each partition, in the same order. Waits up to a second for other shards and nodes.
    pub fn logs(&self, source: LogSource, queries: Vec<LogQuery>) -> PendingResponse<Vec<Option<PartitionLog>>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            logs::gather(&here.state, source, &queries, &mut BTreeSet::new()).await
        }))
    }

    /// Requests the shard's groups and their committed offsets, up to these numbers.
    pub fn groups(&self, count_max: usize, offset_count_max: usize) -> PendingResponse<GroupsSnapshot> {
        self.call_in_turn(GetGroupsSnapshot { count_max, offset_count_max })
    }

    /// Requests one group from the shard that coordinates it. The result is `None` if no group has this name.
    pub fn group(&self, group_id: String) -> PendingResponse<Result<Option<Box<GroupDetail>>, CoordinatorError>> {
        self.send(Call::<ShardParts>::in_task(|here| here.call(GetGroupDetail { group_id })))
    }

    /// Requests up to `count_max` connections of the shard.
    pub fn connections(&self, count_max: usize) -> PendingResponse<ConnectionsSnapshot> {
        self.call_in_turn(GetConnectionsSnapshot { count_max })
    }

    /// Requests whole batches of a partition that the shard stores. May wait for the disk. The shard counts the memory
    /// of the batches until the sender of `released` is dropped.
    pub fn read(
        &self,
        at: PartitionRef,
        from: ReadStart,
        isolation: IsolationLevel,
        released: Receiver<()>,
    ) -> PendingResponse<Result<ReadPart, ErrorCode>> {
        self.send(Call::in_task(move |here| reading::read(here, at, from, isolation, released)))
    }

    /// Proposes a change of the metadata. The result names the part of the change that failed after the commit, and is
    /// usually empty. A change that the caller gives up may still be made.
    pub fn propose(
        &self,
        requester: Requester,
        command: Command,
    ) -> PendingResponse<Result<String, (ErrorCode, String)>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            switch_off::check(&here.state, &command, here.state.shard.now() + switch_off::WAIT_MAX).await?;
            metadata_changes::change(&here.state, &requester, command).await
        }))
    }

    /// Waits until this node has every committed change of the metadata. The result is false if no majority confirms
    /// it.
    pub fn catch_up(&self) -> PendingResponse<bool> {
        self.send(Call::<ShardParts>::in_task(async |here| metadata_changes::catch_up(&here.state).await))
    }

    /// Requests each node's security report. Unless `ca_test_s` is 0, each node first starts a test of the new CA.
    pub fn security_reports(&self, ca_test_s: u32) -> PendingResponse<security::SecurityReports> {
        self.send(Call::<ShardParts>::in_task(async move |here| security::reports(&here.state, ca_test_s).await))
    }

    /// Requests the progress of each new copy of a move, and that of all moves. Only shard 0 has links to all nodes.
    pub fn move_progress(&self) -> PendingResponse<(CopyProgress, Option<MoveEstimate>)> {
        self.send(Call::<ShardParts>::in_task(async |here| {
            join(here.services.moves.progress(), estimate(&here.state)).await
        }))
    }

    /// Requests the sizes and the traffic at each node. Only shard 0 has links to all nodes.
    pub fn usage_of_nodes(&self) -> PendingResponse<Usage> {
        self.send(Call::<ShardParts>::in_task(async |here| here.services.moves.usage().await))
    }

    /// Plans the unclean election from the `lost` nodes, which takes a few seconds. Carries the plan out if a requester
    /// has `accepted` its id. Call it on shard 0.
    pub fn unclean_election(
        &self,
        lost: BTreeSet<NodeId>,
        accepted: Option<(Requester, String)>,
    ) -> PendingResponse<Result<(UncleanElection, ElectionScope), (ErrorCode, String)>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            moves::unclean_election::run(&here.state, &lost, accepted).await
        }))
    }

    /// Begins to compare the replicas of one topic, or of all. Only shard 0 has links to all nodes.
    pub fn verify(
        &self,
        topic: Option<String>,
        options: VerificationOptions,
    ) -> PendingResponse<Result<VerificationReport, ErrorCode>> {
        self.send(Call::<ShardParts>::in_turn(async move |here| {
            here.services.comparisons.begin_verification(topic.as_deref(), options)
        }))
    }

    /// Requests the report of a verification that this shard has begun.
    pub fn verification(&self, id: u64) -> PendingResponse<Option<VerificationReport>> {
        self.send(Call::<ShardParts>::in_turn(async move |here| here.services.comparisons.verification(id)))
    }

    /// Makes a backup. Call it on shard 0.
    pub fn create_backup(&self, is_full: bool) -> PendingResponse<Result<MadeBackup, String>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            backups::create(&here.state, is_full).await.map_err(|error| error.message)
        }))
    }

    /// Lists up to `count_max` backups, the newest first, and counts the older ones. This sends requests to the bucket.
    pub fn backups(&self, count_max: usize) -> PendingResponse<Result<(Vec<DescribedBackup>, usize), String>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            backups::list(&here.state, count_max).await.map_err(|error| error.message)
        }))
    }

    /// Reads the schema registry's log after `from`, from its leader. The result is `None` if there is no log yet.
    pub fn read_schemas(
        &self,
        from: Option<SchemaLogPosition>,
    ) -> PendingResponse<Result<Option<SchemaLogPart>, (ErrorCode, String)>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            schema_log::read(&here.state, from).await.map_err(|error| (error.code, error.message))
        }))
    }

    /// Waits a few seconds for that log to continue after `from`. The result is false if there is nothing to read.
    pub fn await_schemas(&self, from: Option<SchemaLogPosition>) -> PendingResponse<Result<bool, (ErrorCode, String)>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            schema_log::wait(&here.state, from).await.map_err(|error| (error.code, error.message))
        }))
    }

    /// Appends a batch to that log. The result is false if the log no longer ends at `end`. After an error, the batch
    /// may or may not be in the log.
    pub fn append_schemas(
        &self,
        end: SchemaLogPosition,
        batch: Vec<u8>,
    ) -> PendingResponse<Result<bool, (ErrorCode, String)>> {
        self.send(Call::<ShardParts>::in_task(async move |here| {
            schema_log::append(&here.state, end, batch).await.map_err(|error| (error.code, error.message))
        }))
    }

    /// Tells the node how much memory the schema registry takes, so that the caches make room for it.
    pub fn set_registry_bytes(&self, bytes: usize) -> PendingResponse<()> {
        self.send(Call::<ShardParts>::in_turn(async move |here| {
            here.state.memory.node_state.registry_bytes.store(bytes, Ordering::Relaxed);
        }))
    }

    /// Sends a call whose handler only reads this shard and never waits. Such calls run one at a time, and cost nothing
    /// if the caller has already given up.
    fn call_in_turn<C: ShardCall>(&self, call: C) -> PendingResponse<C::Output> {
        self.send(Call::<ShardParts>::in_turn(|here| here.call(call)))
    }

    /// Has this shard send a call to every shard in a scope.
    fn gather<C, R>(&self, scope: Scope, call: C) -> PendingResponse<Responses<R>>
    where
        C: PeerCall<Response = Encoded<R>>,
        R: Send + 'static,
    {
        self.send(Call::<ShardParts>::in_task(async move |here| gather(&here.state, scope, call).await))
    }

    fn send<R: Send>(&self, prepared: PreparedCall<ShardParts, R>) -> PendingResponse<R> {
        let (call, response) = prepared;
        match self.admin.send(call) {
            Ok(()) => Ok(response),
            Err(SendError::Full(_)) => Err(NoResponse::Busy),
            Err(SendError::Closed(_)) => Err(NoResponse::Gone),
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_runtime::{RunConfig, run};

    use super::*;
    use crate::shard::queues;

    #[test]
    fn a_shard_that_reads_no_calls_is_busy_once_its_queue_is_full_and_gone_once_it_ends() {
        let ended = run(RunConfig::default(), |shard| async move {
            let (queues, _inboxes) = queues::open(&shard, 1);
            let (groups, _group_inbox) = shard.mailbox(1);
            let (admin, inbox) = shard.mailbox(limits::ADMIN_QUEUE_COUNT_MAX);
            let (transactions, _transaction_inbox) = shard.mailbox(1);
            let handle = ShardHandle { queues, groups, transactions, admin };
            for _ in 0..limits::ADMIN_QUEUE_COUNT_MAX {
                assert_eq!(handle.view().err(), None);
            }
            assert_eq!(handle.view().err(), Some(NoResponse::Busy));
            assert!(handle.is_running());
            drop(inbox);
            assert_eq!(handle.view().err(), Some(NoResponse::Gone));
            assert!(!handle.is_running());
        });
        ended.expect("a clean end");
    }
}
