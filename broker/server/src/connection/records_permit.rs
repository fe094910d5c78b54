//! Reserves the memory for the records of one response, for fetches and share fetches alike. How much a response gets
//! depends on its connection's window (`response_window.rs`) and on the shard's free memory (`shard/record_memory.rs`).

use bytes::Bytes;
use ouzel_protocol::native::limits::FETCH_BYTES_MAX;
use ouzel_runtime::sync::Permit;
use ouzel_runtime::{counting, pace};

use crate::connection::Connection;
use crate::limits::{CONNECTION_RESPONSE_BYTES_MAX, SMALL_RECORDS_BYTES};
use crate::memory::fair_semaphore::FairPermit;
use crate::net::connection_error::ConnectionError;
use crate::shard::record_memory::ReaderSpeed;

/// The memory for the records of one response, from the budgets of its connection and of the shard.
pub(crate) struct RecordsPermit {
    of_connection: Permit,
    of_shard: FairPermit,
    /// Set for a fetch that reads from disk, until its read has finished.
    disk_turn: Option<FairPermit>,
}

/// The memory that a read asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordsDemand {
    /// The most that the client wants and may have.
    pub(crate) bytes_max: usize,
    /// The size of the first batch, if an earlier read has found it too large for its permit, and otherwise 0. Most
    /// batches are far below the limit of their topic, so we do not reserve that limit up front.
    pub(crate) first_batch_bytes: usize,
}

impl RecordsPermit {
    /// Returns the bytes of records that the permit covers.
    pub(crate) fn bytes(&self) -> usize {
        self.of_shard.count()
    }
}

impl Connection {
    /// Returns the most bytes of records that this connection's next response may have, if memory is free.
    pub(crate) fn response_bytes_max(&self) -> usize {
        self.responses.window.bytes().min(FETCH_BYTES_MAX)
    }

    /// Waits for the memory of a read. The permit covers the first batch, unless that is larger than any permit.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If the connection is closed meanwhile.
    pub(crate) async fn reserve_records(&self, demand: RecordsDemand) -> Result<RecordsPermit, ConnectionError> {
        let memory = &self.state.memory.records;
        let bytes_min = demand.first_batch_bytes.clamp(memory.grant_bytes_min(), memory.first_batch_bytes_max());
        let bytes_max = demand.bytes_max.min(self.response_bytes_max()).max(bytes_min);
        let of_connection = self.unless_closed(self.response_bytes.acquire(self.own_bytes(bytes_max))).await?;

        // Fetches that need the disk wait for it without memory, which consumers at the tail can use meanwhile.
        let mut disk_turn = None;
        if self.reads_disk.get() {
            disk_turn = Some(self.unless_closed(self.state.partitions.disk_readers.acquire(1)).await?);
        }

        let speed = self.responses.window.speed();
        if let Some(of_shard) = memory.try_reserve(speed, bytes_min..=bytes_max) {
            return Ok(self.granted(RecordsPermit { of_connection, of_shard, disk_turn }));
        }
        if demand.first_batch_bytes == 0
            && let Some(of_shard) = memory.try_reserve_small()
        {
            return Ok(self.granted(RecordsPermit { of_connection, of_shard, disk_turn }));
        }

        // Slow readers can wait here for seconds, so they must not keep the others from the disk.
        drop(disk_turn);
        let in_line = async {
            // Only one fetch of each connection is in the shard's line, however many it has sent.
            let _turn = self.response_turn.acquire(1).await;
            memory.reserve(speed, bytes_min).await
        };
        let of_shard = self.unless_closed(Box::pin(in_line)).await?;
        Ok(self.granted(RecordsPermit { of_connection, of_shard, disk_turn: None }))
    }

    /// Reserves the memory for records that have been read from the cache, if that takes no waiting and they are no
    /// more than this connection's fair share.
    pub(crate) fn try_reserve_records(&self, bytes: usize) -> Option<RecordsPermit> {
        let memory = &self.state.memory.records;
        let of_connection = self.response_bytes.try_acquire(self.own_bytes(bytes))?;
        let of_shard =
            memory.try_reserve(self.responses.window.speed(), bytes.min(memory.grant_bytes_min())..=bytes)?;
        (of_shard.count() == bytes).then(|| self.granted(RecordsPermit { of_connection, of_shard, disk_turn: None }))
    }

    /// Records that a fetch has run out of records and is about to wait for new ones.
    pub(crate) fn note_caught_up(&self) {
        // A native client may be behind in other partitions on the same connection.
        if !self.watch.is_sending() {
            self.responses.window.on_caught_up();
        }
    }

    /// Releases the memory that a read has not used. A first batch that is larger than its permit is sent all the same.
    pub(crate) fn trim_records(&self, permit: &mut RecordsPermit, used_bytes: usize) {
        let RecordsPermit { of_connection, of_shard, disk_turn } = permit;
        drop(disk_turn.take());
        drop(of_connection.split(of_connection.count().saturating_sub(self.own_bytes(used_bytes))));
        drop(of_shard.split(of_shard.count().saturating_sub(used_bytes)));
    }

    /// Returns whether the records of a response should be [copied](unshare) out of the cache. A batch that exceeds its
    /// permit is left alone, because the memory that was borrowed for it is tied to its buffer.
    pub(crate) fn should_unshare(&self, used_bytes: usize) -> bool {
        self.responses.window.may_linger(used_bytes) && used_bytes <= self.state.memory.records.first_batch_bytes_max()
    }

    /// Makes room for a permit in the cache, and tells the watch on which terms the client has got it.
    fn granted(&self, permit: RecordsPermit) -> RecordsPermit {
        let memory = &self.state.memory.records;
        let is_fast = self.responses.window.speed() == ReaderSpeed::Fast;
        self.watch.expect_quick_read(is_fast || !memory.is_from_pool(&permit.of_shard));
        if permit.bytes() > SMALL_RECORDS_BYTES && memory.unusual_bytes() > 0 {
            self.state.memory_changed();
        }
        permit
    }

    /// Returns what a response takes of the connection's budget. A slow reader gets one large response at a time,
    /// because the next one would only wait in memory.
    fn own_bytes(&self, bytes: usize) -> usize {
        let is_exclusive = self.responses.window.speed() == ReaderSpeed::Slow && bytes > SMALL_RECORDS_BYTES;
        if is_exclusive { CONNECTION_RESPONSE_BYTES_MAX } else { bytes.min(CONNECTION_RESPONSE_BYTES_MAX) }
    }
}

/// Replaces records with private copies. A slice of the cache keeps its whole buffer alive after the eviction, so a few
/// dozen slow readers would otherwise leave no cache for the others.
pub(crate) async fn unshare(pieces: &mut [Bytes]) {
    for piece in pieces {
        *piece = Bytes::copy_from_slice(piece);
        counting::copied(piece.len());
        pace().await;
    }
}
