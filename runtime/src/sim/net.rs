//! The simulated network: the listening sockets and connections of all machines. Like a kernel, it accepts and buffers
//! while no task runs. Stays on the thread of its world.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::endpoint::Endpoint;
use super::trace::Trace;
use super::wires::{MachineId, Packet, Route, Wires};
use crate::bound_listener::{BoundListener, BoundSocket};
use crate::sim_net::{Shutdown, SimNetwork, SimPort, SimStream};
use crate::socket::PeerProgress;
use crate::time::Instant;

pub(super) struct Net {
    pub(super) wires: Wires,
    /// The address of each machine.
    pub(super) ips: Vec<IpAddr>,
    /// The size of the buffers of new connections.
    pub(super) buffer_bytes: u64,
    endpoints: BTreeMap<Route, Endpoint>,
    ports: BTreeMap<u64, Port>,
    /// Connections and listening sockets so far.
    sockets: u64,
}

/// A listening socket.
struct Port {
    address: SocketAddr,
    owner: Weak<u64>,
    backlog: VecDeque<(Route, SocketAddr)>,
    wakers: Vec<Waker>,
}

impl Net {
    pub(super) fn new(seed: u64, clock: Rc<Cell<Instant>>) -> Net {
        let mut rng = SmallRng::seed_from_u64(seed);
        Net {
            buffer_bytes: [16 << 10, 128 << 10, 1 << 20][rng.random_range(0..3usize)],
            wires: Wires::new(rng, clock),
            ips: Vec::new(),
            endpoints: BTreeMap::new(),
            ports: BTreeMap::new(),
            sockets: 0,
        }
    }

    pub(super) fn machine_at(&self, ip: IpAddr) -> Option<MachineId> {
        self.ips.iter().position(|known| *known == ip).map(MachineId)
    }

    pub(super) fn listen(&mut self, address: SocketAddr) -> BoundListener {
        self.sockets += 1;
        let port = Arc::new(self.sockets);
        let owner = Arc::downgrade(&port);
        self.ports.insert(*port, Port { address, owner, backlog: VecDeque::new(), wakers: Vec::new() });
        BoundListener(BoundSocket::Sim { port, address })
    }

    /// Delivers the packets that have arrived by now. Returns the time of the next arrival.
    pub(super) fn deliver(&mut self, trace: &mut Trace) -> Option<Instant> {
        while let Some((route, packet)) = self.wires.take_arrived() {
            trace.add(route.number);
            if let Packet::Data(bytes) = &packet {
                trace.add_bytes(bytes);
            }
            if self.wires.rejections.contains(&(route.from, route.to)) {
                self.wires.lose(|lost| lost == route);
                self.with(route, |sender, wires| sender.handle(Packet::Reset, wires));
                continue;
            }
            let route = route.back();
            if let Packet::Syn { source, target } = packet {
                self.admit(route, source, target);
                continue;
            }
            let needs_endpoint = !matches!(packet, Packet::Ack { .. } | Packet::Reset);
            if self.with(route, |endpoint, wires| endpoint.handle(packet, wires)).is_none() && needs_endpoint {
                self.wires.send(route, Packet::Reset);
            }
        }
        self.wires.next_arrival()
    }

    /// Closes the ports of a machine and resets its connections.
    pub(super) fn kill(&mut self, machine: MachineId) {
        self.ports.retain(|_, port| port.address.ip() != self.ips[machine.0]);
        for (_, mut endpoint) in self.endpoints.extract_if(.., |route, _| route.from == machine) {
            endpoint.reset(&mut self.wires);
        }
    }

    /// Forgets the sockets of a machine without a word to its peers.
    pub(super) fn cut_power(&mut self, machine: MachineId) {
        self.kill(machine);
        self.wires.lose(|route| route.from == machine);
        self.wires.unpowered.insert(machine);
        for (route, endpoint) in &self.endpoints {
            if route.to == machine && endpoint.awaits_ack() {
                self.wires.send(*route, Packet::Probe);
            }
        }
    }

    /// Resets both ends of every connection between two machines, and loses the packets in flight.
    pub(super) fn reset(&mut self, one: MachineId, other: MachineId) {
        let is_between = |route: Route| [(one, other), (other, one)].contains(&(route.from, route.to));
        self.wires.lose(is_between);
        self.endpoints.retain(|route, endpoint| {
            if is_between(*route) {
                endpoint.handle(Packet::Reset, &mut self.wires);
            }
            !endpoint.is_finished()
        });
    }

    /// Puts a new connection into the backlog of one of the sockets that listen at `target`, or refuses it.
    fn admit(&mut self, route: Route, source: SocketAddr, target: SocketAddr) {
        let listening = self.ports.values_mut().filter(|port| port.address == target && port.owner.strong_count() > 0);
        let Some(port) = listening.choose(&mut self.wires.rng) else { return self.wires.send(route, Packet::Reset) };
        self.endpoints.insert(route, Endpoint::new(route, self.buffer_bytes, true));
        self.wires.send(route, Packet::SynAck);
        port.backlog.push_back((route, source));
        port.wakers.drain(..).for_each(Waker::wake);
    }

    /// Runs `action` on an endpoint, if it exists. Removes an endpoint that has finished.
    fn with<T>(&mut self, route: Route, action: impl FnOnce(&mut Endpoint, &mut Wires) -> T) -> Option<T> {
        let endpoint = self.endpoints.get_mut(&route)?;
        let result = action(endpoint, &mut self.wires);
        if endpoint.is_finished() {
            self.endpoints.remove(&route);
        }
        Some(result)
    }
}

/// The network interface of one machine.
pub(super) struct Interface {
    pub(super) net: Rc<RefCell<Net>>,
    pub(super) machine: MachineId,
}

impl SimNetwork for Interface {
    fn connect(&self, address: SocketAddr) -> Box<dyn SimStream> {
        let net = &mut *self.net.borrow_mut();
        net.sockets += 1;
        let source = SocketAddr::new(net.ips[self.machine.0], 0x8000 | net.sockets as u16);
        let target = if address.ip().is_loopback() { SocketAddr::new(source.ip(), address.port()) } else { address };
        // If no machine has the address, the caller's own machine refuses the connection.
        let to = net.machine_at(target.ip()).unwrap_or(self.machine);
        let route = Route { number: 2 * net.sockets, from: self.machine, to, port: target.port() };
        net.endpoints.insert(route, Endpoint::new(route, net.buffer_bytes, false));
        net.wires.send(route, Packet::Syn { source, target });
        Box::new(Stream { net: Rc::clone(&self.net), route, peer: address })
    }

    fn poll_accept(&self, port: &SimPort, cx: &mut Context<'_>) -> Poll<Option<Box<dyn SimStream>>> {
        let net = &mut *self.net.borrow_mut();
        let Some(port) = net.ports.get_mut(&**port) else { return Poll::Ready(None) };
        assert_eq!(port.address.ip(), net.ips[self.machine.0], "the listener belongs to another machine");
        if let Some((route, peer)) = port.backlog.pop_front() {
            return Poll::Ready(Some(Box::new(Stream { net: Rc::clone(&self.net), route, peer })));
        }
        if !port.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            port.wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }

    fn close(&self, port: &SimPort) {
        let net = &mut *self.net.borrow_mut();
        let Some(port) = net.ports.remove(&**port) else { return };
        for mut endpoint in port.backlog.iter().filter_map(|(route, _)| net.endpoints.remove(route)) {
            endpoint.reset(&mut net.wires);
        }
        port.wakers.into_iter().for_each(Waker::wake);
    }
}

/// A program's handle of an endpoint. The endpoint is gone once the process has died.
struct Stream {
    net: Rc<RefCell<Net>>,
    route: Route,
    peer: SocketAddr,
}

impl Stream {
    fn with<T>(&self, action: impl FnOnce(&mut Endpoint, &mut Wires) -> T) -> io::Result<T> {
        self.net.borrow_mut().with(self.route, action).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl SimStream for Stream {
    fn poll_read(&self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>> {
        self.with(|endpoint, wires| endpoint.poll_read(bytes_max, wires, cx))?
    }

    fn poll_capacity(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.with(|endpoint, _| endpoint.poll_capacity(cx))?
    }

    fn write(&self, bytes: Bytes) {
        self.with(|endpoint, wires| endpoint.write(bytes, wires)).expect("the endpoint had room");
    }

    fn shutdown(&self, how: Shutdown) {
        drop(self.with(|endpoint, wires| endpoint.shutdown(how, wires)));
    }

    fn progress(&self) -> io::Result<PeerProgress> {
        self.with(|endpoint, _| endpoint.progress())
    }

    fn peer(&self) -> SocketAddr {
        self.peer
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        drop(self.with(Endpoint::close));
    }
}
