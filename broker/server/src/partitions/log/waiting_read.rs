//! The read of a caller that cannot come back later, such as the console. Unlike a consumer's read, it waits for the
//! bucket, and it does not trigger read-ahead.

use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::{AbortedRange, ErrorCode, IsolationLevel, Offset, SetId};
use ouzel_storage::StorageError;

use super::PartitionLog;
use crate::partitions::committed::StableRead;
use crate::partitions::replica_reads::{FailedRead, read_instead};
use crate::partitions::tiered::fetch::{self as tiered, TieredRecords};
use crate::partitions::tiered::lookups;
use crate::requests::error_map;
use crate::shard::large_reads::LargeReadPermit;

/// The result of [`PartitionLog::read_waiting`].
#[derive(Default)]
pub(crate) struct Records {
    /// Whole batches, in one piece or several.
    pub(crate) records: Vec<Bytes>,
    /// For `read_committed`, the aborted transactions among the records.
    pub(crate) aborted: Vec<AbortedRange>,
}

impl PartitionLog<'_> {
    /// Returns the first batches of `offsets`, up to `bytes_max` unless the first one is larger. Damaged records are
    /// read from the other replicas of `set`.
    pub(crate) async fn read_waiting(
        self,
        set: Option<SetId>,
        offsets: Range<Offset>,
        bytes_max: usize,
        isolation: IsolationLevel,
    ) -> Result<Records, ErrorCode> {
        let Self { state, id } = self;
        let from = offsets.start;
        let is_committed = isolation == IsolationLevel::ReadCommitted;

        // `local` consumes the loan, so the loan has ended before a read from the bucket asks for another one.
        let loan = LargeReadPermit::take(state, id, from).await.ok_or(ErrorCode::Overloaded)?;
        let local = async {
            let stable = StableRead::begin(&state.store, id, offsets.end)?;
            let (mut records, is_borrowed) = self.read_stored(set, from, bytes_max).await?;
            if tiered::cut_at_placeholder(state, id, from, &mut records) {
                return Ok(None);
            }

            let aborted = if is_committed {
                stable.finish(&state.store, from, (&mut records, is_borrowed)).await?
            } else {
                Vec::new()
            };
            Ok(Some(Records { records: loan.attach(records), aborted }))
        };
        match local.await {
            Ok(Some(read)) => return Ok(read),
            Err(error) if !tiered::has(state, id, from) => return Err(error_map::of_storage(&error)),
            Ok(None) | Err(_) => {}
        }

        let TieredRecords { records, aborted } = Box::pin(lookups::read(state, id, offsets, bytes_max)).await?;
        Ok(Records { records, aborted: if is_committed { aborted } else { Vec::new() } })
    }

    /// Returns the records, and whether they are from another replica.
    async fn read_stored(
        self,
        set: Option<SetId>,
        from: Offset,
        bytes_max: usize,
    ) -> Result<(Vec<Bytes>, bool), StorageError> {
        let Self { state, id } = self;
        let plan = self.plan_local_read(from, bytes_max)?;
        if !plan.needs_disk() {
            return Ok((self.read_planned(plan).await?, false));
        }

        match state.store.fetch(id, from, bytes_max, true).await {
            Ok(records) => Ok((records, false)),
            Err(error) => {
                let read = FailedRead { id, set, from, bytes_max, at_least_one: true };
                Ok((read_instead(state, read, error).await?, true))
            }
        }
    }
}
