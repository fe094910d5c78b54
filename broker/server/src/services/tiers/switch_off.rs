//! Checks a request that switches `remote.storage.enable` off, which discards the tiers of its topic (rule B17).
//!
//! The client has agreed to lose the records that only the bucket has. It has not agreed to lose records that some
//! replica has on disk, so every replica must have those. Reading them can take longer than a request may. In that case
//! the verification goes on in the background on shard 0, and a later request continues from its progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use ouzel_broker_core::Command;
use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{ErrorCode, PartitionIndex, ShardIndex, TopicId};
use ouzel_runtime::sync::Event;
use ouzel_runtime::{Elapsed, Instant, timeout_at};

use super::discard::{self, TierNeeded};
use crate::peers::call::{Queue, ShardCall};
use crate::services::comparisons::remaining;
use crate::shard::leaving::VERIFICATION_LIFETIME;
use crate::shard::state::ShardState;

/// The longest time that a request waits for the verification.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(6);
/// How long we wait for a new log start to reach all replicas, and how often we check.
const LOG_START_WAIT: Duration = Duration::from_secs(2);
const LOG_START_PAUSE: Duration = Duration::from_millis(100);

type Verifications = BTreeMap<PartitionIndex, ReplicaVerification>;

/// Asks shard 0 whether the replicas of a topic can do without its tiers.
pub(super) struct VerifySwitchOff {
    topic_id: TopicId,
    /// How long the caller waits. The verification itself continues after that.
    wait: Duration,
}

impl ShardCall for VerifySwitchOff {
    type Output = Result<Outcome, Elapsed>;
    const QUEUE: Queue = Queue::Requests;
}

/// The result of a verification. An error explains to the client why tiered storage stays on.
type Outcome = Result<(), String>;

/// The topics for which a client has asked to switch tiered storage off. Only shard 0 has any.
pub(super) struct SwitchOffs {
    state: Rc<ShardState>,
    topics: RefCell<BTreeMap<TopicId, SwitchOff>>,
}

/// The verification of a topic's replicas, which may outlive the request that started it.
enum SwitchOff {
    /// The event is set when the verification ends.
    Running(Rc<Event>),
    /// A later request can continue from `verifications`, the progress of the partitions that have chunks.
    Ended { at: Instant, verifications: Verifications, outcome: Outcome },
}

/// Checks a client's command. Returns immediately unless it switches tiered storage off. Cancel-safe.
///
/// # Errors
/// `PolicyViolation` if a replica still needs the tier or cannot be verified, and `RequestTimedOut` if the verification
/// is still running at the deadline.
pub(crate) async fn check(state: &ShardState, command: &Command, deadline: Instant) -> Result<(), (ErrorCode, String)> {
    let image = state.topics.image();
    let Some(topic) = image.switched_off_by(command) else { return Ok(()) };
    if Mutation::DiscardWithoutVerification.is_active() {
        return Ok(());
    }

    let call =
        VerifySwitchOff { topic_id: topic.topic_id, wait: deadline.saturating_duration_since(state.shard.now()) };
    match state.rpc().call_shard(ShardIndex(0), call).await {
        Ok(Ok(outcome)) => outcome.map_err(|reason| (ErrorCode::PolicyViolation, reason)),
        Ok(Err(_)) => {
            let message = "tiered storage stays on until every replica has verified its records on disk; that check is \
                still running, so try again in a few minutes";
            Err((ErrorCode::RequestTimedOut, message.to_owned()))
        }
        Err(_) => Err((ErrorCode::ShardUnavailable, ErrorCode::ShardUnavailable.to_string())),
    }
}

impl SwitchOffs {
    pub(super) fn new(state: &Rc<ShardState>) -> Rc<Self> {
        Rc::new(Self { state: Rc::clone(state), topics: RefCell::default() })
    }

    pub(super) async fn verify(self: Rc<Self>, call: VerifySwitchOff, _: Caller) -> Result<Outcome, Elapsed> {
        let shard = &self.state.shard;
        timeout_at(shard, shard.now() + call.wait, self.outcome(call.topic_id)).await
    }

    /// Waits for the verification of a topic, and starts it if necessary. Cancel-safe.
    async fn outcome(self: &Rc<Self>, topic_id: TopicId) -> Outcome {
        let now = self.state.shard.now();
        self.topics.borrow_mut().retain(|_, known| match known {
            SwitchOff::Running(_) => true,
            SwitchOff::Ended { at, .. } => now < *at + VERIFICATION_LIFETIME,
        });

        let known = self.topics.borrow_mut().remove(&topic_id);
        let ended = match known {
            Some(SwitchOff::Running(ended)) => ended,
            // The old outcome may no longer hold, so we ask all replicas again, but they keep their progress.
            Some(SwitchOff::Ended { verifications, .. }) => self.spawn(topic_id, verifications),
            None => self.spawn(topic_id, Verifications::new()),
        };
        self.topics.borrow_mut().insert(topic_id, SwitchOff::Running(Rc::clone(&ended)));
        ended.wait().await;

        let known = self.topics.borrow_mut().remove(&topic_id);
        match known {
            Some(SwitchOff::Ended { outcome, .. }) => outcome,
            _ => Err("another request is switching tiered storage off for this topic".to_owned()),
        }
    }

    /// Starts the task that verifies a topic, and returns the event that it sets when it ends.
    fn spawn(self: &Rc<Self>, topic_id: TopicId, mut verifications: Verifications) -> Rc<Event> {
        let ended = Rc::new(Event::new());
        let event = Rc::clone(&ended);
        let switch_offs = Rc::clone(self);
        self.state.shard.spawn(async move {
            let state = &*switch_offs.state;
            let outcome = Box::pin(verify_topic(state, topic_id, &mut verifications)).await;
            let result = SwitchOff::Ended { at: state.shard.now(), verifications, outcome };
            switch_offs.topics.borrow_mut().insert(topic_id, result);
            event.set();
        });
        ended
    }
}

/// Verifies all partitions of a topic that have chunks. It continues the `verifications` of an earlier attempt, and
/// leaves its own progress there even if it fails.
async fn verify_topic(state: &ShardState, topic_id: TopicId, verifications: &mut Verifications) -> Outcome {
    let image = state.topics.image();
    let Some(topic) = image.topic(topic_id) else { return Ok(()) };
    let mut known = std::mem::take(verifications);
    for (index, partition) in topic.indexed() {
        if !image.has_chunks(partition.partition_id) {
            continue;
        }

        let earlier = known.remove(&index).filter(|earlier| earlier.covers(image.replicas(partition)));
        let verification = earlier.or_else(|| discard::begin_verification(&image, partition.partition_id));
        verifications.extend(verification.map(|verification| (index, verification)));
    }

    let steps = stream::iter(verifications).map(async |(index, verification)| {
        verify_partition(state, verification).await.map_err(|reason| refusal(&topic.name, *index, &reason))
    });
    steps.buffer_unordered(remaining::CONCURRENT_COUNT_MAX).try_collect().await
}

/// Checks that every replica of a partition has all records that any of them has.
async fn verify_partition(state: &ShardState, verification: &mut ReplicaVerification) -> Result<(), TierNeeded> {
    remaining::complete(state, verification).await?;

    let deadline = state.shard.now() + LOG_START_WAIT;
    loop {
        let deleted_end = state.topics.image().tier_or_default(verification.partition()).start;
        let checked = discard::check_start(verification, verification.lowest_start().max(deleted_end));
        if checked.is_ok() || state.shard.now() >= deadline {
            return checked;
        }
        state.shard.sleep(LOG_START_PAUSE).await;
        remaining::complete(state, verification).await?;
    }
}

fn refusal(topic: &str, index: PartitionIndex, reason: &TierNeeded) -> String {
    let remedy = match reason {
        TierNeeded::Unverified(_) => "try again when `ouzel cluster status` shows a healthy cluster".to_owned(),
        TierNeeded::Missing { end, .. } => format!(
            "to keep those records and only stop the uploads, set remote.log.copy.disable=true; to discard them, first \
             run `ouzel topic delete-records {topic} --partition {index} --before {end}`"
        ),
    };
    format!("tiered storage stays on, because partition {index} could lose records: {reason}; {remedy}")
}
