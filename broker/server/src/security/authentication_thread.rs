//! Runs the slow steps of authentication on a separate thread, so that they do not stall a shard: TLS signatures,
//! password hashes and bearer token checks. Client addresses are served round-robin, so a flood from one address mostly
//! delays that address.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use ouzel_runtime::remote_oneshot;
use parking_lot::{Condvar, Mutex};

/// Jobs that wait. At this number, the address with the most jobs loses its oldest one.
const JOB_COUNT_MAX: usize = 2048;
/// The thread gets about a quarter of a core that a shard needs too.
const NICENESS: i32 = 5;

type Job = Box<dyn FnOnce() + Send>;

/// Returns the address that stands for a client in limits. One host may have a whole /64 of IPv6.
pub(crate) fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The handle of the thread. The thread ends when this is dropped.
pub(crate) struct AuthenticationThread(Arc<(Mutex<Queue>, Condvar)>);

#[derive(Default)]
struct Queue {
    by_source: BTreeMap<IpAddr, VecDeque<Job>>,
    /// The sources with jobs, the next one first.
    turns: VecDeque<IpAddr>,
    count: usize,
    is_closed: bool,
}

impl AuthenticationThread {
    pub(super) fn start() -> io::Result<Self> {
        let shared = Arc::new((Mutex::new(Queue::default()), Condvar::new()));
        let handle = Self(Arc::clone(&shared));
        std::thread::Builder::new().name("login".to_owned()).spawn(move || {
            // On Linux this concerns only the calling thread. Without it, logins only compete harder.
            let _ = rustix::process::nice(NICENESS);
            let (queue, filled) = &*shared;
            loop {
                let mut waiting = queue.lock();
                filled.wait_while(&mut waiting, |queue| queue.count == 0 && !queue.is_closed);
                let Some(job) = waiting.pop() else { return };
                drop(waiting);
                job();
            }
        })?;
        Ok(handle)
    }

    /// Runs `work` for a client. Returns `None` if too many jobs wait. Cancel-safe: the work is skipped then.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        client: IpAddr,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Option<R> {
        let (sender, receiver) = remote_oneshot::channel();
        let job = move || {
            if !sender.is_closed() {
                drop(sender.send(work()));
            }
        };
        self.0.0.lock().push(source_of(client), Box::new(job));
        self.0.1.notify_one();
        receiver.await.ok()
    }
}

impl Drop for AuthenticationThread {
    fn drop(&mut self) {
        self.0.0.lock().is_closed = true;
        self.0.1.notify_one();
    }
}

impl Queue {
    fn push(&mut self, source: IpAddr, job: Job) {
        if self.count >= JOB_COUNT_MAX
            && let Some(busiest) = self.by_source.values_mut().max_by_key(|jobs| jobs.len())
        {
            busiest.pop_front();
            self.count -= 1;
        }
        if !self.by_source.contains_key(&source) {
            self.turns.push_back(source);
        }
        self.by_source.entry(source).or_default().push_back(job);
        self.count += 1;
    }

    fn pop(&mut self) -> Option<Job> {
        loop {
            let source = self.turns.pop_front()?;
            let mut jobs = self.by_source.remove(&source).expect("a source with a turn has a list");
            let Some(job) = jobs.pop_front() else { continue };
            self.count -= 1;
            if !jobs.is_empty() {
                self.by_source.insert(source, jobs);
                self.turns.push_back(source);
            }
            return Some(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_address_neither_displaces_nor_delays_another() {
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut queue = Queue::default();
        let mut push = |last: u8| {
            let order = Arc::clone(&order);
            queue.push([10, 0, 0, last].into(), Box::new(move || order.lock().push(last)));
        };
        (0..JOB_COUNT_MAX).for_each(|_| push(1));
        push(2);
        (0..JOB_COUNT_MAX).for_each(|_| push(1));
        std::iter::from_fn(|| queue.pop()).for_each(|job| job());
        let order = order.lock();
        assert_eq!((order.len(), &order[..3]), (JOB_COUNT_MAX, &[1, 2, 1][..]));
    }
}
