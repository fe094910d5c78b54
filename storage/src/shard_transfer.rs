//! Hands partitions over to another shard of the node, while both run (rule J16). The segment files stay where they
//! are, so only the state of a checkpoint travels.
//!
//! | Step | Shard | Afterwards, recovery finds the partition |
//! |---|---|---|
//! | [`Store::release`] | old | in the old journal, whose replay writes nothing for it |
//! | [`Store::adopt`] | new | in both journals, and prefers the higher assignment epoch |
//! | [`Store::forget`] | old | in the new journal |

use std::path::PathBuf;
use std::rc::Rc;

use futures_util::future::try_join_all;
use ouzel_protocol::PartitionId;

use crate::cleanup::delete::close_partition;
use crate::config::PartitionConfig;
use crate::core::Core;
use crate::error::StorageError;
use crate::recovery::create::add_recovered;
use crate::recovery::replay::without_entries;
use crate::state::partition::{Partition, Phase, SharedPartition};
use crate::state::recovered::RecoveredPartition;
use crate::store::Store;
use crate::write::checkpoint::{partition_checkpoint, write_checkpoint};
use crate::write::removal::remove_replaced;
use crate::write::settle::settle;
use crate::write::sync::sync_where;
use crate::write::write_back::{Timing, write_back_partitions};

/// Write-backs in flight. Clients wait for a shard transfer.
const WRITE_BACKS_IN_FLIGHT: usize = 16;

impl Store {
    /// Ends the active segments of partitions, and moves all of their records into synced segments. A later
    /// [`Store::release`] then needs no new file, unless records were appended meanwhile. Cancel-safe.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk. The partitions stay usable.
    pub async fn prepare_shard_transfer(&self, ids: &[PartitionId]) -> Result<(), StorageError> {
        let core = &self.0;
        let handles = find_all(core, ids)?;
        let is_pending = |handle: &&SharedPartition| !is_in_segments(&handle.borrow());
        while handles.iter().any(|handle| is_pending(&handle)) {
            let mut pending = Vec::new();
            for handle in handles.iter().filter(is_pending) {
                let mut partition = handle.borrow_mut();
                if partition.phase != Phase::Open {
                    return Err(StorageError::UnknownPartition { partition: partition.id });
                }
                core.end_segment(&mut partition);
                pending.push(partition.id);
            }
            self.flush().await?;
            write_back_partitions(core, pending.clone(), WRITE_BACKS_IN_FLIGHT, Timing::InTurn).await?;
            // A task of its own, because a sync must not be cancelled.
            pending.sort_unstable();
            let is_wanted = move |partition: &Partition| pending.binary_search(&partition.id).is_ok();
            core.to_the_end(async move |core| sync_where(&core, is_wanted).await).await?;
        }
        Ok(())
    }

    /// Takes no more changes of partitions, and returns their states for [`Store::adopt`]. Must not be cancelled.
    ///
    /// # Errors
    /// The errors of [`Store::prepare_shard_transfer`]. Only a restart makes the partitions usable again then.
    pub async fn release(&self, ids: &[PartitionId]) -> Result<Vec<RecoveredPartition>, StorageError> {
        let core = &self.0;
        self.prepare_shard_transfer(ids).await?;
        let handles = find_all(core, ids)?;
        for handle in &handles {
            let mut partition = handle.borrow_mut();
            partition.phase = Phase::Closed;
            partition.moved.notify_all();
        }
        // Log starts and replicated direct writes may still be queued.
        self.flush().await?;
        while handles.iter().any(|handle| handle.borrow().is_writing_back || handle.borrow().compacting) {
            core.write_back.ended.notified().await;
        }
        settle(core, |direct| ids.contains(&direct.location.partition)).await?;
        remove_replaced(core).await?;
        write_checkpoint(core, core.journal.last_released_file()).await?;
        let damaged = core.damaged_ranges();
        let state = |handle: &SharedPartition| {
            let checkpoint = partition_checkpoint(core, &handle.borrow());
            let mut state = without_entries(&checkpoint).expect("the checkpoint was made here");
            state.assignment_epoch = state.assignment_epoch.after_shard_transfer();
            for segment in &mut state.segments {
                let place = (state.id, segment.base);
                let known = damaged.iter().find(|range| (range.partition, range.segment.base) == place);
                segment.known_damage = known.map(|range| range.offsets.clone());
            }
            state
        };
        Ok(handles.iter().map(state).collect())
    }

    /// Opens partitions that another shard has released. That is durable when this returns. Must not be cancelled.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn adopt(&self, partitions: Vec<(RecoveredPartition, PartitionConfig)>) -> Result<(), StorageError> {
        let core = &self.0;
        partitions.into_iter().for_each(|(state, config)| add_recovered(core, state, config));
        write_checkpoint(core, core.journal.last_released_file()).await
    }

    /// Closes released partitions that another shard has adopted. Their files stay.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk.
    pub async fn forget(&self, ids: &[PartitionId]) -> Result<(), StorageError> {
        let core = &self.0;
        try_join_all(ids.iter().map(|id| close_partition(core, *id))).await?;
        for id in ids {
            core.segments.forget(*id);
            core.segments.forget_directory(*id);
        }
        Ok(())
    }

    /// Closes partitions, and returns their directories, which then have all of their records.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk.
    pub async fn close_whole(&self, ids: &[PartitionId]) -> Result<Vec<PathBuf>, StorageError> {
        let directory = |handle: SharedPartition| handle.borrow().directory(self.data_dir());
        let directories = find_all(&self.0, ids)?.into_iter().map(directory).collect();
        self.prepare_shard_transfer(ids).await?;
        self.forget(ids).await?;
        Ok(directories)
    }
}

fn find_all(core: &Rc<Core>, ids: &[PartitionId]) -> Result<Vec<SharedPartition>, StorageError> {
    ids.iter().map(|id| core.partitions.find(*id)).collect()
}

fn is_in_segments(partition: &Partition) -> bool {
    partition.synced == partition.appended
}
