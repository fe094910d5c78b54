//! Finds out whether a schema id belongs to a topic's own subject. On a terminal, only such records are decoded,
//! because an ordinary binary value can also begin with a zero byte and a valid id.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use ouzel_schemas::SchemaId;
use tokio::time::timeout;

use crate::connect::BrokerArgs;
use crate::output::warn;
use crate::registry::{ADMIN_PORT_REMEDY, Registry};

/// The time for which an id that is not in the subject is remembered.
const MISS_TIME: Duration = Duration::from_secs(5);
/// The number of recent misses at which the lookups for a subject pause. Each binary number may look like another id.
const MISS_COUNT_MAX: usize = 16;
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(3);
/// The time for which an unreachable registry is left alone, because each attempt holds up the output.
const FAILURE_TIME: Duration = Duration::from_secs(30);

/// The known ids of the subjects in the cluster's registry.
pub(super) struct OwnSubjects {
    broker: BrokerArgs,
    json: bool,
    /// `None` until the first record that looks like the wire format.
    registry: Option<Registry>,
    subjects: HashMap<String, KnownIds>,
    failed_at: Option<Instant>,
}

#[derive(Default)]
struct KnownIds {
    own: HashSet<SchemaId>,
    misses: HashMap<SchemaId, Instant>,
}

impl OwnSubjects {
    pub(super) fn new(broker: BrokerArgs, json: bool) -> OwnSubjects {
        OwnSubjects { broker, json, registry: None, subjects: HashMap::new(), failed_at: None }
    }

    /// Returns the registry if it has this id in this subject, even as a soft-deleted version.
    pub(super) async fn registry_with(&mut self, subject: &str, id: SchemaId) -> Option<&Registry> {
        let ids = self.subjects.entry(subject.to_owned()).or_default();
        if ids.own.contains(&id) {
            return self.registry.as_ref();
        }
        ids.misses.retain(|_, at| at.elapsed() < MISS_TIME);
        let is_paused =
            ids.misses.len() >= MISS_COUNT_MAX || self.failed_at.is_some_and(|at| at.elapsed() < FAILURE_TIME);
        if is_paused || id > SchemaId::MAX || ids.misses.contains_key(&id) {
            return None;
        }

        let found = timeout(LOOKUP_TIME_MAX, subjects_of(&mut self.registry, &self.broker, id)).await;
        match found.unwrap_or_else(|_| Err(anyhow!("the registry did not respond in time"))) {
            Ok(subjects) if subjects.iter().any(|name| name == subject) => {
                ids.own.insert(id);
                return self.registry.as_ref();
            }
            Ok(_) => {
                ids.misses.insert(id, Instant::now());
            }
            Err(error) => {
                if self.failed_at.is_none() {
                    warn(&format!("printing records without decoding them: {error:#}; {ADMIN_PORT_REMEDY}"), self.json);
                }
                self.failed_at = Some(Instant::now());
            }
        }
        None
    }
}

/// Returns the subjects of an id, and first finds the cluster's registry if that has not happened yet.
async fn subjects_of(registry: &mut Option<Registry>, broker: &BrokerArgs, id: SchemaId) -> Result<Vec<String>> {
    if registry.is_none() {
        *registry = Some(Registry::for_records(None, None, broker).await?);
    }
    registry.as_ref().expect("it was just set").subjects_of(id).await
}
