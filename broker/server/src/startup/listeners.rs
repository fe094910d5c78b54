//! Binds the broker's listeners. This happens early in startup, so that a port conflict is reported before a possibly
//! long recovery. All shards accept connections on each public port, using `SO_REUSEPORT`, and each shard also has a
//! native port of its own.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use ouzel_broker_core::{Endpoint, ListenerProtocol};
use ouzel_runtime::BoundListener as Listening;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use crate::config::advertise::ListenerPlan;
use crate::config::broker::BrokerConfig;
use crate::limits::{
    ADMIN_UNACKNOWLEDGED_TIME_MAX, KEEPALIVE_EVERY_S, KEEPALIVE_PROBES, KEEPALIVE_S, LISTEN_BACKLOG, PORT_RETRY_MS,
    PORT_WAIT_MS_MAX, UNSENT_BYTES_MAX,
};
use crate::net::addresses::{Addresses, BoundListener, HttpSockets, ShardListener};
use crate::requests::wire_protocol::WireProtocol;
use crate::startup::error::StartError;

/// All addresses and sockets that are bound.
#[derive(Debug)]
pub(crate) struct BoundSockets {
    pub(crate) addresses: Addresses,
    /// The sockets of each shard, by index.
    pub(crate) shards: Vec<Vec<ShardListener>>,
    pub(crate) http_sockets: HttpSockets,
}

/// Binds all listeners, or returns the reason why one cannot be bound. Waits a while for ports that are in use, because
/// a killed broker's ring only releases its sockets a moment after the process has exited, and the broker may be
/// restarted immediately.
pub(crate) fn bind(config: &BrokerConfig) -> Result<BoundSockets, StartError> {
    let deadline = Instant::now() + Duration::from_millis(PORT_WAIT_MS_MAX);
    loop {
        let has_time = Instant::now() < deadline;
        match bind_with(config, &|what, address, is_shared| listen(what, address, is_shared).map(Into::into), has_time)
        {
            Err(StartError::PortInUse { .. }) if has_time => std::thread::sleep(Duration::from_millis(PORT_RETRY_MS)),
            outcome => return outcome,
        }
    }
}

/// A way to bind a socket. It takes the listener's name, the address, and whether other sockets may share the port.
type BindFn<'a> = &'a dyn Fn(&str, SocketAddr, bool) -> Result<Listening, StartError>;

/// Binds all listeners once. With `wants_both`, the loopback address of the other family must be free as well.
pub(crate) fn bind_with(
    config: &BrokerConfig,
    listen: BindFn<'_>,
    wants_both: bool,
) -> Result<BoundSockets, StartError> {
    let mut binding = Binding { shards: (0..config.shards).map(|_| Vec::new()).collect(), ..Binding::default() };
    for planned in config.planned_listeners() {
        match planned.protocol {
            ListenerProtocol::Native => binding.native(listen, planned)?,
            ListenerProtocol::Kafka => binding.kafka(listen, planned, wants_both)?,
            ListenerProtocol::Admin => binding.admin(planned)?,
            ListenerProtocol::Http => binding.http(planned, wants_both)?,
            ListenerProtocol::Peer => binding.peer(listen, planned, &config.peer_port_offsets())?,
        }
    }
    let Binding { listeners, own, shards, http_sockets } = binding;
    let first = |protocol| {
        let mut of_protocol = listeners.iter().filter(|listener| listener.endpoint.protocol == protocol);
        of_protocol.next().map(|listener| listener.bound)
    };
    let addresses = Addresses {
        native: first(ListenerProtocol::Native).expect("every broker has a native listener"),
        shards: own,
        kafka: first(ListenerProtocol::Kafka),
        admin: first(ListenerProtocol::Admin),
        http: first(ListenerProtocol::Http),
        listeners,
    };
    Ok(BoundSockets { addresses, shards, http_sockets })
}

/// The sockets that are bound so far.
#[derive(Default)]
struct Binding {
    listeners: Vec<BoundListener>,
    /// Address of each shard, for the first native listener.
    own: Vec<SocketAddr>,
    shards: Vec<Vec<ShardListener>>,
    http_sockets: HttpSockets,
}

impl Binding {
    /// Binds the public port for every shard, and one more port above it for each shard.
    fn native(&mut self, listen: BindFn<'_>, planned: ListenerPlan) -> Result<(), StartError> {
        let wanted = planned.bind;
        let (bound, public) = shared(listen, &planned.name, wanted, self.shards.len())?;
        self.hand_out(public, WireProtocol::Native);
        let mut own = Vec::with_capacity(self.shards.len());
        let mut sockets = Vec::with_capacity(self.shards.len());
        for shard in (0u16..).take(self.shards.len()) {
            let what = format!("{} (shard {shard})", planned.name);
            let port = if wanted.port() == 0 { 0 } else { wanted.port() + 1 + shard };
            let address = SocketAddr::new(wanted.ip(), port);
            let socket = listen(&what, address, false)?;
            own.push(local(&what, socket.local_addr(), address)?);
            sockets.push(socket);
        }
        self.hand_out(sockets, WireProtocol::Native);

        for &host in &planned.extra_hosts {
            let (_, public) = shared(listen, &planned.name, SocketAddr::new(host, bound.port()), self.shards.len())?;
            self.hand_out(public, WireProtocol::Native);
            let sockets = own.iter().map(|own| listen(&planned.name, SocketAddr::new(host, own.port()), false));
            self.hand_out(sockets.collect::<Result<_, _>>()?, WireProtocol::Native);
        }

        // Advertised ports have the same order as the bound ones: the public port, then one for each shard.
        let shard_ports = own.iter().zip(1..).map(|(own, above)| planned.port.map_or(own.port(), |port| port + above));
        let shard_ports = shard_ports.collect();
        if self.own.is_empty() {
            self.own = own;
        }
        self.add(planned, bound, shard_ports);
        Ok(())
    }

    fn kafka(&mut self, listen: BindFn<'_>, planned: ListenerPlan, wants_both: bool) -> Result<(), StartError> {
        let (bound, sockets) = shared(listen, &planned.name, planned.bind, self.shards.len())?;
        self.hand_out(sockets, WireProtocol::Kafka);
        // Clients that are told `localhost` may try either address family, and some give up immediately if nothing is
        // listening on it.
        match other_loopback(bound).map(|other| shared(listen, &planned.name, other, self.shards.len())) {
            Some(Err(error @ StartError::PortInUse { .. })) if wants_both => return Err(error),
            Some(Ok((_, sockets))) => self.hand_out(sockets, WireProtocol::Kafka),
            // The host has no such address, or the port stays in use. The listener works without it.
            Some(Err(_)) | None => {}
        }
        self.add(planned, bound, Vec::new());
        Ok(())
    }

    /// Binds one port for each shard, at these distances from the first. Peers are only told one address, so there is
    /// no use for further ones.
    fn peer(&mut self, listen: BindFn<'_>, mut planned: ListenerPlan, offsets: &[u32]) -> Result<(), StartError> {
        let wanted = planned.bind;
        let mut sockets = Vec::new();
        let mut bound = Vec::new();
        let offsets = offsets.iter().map(|offset| u16::try_from(*offset).expect("the settings have passed the check"));
        for above in offsets.clone() {
            let address = SocketAddr::new(wanted.ip(), if wanted.port() == 0 { 0 } else { wanted.port() + above });
            let socket = listen(&planned.name, address, false)?;
            bound.push(local(&planned.name, socket.local_addr(), address)?);
            sockets.push(socket);
        }
        self.hand_out(sockets, None);
        let shard_ports = bound
            .iter()
            .zip(offsets)
            .map(|(own, above)| planned.port.map_or(own.port(), |port| port + above))
            .collect();
        planned.host.get_or_insert_with(|| wanted.ip().to_string());
        self.add(planned, bound[0], shard_ports);
        Ok(())
    }

    fn admin(&mut self, planned: ListenerPlan) -> Result<(), StartError> {
        let (bound, sockets) = listen_for_http_on_all(&planned)?;
        self.http_sockets.admin = sockets;
        self.add(planned, bound, Vec::new());
        Ok(())
    }

    /// Binds the listener for applications. Like Kafka clients, they may resolve `localhost` to either address family.
    fn http(&mut self, planned: ListenerPlan, wants_both: bool) -> Result<(), StartError> {
        let (bound, mut sockets) = listen_for_http_on_all(&planned)?;
        let other = other_loopback(bound).filter(|other| !planned.extra_hosts.contains(&other.ip()));
        match other.map(|other| listen_for_http(&planned.name, other)) {
            Some(Err(error @ StartError::PortInUse { .. })) if wants_both => return Err(error),
            Some(Ok((_, socket))) => sockets.push(socket),
            Some(Err(_)) | None => {}
        }
        self.http_sockets.http = sockets;
        self.add(planned, bound, Vec::new());
        Ok(())
    }

    /// Gives each shard its socket for the listener that [`Self::add`] adds next.
    fn hand_out(&mut self, sockets: Vec<Listening>, protocol: impl Into<Option<WireProtocol>>) {
        let protocol = protocol.into();
        let listener = self.listeners.len();
        for (of_shard, socket) in self.shards.iter_mut().zip(sockets) {
            of_shard.push(ShardListener { socket, listener, protocol });
        }
    }

    fn add(&mut self, planned: ListenerPlan, bound: SocketAddr, shard_ports: Vec<u16>) {
        let ListenerPlan { name, protocol, extra_hosts, host, port, .. } = planned;
        let is_one_for_all = !bound.ip().is_unspecified() && other_loopback(bound).is_none() && extra_hosts.is_empty();
        let host = host.or_else(|| is_one_for_all.then(|| bound.ip().to_string()));
        let endpoint = Endpoint { listener: name, protocol, host, port: port.unwrap_or(bound.port()), shard_ports };
        self.listeners.push(BoundListener { bound, endpoint });
    }
}

/// Returns the loopback address of the other family, on the same port. A wildcard accepts both families itself.
fn other_loopback(address: SocketAddr) -> Option<SocketAddr> {
    let other = match address.ip() {
        IpAddr::V4(Ipv4Addr::LOCALHOST) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        _ => return None,
    };
    Some(SocketAddr::new(other, address.port()))
}

/// Binds the same port once for each shard. Returns the address with the port that was bound.
fn shared(
    listen: BindFn<'_>,
    what: &str,
    wanted: SocketAddr,
    shards: usize,
) -> Result<(SocketAddr, Vec<Listening>), StartError> {
    // SO_REUSEPORT lets any process of the same user join a port. An exclusive bind first finds out whether the port is
    // in use.
    if wanted.port() != 0 {
        drop(listen(what, wanted, false)?);
    }
    let mut address = wanted;
    let mut listeners = Vec::with_capacity(shards);
    for _ in 0..shards {
        let listener = listen(what, address, true)?;
        address = local(what, listener.local_addr(), address)?;
        listeners.push(listener);
    }
    Ok((address, listeners))
}

/// Binds every address of a listener that the admin server serves. Returns the first, with the port that was bound.
fn listen_for_http_on_all(planned: &ListenerPlan) -> Result<(SocketAddr, Vec<TcpListener>), StartError> {
    let (bound, first) = listen_for_http(&planned.name, planned.bind)?;
    let mut sockets = vec![first];
    for &host in &planned.extra_hosts {
        let (_, socket) = listen_for_http(&planned.name, SocketAddr::new(host, bound.port()))?;
        sockets.push(socket);
    }
    Ok((bound, sockets))
}

fn listen_for_http(name: &str, address: SocketAddr) -> Result<(SocketAddr, TcpListener), StartError> {
    let socket = listen(name, address, false)?;
    // Unlike the shards, the admin server does not watch the progress of its responses itself.
    let timeout_set = SockRef::from(&socket).set_tcp_user_timeout(Some(ADMIN_UNACKNOWLEDGED_TIME_MAX));
    let bound = local(name, timeout_set.and_then(|()| socket.local_addr()), address)?;
    Ok((bound, socket))
}

/// Returns the wanted `address` with the port that was bound. A wildcard keeps the family in which it was given.
fn local(what: &str, bound: io::Result<SocketAddr>, address: SocketAddr) -> Result<SocketAddr, StartError> {
    let bound = bound.map_err(|source| StartError::Bind { what: what.to_owned(), address, source })?;
    Ok(if bound.ip().is_unspecified() { SocketAddr::new(address.ip(), bound.port()) } else { bound })
}

fn listen(what: &str, address: SocketAddr, reuse_port: bool) -> Result<TcpListener, StartError> {
    try_listen(address, reuse_port).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => StartError::PortInUse { what: what.to_owned(), address },
        _ => StartError::Bind { what: what.to_owned(), address, source },
    })
}

fn try_listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let (socket, address) = socket_for(address)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    // Accepted sockets inherit this option. The broker gathers responses before it sends them, so the kernel's delay
    // would only add latency.
    socket.set_tcp_nodelay(true)?;
    // Accepted sockets inherit these options too. They detect a host that has disappeared while its connection was
    // idle. We set no TCP_USER_TIMEOUT, which would also end the connection of a slow reader whose receive window is
    // closed.
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(KEEPALIVE_S))
        .with_interval(Duration::from_secs(KEEPALIVE_EVERY_S))
        .with_retries(KEEPALIVE_PROBES);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

/// Returns a socket and the address to bind. Each wildcard stands for IPv4 and IPv6, if the kernel has both.
fn socket_for(address: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
    let open = |address| {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM.cloexec(), Some(Protocol::TCP));
        socket.map(|socket| (socket, address))
    };
    if !address.ip().is_unspecified() {
        return open(address);
    }
    match open(SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()))) {
        Ok((socket, address)) => socket.set_only_v6(false).map(|()| (socket, address)),
        Err(_) => open(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(port: u16) -> BrokerConfig {
        BrokerConfig { shards: 3, native: SocketAddr::from(([127, 0, 0, 1], port)), ..BrokerConfig::new("unused") }
    }

    #[test]
    fn bind_waits_for_a_port_that_is_released_soon() {
        let occupant = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let wanted = occupant.local_addr().expect("its address");
        let kafka = BrokerConfig { kafka: Some(wanted), ..config(0) };
        let holder = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(2 * PORT_RETRY_MS));
            drop(occupant);
        });
        let bound = bind(&kafka).expect("it is free before patience ends");
        holder.join().expect("it let go");
        assert_eq!(bound.addresses.kafka, Some(wanted));
    }

    #[test]
    fn port_zero_gives_one_public_port_and_one_port_a_shard() {
        let BoundSockets { addresses, shards: listeners, .. } = bind(&config(0)).expect("ephemeral ports are free");
        assert_eq!((addresses.shards.len(), listeners.len()), (3, 3));
        for (of_shard, own) in listeners.iter().zip(&addresses.shards) {
            let bound: Vec<_> = of_shard.iter().map(|of| of.socket.local_addr().expect("bound")).collect();
            assert_eq!(bound, [addresses.native, *own]);
            assert_ne!(own.port(), 0);
        }
    }

    #[test]
    fn the_http_listener_is_not_registered_because_older_nodes_cannot_decode_it() {
        let any = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let bound = bind(&BrokerConfig { admin: any, http: any, ..config(0) }).expect("ephemeral ports are free");
        assert_eq!(bound.addresses.http, bound.http_sockets.http[0].local_addr().ok());

        let registration = bound.addresses.registration(ouzel_protocol::DirectoryId(1), None);
        let protocols = Vec::from_iter(registration.endpoints.iter().map(|endpoint| endpoint.protocol));
        assert_eq!(protocols, [ListenerProtocol::Native, ListenerProtocol::Admin]);
    }

    #[test]
    fn a_public_port_of_another_broker_is_in_use() {
        let bound = bind(&config(0)).expect("ephemeral ports are free");
        let refusal = bind(&config(bound.addresses.native.port())).expect_err("the port is taken");
        assert!(matches!(refusal, StartError::PortInUse { .. }), "{refusal}");
        let admin = Some(bound.addresses.native);
        let refusal = bind(&BrokerConfig { admin, ..config(0) }).expect_err("the port is taken");
        assert!(refusal.to_string().starts_with("admin address"), "{refusal}");
    }
}
