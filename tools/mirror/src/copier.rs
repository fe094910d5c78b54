//! The state that the parts of the copier share. They are futures of one task, so none holds a borrow while it waits.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use ouzel_client::Admin;
use ouzel_migration::topics::Place;
use ouzel_protocol::native::{MirrorDescription, MirrorPhase, MirrorProblem, MirrorProblemKind};
use ouzel_toolkit::kafka::Target;

use crate::catalog::{Bound, Catalog};
use crate::endpoint::Endpoint;
use crate::error::MirrorError;
use crate::history::{Log, LogPair};
use crate::partition::MirrorPartition;
use crate::selection::Selection;

/// How long a warning is not repeated.
const WARNING_PAUSE: Duration = Duration::from_secs(300);

/// A function that copies the source's schemas, and returns what it could not copy.
pub type SchemaCopy<'a> = &'a dyn Fn() -> LocalBoxFuture<'a, Vec<MirrorProblem>>;

/// Something to tell the user. Texts may quote the source, so escape them before they reach a terminal.
#[derive(Clone, Debug)]
pub enum Event {
    /// A step that was taken, or that begins.
    Note(String),
    /// A problem that doesn't end the command.
    Warning(String),
    /// The state of the copy, every few seconds.
    Progress(Progress),
}

/// The state of all mirrors.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The number of mirrors.
    pub topics: usize,
    /// The offsets that are still to be copied.
    pub lag: u64,
    /// Whether every mirror has what the source had a few seconds ago.
    pub is_caught_up: bool,
    /// The recent rate of the copy.
    pub bytes_per_second: u64,
    /// The estimated time until the lag is gone, if it is shrinking.
    pub time_left: Option<Duration>,
}

/// A client of both clusters.
pub struct Copier {
    pub(crate) source: Endpoint,
    pub(crate) target: Endpoint,
    pub(crate) admin: Admin,
    pub(crate) selection: Selection,
    /// The source's cluster id, and those that it had before a restore or a recovery.
    pub(crate) source_ids: RefCell<BTreeSet<String>>,
    pub(crate) source_catalog: RefCell<Rc<Catalog>>,
    pub(crate) target_catalog: RefCell<Rc<Catalog>>,
    /// The selected topics here that follow the source, or did until they were promoted.
    pub(crate) topics: RefCell<BTreeMap<String, MirrorTopic>>,
    /// When the last complete look at the topics began.
    pub(crate) topics_seen_at: Cell<Option<Instant>>,
    /// The problems with ACLs and schemas, which concern every topic.
    pub(crate) shared_problems: RefCell<Vec<MirrorProblem>>,
    /// The selected topics that have no mirror, each with the reason. Only `ouzel mirror run` looks for them.
    pub(crate) unmirrored: RefCell<BTreeMap<String, String>>,
    /// The promoted topics that somebody has deleted here, which must not come back as mirrors.
    pub(crate) retired: RefCell<BTreeSet<String>>,
    pub(crate) copied_bytes: Cell<u64>,
    pub(crate) compared_bytes: AtomicU64,
    notify: Box<dyn Fn(Event)>,
    warned_at: RefCell<BTreeMap<String, Instant>>,
}

/// A mirror, or a promoted topic.
#[derive(Debug)]
pub(crate) struct MirrorTopic {
    pub(crate) description: MirrorDescription,
    /// Empty unless the topic is a mirror, exists at the source, and has got its settings.
    pub(crate) partitions: Vec<Rc<MirrorPartition>>,
    /// Whether the source compacts the topic. `None` until its settings have been read.
    pub(crate) is_compacted: Option<bool>,
    /// The current problems of the topic as a whole.
    pub(crate) problems: BTreeMap<MirrorProblemKind, String>,
}

impl Copier {
    /// Connects to both clusters. `admin` is a client of `target`, and `notify` gets the messages for the user.
    ///
    /// # Errors
    /// A cluster cannot be reached, or both are the same.
    pub async fn connect(
        source: &Target,
        target: &Target,
        admin: Admin,
        selection: Selection,
        notify: Box<dyn Fn(Event)>,
    ) -> Result<Copier, MirrorError> {
        let source = Endpoint::connect("the source", source).await.map_err(MirrorError::NoSource)?;
        let target = Endpoint::connect("this cluster", target).await.map_err(MirrorError::NoTarget)?;
        let (Some(source), Some(target)) = (source, target) else { return Err(MirrorError::NoClusterId) };
        if source.cluster_id == target.cluster_id {
            return Err(MirrorError::SameCluster);
        }

        Ok(Copier {
            source_ids: BTreeSet::from([source.cluster_id.clone()]).into(),
            source,
            target,
            admin,
            selection,
            source_catalog: RefCell::default(),
            target_catalog: RefCell::default(),
            topics: RefCell::default(),
            topics_seen_at: Cell::new(None),
            shared_problems: RefCell::default(),
            unmirrored: RefCell::default(),
            retired: RefCell::default(),
            copied_bytes: Cell::new(0),
            compared_bytes: AtomicU64::new(0),
            notify,
            warned_at: RefCell::default(),
        })
    }

    pub(crate) fn tell(&self, event: Event) {
        (self.notify)(event);
    }

    pub(crate) fn note(&self, text: String) {
        self.tell(Event::Note(text));
    }

    /// Shows a warning, unless the same one was shown recently.
    pub(crate) fn warn(&self, text: String) {
        let mut warned_at = self.warned_at.borrow_mut();
        if warned_at.get(&text).is_some_and(|at| at.elapsed() < WARNING_PAUSE) {
            return;
        }
        warned_at.retain(|_, at| at.elapsed() < WARNING_PAUSE);
        warned_at.insert(text.clone(), Instant::now());
        self.tell(Event::Warning(text));
    }

    /// Reads the topics and their leaders in both clusters.
    pub(crate) async fn refresh_catalogs(&self) -> Result<(), MirrorError> {
        self.source_catalog.replace(Rc::new(Catalog::read(&self.source, &self.selection).await?));
        self.target_catalog.replace(Rc::new(Catalog::read(&self.target, &self.selection).await?));
        Ok(())
    }

    /// Returns whether a topic is still a mirror, and of this copier's source rather than another one.
    pub(crate) fn follows(&self, mirror: &MirrorDescription) -> bool {
        let state = &mirror.state;
        state.phase != MirrorPhase::Promoted && self.source_ids.borrow().contains(&state.source.cluster_id)
    }

    /// Forgets how far a partition was copied if it has since lost records here, for example in a rescue. While its
    /// source is idle, no failed import would show that.
    pub(crate) async fn check_mirror_ends(&self) -> Result<(), MirrorError> {
        let copied = Vec::from_iter(self.partitions().into_iter().filter_map(|one| Some((one.copied_to.get()?, one))));
        let catalog = Catalog::read(&self.target, &self.selection).await?;
        let ends = catalog.offsets(&self.target, Bound::HighWatermark).await;
        for (copied_to, partition) in copied {
            if ends.get(&partition.place).is_some_and(|end| *end < copied_to) {
                partition.copied_to.set(None);
            }
        }
        Ok(())
    }

    pub(crate) fn source_catalog(&self) -> Rc<Catalog> {
        Rc::clone(&self.source_catalog.borrow())
    }

    pub(crate) fn partitions(&self) -> Vec<Rc<MirrorPartition>> {
        self.topics.borrow().values().flat_map(|topic| &topic.partitions).cloned().collect()
    }

    pub(crate) fn partition(&self, (topic, index): &Place) -> Option<Rc<MirrorPartition>> {
        self.topics.borrow().get(topic)?.partitions.get(index.0 as usize).cloned()
    }

    /// Sets or clears a problem of a whole topic.
    pub(crate) fn set_problem(&self, topic: &str, kind: MirrorProblemKind, text: Option<String>) {
        if let Some(topic) = self.topics.borrow_mut().get_mut(topic) {
            match text {
                Some(text) => topic.problems.insert(kind, text),
                None => topic.problems.remove(&kind),
            };
        }
    }

    /// Returns a partition in both clusters, with the source as the original.
    pub(crate) fn log_pair<'a>(&'a self, place: &'a Place, is_compacted: bool) -> Result<LogPair<'a>, String> {
        let log = |cluster: &'a Endpoint, catalog: &RefCell<Rc<Catalog>>| {
            let leader =
                catalog.borrow().leader(place).ok_or_else(|| format!("it has no leader on {}", cluster.name))?;
            Ok::<_, String>(Log { cluster, leader: leader.node })
        };
        let (original, copy) = (log(&self.source, &self.source_catalog)?, log(&self.target, &self.target_catalog)?);
        Ok(LogPair { place, original, copy, is_compacted, bytes: &self.compared_bytes })
    }

    pub(crate) fn is_promoted(&self, topic: &str) -> bool {
        self.topics.borrow().get(topic).is_some_and(|topic| topic.description.state.phase == MirrorPhase::Promoted)
    }

    /// Returns whether any partition is being copied.
    pub(crate) fn has_partitions(&self) -> bool {
        self.topics.borrow().values().any(|topic| !topic.partitions.is_empty())
    }

    pub(crate) fn is_compacted(&self, topic: &str) -> bool {
        self.topics.borrow().get(topic).is_some_and(|topic| topic.is_compacted == Some(true))
    }
}

impl std::fmt::Debug for Copier {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Copier").finish_non_exhaustive()
    }
}

pub(crate) fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as i64)
}
