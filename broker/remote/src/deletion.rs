//! Deletes the objects of a cluster that neither its tiers nor its kept backups can need (rules K12 to K14).
//!
//! The leader of the metadata takes a [`Mark`], and *sweeps* with it an interval later. A sweep relies only on facts
//! that stay true, so it may be late, interrupted or repeated, also on a deposed leader.

pub(crate) mod proof;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;
use futures_util::stream::FuturesUnordered;
use ouzel_protocol::peer::PackId;
use ouzel_protocol::{ClusterId, MetadataVersion};

use self::proof::{Era, ListedChunk, Standing, TierTable};
use crate::backup::Backup;
use crate::bucket::{Bucket, BucketFuture, PAGE_OBJECT_COUNT_MAX};
use crate::bucket_error::BucketError;
use crate::catalog::{CatalogError, ListedBackup, list_backups};
use crate::chunk::error::{ChunkError, ChunkFault};
use crate::chunk::reader::ChunkReader;
use crate::chunk::walk::ManifestWalk;
use crate::listing::Listing;
use crate::name::{Folder, ObjectKind, ObjectName};

/// Deletions in flight.
const DELETION_COUNT_MAX: usize = 16;
/// Packs in one mark. Later marks get the others.
const PACK_COUNT_MAX: usize = 64 * 1024;
/// Eras of backups in memory.
const ERA_COUNT_MAX: usize = 4;
/// The most sweeps from one listing of the chunks to the next. By default, that is one day.
const SWEEPS_PER_LISTING_MAX: usize = 24;

/// What decides whether a backup has expired (rule K12).
#[derive(Clone, Copy, Debug)]
pub struct BackupRetention {
    /// The current time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The current `backup.retention.ms`. It can extend the life of a backup, but never shorten it.
    pub retention_ms: u64,
    /// Whether the newest backup stays until the next one exists. That holds as long as backups are scheduled.
    pub keeps_newest: bool,
}

impl BackupRetention {
    /// Returns whether a backup is past both its recorded expiry and the current retention.
    pub fn is_past(self, backup: &ListedBackup) -> bool {
        let label = backup.label;
        self.now_ms >= label.expires_ms.max(label.time_ms.saturating_add_unsigned(self.retention_ms))
    }

    /// Returns whether a backup may be deleted. It covers the time until its successor, so that has to expire too.
    fn lets_go(self, backup: &ListedBackup, successor: Option<&ListedBackup>) -> bool {
        self.is_past(backup) && successor.map_or(!self.keeps_newest, |successor| self.is_past(successor))
    }
}

/// The state of a cluster at a moment at which no round of a backup runs.
#[derive(Debug)]
pub struct Mark {
    /// The tiers at that moment. Every later backup has these, or later ones.
    pub tiers: TierTable,
    /// Packs that no later backup will name.
    pub packs: BTreeSet<PackId>,
}

/// The objects that a backup needs.
#[derive(Debug)]
pub struct BackupNeeds {
    version: MetadataVersion,
    tiers: TierTable,
    packs: BTreeSet<PackId>,
}

/// The sweeps of one cluster. It remembers the backups that it has read.
pub struct Sweeper<'a> {
    bucket: &'a dyn Bucket,
    cluster: ClusterId,
    /// The kept backups, each with the version of its metadata.
    versions: BTreeMap<ListedBackup, MetadataVersion>,
    /// The packs that they name, each with the number of the newest such backup.
    needed_packs: BTreeMap<PackId, u64>,
    /// The number of sweeps that leave the chunks alone before one lists them again.
    sweeps_until_listing: usize,
}

/// The numbers of the objects that a sweep has deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct SweepCounts {
    pub backups: u64,
    pub packs: u64,
    /// `None` if this sweep did not list the chunks.
    pub chunks: Option<u64>,
}

/// The reason why a sweep has ended early.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SweepError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("a retained backup cannot be read: {0}")]
    Backup(#[from] CatalogError),
    #[error("the retained backups span too many metadata rollbacks; deletion will resume when they expire")]
    TooManyEras,
}

/// Deletions that overlap.
struct Deletions<'a> {
    bucket: &'a dyn Bucket,
    running: FuturesUnordered<BucketFuture<'a, ()>>,
    count: u64,
}

impl BackupNeeds {
    /// Collects the needs of a backup. That is too long for one turn of a shard.
    pub fn of(backup: &Backup) -> Self {
        Self { version: backup.image.version(), tiers: TierTable::of(&backup.image), packs: backup.packs() }
    }
}

impl<'a> Sweeper<'a> {
    /// Creates a sweeper. Makes no request.
    pub fn new(bucket: &'a dyn Bucket, cluster: ClusterId) -> Self {
        Self { bucket, cluster, versions: BTreeMap::new(), needed_packs: BTreeMap::new(), sweeps_until_listing: 0 }
    }

    /// Returns whether the last sweep has kept any backup.
    pub fn has_backups(&self) -> bool {
        !self.versions.is_empty()
    }

    /// Lists the packs for a mark. Call it before the moment of the mark, and then remove those that a later round may
    /// use again.
    pub async fn list_packs(&self) -> Result<BTreeSet<PackId>, BucketError> {
        let mut packs = BTreeSet::new();
        let mut listing = Listing::new(self.bucket, Folder::Packs(self.cluster));
        while packs.len() < PACK_COUNT_MAX
            && let Some(object) = listing.next().await?
        {
            if let ObjectKind::Pack { id } = object.name.kind
                && !self.needed_packs.contains_key(&PackId(id))
            {
                packs.insert(PackId(id));
            }
        }
        Ok(packs)
    }

    /// Deletes the expired backups, and then the packs and chunks that nothing needs. `read` downloads a backup, and
    /// `observe` sees every chunk that is listed. Cancel-safe.
    ///
    /// Listings cost money, so the more chunks there are, the more sweeps skip them.
    pub async fn sweep(
        &mut self,
        mark: Mark,
        retention: BackupRetention,
        read: impl AsyncFn(ListedBackup) -> Result<BackupNeeds, CatalogError>,
        mut observe: impl FnMut(ObjectName),
    ) -> Result<SweepCounts, SweepError> {
        let listed = list_backups(self.bucket, Some(self.cluster)).await?;
        let mut expired = Vec::new();
        let mut kept = Vec::new();
        for (index, backup) in listed.iter().enumerate() {
            if retention.lets_go(backup, listed.get(index + 1)) {
                expired.push(backup.name);
            } else {
                kept.push(*backup);
            }
        }
        let backups = self.delete_all(expired.into_iter()).await?;

        self.follow(&kept, &read).await?;
        let unneeded = mark.packs.iter().filter(|pack| !self.needed_packs.contains_key(pack));
        let packs = self.delete_all(unneeded.map(|pack| ObjectName::pack(self.cluster, pack.0))).await?;

        if self.sweeps_until_listing > 0 {
            self.sweeps_until_listing -= 1;
            return Ok(SweepCounts { backups, packs, chunks: None });
        }

        // The version falls only if the nodes were put back to older copies of their disks.
        let mut eras = vec![Era { first: mark.tiers, last: None }];
        for era in kept.chunk_by(|backup, next| self.versions[backup] <= self.versions[next]) {
            if eras.len() > ERA_COUNT_MAX {
                return Err(SweepError::TooManyEras);
            }
            eras.push(Era { first: read(era[0]).await?.tiers, last: Some(read(era[era.len() - 1]).await?.tiers) });
        }

        let mut listed_count = 0;
        let count = |name| {
            listed_count += 1;
            observe(name);
        };
        let chunks = self.delete_chunks(&eras, count).await?;
        self.sweeps_until_listing = (listed_count / PAGE_OBJECT_COUNT_MAX).min(SWEEPS_PER_LISTING_MAX - 1);
        Ok(SweepCounts { backups, packs, chunks: Some(chunks) })
    }

    /// Forgets the backups that are gone, and reads the new ones.
    async fn follow(
        &mut self,
        kept: &[ListedBackup],
        read: &impl AsyncFn(ListedBackup) -> Result<BackupNeeds, CatalogError>,
    ) -> Result<(), CatalogError> {
        let oldest_number = kept.first().map_or(u64::MAX, |oldest| oldest.label.number);
        self.versions.retain(|backup, _| backup.label.number >= oldest_number);
        self.needed_packs.retain(|_, number| *number >= oldest_number);

        // If a backup has gone before an older one, we can only tell which packs it freed by reading the others again.
        if self.versions.keys().any(|backup| kept.binary_search(backup).is_err()) {
            self.versions.clear();
            self.needed_packs.clear();
        }

        for backup in Vec::from_iter(kept.iter().filter(|backup| !self.versions.contains_key(backup))) {
            let BackupNeeds { version, packs, .. } = read(*backup).await?;
            for pack in packs {
                let number = self.needed_packs.entry(pack).or_default();
                *number = backup.label.number.max(*number);
            }
            self.versions.insert(*backup, version);
        }
        Ok(())
    }

    async fn delete_chunks(&self, eras: &[Era], mut observe: impl FnMut(ObjectName)) -> Result<u64, BucketError> {
        let mut deletions = Deletions::new(self.bucket);
        let mut listing = Listing::new(self.bucket, Folder::Chunks(self.cluster));
        let mut furthest: Option<ListedChunk> = None;
        let mut next = listing.next().await?.and_then(|object| ListedChunk::named(object.name));
        while let Some(chunk) = next {
            observe(chunk.name);
            next = listing.next().await?.and_then(|object| ListedChunk::named(object.name));
            let has_rival = furthest.is_some_and(|earlier| earlier.overlaps(&chunk))
                || next.is_some_and(|later| chunk.overlaps(&later));
            if self.is_unused(eras, &chunk, has_rival).await? {
                deletions.add(chunk.name).await?;
            }
            furthest = furthest.into_iter().chain([chunk]).max_by_key(|one| (one.partition, one.end));
        }
        deletions.finish().await
    }

    /// Returns whether each era proves that it does not use a chunk. Reads a manifest only if the chunk has a *rival*:
    /// another object with one of its offsets.
    async fn is_unused(&self, eras: &[Era], chunk: &ListedChunk, has_rival: bool) -> Result<bool, BucketError> {
        let mut walks = Vec::new();
        for era in eras {
            match era.standing(chunk) {
                Standing::Unused => {}
                Standing::Covered(tier) if has_rival => {
                    let newest = tier.newest.expect("an empty tier covers no chunk");
                    walks.push(ManifestWalk::new(newest, chunk.base.max(tier.start)));
                }
                Standing::Covered(_) | Standing::Pending => return Ok(false),
            }
        }

        let reader = ChunkReader::new(self.bucket, self.cluster, chunk.partition);
        for mut walk in walks {
            match reader.next(&mut walk, |_| true).await {
                Ok(Some(entry)) if entry.base < chunk.end && entry.id != chunk.id => {}
                Err(ChunkError { fault: ChunkFault::Bucket(error), .. }) => return Err(error),
                // A damaged manifest proves nothing.
                Ok(_) | Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn delete_all(&self, names: impl Iterator<Item = ObjectName>) -> Result<u64, BucketError> {
        let mut deletions = Deletions::new(self.bucket);
        for name in names {
            deletions.add(name).await?;
        }
        deletions.finish().await
    }
}

impl<'a> Deletions<'a> {
    fn new(bucket: &'a dyn Bucket) -> Self {
        Self { bucket, running: FuturesUnordered::new(), count: 0 }
    }

    async fn add(&mut self, name: ObjectName) -> Result<(), BucketError> {
        if self.running.len() == DELETION_COUNT_MAX {
            self.running.try_next().await?;
        }
        self.running.push(self.bucket.delete(name));
        self.count += 1;
        Ok(())
    }

    /// Waits for all deletions, and returns their number.
    async fn finish(self) -> Result<u64, BucketError> {
        self.running.try_collect::<()>().await?;
        Ok(self.count)
    }
}
