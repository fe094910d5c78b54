//! What the copier knows about one partition of a mirror. All of it can be found out again after a restart.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use ouzel_migration::topics::Place;
use ouzel_protocol::native::{MirrorProblem, MirrorProblemKind};
use ouzel_protocol::{Offset, TopicId};

use crate::catalog::Leader;

/// A partition that has made no progress for this long is reported. Anything shorter may just be a failover.
const STALL_TIME: Duration = Duration::from_secs(30);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// A partition of a mirror.
#[derive(Debug)]
pub(crate) struct MirrorPartition {
    pub(crate) place: Place,
    pub(crate) topic_id: TopicId,
    pub(crate) source_topic_id: TopicId,
    pub(crate) stage: Cell<Stage>,
    /// Set while a proof or a transfer works on the partition.
    pub(crate) is_busy: Cell<bool>,
    /// When a fetch last served the partition. Those that have waited longest go first in a request.
    pub(crate) served_at: Cell<Instant>,
    /// The offset up to which the mirror is known to have the source's records.
    pub(crate) copied_to: Cell<Option<Offset>>,
    /// Whether the last fetch had nothing more, although an open transaction may be holding records back.
    pub(crate) is_at_stable_end: Cell<bool>,
    /// The divergence or the loss that this copier has found.
    pub(crate) findings: RefCell<Vec<MirrorProblem>>,
    /// The offsets that the source still has, but that the mirror has deleted.
    missing: Cell<Option<(Offset, Offset)>>,
    failure: RefCell<Option<Failure>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The history has to be proved before anything is appended.
    Unproven,
    Following(Position),
    /// The source has other records than the mirror, so the partition has stopped for good.
    Diverged,
}

/// Where a partition continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The source's leader for which the proof holds. Another one may have truncated the log.
    pub(crate) leader: Leader,
    /// The end of the mirror.
    pub(crate) end: Offset,
    /// The source's log start, which is beyond `end` if there is a gap to skip.
    pub(crate) source_start: Offset,
    /// The log start of the mirror, as far as this copier knows.
    pub(crate) start: Offset,
}

#[derive(Debug)]
struct Failure {
    reason: String,
    since: Instant,
    retry_at: Instant,
}

impl Position {
    /// Returns the offset that is fetched next.
    pub(crate) fn next(&self) -> Offset {
        self.end.max(self.source_start)
    }
}

impl MirrorPartition {
    pub(crate) fn new(place: Place, topic_id: TopicId, source_topic_id: TopicId) -> Self {
        Self {
            place,
            topic_id,
            source_topic_id,
            stage: Cell::new(Stage::Unproven),
            is_busy: Cell::new(false),
            served_at: Cell::new(Instant::now()),
            copied_to: Cell::new(None),
            is_at_stable_end: Cell::new(false),
            findings: RefCell::default(),
            missing: Cell::new(None),
            failure: RefCell::default(),
        }
    }

    /// Returns whether work on the partition may start.
    pub(crate) fn is_ready(&self, now: Instant) -> bool {
        !self.is_busy.get() && self.failure.borrow().as_ref().is_none_or(|failure| failure.retry_at <= now)
    }

    /// Moves to another stage, unless the partition has diverged meanwhile.
    pub(crate) fn enter(&self, stage: Stage) {
        if self.stage.get() != Stage::Diverged {
            self.stage.set(stage);
        }
    }

    /// Notes that the mirror has all records before this position.
    pub(crate) fn advance(&self, position: Position) {
        self.enter(Stage::Following(position));
        self.copied_to.set(Some(position.end));
        self.failure.take();
    }

    /// Notes a failure. The partition is proved again after a pause, which grows while it keeps failing.
    pub(crate) fn fail(&self, reason: String) {
        let now = Instant::now();
        let since = self.failure.borrow().as_ref().map_or(now, |failure| failure.since);
        let retry_at = now + ((now - since) / 4).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        self.failure.replace(Some(Failure { reason, since, retry_at }));
        self.enter(Stage::Unproven);
    }

    /// Notes that another copier has appended first. That is progress, but its records have to be proved like any.
    pub(crate) fn give_way(&self) {
        self.failure.take();
        self.fail("another copier is appending to it".to_owned());
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Records a divergence or a loss, in place of an earlier one of the same kind.
    pub(crate) fn find(&self, kind: MirrorProblemKind, text: String) {
        let mut findings = self.findings.borrow_mut();
        findings.retain(|finding| finding.kind != kind);
        findings.push(MirrorProblem { kind, partition: Some(self.place.1), text });
    }

    /// Compares the log starts. The source's must have been read after the mirror's, since the mirror follows it.
    pub(crate) fn compare_starts(&self, mirror_start: Offset, source_start: Offset) {
        self.missing.set((source_start < mirror_start).then(|| (source_start, Offset(mirror_start.0 - 1))));
    }

    /// Returns the problem of a mirror that starts after its source, which ends once the source's start has followed.
    pub(crate) fn missing_start(&self) -> Option<MirrorProblem> {
        let (first, last) = self.missing.get()?;
        let text = format!(
            "the source still has offsets {first} to {last}, which were deleted here; delete the topic to copy it again, \
             or delete these records on the source"
        );
        Some(MirrorProblem { kind: MirrorProblemKind::Deleted, partition: Some(self.place.1), text })
    }

    /// Returns the reason why the partition has made no progress for a while.
    pub(crate) fn stall(&self) -> Option<MirrorProblem> {
        let failure = self.failure.borrow();
        let failure = failure.as_ref().filter(|failure| failure.since.elapsed() >= STALL_TIME)?;
        let problem = MirrorProblem {
            kind: MirrorProblemKind::Stalled,
            partition: Some(self.place.1),
            text: failure.reason.clone(),
        };
        (self.stage.get() != Stage::Diverged).then_some(problem)
    }

    /// Returns whether there is no point in waiting for the partition.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stage.get() == Stage::Diverged || self.stall().is_some()
    }

    pub(crate) fn has_reached(&self, offset: Offset) -> bool {
        self.stage.get() != Stage::Diverged && self.copied_to.get().is_some_and(|end| end >= offset)
    }
}
