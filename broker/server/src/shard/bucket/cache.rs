//! A shard's cache for parts of chunks, which are blocks or footers. Memory for a part is reserved before it is
//! requested, and concurrent readers of the same part share one request.
//!
//! A loaded part is *protected* from eviction until its reader has finished with it (has *spent* it), or until a short
//! time has passed. So if there are more readers than the cache can hold, they take turns instead of evicting each
//! other's unread parts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::{Notify, Semaphore};
use ouzel_runtime::{Instant, Shard, timeout_at};

/// Time after its load for which a part waits for its reader, however short the memory is.
pub(crate) const PROTECTION_TIME: Duration = Duration::from_secs(2);
/// Time without a read after which a spent part leaves.
const SPENT_IDLE_MAX: Duration = Duration::from_secs(30);
/// The same for other parts. A consumer may work for minutes between two fetches.
const UNSPENT_IDLE_MAX: Duration = Duration::from_secs(600);
const PART_COUNT_MAX: usize = 1_024;

/// A position in a tier. A part has the key of its end. Within a generation, an offset never gets another chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartKey {
    pub(crate) partition: PartitionId,
    pub(crate) generation: u32,
    pub(crate) offset: Offset,
}

/// The parts of one kind. All waits are cancel-safe.
pub(crate) struct Cache<T> {
    shard: Shard,
    slots: RefCell<Slots<T>>,
    /// Orders the loads that wait for room.
    line: Semaphore,
    changed: Notify,
}

struct Slots<T> {
    all: BTreeMap<PartKey, Slot<T>>,
    bytes: usize,
    bytes_max: usize,
}

struct Slot<T> {
    /// `None` during the load.
    part: Option<Rc<T>>,
    bytes: usize,
    loaded_at: Instant,
    used_at: Instant,
    is_spent: bool,
}

/// The room of a part that is loading. Dropping it frees the room, unless the part has arrived.
struct Reservation<'a, T> {
    cache: &'a Cache<T>,
    key: PartKey,
}

impl<T> Cache<T> {
    pub(crate) fn new(shard: &Shard, bytes_max: usize) -> Self {
        let slots = RefCell::new(Slots { all: BTreeMap::new(), bytes: 0, bytes_max });
        Self { shard: shard.clone(), slots, line: Semaphore::new(1), changed: Notify::new() }
    }

    /// Returns the memory of all parts, loaded or not.
    pub(crate) fn used_bytes(&self) -> usize {
        self.slots.borrow().bytes
    }

    /// Returns the first part of a tier that ends after a position, if it is loaded.
    pub(crate) fn after(&self, at: PartKey) -> Option<Rc<T>> {
        let rest_of_tier = (Bound::Excluded(at), Bound::Included(PartKey { offset: Offset::MAX, ..at }));
        self.slots.borrow_mut().all.range_mut(rest_of_tier).next()?.1.touch(self.shard.now())
    }

    /// Returns a part. Unless another task loads it, waits for room and runs `load`.
    pub(crate) async fn get<E>(
        &self,
        key: PartKey,
        bytes: usize,
        load: impl Future<Output = Result<T, E>>,
    ) -> Result<Rc<T>, E> {
        loop {
            let known = self.slots.borrow_mut().all.get_mut(&key).map(|slot| slot.touch(self.shard.now()));
            match known {
                Some(Some(part)) => return Ok(part),
                Some(None) => self.changed.notified().await,
                None => {
                    if let Some(reservation) = self.reserve(key, bytes).await {
                        return Ok(reservation.fill(load.await?));
                    }
                }
            }
        }
    }

    /// Loads a part that nobody waits for yet, if that leaves a third of the room to other loads.
    pub(crate) async fn prefetch<E>(&self, key: PartKey, bytes: usize, load: impl Future<Output = Result<T, E>>) {
        let now = self.shard.now();
        if self.line.available() > 0
            && self.slots.borrow().can_spare(key, bytes, now)
            && let Some(reservation) = self.try_reserve(key, bytes)
            && let Ok(part) = load.await
        {
            reservation.fill(part);
        }
    }

    /// Ends the protection of a part.
    pub(crate) fn spend(&self, key: PartKey) {
        if let Some(slot) = self.slots.borrow_mut().all.get_mut(&key).filter(|slot| slot.part.is_some()) {
            slot.is_spent = true;
        }
        if self.line.available() == 0 {
            self.changed.notify_all();
        }
    }

    /// Drops the parts that are idle, and the unwanted ones without protection.
    pub(crate) fn trim(&self, is_unwanted: impl Fn(&T) -> bool) {
        let now = self.shard.now();
        let slots = &mut *self.slots.borrow_mut();
        slots.all.retain(|_, slot| {
            let is_idle = now >= slot.used_at + if slot.is_spent { SPENT_IDLE_MAX } else { UNSPENT_IDLE_MAX };
            slot.is_protected(now) || !(is_idle || slot.part.as_deref().is_some_and(&is_unwanted))
        });
        slots.bytes = slots.all.values().map(|slot| slot.bytes).sum();
    }

    /// Waits for room. Returns `None` if another task has begun to load the part meanwhile.
    async fn reserve(&self, key: PartKey, bytes: usize) -> Option<Reservation<'_, T>> {
        let _first = self.line.acquire(1).await;
        while !self.slots.borrow().all.contains_key(&key) {
            if let Some(reservation) = self.try_reserve(key, bytes) {
                return Some(reservation);
            }
            // The end of a protection is not signalled.
            let _ = timeout_at(&self.shard, self.shard.now() + PROTECTION_TIME / 16, self.changed.notified()).await;
        }
        None
    }

    fn try_reserve(&self, key: PartKey, bytes: usize) -> Option<Reservation<'_, T>> {
        let is_added = self.slots.borrow_mut().add(key, bytes, self.shard.now());
        is_added.then(|| Reservation { cache: self, key })
    }
}

impl<T> Slots<T> {
    fn can_spare(&self, key: PartKey, bytes: usize, now: Instant) -> bool {
        let protected = self.all.values().filter(|slot| slot.is_protected(now)).map(|slot| slot.bytes);
        !self.all.contains_key(&key) && protected.sum::<usize>() + bytes <= self.bytes_max / 3 * 2
    }

    /// Adds an empty slot, if evictions make room for it. Spent parts leave first.
    fn add(&mut self, key: PartKey, bytes: usize, now: Instant) -> bool {
        let bytes = bytes.clamp(self.bytes_max / PART_COUNT_MAX, self.bytes_max);
        while self.bytes + bytes > self.bytes_max {
            let evictable = self.all.iter().filter(|(_, slot)| !slot.is_protected(now));
            let Some((&oldest, _)) = evictable.min_by_key(|(_, slot)| (!slot.is_spent, slot.used_at)) else {
                return false;
            };
            self.remove(oldest);
        }

        self.bytes += bytes;
        let replaced = self.all.insert(key, Slot { part: None, bytes, loaded_at: now, used_at: now, is_spent: false });
        assert!(replaced.is_none(), "a part has one load at a time");
        true
    }

    fn remove(&mut self, key: PartKey) {
        self.bytes -= self.all.remove(&key).expect("the caller has found the slot").bytes;
    }
}

impl<T> Slot<T> {
    fn touch(&mut self, now: Instant) -> Option<Rc<T>> {
        self.used_at = now;
        self.part.clone()
    }

    fn is_protected(&self, now: Instant) -> bool {
        self.part.is_none() || (!self.is_spent && now < self.loaded_at + PROTECTION_TIME)
    }
}

impl<T> Reservation<'_, T> {
    fn fill(self, part: T) -> Rc<T> {
        let mut slots = self.cache.slots.borrow_mut();
        let slot = slots.all.get_mut(&self.key).expect("a slot stays during its load");
        slot.loaded_at = self.cache.shard.now();
        Rc::clone(slot.part.insert(Rc::new(part)))
    }
}

impl<T> Drop for Reservation<'_, T> {
    fn drop(&mut self) {
        let mut slots = self.cache.slots.borrow_mut();
        if slots.all[&self.key].part.is_none() {
            slots.remove(self.key);
        }
        self.cache.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;
    use ouzel_runtime::{RunConfig, run};

    use super::*;

    fn key(end: u64) -> PartKey {
        PartKey { partition: PartitionId(1), generation: 0, offset: Offset(end) }
    }

    /// Runs a test with a cache for three parts of one byte.
    fn with_cache(test: fn(&Cache<u64>)) {
        run(RunConfig::default(), move |shard| async move { test(&Cache::new(&shard, 3)) }).expect("the shard runs");
    }

    fn loads_at_once(cache: &Cache<u64>, end: u64) -> bool {
        cache.get(key(end), 1, ready(Ok::<_, ()>(end))).now_or_never().is_some()
    }

    #[test]
    fn a_load_waits_until_another_part_is_spent() {
        with_cache(|cache| {
            assert_eq!([1, 2, 3, 4].map(|end| loads_at_once(cache, end)), [true, true, true, false]);
            cache.spend(key(2));
            assert!(loads_at_once(cache, 4));
            assert_eq!([0, 1, 4].map(|at| cache.after(key(at)).map(|part| *part)), [Some(1), Some(3), None]);
        });
    }

    #[test]
    fn a_part_has_one_load_and_a_cancelled_load_frees_its_room() {
        with_cache(|cache| {
            let mut first = Box::pin(cache.get(key(1), 1, pending::<Result<_, ()>>()));
            assert!(first.as_mut().now_or_never().is_none() && !loads_at_once(cache, 1));
            drop(first);
            assert_eq!(cache.used_bytes(), 0);
            assert!(loads_at_once(cache, 1));
        });
    }

    #[test]
    fn prefetches_leave_room_for_other_loads() {
        with_cache(|cache| {
            for end in 1..9 {
                cache.prefetch(key(end), 1, ready(Ok::<_, ()>(end))).now_or_never().expect("it never waits for room");
            }
            assert_eq!(cache.used_bytes(), 2);
        });
    }
}
