//! The public interface of a core: [`run`] turns the calling thread into a shard, and [`Shard`] is its handle. Decides
//! nothing: tasks are in `executor.rs`, operations in `ring.rs`. The handle never leaves its thread.

use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::account::Account;
use crate::bound_listener::BoundListener;
use crate::current;
use crate::driver::{Driver, Halt};
use crate::executor::{Core, Stalls, TaskHandle};
use crate::executor_kind::ExecutorKind;
use crate::fs::Fs;
use crate::helper;
use crate::listener::Listener;
use crate::mailbox::{self, Inbox, Mailbox};
use crate::ring::ops::Op;
use crate::ring::{Operations, RingDriver};
use crate::run_config::RunConfig;
use crate::socket::Socket;
use crate::sys;
use crate::time::{Elapsed, Instant};
use crate::wake::ShardShared;
use crate::workers;

/// Turns the calling thread into a shard and runs `main` on it until it ends. Then drops all tasks, cancels every
/// operation and waits for its end, and closes the ring (docs/rules.md T3).
///
/// # Errors
/// If the executor needs io_uring and the host denies it ([`probe`](crate::probe()) gives the reason), if the thread
/// already runs a shard, or if this build does not contain the executor of `config` (`Unsupported`).
pub fn run<F, T>(config: RunConfig, main: impl FnOnce(Shard) -> F) -> io::Result<T>
where
    F: Future<Output = T>,
{
    if current::current().is_some() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "this thread already runs a shard"));
    }
    config.executor.require()?;
    if let Some(cpu) = config.cpu
        && let Err(error) = sys::pin_to_cpu(cpu)
    {
        tracing::warn!(shard = config.shard, cpu, %error, "cannot pin the shard to its CPU");
    }
    workers::count_shard(config.shard);
    let shared = ShardShared::new()?;
    let driver = RingDriver::new(&config, &shared)?;
    let core = Core::new(config.shard, Driver::Ring(Rc::clone(&driver)), shared);
    let main = main(Shard::of(&core));
    let output = match config.executor {
        ExecutorKind::Own | ExecutorKind::IoUring | ExecutorKind::Epoll => {
            current::run_core(&core, |core| match core.block_on(main) {
                Ok(output) => Ok(output),
                Err(halt) => unreachable!("only the simulator halts a run: {halt:?}"),
            })
        }
        #[cfg(feature = "glommio")]
        ExecutorKind::Glommio => {
            current::run_core(&core, |core| crate::executor::hosted::block_on(core, &driver, main))
        }
        #[cfg(not(feature = "glommio"))]
        ExecutorKind::Glommio => unreachable!("`require` has refused it"),
    };
    output.unwrap_or_else(|| unreachable!("this thread runs no other shard"))
}

/// Runs `main` like [`run`], but on the simulator's driver.
pub(crate) fn run_driver<F, T>(driver: Driver, main: impl FnOnce(Shard) -> F) -> Result<T, Halt>
where
    F: Future<Output = T>,
{
    let core = Core::new(0, driver, ShardShared::simulated());
    let main = main(Shard::of(&core));
    current::run_core(&core, |core| core.block_on(main)).expect("the thread runs no other shard")
}

/// The handle of the shard that runs on this thread.
#[derive(Clone)]
pub struct Shard {
    core: Rc<Core>,
}

impl Shard {
    pub(crate) fn of(core: &Rc<Core>) -> Self {
        Self { core: Rc::clone(core) }
    }

    /// Starts a task. It runs when the current task waits. At the end of the run, an unfinished task is dropped.
    /// The caller's file and line are its name in the log of stalls. Its account is [`Account::NODE`].
    #[track_caller]
    pub fn spawn(&self, future: impl Future<Output = ()> + 'static) -> TaskHandle {
        self.core.spawn(Account::NODE, future)
    }

    /// Starts a task like [`spawn`](Self::spawn), for work that serves only one account.
    #[track_caller]
    pub fn spawn_for(&self, account: Account, future: impl Future<Output = ()> + 'static) -> TaskHandle {
        self.core.spawn(account, future)
    }

    /// Runs `work` on a worker thread, for the account of the calling task. `work` may await only
    /// [`pace`](crate::pace()). If the returned future is dropped, `work` is dropped at the end of its turn. So `work`
    /// must own the permits for its memory. In the simulator, the calling task runs it.
    pub fn offload<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> {
        let work = Box::pin(work);
        async move {
            if matches!(self.core.driver, Driver::Ring(_)) {
                return workers::run(self.account(), work).await;
            }
            self.yield_now().await;
            work.await
        }
    }

    /// Returns the account of the calling task.
    #[must_use]
    pub fn account(&self) -> Account {
        self.core.account()
    }

    /// Sets the account of the calling task. Busy accounts get equal time, however many tasks they have. On glommio,
    /// which has its own run queue, that holds only for offloaded work.
    pub fn charge_to(&self, account: Account) {
        self.core.charge_to(account);
    }

    /// Names the request that the calling task handles from now on, for the log of stalls.
    pub fn name_turn(&self, request: &'static str) {
        self.core.name_turn(request);
    }

    /// Returns the long turns of this shard. The simulator has none.
    #[must_use]
    pub fn stalls(&self) -> Stalls {
        self.core.stalls()
    }

    /// Sets whether the calling task is preferred, and the tasks that it spawns from now on. Ready tasks that are
    /// preferred run before others. Use it for tasks that finish requests: under load, new requests then wait instead.
    /// At least every fifth poll runs another task. Has no effect on glommio, which has its own run queue.
    pub fn prefer(&self, is_preferred: bool) {
        self.core.prefer(is_preferred);
    }

    /// Waits until every task that is ready now has been polled once, except those of accounts that have used up
    /// their share. To slice long work, use [`pace`](crate::pace()).
    pub async fn yield_now(&self) {
        self.core.yield_now().await;
    }

    /// Returns the time of the monotonic clock.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.core.now()
    }

    /// Returns the wall clock's time, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self) -> i64 {
        match &self.core.driver {
            Driver::Ring(_) => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX)),
            Driver::Sim(sim) => sim.wall_ms(),
        }
    }

    /// Returns a random number. The operating system seeds the generator; in the simulator, the run's seed does.
    #[must_use]
    pub fn random(&self) -> u128 {
        match &self.core.driver {
            Driver::Ring(_) => rand::random(),
            Driver::Sim(sim) => sim.random(),
        }
    }

    /// Waits for `duration`. Cancel-safe.
    pub async fn sleep(&self, duration: Duration) {
        self.sleep_until(self.now() + duration).await;
    }

    /// Waits until the clock reaches `deadline`. Cancel-safe.
    pub async fn sleep_until(&self, deadline: Instant) {
        self.core.sleep_until(deadline).await;
    }

    /// Returns the shard's number.
    #[must_use]
    pub fn index(&self) -> u16 {
        self.core.index
    }

    /// Returns the file system.
    #[must_use]
    pub fn fs(&self) -> Fs {
        Fs::new(&self.core)
    }

    /// Takes over a bound, listening socket.
    #[must_use]
    pub fn adopt_listener(&self, listener: impl Into<BoundListener>) -> Listener {
        Listener::adopt(&self.core, listener.into())
    }

    /// Returns the addresses of `host`. Parses an IP address, with or without brackets, at once. Looks a name up on a
    /// new thread, which continues if the future is dropped.
    ///
    /// # Errors
    /// Those of the resolver. `NotFound` for every name in the simulator.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        if let Ok(ip) = bare.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        if matches!(self.core.driver, Driver::Sim(_)) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the simulator resolves no names"));
        }
        let name = (host.to_owned(), port);
        helper::call_on_new_thread(move || Ok(name.to_socket_addrs()?.collect())).await
    }

    /// Connects to `address`. Dropping the future cancels the attempt.
    ///
    /// # Errors
    /// Those of the connection. `Unsupported` in a simulation without a network.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<Socket> {
        let driver = match &self.core.driver {
            Driver::Ring(driver) => driver,
            Driver::Sim(sim) => {
                let stream = sim.network().ok_or(io::ErrorKind::Unsupported)?.connect(address);
                poll_fn(|cx| stream.poll_capacity(cx)).await?;
                return Ok(Socket::in_sim(stream));
            }
        };
        let fd = Rc::new(sys::tcp_socket(&address, !driver.is_on_epoll())?);
        let (result, ()) = driver.start(Op::connect(&fd, &address)).await;
        result?;
        let fd = Rc::into_inner(fd).expect("only the operation held the socket");
        Socket::adopt(driver, fd)
    }

    /// Creates a bounded queue from any thread to this shard.
    ///
    /// # Panics
    /// If `capacity` is 0.
    #[must_use]
    pub fn mailbox<T: Send>(&self, capacity: usize) -> (Mailbox<T>, Inbox<T>) {
        mailbox::mailbox(capacity)
    }

    /// Returns the number of this shard's disk operations that were started and have not completed.
    #[must_use]
    pub fn disk_in_flight(&self) -> usize {
        match &self.core.driver {
            Driver::Ring(ring) => ring.disk_in_flight(),
            Driver::Sim(sim) => sim.disk_in_flight(),
        }
    }

    /// Counts all operations in the ring. The simulator has only disk operations.
    #[must_use]
    pub fn operations(&self) -> Operations {
        match &self.core.driver {
            Driver::Ring(ring) => ring.operations(),
            Driver::Sim(sim) => Operations { in_flight: sim.disk_in_flight(), occupied: sim.disk_in_flight() },
        }
    }
}

impl fmt::Debug for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("index", &self.core.index).finish_non_exhaustive()
    }
}

/// Waits for `future` until `deadline`, then drops it.
///
/// # Errors
/// [`Elapsed`] if `future` was not ready in time. A future that is ready at its first poll succeeds even after the
/// deadline.
pub async fn timeout_at<F: Future>(shard: &Shard, deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut sleep = pin!(shard.core.sleep_until(deadline));
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        sleep.as_mut().poll(cx).map(|()| Err(Elapsed))
    })
    .await
}
