//! The history of a data directory, and its knowledge of the histories of its peers (rule G27).
//!
//! A directory stores a mark before it tells a peer of it. So a directory that lacks a mark which a peer has heard is
//! an old image of the disk, or a clone. No crash has that effect.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::{HistoryMark, HistoryReport, HistoryStatus, Members, ObservedMark};
use ouzel_protocol::{ClusterId, DirectoryId, Incarnation, MetadataVersion, NodeId, ReplicaId, structures};

use crate::limits::NODE_COUNT_MAX;

/// Starts that a history keeps. A peer that has missed more of them cannot check the history.
const START_COUNT_MAX: usize = 64;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The directory that has this history. `None` before its first start in a cluster.
    pub owner: Option<(ClusterId, DirectoryId)>,
    /// The directory's right to take part.
    pub standing: HistoryStatus,
    /// The last mark of each start, oldest first.
    pub starts: Vec<HistoryMark>,
    /// One sighting for each peer. The peer that has started last is at the end.
    pub sightings: Vec<ObservedMark>,
}

/// The result of a comparison with the testimony of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryComparison {
    /// Each side has all that the other one has heard of it.
    Agreed,
    /// The peer has heard of this mark, which the own history lacks.
    OwnIsOld(HistoryMark),
    /// The peer lacks a mark of its own, or admits that it is outdated.
    PeerIsOld,
    /// Each side lacks a mark, as a restored cluster and one of its originals do. Neither believes the other.
    Parted,
}

structures! {
    impl History { owner, standing, starts, sightings }
}

impl Default for History {
    fn default() -> Self {
        Self::new(None)
    }
}

impl History {
    /// Largest size of the encoding. 64 bytes cover the owner, the standing and the lengths of the lists.
    pub const BYTES_MAX: usize =
        64 + START_COUNT_MAX * HistoryMark::BYTES_MIN + NODE_COUNT_MAX * ObservedMark::BYTES_MIN;

    /// Returns a history without starts.
    pub fn new(owner: Option<(ClusterId, DirectoryId)>) -> Self {
        Self { owner, standing: HistoryStatus::Member, starts: Vec::new(), sightings: Vec::new() }
    }

    /// Reads a history.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("history", bytes).read("history")
    }

    /// Returns the fields in their order, with the encodings of the native protocol.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        bytes
    }

    /// Returns whether the directory must not take part as the member that it was.
    pub fn is_refuted(&self) -> bool {
        matches!(self.standing, HistoryStatus::Outdated | HistoryStatus::Forked)
    }

    /// Adds a start with a random id. A directory that has got a new id begins a new history.
    pub fn begin(&mut self, owner: (ClusterId, DirectoryId), incarnation: Incarnation, start: u64) {
        if self.owner != Some(owner) {
            *self = Self::new(Some(owner));
        }
        self.standing = HistoryStatus::Member;
        push_bounded(&mut self.starts, HistoryMark { incarnation, start, step: 0 }, START_COUNT_MAX);
    }

    /// Advances the present start, and returns its new mark.
    pub fn step(&mut self) -> HistoryMark {
        let mark = self.starts.last_mut().expect("a node that serves has begun a start");
        mark.step += 1;
        *mark
    }

    /// Returns the testimony of the member `own` for the member `to`.
    pub fn testify(&self, own: ReplicaId, metadata_version: MetadataVersion, to: ReplicaId) -> HistoryReport {
        HistoryReport {
            replica: own,
            standing: self.standing,
            metadata_version,
            starts: self.starts.clone(),
            of_receiver: self.sighting(to),
            is_linked: false,
        }
    }

    /// Compares the histories of both sides.
    pub fn judge(&self, theirs: &HistoryReport) -> HistoryComparison {
        if theirs.standing != HistoryStatus::Member {
            return HistoryComparison::PeerIsOld;
        }
        match (missing(&self.starts, theirs.of_receiver), missing(&theirs.starts, self.sighting(theirs.replica))) {
            (None, None) => HistoryComparison::Agreed,
            (Some(mark), None) => HistoryComparison::OwnIsOld(mark),
            (None, Some(_)) => HistoryComparison::PeerIsOld,
            (Some(_), Some(_)) => HistoryComparison::Parted,
        }
    }

    /// Notes that a peer has heard of a mark that this history lacks. `announced` is the last own start in the own
    /// metadata. If that start is not before the mark, the cluster has taken this directory for the true one.
    pub fn refute(&mut self, lacked: HistoryMark, announced: Incarnation) {
        let has_start = self.starts.iter().any(|own| own.start == lacked.start);
        let has_served = announced > lacked.incarnation || (announced == lacked.incarnation && !has_start);
        self.disqualify(has_served);
    }

    /// Notes that the directory is outdated, and whether it has served since it fell behind.
    pub fn disqualify(&mut self, has_served: bool) {
        self.standing = if has_served || self.standing == HistoryStatus::Forked {
            HistoryStatus::Forked
        } else {
            HistoryStatus::Outdated
        };
    }

    /// Returns whether another start of that member was heard last.
    pub fn knows_other_start(&self, theirs: &HistoryReport) -> bool {
        self.sighting(theirs.replica).is_some_and(|known| known.mark.start != last(&theirs.starts).start)
    }

    /// Notes the last mark of a peer whose testimony agrees.
    pub fn hear(&mut self, theirs: &HistoryReport) {
        let sighting = ObservedMark { replica: theirs.replica, mark: last(&theirs.starts), is_restored: false };
        if !self.sightings.contains(&sighting) {
            self.sightings.retain(|known| known.replica.node() != theirs.replica.node());
            push_bounded(&mut self.sightings, sighting, NODE_COUNT_MAX);
        }
    }

    /// Notes a step of the start that was heard last.
    pub fn hear_step(&mut self, node: NodeId, mark: HistoryMark) {
        let is_its = |known: &&mut ObservedMark| known.replica.node() == node && known.mark.start == mark.start;
        if let Some(known) = self.sightings.iter_mut().find(is_its) {
            known.mark.step = known.mark.step.max(mark.step);
        }
    }

    /// Lets the outdated directory of member `own` keep its id if all members are outdated. Returns whether it does.
    ///
    /// A voter decides once all members have the same metadata. The decision names the other directories, so they can
    /// follow after the voter has started.
    pub fn restore(
        &mut self,
        own: ReplicaId,
        version: MetadataVersion,
        members: &Members,
        roll: &[HistoryReport],
    ) -> bool {
        let names_own = |known: ObservedMark| known.is_restored && known.mark == last(&self.starts);
        let follows = roll.iter().any(|theirs| theirs.of_receiver.is_some_and(names_own));
        let may_decide = members.voters.contains(&own) && roll.iter().all(|theirs| theirs.metadata_version == version);
        let named = outdated_peers(own, members, roll).filter(|_| may_decide);
        if self.standing != HistoryStatus::Outdated || !(follows || named.is_some()) {
            return false;
        }
        let sight = |theirs: &HistoryReport| ObservedMark {
            replica: theirs.replica,
            mark: last(&theirs.starts),
            is_restored: true,
        };
        self.sightings = named.into_iter().flatten().map(sight).collect();
        self.standing = HistoryStatus::Restored;
        true
    }

    fn sighting(&self, replica: ReplicaId) -> Option<ObservedMark> {
        self.sightings.iter().copied().find(|known| known.replica == replica)
    }
}

/// Returns the testimonies of all other members, if there are any and all directories in the roll are outdated.
pub fn outdated_peers<'a>(
    own: ReplicaId,
    members: &Members,
    roll: &'a [HistoryReport],
) -> Option<Vec<&'a HistoryReport>> {
    let others = members.voters.iter().chain(&members.learners).filter(|id| **id != own);
    let present: Vec<_> = others.map(|id| roll.iter().find(|theirs| theirs.replica == *id)).collect::<Option<_>>()?;
    (!present.is_empty() && roll.iter().all(|theirs| theirs.standing == HistoryStatus::Outdated)).then_some(present)
}

/// Returns the mark of a sighting if the starts lack it. A mark from before the oldest start proves nothing.
fn missing(starts: &[HistoryMark], sighting: Option<ObservedMark>) -> Option<HistoryMark> {
    let mark = sighting?.mark;
    let is_there = starts.iter().any(|own| own.start == mark.start && own.step >= mark.step);
    let is_forgotten = mark.incarnation < starts.first()?.incarnation;
    (!is_there && !is_forgotten && !Mutation::HistoryNotChecked.is_active()).then_some(mark)
}

fn last(starts: &[HistoryMark]) -> HistoryMark {
    starts.last().copied().unwrap_or_default()
}

fn push_bounded<T>(list: &mut Vec<T>, item: T, count_max: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(count_max));
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: MetadataVersion = MetadataVersion(5);

    fn id(node: u32) -> ReplicaId {
        ReplicaId::first(NodeId(node))
    }

    /// Returns the history after further starts with these ids.
    fn after(history: &History, starts: impl IntoIterator<Item = u64>) -> History {
        let mut history = history.clone();
        for start in starts {
            let incarnation = Incarnation(last(&history.starts).incarnation.0 + 1);
            history.begin((ClusterId(1), DirectoryId(2)), incarnation, start);
        }
        history
    }

    fn said(history: &History, from: u32, to: u32) -> HistoryReport {
        history.testify(id(from), VERSION, id(to))
    }

    #[test]
    fn a_history_passes_only_with_the_mark_that_the_peer_has_heard() {
        let stopped = after(&History::default(), [1]);
        let running = after(&stopped, [2]);
        let mut original = running.clone();
        let mut peer = after(&History::default(), [9]);
        peer.hear(&said(&original, 0, 1));
        let heard = original.step();
        peer.hear_step(NodeId(0), heard);
        let lost_file = History { starts: after(&original, [3]).starts[2..].to_vec(), ..History::default() };
        let cases = [
            ("the same start", original.clone(), true),
            ("starts that the peer has missed", after(&original, 3..9), true),
            ("more starts than a history keeps", after(&original, 3..200), true),
            ("a lost file", lost_file, true),
            ("a snapshot", stopped.clone(), false),
            ("a snapshot that starts again and again", after(&stopped, 3..30), false),
            ("a snapshot of the running node", after(&running, [3]), false),
        ];
        for (name, history, passes) in cases {
            let expected = if passes {
                [HistoryComparison::Agreed; 2]
            } else {
                [HistoryComparison::OwnIsOld(heard), HistoryComparison::PeerIsOld]
            };
            assert_eq!([history.judge(&said(&peer, 1, 0)), peer.judge(&said(&history, 0, 1))], expected, "{name}");
        }
    }

    #[test]
    fn an_original_does_not_refute_the_cluster_that_was_restored_without_it() {
        let backup = after(&History::default(), [1]);
        let mut original = after(&backup, [2]);
        let mut restored = after(&backup, [3]);
        original.hear(&said(&after(&backup, [4]), 1, 0));
        restored.hear(&said(&after(&backup, [5]), 0, 1));
        assert_eq!(restored.judge(&said(&original, 0, 1)), HistoryComparison::Parted);
    }

    #[test]
    fn an_old_directory_has_forked_if_the_cluster_has_taken_one_of_its_later_starts() {
        use HistoryStatus::{Forked, Outdated};
        for (start, announced, expected) in [(2, 2, Outdated), (2, 3, Forked), (7, 1, Outdated), (7, 2, Forked)] {
            let mut history = after(&History::default(), 1..4);
            history.refute(HistoryMark { incarnation: Incarnation(2), start, step: 1 }, Incarnation(announced));
            assert_eq!(history.standing, expected, "{start} {announced}");
        }
    }

    #[test]
    fn only_outdated_directories_of_all_members_restore_the_cluster() {
        let original = after(&History::default(), [1]);
        let copy = History { standing: HistoryStatus::Outdated, ..original.clone() };
        let members = Members { voters: (0..3).map(id).collect(), learners: Vec::new() };
        let [one, two] = [1, 2].map(|node| said(&copy, node, 0));
        let refused = [
            vec![one.clone()],
            vec![one.clone(), said(&original, 2, 0)],
            vec![one.clone(), two.clone(), said(&original, 2, 0)],
            vec![one.clone(), HistoryReport { standing: HistoryStatus::Forked, ..two.clone() }],
            vec![one.clone(), HistoryReport { metadata_version: MetadataVersion(6), ..two.clone() }],
        ];
        for roll in refused {
            assert!(!copy.clone().restore(id(0), VERSION, &members, &roll), "{roll:?}");
        }

        let mut first = copy.clone();
        assert!(first.restore(id(0), VERSION, &members, &[one, two]));
        first = after(&first, [2]);
        assert!(copy.clone().restore(id(1), VERSION, &members, &[said(&first, 0, 1)]));
        first.hear(&said(&after(&copy, [3]), 1, 0));
        assert!(!copy.clone().restore(id(1), VERSION, &members, &[said(&first, 0, 1)]), "a decision counts once");
    }

    #[test]
    fn the_largest_history_reads_back_and_fits_its_limit() {
        let mut history = after(&History::default(), 0..100);
        for node in 0..=NODE_COUNT_MAX as u32 {
            history.hear(&said(&History::default(), node, 0));
        }
        assert!(history.encode().len() <= History::BYTES_MAX);
        assert_eq!(History::decode(&history.encode()).ok(), Some(history));
    }
}
