//! Detects a data directory that has been rolled back to an older state (rule G27). Before a connection becomes a link,
//! each side checks the other's history against what it has seen before. Every shard does this check, while shard 0
//! also advances this node's history and writes it to disk, without delaying any acknowledgement.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::history::{History, HistoryComparison};
use ouzel_protocol::peer::{HistoryMark, HistoryReport, Message};
use ouzel_protocol::{MetadataVersion, ReplicaId, ShardIndex};
use ouzel_runtime::timeout_at;
use ouzel_storage::HistoryFile;
use ouzel_storage::format::history::CONTENT_BYTES_MAX;

use super::member::ShardPeers;
use crate::shard::queues::ShardLink;
use crate::shard::state::ShardState;

/// Time between two steps of a node that writes, and longest wait for the step of a stop.
const STEP_PAUSE: Duration = Duration::from_secs(1);
/// Time between two steps of an idle node. Its peers then refute an old snapshot, also if they miss the later writes.
const IDLE_STEP_PAUSE: Duration = Duration::from_secs(60);

const _: () = assert!(History::BYTES_MAX <= CONTENT_BYTES_MAX);

/// The reason why a node ends when a peer has refuted its history.
pub(crate) const OLD_IMAGE: &str = "another node has seen a newer state of this one, so the data directory is an old \
    disk snapshot or a clone; put the correct directory back, or start the node again to join as a new member";

/// Returns this node's testimony for a peer.
pub(super) fn testify(member: &ShardPeers, to: ReplicaId) -> Message {
    let topics = &member.state.topics;
    let is_linked = topics.leaders().linked.contains(&to.node());
    Message::HistoryReport(HistoryReport {
        is_linked,
        ..member.history.lock().testify(member.id, topics.version(), to)
    })
}

/// Returns whether the sender of a testimony knows a later state of this node.
pub(super) fn is_refuted_by(member: &ShardPeers, theirs: &HistoryReport) -> bool {
    matches!(member.history.lock().judge(theirs), HistoryComparison::OwnIsOld(_))
}

/// Fails unless a link to the sender of a testimony is safe. Ends this node if the testimony refutes its history.
pub(super) fn check(member: &ShardPeers, theirs: &HistoryReport) -> io::Result<()> {
    let state = &member.state;
    let is_linked = state.topics.leaders().linked.contains(&theirs.replica.node());
    let mut history = member.history.lock();
    member.history_changed.notify_one();
    let reason = match history.judge(theirs) {
        _ if history.is_refuted() => OLD_IMAGE,
        // The link to a process that has ended breaks soon.
        HistoryComparison::Agreed if is_linked && history.knows_other_start(theirs) => {
            "two processes are running with that node id"
        }
        HistoryComparison::Agreed => {
            history.hear(theirs);
            return Ok(());
        }
        HistoryComparison::OwnIsOld(lacked) => {
            let announced = state.topics.image().node(state.node).map(|start| start.incarnation);
            history.refute(lacked, announced.unwrap_or_default());
            drop(history);
            withdraw(member, state.topics.leaders().is_started);
            OLD_IMAGE
        }
        HistoryComparison::PeerIsOld => "that node was started from an old disk snapshot or a clone",
        HistoryComparison::Parted => {
            "only one of the two nodes was restored from a backup; restart whichever is wrong with an empty data \
             directory"
        }
    };
    Err(io::Error::other(reason))
}

/// Ends the links of a node whose directory is outdated. The node ends when shard 0 has stored that.
pub(super) fn withdraw(member: &ShardPeers, has_served: bool) {
    member.history.lock().disqualify(has_served);
    member.state.peer_links.close(|_| true);
    member.history_changed.notify_one();
}

/// Stores the changes of the history. Makes a step after each pause in which a journal was written.
pub(super) async fn keep(member: Rc<ShardPeers>, mut file: HistoryFile) {
    let shard = &member.state.shard;
    let mut stored = None;
    let mut commit_count = 0;
    let mut due = shard.now() + STEP_PAUSE;
    let mut last_step_at = shard.now();
    let mut is_logged = false;
    loop {
        let _ = timeout_at(shard, due, member.history_changed.notified()).await;
        let is_last = member.wants_last_step.take();
        let mut steps = is_last || shard.now() >= last_step_at + IDLE_STEP_PAUSE;
        if shard.now() >= due {
            let count = count_commits(&member.state).await;
            steps |= std::mem::replace(&mut commit_count, count) != count;
            due = shard.now() + STEP_PAUSE;
        }
        if steps {
            last_step_at = shard.now();
        }

        // No peer may hear of a step before it is durable.
        let mut next = member.history.lock().clone();
        let is_refuted = next.is_refuted();
        let mark = steps.then(|| next.step());
        if stored.as_ref() != Some(&next) {
            match file.write(&next.encode()).await {
                Ok(()) => {
                    stored = Some(next);
                    mark.into_iter().for_each(|mark| publish(&member, mark));
                }
                Err(error) if !std::mem::replace(&mut is_logged, true) => {
                    tracing::warn!(
                        %error,
                        "could not save the node's start history, so a start from an old snapshot may go undetected; \
                         check the disk"
                    );
                }
                Err(_) => {}
            }
        }
        if is_last {
            member.last_step_made.set();
        }
        if is_refuted {
            return member.leave(OLD_IMAGE);
        }
    }
}

/// Makes a step at a stop, so that the peers notice every snapshot from the time in which the node ran.
pub(crate) async fn finish(member: &ShardPeers) {
    let ShardState { shard, index, .. } = &*member.state;
    if *index == ShardIndex(0) {
        member.wants_last_step.set(true);
        member.history_changed.notify_one();
        // Without the step, the stop counts as a crash.
        let _ = timeout_at(shard, shard.now() + STEP_PAUSE, member.last_step_made.wait()).await;
    }
}

fn publish(member: &ShardPeers, mark: HistoryMark) {
    assert_eq!(member.history.lock().step(), mark, "only one task makes steps");
    for node in &member.state.topics.leaders().linked {
        member.state.peer_links.send(*node, Message::Step(mark));
    }
}

async fn count_commits(state: &ShardState) -> u64 {
    let ask = async |link: &ShardLink| {
        let count = async |there: Rc<ShardState>| there.store.stats().journal_commits;
        link.requests.call(MetadataVersion(0), count).await.unwrap_or(0)
    };
    join_all(state.links.iter().map(&ask)).await.into_iter().sum()
}
