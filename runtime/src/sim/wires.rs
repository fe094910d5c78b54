//! Packets on their way between machines: delay, bandwidth and cuts. The packets for one endpoint arrive in order. A
//! cut holds packets back, as TCP's retransmission does. Knows no state of a connection.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::time::Instant;

/// The longest wait for a retransmission after a cut has healed.
const RETRANSMIT_US_MAX: u64 = 200_000;
/// Smaller packets are not damaged, because most of them are heartbeats.
const DAMAGED_BYTES_MIN: usize = 700;

/// The id of a machine in its world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub(super) usize);

/// One direction of a connection. It also names the endpoint that sends in this direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    /// Even from the endpoint that connected. The opposite direction has the next number.
    pub(super) number: u64,
    pub(super) from: MachineId,
    pub(super) to: MachineId,
    /// The port of the endpoint that listened.
    pub(super) port: u16,
}

impl Route {
    pub(super) fn back(self) -> Route {
        Route { number: self.number ^ 1, from: self.to, to: self.from, port: self.port }
    }
}

/// A TCP segment. `Ack` counts bytes since the start. `Probe` is a retransmission of bytes that have already arrived.
#[derive(Debug)]
pub(super) enum Packet {
    Syn { source: SocketAddr, target: SocketAddr },
    SynAck,
    Data(Bytes),
    Ack { received: u64, read: u64 },
    Probe,
    Fin,
    Reset,
}

pub(super) struct Wires {
    pub(super) rng: SmallRng,
    clock: Rc<Cell<Instant>>,
    delay_us: u64,
    pub(super) byte_ns: u64,
    /// Sender and receiver whose next large packet is damaged.
    pub(super) damaging: Option<(MachineId, MachineId)>,
    /// The time at which each machine's interface has sent its queue.
    free_at: BTreeMap<MachineId, Instant>,
    /// Packets with their earliest arrival. No queue is empty, and each is either in `due` or in `blocked`.
    queues: BTreeMap<Route, VecDeque<(Instant, Packet)>>,
    due: BTreeSet<(Instant, Route)>,
    blocked: Vec<Route>,
    /// Pairs of sender and receiver. Call [`Wires::retransmit`] after a removal, also from `unpowered`.
    pub(super) cuts: BTreeSet<(MachineId, MachineId)>,
    /// Machines with a port number. Their connections to and from that port are cut.
    pub(super) cut_ports: BTreeSet<(MachineId, u16)>,
    /// Pairs of sender and receiver between which a firewall responds with resets.
    pub(super) rejections: BTreeSet<(MachineId, MachineId)>,
    /// The time for one byte on each interface that is slower than `byte_ns`.
    pub(super) slow_byte_ns: BTreeMap<MachineId, u64>,
    pub(super) unpowered: BTreeSet<MachineId>,
}

impl Wires {
    /// Draws the usual delay, and a bandwidth of 1 to 8 Gbit/s.
    pub(super) fn new(mut rng: SmallRng, clock: Rc<Cell<Instant>>) -> Wires {
        Wires {
            delay_us: [50, 200, 1_000][rng.random_range(0..3usize)],
            byte_ns: rng.random_range(1..=8),
            damaging: None,
            rng,
            clock,
            free_at: BTreeMap::new(),
            queues: BTreeMap::new(),
            due: BTreeSet::new(),
            blocked: Vec::new(),
            cuts: BTreeSet::new(),
            cut_ports: BTreeSet::new(),
            rejections: BTreeSet::new(),
            slow_byte_ns: BTreeMap::new(),
            unpowered: BTreeSet::new(),
        }
    }

    pub(super) fn send(&mut self, route: Route, mut packet: Packet) {
        let mut at = self.clock.get();
        if let Packet::Data(bytes) = &mut packet {
            if bytes.len() >= DAMAGED_BYTES_MIN
                && self.damaging.take_if(|pair| *pair == (route.from, route.to)).is_some()
            {
                let mut damaged = bytes.to_vec();
                damaged[self.rng.random_range(0..bytes.len())] ^= 1;
                *bytes = damaged.into();
            }
            let free_at = self.free_at.entry(route.from).or_insert(at);
            let byte_ns = self.slow_byte_ns.get(&route.from).unwrap_or(&self.byte_ns);
            at = at.max(*free_at) + Duration::from_nanos(bytes.len() as u64 * byte_ns);
            *free_at = at;
        }
        let per_mille_max = if self.rng.random_ratio(1, 64) { 10_000 } else { 1_500 };
        at += Duration::from_nanos(self.delay_us * self.rng.random_range(500..per_mille_max));
        let queue = self.queues.entry(route).or_default();
        if queue.is_empty() {
            self.due.insert((at, route));
        }
        queue.push_back((at, packet));
    }

    pub(super) fn next_arrival(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Takes a packet that has arrived by now.
    pub(super) fn take_arrived(&mut self) -> Option<(Route, Packet)> {
        while self.next_arrival()? <= self.clock.get() {
            let (_, route) = self.due.pop_first()?;
            let is_port_cut = [route.from, route.to].iter().any(|end| self.cut_ports.contains(&(*end, route.port)));
            if is_port_cut || self.cuts.contains(&(route.from, route.to)) || self.unpowered.contains(&route.to) {
                self.blocked.push(route);
                continue;
            }
            let queue = self.queues.get_mut(&route).expect("a due route has a queue");
            let (_, packet) = queue.pop_front().expect("no queue is empty");
            if let Some((at, _)) = queue.front() {
                self.due.insert((*at, route));
            } else {
                self.queues.remove(&route);
            }
            return Some((route, packet));
        }
        None
    }

    /// Tries every held route again, each after its own delay.
    pub(super) fn retransmit(&mut self) {
        for route in self.blocked.drain(..) {
            let delay = Duration::from_micros(self.rng.random_range(0..RETRANSMIT_US_MAX));
            self.due.insert((self.clock.get() + delay, route));
        }
    }

    /// Drops the packets of the chosen routes.
    pub(super) fn lose(&mut self, is_lost: impl Fn(Route) -> bool) {
        self.queues.retain(|route, _| !is_lost(*route));
        self.due.retain(|(_, route)| !is_lost(*route));
        self.blocked.retain(|route| !is_lost(*route));
    }
}
