//! Watches the directories that are set aside (`shard/set_aside.rs`): measures them for the status, and deletes those
//! that get a proof (rule V10). Lives on every shard.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::{MetadataImage, ReplicaDisposition};
use ouzel_protocol::{MetadataVersion, PartitionId, ShardIndex};
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;
use ouzel_storage::{Proof, delete_replica};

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
    None,
    UntilCopied,
    Lasting,
}

/// Runs until the stop. Does no work while nothing is set aside.
pub(super) async fn watch(state: Rc<ShardState>) {
    let list = &state.topics.set_aside;
    if state.index == ShardIndex(0) {
        add_existing(&state).await;
    }
    loop {
        while list.directories.borrow().is_empty() {
            list.added.notified().await;
        }
        measure(&state).await;

        let count = list.directories.borrow().len() as u32;
        state.shard.sleep(PAUSE + PAUSE_PER_DIRECTORY * count).await;
        if let Err(error) = settle(&state).await {
            tracing::warn!(%error, "files that are set aside stay; the node tries again");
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

/// Notes the size of each directory, and forgets those that are gone.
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

/// Deletes the directories that have got their proof, and keeps those that never will.
async fn settle(state: &ShardState) -> io::Result<()> {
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
    let of_replicas =
        join_all(state.links.iter().map(&ask)).await.into_iter().fold(DirectoryUse::None, DirectoryUse::max);
    if of_replicas == DirectoryUse::UntilCopied {
        return Ok(());
    }

    let fs = state.shard.fs();
    let mut lasting = Vec::new();
    let mut count = 0;
    for (path, known) in waiting {
        match of_replicas.max(need_of_records(state, &path, known.before.as_deref())) {
            DirectoryUse::None => {
                delete_replica(&fs, &path, Proof::Duplicate).await.map_err(io::Error::other)?;
                count += 1;
            }
            DirectoryUse::UntilCopied => {}
            DirectoryUse::Lasting => lasting.push(path),
        }
    }
    if count > 0 {
        tracing::info!(count, "the directories that were set aside are removed");
    }

    let kept = SetAside::kept(state.topics.incarnation).take(&fs, &lasting).await?;
    kept.into_iter().for_each(|path| list.add(path, None));
    Ok(())
}

fn need_of_records(state: &ShardState, path: &Path, before: Option<&MetadataImage>) -> DirectoryUse {
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let need = |id: PartitionId| match image.disposition(before, state.node, id) {
        ReplicaDisposition::AlsoIn(assignment) if !leaders.has_leader(assignment) => DirectoryUse::UntilCopied,
        ReplicaDisposition::Deleted | ReplicaDisposition::Moved | ReplicaDisposition::AlsoIn(_) => DirectoryUse::None,
        ReplicaDisposition::Unknown => DirectoryUse::Lasting,
    };
    if let Some((id, _)) = path.file_name().and_then(|name| parse_prefixed_dir_name(name.to_str()?)) {
        return need(id);
    }
    // A metadata log has no records.
    if path.parent() == Some(state.store.data_dir()) {
        return DirectoryUse::None;
    }

    // A journal may have records of each partition that was here.
    let then = before.unwrap_or(&image);
    let needs = then.partitions().filter_map(|(.., partition)| match then.holding_shard(partition, state.node, 1) {
        Some(_) => Some(need(partition.partition_id)),
        None => before.is_none().then(|| need(partition.partition_id)).filter(|need| *need == DirectoryUse::Lasting),
    });
    needs.fold(DirectoryUse::None, DirectoryUse::max)
}

fn need_of_replicas(state: &ShardState) -> DirectoryUse {
    if state.replicas.borrow().values().any(|replica| replica.state().has_found_recovering_majority()) {
        return DirectoryUse::Lasting;
    }
    // A full disk needs the space for the replica, and a leader has all records of its set.
    let gives_way = |set| state.store.refuses_appends() && state.topics.leaders().leader(set).is_some();
    let sets = state.store.stored_sets().into_iter();
    let mut recovering = sets.filter(|(_, stored)| stored.state.as_ref().is_some_and(|state| state.recovery.is_some()));
    if recovering.all(|(set, _)| gives_way(set)) { DirectoryUse::None } else { DirectoryUse::UntilCopied }
}
