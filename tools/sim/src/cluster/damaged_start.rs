//! Damages the files of a node that is down. Each kind of damage leaves evidence: it takes a commit that is proven
//! durable, because the loss of later ones alone looks like a torn write (rule J4).

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_runtime::sim::SimDisk;
use ouzel_runtime::{AlignedBuf, Fs, OpenMode};
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::witness::{self, Witness};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::events;
use super::nodes::Cluster;
use crate::lost_end::{StoredCommit, commits_of};

const METADATA: &str = "/data/metadata";

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum Damage {
    ZeroedCommit,
    ZeroedJournalEnd,
    ShortJournalFile,
    MissingJournalFile,
    ZeroedCheckpoints,
    MissingJournal,
    ZeroedMetadataLog,
    MissingMetadataLog,
}

/// A change of a file or a directory.
#[derive(Clone, Debug)]
pub(super) enum Edit {
    Write(PathBuf, usize, Vec<u8>),
    Truncate(PathBuf, usize),
    Remove(PathBuf),
    RemoveDirectory(PathBuf),
}

/// Damages a file of the node's last start.
pub(super) fn inflict(cluster: &mut Cluster, rng: &mut SmallRng, node: usize, damage: Damage) {
    let disk = cluster.world.disk(cluster.machines[node]);
    let mut journals = list(&disk, Path::new("/data/journals"), "");
    journals.retain(|path| path.to_string_lossy().starts_with("/data/journals/0"));
    let journal = journals.choose(rng).expect("the node has started").clone();
    let journal_files = list(&disk, &journal, ".journal");
    let file = journal_files.choose(rng).expect("a journal has a file").clone();
    let zero = |path: PathBuf, bytes| Edit::Write(path, 0, vec![0; bytes]);
    let edits = match damage {
        Damage::ZeroedCommit => {
            let commit = durable_commits(&disk, &journal).choose(rng).map(|commit| zeroed(commit, BLOCK));
            commit.into_iter().collect()
        }
        Damage::ZeroedJournalEnd => {
            let first = witnessed(&disk, &journal).saturating_sub(rng.random_range(0..10));
            let mut lost = commits_of(&disk, &journal);
            lost.retain(|commit| first > 0 && commit.header.fields.sequence >= first);
            lost.iter().map(|commit| zeroed(commit, commit.header.padded_bytes())).collect()
        }
        Damage::ShortJournalFile => {
            let written = read(&disk, &file).iter().rposition(|byte| *byte != 0).unwrap_or(0);
            vec![Edit::Truncate(file, rng.random_range(0..=written))]
        }
        Damage::MissingJournalFile => vec![Edit::Remove(file)],
        Damage::ZeroedCheckpoints => {
            let slots = [".0", ".1"].into_iter().flat_map(|slot| list(&disk, &journal, slot));
            slots.map(|path| zero(path.clone(), read(&disk, &path).len())).collect()
        }
        Damage::MissingJournal => vec![Edit::RemoveDirectory(journal)],
        Damage::ZeroedMetadataLog => {
            list(&disk, Path::new(METADATA), "").into_iter().map(|path| zero(path, BLOCK)).collect()
        }
        Damage::MissingMetadataLog => vec![Edit::RemoveDirectory(METADATA.into())],
    };
    tracing::info!(node, "damage: {damage:?}");
    apply(cluster, node, edits);
}

/// Returns the edits that put the node's metadata log back to its present content.
pub(super) fn backup_of_metadata(cluster: &Cluster, node: usize) -> Vec<Edit> {
    let disk = cluster.world.disk(cluster.machines[node]);
    list(&disk, Path::new(METADATA), "")
        .into_iter()
        .map(|path| Edit::Write(path.clone(), 0, read(&disk, &path)))
        .collect()
}

/// Returns whether the node still has all files of these edits.
pub(super) fn can_apply(cluster: &Cluster, node: usize, edits: &[Edit]) -> bool {
    let disk = cluster.world.disk(cluster.machines[node]);
    edits.iter().all(|edit| disk.read_file(edit.path()).is_ok())
}

/// Returns the edits that take all commits of a node's journals, and leave no evidence.
pub(super) fn zeroed_journals(cluster: &Cluster, node: usize) -> Vec<Edit> {
    let disk = cluster.world.disk(cluster.machines[node]);
    let journals = list(&disk, Path::new("/data/journals"), "");
    let files = journals
        .iter()
        .flat_map(|journal| [".journal", witness::FILE_NAME].map(|end| list(&disk, journal, end)).concat());
    files.map(|path| Edit::Write(path.clone(), 0, vec![0; read(&disk, &path).len()])).collect()
}

/// Makes the edits durably, on the node's machine.
pub(super) fn apply(cluster: &mut Cluster, node: usize, edits: Vec<Edit>) {
    events::expect_damage();
    let machine = cluster.machines[node];
    let mut ended = cluster.world.start(machine, 0, |shard| async move {
        for edit in edits {
            edit.make(&shard.fs()).await.expect("the file exists");
        }
    });
    assert!(cluster.world.run_until(Duration::from_secs(20), || ended.try_recv().is_some()), "an edit does not end");
    cluster.world.kill(machine);
}

impl Edit {
    fn path(&self) -> &Path {
        let (Self::Write(path, ..) | Self::Truncate(path, _) | Self::Remove(path) | Self::RemoveDirectory(path)) = self;
        path
    }

    async fn make(&self, fs: &Fs) -> io::Result<()> {
        let path = self.path();
        match self {
            Self::Write(.., bytes) if bytes.is_empty() => {}
            Self::Write(_, position, bytes) => {
                let mut buf = AlignedBuf::zeroed(bytes.len());
                buf.copy_from_slice(bytes);
                let file = fs.open(path, OpenMode::ReadWrite).await?;
                file.write_at(buf, *position as u64).await.0?;
                file.sync_all().await?;
            }
            Self::Truncate(_, bytes) => {
                let file = fs.open(path, OpenMode::ReadWrite).await?;
                file.truncate(*bytes as u64).await?;
                file.sync_all().await?;
            }
            Self::Remove(_) => fs.remove_file(path).await?,
            Self::RemoveDirectory(_) => fs.remove_dir_all(path).await?,
        }
        fs.sync_dir(path.parent().expect("the path is in the data directory")).await
    }
}

/// Returns each commit that a later one or the witness proves to be durable.
fn durable_commits(disk: &SimDisk, journal: &Path) -> Vec<StoredCommit> {
    let mut commits = commits_of(disk, journal);
    let proofs = commits.iter().map(|commit| commit.header.fields.durable_sequence);
    let durable = proofs.fold(witnessed(disk, journal), u64::max);
    commits.retain(|commit| commit.header.fields.sequence <= durable);
    commits
}

/// Returns the last commit that the witness of a journal proves; 0 for none.
fn witnessed(disk: &SimDisk, journal: &Path) -> u64 {
    let bytes = disk.read_file(&journal.join(witness::FILE_NAME)).unwrap_or_default();
    Witness::decode(&bytes, None).0.map_or(0, |witness| witness.durable_sequence)
}

fn zeroed(commit: &StoredCommit, bytes: usize) -> Edit {
    Edit::Write(commit.path.clone(), commit.position, vec![0; bytes])
}

fn list(disk: &SimDisk, directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let names = disk.read_dir(directory).expect("the directory exists").into_iter();
    names.filter(|name| name.ends_with(suffix)).map(|name| directory.join(name)).collect()
}

fn read(disk: &SimDisk, path: &Path) -> Vec<u8> {
    disk.read_file(path).expect("the file exists")
}
