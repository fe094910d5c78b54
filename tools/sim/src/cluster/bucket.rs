//! The bucket of a simulated cluster. Requests take time, and each node can have a fault of its own. No fault changes
//! a stored object, so no record may be lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ouzel_broker::{BucketSource, RemoteConfig};
use ouzel_broker_core::ClusterSettings;
use ouzel_remote::{
    Bucket, BucketError, BucketFault, BucketFuture, BucketRequest, Folder, MemoryBucket, ObjectKind, ObjectName, Page,
};
use ouzel_runtime::{Instant, Shard};

use super::events;

/// The longest way of a request or of a response, without a fault and in a slow bucket.
const WAY_MAX: Duration = Duration::from_millis(5);
const SLOW_WAY_MAX: Duration = Duration::from_millis(150);
const TIMEOUT: Duration = Duration::from_millis(400);
/// The longest time from the beginning of a PUT that times out to its effect.
pub(super) const LATENESS_MAX: Duration = Duration::from_millis(800);

/// A fault of the requests of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum RequestFault {
    Down,
    /// Each request times out. A PUT still takes effect, also after the end of its node.
    Hanging,
    Slow,
    /// Half of the requests are refused.
    Throttling,
    /// The credentials permit only reads.
    WritesDenied,
    /// Half of the requests take effect and then fail.
    LostResponses,
    /// Half of the reads find their object missing, short or damaged.
    WrongReads,
}

/// The objects, the faults and the settings of all nodes. Clones share the objects and the faults.
#[derive(Clone)]
pub(super) struct SimulatedBucket {
    /// The objects, without delays and faults.
    pub(super) objects: MemoryBucket,
    /// The cluster settings for tiers and backups.
    pub(super) settings: ClusterSettings,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    faults: BTreeMap<usize, RequestFault>,
    /// The PUTs that time out, with the times of their effects.
    late_puts: Vec<(Instant, ObjectName, Bytes)>,
}

/// The connection of one shard to the bucket.
struct BucketClient {
    bucket: SimulatedBucket,
    node: usize,
    shard: Shard,
}

impl SimulatedBucket {
    pub(super) fn new(settings: ClusterSettings) -> Self {
        Self { objects: MemoryBucket::default(), settings, state: Arc::default() }
    }

    /// Returns the settings of a node.
    pub(super) fn config(&self, node: usize) -> RemoteConfig {
        let bucket = self.clone();
        let source = BucketSource::new("simulated", move |shard| {
            Rc::new(BucketClient { bucket: bucket.clone(), node, shard: shard.clone() })
        });
        RemoteConfig { bucket: Some(source), ..RemoteConfig::default() }
    }

    /// Begins a fault of the later requests of some nodes.
    pub(super) fn fail(&self, nodes: Range<usize>, fault: RequestFault) {
        tracing::info!(?nodes, "fault of the bucket: {fault:?}");
        self.state().faults.extend(nodes.map(|node| (node, fault)));
    }

    /// Ends all faults.
    pub(super) fn heal(&self) {
        tracing::info!("bucket healed");
        self.state().faults.clear();
    }

    /// Stores an object. Only `owner` may ever change.
    pub(super) fn store(&self, name: ObjectName, content: Bytes) {
        let is_same = self.objects.object(name).is_none_or(|stored| stored == content);
        assert!(is_same || name.kind == ObjectKind::Owner, "the object {name} gets other bytes");
        self.objects.insert(name, content);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic holds the lock")
    }
}

impl BucketClient {
    /// Polls `effect` when the request arrives, unless a fault stops the request.
    async fn send<T>(
        &self,
        request: BucketRequest,
        key: String,
        effect: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        events::count(&format!("bucket: {request:?}"), 1);
        let fault = self.fault();
        let failure = |fault| Err(BucketError::new(request, &key, fault));
        let way_max = if fault == Some(RequestFault::Slow) { SLOW_WAY_MAX } else { WAY_MAX };
        self.shard.sleep(self.draw_time(way_max)).await;

        self.catch_up();
        let is_read = matches!(request, BucketRequest::Get | BucketRequest::List);
        let response = match fault {
            Some(RequestFault::Down) => failure(BucketFault::Unavailable),
            Some(RequestFault::Hanging) => {
                self.shard.sleep(TIMEOUT).await;
                failure(BucketFault::TimedOut)
            }
            Some(RequestFault::Throttling) if self.draw(2) == 0 => failure(BucketFault::Throttled),
            Some(RequestFault::WritesDenied) if !is_read => failure(BucketFault::Denied),
            Some(RequestFault::LostResponses) if self.draw(2) == 0 => {
                effect.await.and(failure(BucketFault::Unavailable))
            }
            _ => effect.await,
        };

        self.shard.sleep(self.draw_time(way_max)).await;
        response
    }

    /// Sets the clock of the bucket, and stores the late PUTs that have arrived by now.
    fn catch_up(&self) {
        self.bucket.objects.set_time(self.shard.wall_ms());
        let mut state = self.bucket.state();
        for (_, name, content) in state.late_puts.extract_if(.., |(at, ..)| *at <= self.shard.now()) {
            self.bucket.store(name, content);
        }
    }

    fn spoil(&self, name: ObjectName, content: &[u8]) -> Result<Bytes, BucketError> {
        events::count(events::WRONG_READ, 1);
        match self.draw(3) {
            0 => Err(BucketError::new(BucketRequest::Get, name, BucketFault::Missing)),
            1 => Err(BucketError::new(BucketRequest::Get, name, BucketFault::Short)),
            _ => {
                let mut damaged = content.to_vec();
                damaged[self.draw(content.len())] ^= 1 << self.draw(8);
                Ok(damaged.into())
            }
        }
    }

    fn fault(&self) -> Option<RequestFault> {
        self.bucket.state().faults.get(&self.node).copied()
    }

    fn draw(&self, end: usize) -> usize {
        self.shard.random() as usize % end
    }

    fn draw_time(&self, end: Duration) -> Duration {
        Duration::from_micros((self.shard.random() % end.as_micros()) as u64)
    }
}

impl Bucket for BucketClient {
    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()> {
        Box::pin(async move {
            let content = Bytes::from(parts.concat());
            if self.fault() == Some(RequestFault::Hanging) {
                let at = self.shard.now() + self.draw_time(LATENESS_MAX);
                self.bucket.state().late_puts.push((at, name, content.clone()));
            }
            let store = async {
                self.bucket.store(name, content);
                Ok(())
            };
            self.send(BucketRequest::Put, name.to_string(), store).await
        })
    }

    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool> {
        Box::pin(self.send(BucketRequest::Put, name.to_string(), self.bucket.objects.put_if_absent(name, content)))
    }

    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes> {
        Box::pin(async move {
            let content = self.send(BucketRequest::Get, name.to_string(), self.bucket.objects.get(name, range)).await?;
            let is_wrong = self.fault() == Some(RequestFault::WrongReads) && !content.is_empty() && self.draw(2) == 0;
            if is_wrong { self.spoil(name, &content) } else { Ok(content) }
        })
    }

    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(self.send(BucketRequest::Copy, from.to_string(), self.bucket.objects.copy(from, to)))
    }

    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page> {
        Box::pin(self.send(BucketRequest::List, folder.to_string(), self.bucket.objects.list(folder, after)))
    }

    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(self.send(BucketRequest::Delete, name.to_string(), self.bucket.objects.delete(name)))
    }
}
