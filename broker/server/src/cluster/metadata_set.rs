//! Makes the cluster's metadata the state machine of a replica set. Runs on shard 0.
//!
//! The metadata log contains only committed records, just as a partition contains only committed batches. The body of a
//! Raft entry is the metadata version against which its records were decided (`u64`), followed by an entry of the
//! metadata log.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_broker_core::{MetadataImage, decode_entry};
use ouzel_protocol::MetadataVersion;
use ouzel_protocol::native::Reader;
use ouzel_protocol::peer::{SetStatus, Snapshot};

use crate::replication::machine::{ApplyError, Machine};
use crate::shard::controller::{Controller, PendingChanges};
use crate::shard::state::ShardState;
use ouzel_protocol::NodeId;

struct Metadata {
    state: Rc<ShardState>,
    /// `None` during a change.
    controller: Cell<Option<Controller>>,
}

pub(super) fn machine(state: &Rc<ShardState>, controller: Controller) -> Rc<dyn Machine> {
    Rc::new(Metadata { state: Rc::clone(state), controller: Cell::new(Some(controller)) })
}

/// Returns the metadata after an entry, or `None` if the entry was decided for an earlier version.
pub(crate) fn apply_entry(image: &MetadataImage, body: &[u8]) -> Result<Option<PendingChanges>, ApplyError> {
    let base: MetadataVersion = Reader::new("entry of the metadata", body).read("version")?;
    if base > image.version() {
        return Err(ApplyError::MetadataBehind { expected: base, got: image.version() });
    }
    if base < image.version() {
        return Ok(None);
    }

    let records = decode_entry(body.get(size_of::<u64>()..).unwrap_or_default())?;
    let mut image = image.clone();
    records.iter().try_for_each(|record| image.apply(record))?;
    Ok(Some(PendingChanges { image, records }))
}

impl Metadata {
    async fn change(
        &self,
        work: impl AsyncFnOnce(&mut Controller) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        let mut controller = self.controller.take().expect("one change at a time");
        let outcome = work(&mut controller).await;
        self.state.topics.published.set(controller.image().version());
        self.state.topics.changed.notify_all();
        self.controller.set(Some(controller));
        outcome
    }
}

impl Machine for Metadata {
    fn apply<'a>(&'a self, _: u64, body: &'a Bytes) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(self.change(async |controller| {
            if let Some(draft) = apply_entry(controller.image(), body)? {
                controller.carry_out(draft, &self.state.links).await?;
            }
            Ok(())
        }))
    }

    fn snapshot(&self) -> Vec<u8> {
        self.state.topics.image().encode_snapshot()
    }

    fn restore<'a>(&'a self, _: &'a [NodeId], snapshot: &'a Snapshot) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(self.change(async |controller| {
            Ok(controller.install(MetadataImage::decode_snapshot(snapshot.content.bytes())?, &self.state.links).await?)
        }))
    }

    fn metadata_version(&self) -> MetadataVersion {
        self.state.topics.version()
    }

    fn announce(&self, status: SetStatus) {
        self.state.topics.hear_of([status]);
    }
}
