//! Cleans up directories that were set aside because they might hold the last copy of a record (`shard/set_aside.rs`).
//! A task on every shard measures them for the status report, and deletes a directory only after verifying that the
//! remaining replicas have all of its records (rule V10). If that can never be shown, the directory is kept for the
//! operator.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use ouzel_broker_core::verification::ReplicaVerification;
use ouzel_broker_core::{MetadataImage, ReplicaDisposition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{MetadataVersion, Offset, PartitionId, ShardIndex};
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;
use ouzel_storage::{Proof, delete_replica};

use crate::services::comparisons::remaining;
use crate::shard::queues::ShardLink;
use crate::shard::set_aside::{SetAside, is_kept, is_set_aside};
use crate::shard::state::ShardState;
use crate::startup::data_dir::{journals_dir, partitions_dir};

/// Time between two looks at the directories, and the time that each directory adds to it.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_PER_DIRECTORY: Duration = Duration::from_millis(5);

/// The need for a directory. The highest need of all shards and of all its partitions counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum DirectoryUse {
    /// It can go once the replicas of its partitions are verified.
    UntilVerified,
    /// Its partitions have no leader, or this node is still catching up.
    UntilCopied,
    /// It may have records that no other node has, so only the operator removes it.
    Lasting,
}

/// The verifications for the directories of one shard.
#[derive(Default)]
struct Verifications {
    running: BTreeMap<PartitionId, ReplicaVerification>,
    /// The partitions that were verified since the start, which is when journals are set aside.
    since_start: BTreeSet<PartitionId>,
    /// The partitions whose replicas have given up records, which a directory may still have.
    with_holes: BTreeSet<PartitionId>,
    /// Set if a verification can go on without a pause.
    is_busy: bool,
}

/// Runs until the stop. Does no work while nothing is set aside.
pub(super) async fn watch(state: Rc<ShardState>) {
    let list = &state.topics.set_aside;
    if state.index == ShardIndex(0) {
        add_existing(&state).await;
    }

    let mut verifications = Verifications::default();
    loop {
        while list.directories.borrow().is_empty() {
            verifications = Verifications::default();
            list.added.notified().await;
        }
        measure(&state).await;

        if !std::mem::take(&mut verifications.is_busy) {
            let count = list.directories.borrow().len() as u32;
            state.shard.sleep(PAUSE + PAUSE_PER_DIRECTORY * count).await;
        }
        if let Err(error) = settle(&state, &mut verifications).await {
            tracing::warn!(%error, "could not remove set-aside files; will retry");
        }
    }
}

/// Lists the directories of the start. One that cannot be listed costs only disk space.
async fn add_existing(state: &ShardState) {
    let image = state.topics.image();
    let of_this_start = SetAside::until_copied(state.topics.incarnation);
    let data_dir = state.store.data_dir();
    for parent in [partitions_dir(data_dir), journals_dir(data_dir), data_dir.to_owned()] {
        let entries = state.shard.fs().read_dir(&parent).await.unwrap_or_default().into_iter();
        for entry in entries.filter(|entry| entry.is_dir && is_set_aside(entry.name.as_ref())) {
            let path = parent.join(entry.name);
            let before = of_this_start.has_taken(&path).then_some(&image);
            state.topics.set_aside.add(path, before);
        }
    }
}

/// Records the size of each directory, and forgets those that are gone.
async fn measure(state: &ShardState) {
    let directories = &state.topics.set_aside.directories;
    let paths: Vec<_> = directories.borrow().keys().cloned().collect();
    for path in paths {
        match state.shard.fs().read_dir(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => drop(directories.borrow_mut().remove(&path)),
            files => {
                let bytes = files.iter().flatten().map(|file| file.bytes).sum();
                directories.borrow_mut().entry(path).and_modify(|known| known.bytes = Some(bytes));
            }
        }
    }
}

/// Deletes the directories whose records are verified elsewhere, and keeps those whose records never will be.
async fn settle(state: &ShardState, verifications: &mut Verifications) -> io::Result<()> {
    let list = &state.topics.set_aside;
    let mut waiting = list.directories.borrow().clone();
    waiting.retain(|path, _| !is_kept(path));
    if waiting.is_empty() {
        return Ok(());
    }
    let ask = async |link: &ShardLink| {
        let need = link.requests.call(MetadataVersion(0), async |there: Rc<ShardState>| need_of_replicas(&there)).await;
        need.unwrap_or(DirectoryUse::UntilCopied)
    };
    let of_replicas = join_all(state.links.iter().map(&ask)).await.into_iter().max().expect("a node has shards");
    if of_replicas == DirectoryUse::UntilCopied {
        return Ok(());
    }

    let mut due = BTreeSet::new();
    for (path, known) in &waiting {
        let (need, ids) = need_of_records(state, path, known.before.as_deref());
        if need.max(of_replicas) == DirectoryUse::UntilVerified {
            due.extend(ids.into_iter().filter(|id| !verifications.is_valid_for(path, *id)));
        }
    }
    let verified = verifications.advance(state, due).await;

    let fs = state.shard.fs();
    let mut lasting = Vec::new();
    let mut count = 0;
    for (path, known) in waiting {
        // The metadata may have changed during the verification.
        let (mut need, ids) = need_of_records(state, &path, known.before.as_deref());
        if ids.iter().any(|id| verifications.with_holes.contains(id)) {
            need = DirectoryUse::Lasting;
        }
        let is_verified = ids.iter().all(|id| verified.contains(id) || verifications.is_valid_for(&path, *id));
        match need.max(of_replicas) {
            DirectoryUse::UntilVerified if is_verified || Mutation::SetAsideWithoutVerification.is_active() => {
                delete_replica(&fs, &path, Proof::Duplicate).await.map_err(io::Error::other)?;
                list.directories.borrow_mut().remove(&path);
                count += 1;
            }
            DirectoryUse::UntilVerified | DirectoryUse::UntilCopied => {}
            DirectoryUse::Lasting => lasting.push(path),
        }
    }
    if count > 0 {
        tracing::info!(count, "removed the directories that were set aside");
    }

    let kept = SetAside::kept(state.topics.incarnation).take(&fs, &lasting).await?;
    kept.into_iter().for_each(|path| list.add(path, None));
    Ok(())
}

impl Verifications {
    /// Returns whether an earlier verification of a partition counts for a directory. A journal has to collect them,
    /// because it has records of many partitions. A replica is deleted only right after a verification.
    fn is_valid_for(&self, path: &Path, id: PartitionId) -> bool {
        partition_of(path).is_none() && self.since_start.contains(&id)
    }

    /// Continues the verifications of these partitions, and returns those that are complete now.
    async fn advance(&mut self, state: &ShardState, due: BTreeSet<PartitionId>) -> BTreeSet<PartitionId> {
        let image = state.topics.image();
        self.running.retain(|id, _| due.contains(id));
        for id in due {
            let mut nodes = image.locate(id).map_or(Vec::new(), |(.., partition)| image.replicas(partition).to_vec());
            // On a full disk, this node's own replica cannot catch up until the directory has made room for it.
            if state.store.refuses_appends() && nodes.len() > 1 {
                nodes.retain(|node| *node != state.node);
            }
            if !self.running.get(&id).is_some_and(|known| known.covers(&nodes)) {
                self.running.insert(id, remaining::begin(&image, id, nodes, Offset::ZERO));
            }
        }

        let steps = stream::iter(self.running.values_mut())
            .map(async |verification| (verification.partition(), remaining::advance(state, verification).await));
        let outcomes: Vec<_> = steps.buffer_unordered(remaining::CONCURRENT_COUNT_MAX).collect().await;

        let mut verified = BTreeSet::new();
        for (id, outcome) in outcomes {
            match outcome {
                Ok(true) if self.running[&id].has_hole() => _ = self.with_holes.insert(id),
                Ok(true) => _ = verified.insert(id),
                Ok(false) => self.is_busy = true,
                Err(reason) => tracing::debug!(partition = id.0, %reason, "files that are set aside stay for now"),
            }
        }
        self.running.retain(|id, _| !verified.contains(id));
        self.since_start.extend(&verified);
        verified
    }
}

/// Returns the need for a directory according to the metadata, and the partitions whose records it may have.
fn need_of_records(
    state: &ShardState,
    path: &Path,
    before: Option<&MetadataImage>,
) -> (DirectoryUse, Vec<PartitionId>) {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let need = |id: PartitionId| match image.disposition(before, state.node, id) {
        ReplicaDisposition::AlsoIn(assignment) if !leaders.has_leader(assignment) => DirectoryUse::UntilCopied,
        ReplicaDisposition::Unknown => DirectoryUse::Lasting,
        _ => DirectoryUse::UntilVerified,
    };
    if let Some(id) = partition_of(path) {
        return match image.locate(id) {
            None => (need(id), Vec::new()),
            // After a restart of this node, nothing tells whether an only replica has given up records in the meantime.
            Some((.., partition)) if before.is_none() && partition.set.is_none() => (DirectoryUse::Lasting, Vec::new()),
            Some(_) => (need(id), vec![id]),
        };
    }
    // A metadata log has no records.
    if path.parent() == Some(state.store.data_dir()) {
        return (DirectoryUse::UntilVerified, Vec::new());
    }

    // A journal may have records of each partition that was here.
    let then = before.unwrap_or(&image);
    let mut highest = DirectoryUse::UntilVerified;
    let mut ids = Vec::new();
    for (.., partition) in then.partitions() {
        let id = partition.partition_id;
        if then.holding_shard(partition, state.node, 1).is_some() {
            highest = highest.max(need(id));
            ids.extend(image.locate(id).map(|_| id));
        } else if before.is_none() && need(id) == DirectoryUse::Lasting {
            highest = DirectoryUse::Lasting;
        }
    }
    (highest, ids)
}

/// Returns the partition whose replica a directory is; `None` for a journal or a metadata log.
fn partition_of(path: &Path) -> Option<PartitionId> {
    parse_prefixed_dir_name(path.file_name()?.to_str()?).map(|(id, _)| id)
}

fn need_of_replicas(state: &ShardState) -> DirectoryUse {
    if state.replicas.borrow().values().any(|replica| replica.state().has_found_recovering_majority()) {
        return DirectoryUse::Lasting;
    }
    // A full disk needs the space for the replica, and a leader has all records of its set.
    let gives_way = |set| state.store.refuses_appends() && state.topics.leaders().leader(set).is_some();
    let sets = state.store.stored_sets().into_iter();
    let mut recovering = sets.filter(|(_, stored)| stored.state.as_ref().is_some_and(|state| state.recovery.is_some()));
    if recovering.all(|(set, _)| gives_way(set)) { DirectoryUse::UntilVerified } else { DirectoryUse::UntilCopied }
}
