//! Lets a watchdog on an ordinary thread check that no shard's event loop is stuck.
//!
//! Each shard answers probes from a dedicated task, so it keeps answering during a long recovery or while a shutdown
//! waits for requests, and only goes silent if its loop really hangs. The probe does not check the disk, because failed
//! writes are reported separately.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use ouzel_runtime::{Mailbox, Shard};

/// A question to a shard: the sender for its response.
pub(crate) type ProbeRequest = mpsc::Sender<()>;

/// The reason why not all shards responded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum LivenessError {
    /// These shards have not responded yet. They are not asked again until they do.
    #[error("no response from shard(s) {shards:?}")]
    Silent { shards: Vec<u16> },
    /// A shard has ended, and the broker ends with it.
    #[error("shard {shard} has stopped")]
    Ended { shard: u16 },
}

/// A check on all shards of a broker that can be repeated.
#[derive(Debug)]
pub struct LivenessProbe {
    shards: Vec<WatchedShard>,
}

#[derive(Debug)]
struct WatchedShard {
    index: u16,
    questions: Mailbox<ProbeRequest>,
    /// The receiver of a response that the shard still owes.
    owed: Option<mpsc::Receiver<()>>,
}

impl LivenessProbe {
    pub(crate) fn new(shards: impl Iterator<Item = (u16, Mailbox<ProbeRequest>)>) -> Self {
        Self { shards: shards.map(|(index, questions)| WatchedShard { index, questions, owed: None }).collect() }
    }

    /// Asks every shard and waits until all have responded, but at most for `wait`. Blocks the calling thread. Shards
    /// are also silent while the host stops the process.
    pub fn beat(&mut self, wait: Duration) -> Result<(), LivenessError> {
        for shard in &mut self.shards {
            if shard.owed.is_none() {
                let (question, response) = mpsc::channel();
                if shard.questions.send(question).is_err() {
                    return Err(LivenessError::Ended { shard: shard.index });
                }
                shard.owed = Some(response);
            }
        }
        let deadline = Instant::now() + wait;
        let mut silent = Vec::new();
        for shard in &mut self.shards {
            let Some(response) = &shard.owed else { continue };
            match response.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(()) => shard.owed = None,
                Err(RecvTimeoutError::Timeout) => silent.push(shard.index),
                Err(RecvTimeoutError::Disconnected) => return Err(LivenessError::Ended { shard: shard.index }),
            }
        }
        if silent.is_empty() { Ok(()) } else { Err(LivenessError::Silent { shards: silent }) }
    }
}

/// Starts a task that responds for this shard as long as it runs.
pub(crate) fn respond(shard: &Shard) -> Mailbox<ProbeRequest> {
    let (questions, mut inbox) = shard.mailbox::<ProbeRequest>(1);
    drop(shard.spawn(async move {
        while let Some(question) = inbox.recv().await {
            // The thread that asked may have given up.
            let _ = question.send(());
        }
    }));
    questions
}
