//! The schema registry of this node. `ouzel_schemas` decides every request, and this module connects it to its log
//! (`registry/log.rs`), to the worker process and to HTTP (`registry/api.rs`).
//!
//! Users take turns at everything that is slow, so hostile schemas only delay another user's by a few seconds.

pub(crate) mod api;
mod error;
mod log;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ouzel_broker::admin::BrokerHandle;
use ouzel_protocol::holders::Holder;
use ouzel_schemas::registry::{
    Candidate, Change, Comparison, Outcome, Placement, RegistryError, State, Submission, Writer,
};
use ouzel_schemas::{SchemaId, Worker};
use tokio::sync::Mutex;

use crate::gate::HttpClient;
use crate::server::Turns;
use error::ApiError;
pub(crate) use log::Log;

/// The users whose requests may wait for the worker or the log at the same time. Each holds a few copies of a schema.
const ACTIVE_USER_COUNT_MAX: usize = 8;
/// The time after which a user who is comparing many versions lets the others use the worker. Giving it up after every
/// pair would let a hostile user insert a slow schema between any two.
const WORKER_SLICE: Duration = Duration::from_millis(500);
/// The number of differences after which no further version is compared.
const DIFFERENCE_COUNT_MAX: usize = 20;

/// See the module. It takes no memory and starts no process until it is used.
pub(crate) struct Registry {
    pub(crate) log: Log,
    worker: Mutex<Worker>,
    /// One turn for each active user.
    turns: Arc<Turns>,
    /// A single turn for building lists, which may take tens of milliseconds.
    list_turn: Arc<Turns>,
}

impl Registry {
    pub(crate) fn new(broker: BrokerHandle, node_bytes: u64) -> Self {
        Self {
            log: Log::new(broker, node_bytes),
            worker: Mutex::default(),
            turns: Turns::new(0, ACTIVE_USER_COUNT_MAX),
            list_turn: Turns::new(0, 1),
        }
    }

    /// See [`Worker::end_if_idle`].
    pub(crate) async fn end_idle_worker(&self) {
        self.worker.lock().await.end_if_idle();
    }

    /// Registers a resolved submission, and returns its id.
    async fn register(
        &self,
        client: &HttpClient,
        subject: &str,
        submission: Submission,
        normalize: bool,
        placement: Placement,
    ) -> Result<SchemaId, ApiError> {
        let known = self.known_candidate(subject, &submission, normalize);
        let mut passed = HashSet::new();
        if let Some(candidate) = &known
            && let Ok(Change { records, result: Outcome::Id(id) }) = self
                .log
                .try_decide(client, |state, writer| state.register(writer, subject, candidate, placement, &passed))
            && records.is_empty()
        {
            return Ok(id);
        }

        let _turn = self.turns.acquire(holder(client)).await;
        let candidate = match known {
            Some(candidate) => candidate,
            None => self.prepare(&submission, normalize).await?,
        };
        let action = format!("register a schema in subject {subject}");
        loop {
            let decide =
                |state: &State, writer: &Writer| state.register(writer, subject, &candidate, placement, &passed);
            let comparisons = match self.log.write(client, &action, decide).await? {
                Outcome::Id(id) => return Ok(id),
                Outcome::Compare(comparisons) => comparisons,
            };

            let differences = self.compare(&candidate, &comparisons).await?;
            if !differences.is_empty() {
                return Err(RegistryError::Incompatible { subject: subject.to_owned(), differences }.into());
            }
            passed.extend(comparisons.iter().map(|comparison| (comparison.old.id, comparison.level)));
        }
    }

    /// Makes a change that needs no worker. See [`Log::write`].
    async fn change<T>(
        &self,
        client: &HttpClient,
        action: &str,
        decide: impl Fn(&State, &Writer) -> Result<Change<T>, RegistryError>,
    ) -> Result<T, ApiError> {
        let _turn = self.turns.acquire(holder(client)).await;
        self.log.write(client, action, decide).await
    }

    /// Returns the candidate for a text that its subject already has. A stored text may not be normalized.
    fn known_candidate(&self, subject: &str, submission: &Submission, normalize: bool) -> Option<Candidate> {
        if normalize {
            return None;
        }
        self.log.read(|state| state.known_candidate(subject, submission))
    }

    /// Has the worker validate a resolved submission. The caller must have its turn.
    async fn prepare(&self, submission: &Submission, normalize: bool) -> Result<Candidate, ApiError> {
        let mut worker = self.worker.lock().await;
        let sources = self.log.read(|state| state.submitted_sources(submission))?;
        let forms = worker.prepare(sources, normalize).await?;
        Ok(self.log.read(|state| state.candidate(submission, forms))?)
    }

    /// Returns a message for each incompatible change. The caller must have its turn.
    async fn compare(&self, candidate: &Candidate, comparisons: &[Comparison]) -> Result<Vec<String>, ApiError> {
        let mut messages = Vec::new();
        let mut worker = self.worker.lock().await;
        let mut locked_at = Instant::now();
        for Comparison { old, level } in comparisons.iter().filter(|one| !one.level.directions().is_empty()) {
            if locked_at.elapsed() > WORKER_SLICE {
                drop(worker);
                worker = self.worker.lock().await;
                locked_at = Instant::now();
            }

            let (new_sources, old_sources) =
                self.log.read(|state| (state.sources(&candidate.schema), state.sources(&old.schema)));
            let differences = worker.compare(new_sources?, old_sources?, level.directions()).await?;

            messages.extend(differences.iter().map(|difference| format!("version {}: {difference}", old.version)));
            if messages.len() >= DIFFERENCE_COUNT_MAX {
                break;
            }
        }
        Ok(messages)
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Registry").finish_non_exhaustive()
    }
}

fn holder(client: &HttpClient) -> Holder {
    client.authorizer.holder().clone()
}
