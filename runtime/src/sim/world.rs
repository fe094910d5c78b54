//! [`World`]: several simulated machines with one clock and one network, on one thread. It decides which core runs
//! next, and when time passes. The cores run the production executor.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::{SimDisk, Stop};
use super::driver::{Pace, START, SharedEnvironment, SimMachine};
use super::net::{Interface, Net};
use super::trace::Trace;
use super::wires::MachineId;
use crate::account::Account;
use crate::bound_listener::BoundListener;
use crate::current;
use crate::driver::Driver;
use crate::executor::{Core, TaskHandle};
use crate::shard::Shard;
use crate::sync::oneshot;
use crate::time::Instant;
use crate::wake::ShardShared;

/// The longest simulated time of one turn of a core. Turns take time, so that busy tasks cannot stop the clock.
const TURN_NS_MAX: u64 = 4_000;
const NEVER: Instant = Instant::from_nanos(u64::MAX);

thread_local! {
    static LAST_TURN: Cell<(Duration, usize, u16)> = const { Cell::new((Duration::ZERO, 0, 0)) };
}

/// Machines that each have an IP address, a disk and one process with any number of cores. The same seed and the same
/// calls produce the same events. Call the methods from outside the cores. A panic of a task unwinds to the caller.
pub struct World {
    rng: SmallRng,
    clock: Rc<Cell<Instant>>,
    net: Rc<RefCell<Net>>,
    machines: Vec<Machine>,
    cores: Vec<WorldCore>,
    /// The indices of the cores that can run now.
    ready: Vec<usize>,
    trace: Trace,
}

struct Machine {
    disk: SimDisk,
    pace: Pace,
    path_free_at: Rc<Cell<Instant>>,
    stalled_until: Instant,
    is_frozen: bool,
}

struct WorldCore {
    index: u16,
    machine: MachineId,
    core: Rc<Core>,
    driver: Rc<SimMachine>,
    /// `None` after the core has ended. Its disk operations in flight still complete.
    main: Option<TaskHandle>,
    /// The times of the next timer and the next disk completion, kept here because every step reads them.
    timer_at: Instant,
    disk_at: Instant,
}

impl World {
    /// Creates a world without machines. The seed decides the network's delay, bandwidth and buffer size.
    pub fn new(seed: u64) -> World {
        let mut rng = SmallRng::seed_from_u64(seed);
        let clock = Rc::new(Cell::new(START));
        let net = Rc::new(RefCell::new(Net::new(rng.random(), Rc::clone(&clock))));
        World { rng, clock, net, machines: Vec::new(), cores: Vec::new(), ready: Vec::new(), trace: Trace::new(seed) }
    }

    /// Adds a machine with an empty disk and no process.
    ///
    /// # Panics
    /// If another machine has the address.
    pub fn add_machine(&mut self, ip: impl Into<IpAddr>) -> MachineId {
        let ip = ip.into();
        let mut net = self.net.borrow_mut();
        assert!(net.machine_at(ip).is_none(), "two machines have the address {ip}");
        net.ips.push(ip);
        self.machines.push(Machine {
            disk: SimDisk::of_world(self.rng.random()),
            pace: Pace::draw_plausible(&mut self.rng),
            path_free_at: Rc::new(Cell::new(START)),
            stalled_until: START,
            is_frozen: false,
        });
        MachineId(self.machines.len() - 1)
    }

    /// Returns the disk of a machine. A power cut or kill that is planned on the disk hits the whole machine.
    pub fn disk(&self, machine: MachineId) -> SimDisk {
        self.machines[machine.0].disk.clone()
    }

    /// Binds a listening socket, which lasts until the machine's process dies. Several sockets may share an address, as
    /// with `SO_REUSEPORT`.
    ///
    /// # Panics
    /// If no machine has the IP address, or the port is 0.
    pub fn listen(&self, address: SocketAddr) -> BoundListener {
        let mut net = self.net.borrow_mut();
        assert!(net.machine_at(address.ip()).is_some() && address.port() != 0, "cannot listen at {address}");
        net.listen(address)
    }

    /// Starts a core with the shard number `index`, and restores the machine's power. Calls `main` at once, but polls
    /// its future only while the world runs. The core ends with that future, whose output goes to the receiver.
    pub fn start<F>(
        &mut self,
        machine: MachineId,
        index: u16,
        main: impl FnOnce(Shard) -> F,
    ) -> oneshot::Receiver<F::Output>
    where
        F: Future + 'static,
    {
        self.follow_disk(machine);
        self.restore_power(machine);
        let Machine { disk, pace, path_free_at, .. } = &self.machines[machine.0];
        let surroundings = SharedEnvironment {
            clock: Rc::clone(&self.clock),
            path_free_at: Rc::clone(path_free_at),
            network: Some(Rc::new(Interface { net: Rc::clone(&self.net), machine })),
        };
        let driver = Rc::new(SimMachine::new(self.rng.random(), disk.clone(), Some(*pace), surroundings));
        let core = Core::new(index, Driver::Sim(driver.clone()), ShardShared::simulated());
        let (sender, receiver) = oneshot::channel();
        let future = Box::pin(current::enter(&core, || main(Shard::of(&core))));
        let main = Some(core.spawn(Account::NODE, async move { drop(sender.send(future.await)) }));
        self.cores.push(WorldCore { index, machine, core, driver, main, timer_at: NEVER, disk_at: NEVER });
        receiver
    }

    /// Returns whether a machine has a core that has not ended, frozen or not.
    pub fn is_running(&self, machine: MachineId) -> bool {
        self.cores.iter().any(|core| core.machine == machine && core.main.is_some())
    }

    /// Returns the time of the clock that all cores share.
    pub fn now(&self) -> Instant {
        self.clock.get()
    }

    /// Runs for `duration` of simulated time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_until(duration, || false);
    }

    /// Runs until `is_done` returns true, for at most `limit` of simulated time. Returns whether it did. Calls
    /// `is_done` before every turn of a core.
    pub fn run_until(&mut self, limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
        let deadline = self.now() + limit;
        while !is_done() {
            if self.now() >= deadline {
                return false;
            }
            self.step(deadline);
        }
        true
    }

    /// Kills the process of a machine. Its connections are reset, its ports refuse, and completed writes stay unsynced.
    pub fn kill(&mut self, machine: MachineId) {
        self.machines[machine.0].disk.kill();
        self.follow_disk(machine);
    }

    /// Cuts the power of a machine. Its disk may lose unsynced data, and its peers hear nothing. After the power has
    /// returned, a peer gets a reset if it sends or has unacknowledged bytes. A peer that only receives waits for ever.
    pub fn cut_power(&mut self, machine: MachineId) {
        self.machines[machine.0].disk.cut_power();
        self.follow_disk(machine);
    }

    /// Restores the power of a machine, but starts no core.
    pub fn restore_power(&mut self, machine: MachineId) {
        let wires = &mut self.net.borrow_mut().wires;
        if wires.unpowered.remove(&machine) {
            wires.retransmit();
        }
    }

    /// Stops the cores of a machine, as SIGSTOP does. Disk operations complete, and the network accepts and buffers.
    pub fn freeze(&mut self, machine: MachineId) {
        self.machines[machine.0].is_frozen = true;
    }

    /// Lets the cores of a frozen machine run again. A kill or power cut ends the freeze too.
    pub fn thaw(&mut self, machine: MachineId) {
        self.machines[machine.0].is_frozen = false;
    }

    /// Completes no disk operation of a machine for `duration` from now. Replaces an earlier stall.
    pub fn stall_disk(&mut self, machine: MachineId, duration: Duration) {
        self.machines[machine.0].stalled_until = self.now() + duration;
    }

    /// Kills the process of a machine and gives the machine an empty disk.
    pub fn replace_disk(&mut self, machine: MachineId) {
        self.kill(machine);
        let old = std::mem::replace(&mut self.machines[machine.0].disk, SimDisk::of_world(self.rng.random()));
        self.trace.add(old.trace_hash());
    }

    /// Kills the process of a machine and gives the machine a block-level image of `source`, as a restored snapshot of
    /// a volume is. The files keep their birth time. [`SimDisk::snapshot`] keeps a source for later.
    pub fn restore_disk(&mut self, machine: MachineId, source: &SimDisk) {
        self.replace_disk(machine);
        self.disk(machine).load(source, source.birth_ns());
    }

    /// Does the same as [`Self::restore_disk`], but file by file, as `cp` does. The files get a new birth time.
    pub fn copy_disk(&mut self, machine: MachineId, source: &SimDisk) {
        self.replace_disk(machine);
        self.disk(machine).load(source, self.rng.random());
    }

    /// Holds back all packets in one direction, including acknowledgements. Bytes in the other direction arrive until
    /// the sender's buffer is full. No new connection is established in either direction.
    pub fn cut_link(&mut self, from: MachineId, to: MachineId) {
        self.net.borrow_mut().wires.cuts.insert((from, to));
    }

    /// Ends a cut. Each connection continues within 200 ms and has lost nothing.
    pub fn heal_link(&mut self, from: MachineId, to: MachineId) {
        let wires = &mut self.net.borrow_mut().wires;
        wires.cuts.remove(&(from, to));
        wires.retransmit();
    }

    /// Holds back the packets of a machine's connections to and from one port number, as a firewall does.
    pub fn cut_port(&mut self, machine: MachineId, port: u16) {
        self.net.borrow_mut().wires.cut_ports.insert((machine, port));
    }

    /// Drops all packets in one direction and resets their sender, as a firewall does. The receiver notices nothing.
    pub fn reject(&mut self, from: MachineId, to: MachineId) {
        self.net.borrow_mut().wires.rejections.insert((from, to));
    }

    /// Sets the time in which the interface of one machine sends a byte. Its queue has no limit.
    pub fn slow_down(&mut self, machine: MachineId, byte_ns: u64) {
        self.net.borrow_mut().wires.slow_byte_ns.insert(machine, byte_ns);
    }

    /// Sets the size of the buffers of new connections. A connection can put so many bytes into a queue.
    pub fn set_buffer_bytes(&mut self, bytes: u64) {
        self.net.borrow_mut().buffer_bytes = bytes;
    }

    /// Ends all cuts and rejections, and gives slow interfaces their speed back.
    pub fn heal_links(&mut self) {
        let wires = &mut self.net.borrow_mut().wires;
        wires.cuts.clear();
        wires.cut_ports.clear();
        wires.rejections.clear();
        wires.slow_byte_ns.clear();
        wires.retransmit();
    }

    /// Resets both ends of every connection between two machines at once. Bytes in flight are lost.
    pub fn reset_connections(&mut self, one: MachineId, other: MachineId) {
        self.net.borrow_mut().reset(one, other);
    }

    /// Flips one bit in the next large packet in one direction, as happens when TCP's checksum misses an error.
    pub fn damage_packet(&mut self, from: MachineId, to: MachineId) {
        self.net.borrow_mut().wires.damaging = Some((from, to));
    }

    /// Sets the time in which the interface of a machine sends one byte.
    pub fn set_byte_ns(&mut self, byte_ns: u64) {
        self.net.borrow_mut().wires.byte_ns = byte_ns;
    }

    /// Returns the world's age, the machine and the shard number of the last turn on this thread, for log lines.
    pub fn last_turn() -> (Duration, usize, u16) {
        LAST_TURN.get()
    }

    /// Ends all cores, and returns [`Self::trace_hash`].
    ///
    /// # Panics
    /// If a shard, a file or a socket is still referred to. Usually a cycle of references has leaked it.
    pub fn end(self) -> u64 {
        let hash = self.trace_hash();
        let clock = Rc::downgrade(&self.clock);
        drop(self);
        assert_eq!(clock.strong_count(), 0, "a part of the world has leaked");
        hash
    }

    /// Returns a hash of all turns, packets and disk events so far, with their bytes.
    pub fn trace_hash(&self) -> u64 {
        let mut trace = self.trace;
        self.machines.iter().for_each(|machine| trace.add(machine.disk.trace_hash()));
        trace.value()
    }

    /// Moves the clock from event to event until a core is ready, and gives one of the ready cores a turn.
    fn step(&mut self, deadline: Instant) {
        while self.now() < deadline {
            let next = self.deliver();
            if !self.ready.is_empty() {
                let index = self.ready[self.rng.random_range(0..self.ready.len())];
                self.trace.add(index as u64);
                self.trace.add(self.now().as_nanos());
                LAST_TURN.set((self.now() - START, self.cores[index].machine.0, self.cores[index].index));
                self.cores[index].turn();
                self.follow_disk(self.cores[index].machine);
                let cost = Duration::from_nanos(self.rng.random_range(1..TURN_NS_MAX));
                return self.clock.set(deadline.min(self.now() + cost));
            }
            self.clock.set(next.clamp(self.now(), deadline));
        }
    }

    /// Delivers the due packets and completions, and lists the ready cores. Returns the time of the next event.
    fn deliver(&mut self) -> Instant {
        let now = self.now();
        self.complete_disk_operations(now);
        let mut next = self.net.borrow_mut().deliver(&mut self.trace).unwrap_or(NEVER);
        self.ready.clear();
        for (index, core) in self.cores.iter().enumerate() {
            let machine = &self.machines[core.machine.0];
            next = next.min(core.disk_at.max(machine.stalled_until));
            if core.main.is_some() && !machine.is_frozen {
                next = next.min(core.timer_at);
                if core.timer_at <= now || core.core.is_woken() {
                    self.ready.push(index);
                }
            }
        }
        next
    }

    /// Completes the due operations of all cores in the order of their times, also after a stall.
    fn complete_disk_operations(&mut self, now: Instant) {
        loop {
            let cores = self.cores.iter_mut();
            let due = cores.filter(|core| core.disk_at <= now && self.machines[core.machine.0].stalled_until <= now);
            let Some(core) = due.min_by_key(|core| core.disk_at) else { return };
            core.driver.complete_next();
            core.disk_at = core.driver.next_completion().unwrap_or(NEVER);
            let machine = core.machine;
            self.follow_disk(machine);
        }
    }

    /// Ends the process of a machine if its disk has seen a kill or power cut.
    fn follow_disk(&mut self, id: MachineId) {
        let machine = &mut self.machines[id.0];
        // The sockets go before the tasks, so that no destructor can close a connection in good order.
        match machine.disk.stopped() {
            None => return,
            Some(Stop::Kill) => self.net.borrow_mut().kill(id),
            Some(Stop::PowerCut) => self.net.borrow_mut().cut_power(id),
        }
        self.cores.retain(|core| core.machine != id);
        machine.is_frozen = false;
        machine.disk.boot();
    }
}

impl WorldCore {
    fn turn(&mut self) {
        current::enter(&self.core, || self.core.turn());
        if self.main.as_ref().is_some_and(TaskHandle::is_finished) {
            self.end();
        }
        self.timer_at = self.core.next_deadline().unwrap_or(NEVER);
        self.disk_at = self.driver.next_completion().unwrap_or(NEVER);
    }

    fn end(&mut self) {
        if self.main.take().is_some() {
            current::enter(&self.core, || self.core.end());
        }
    }
}

impl Drop for WorldCore {
    fn drop(&mut self) {
        self.end();
    }
}
