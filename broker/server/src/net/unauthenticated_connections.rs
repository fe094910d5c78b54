//! Limits the connections on a shard that have not authenticated yet. When the table is full, the address with the most
//! connections loses its oldest one, so that a flood from one address cannot lock others out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use ouzel_runtime::Socket;

use crate::security::authentication_thread::source_of;

#[derive(Default)]
pub(crate) struct UnauthenticatedConnections {
    /// The connections of each source, by the order of their arrival.
    by_source: RefCell<BTreeMap<IpAddr, BTreeMap<u64, Socket>>>,
    count: Cell<usize>,
    next_id: Cell<u64>,
}

/// Counts a connection as unauthenticated until it is dropped.
pub(crate) struct HandshakePermit {
    unauthenticated: Rc<UnauthenticatedConnections>,
    source: IpAddr,
    id: u64,
}

impl UnauthenticatedConnections {
    /// Adds a connection. Closes others until there are at most `count_max`.
    pub(crate) fn enter(self: &Rc<Self>, socket: &Socket, count_max: usize) -> HandshakePermit {
        while self.count.get() >= count_max.max(1) {
            let by_source = self.by_source.borrow();
            let oldest =
                by_source.iter().filter_map(|(source, all)| Some((all.len(), *all.first_key_value()?.0, *source)));
            let (_, id, source) = oldest.max_by_key(|(count, id, _)| (*count, u64::MAX - id)).expect("it is not empty");
            drop(by_source);
            self.remove(source, id).inspect(Socket::shutdown);
        }
        let source = source_of(socket.peer().ip());
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.by_source.borrow_mut().entry(source).or_default().insert(id, socket.clone());
        self.count.set(self.count.get() + 1);
        HandshakePermit { unauthenticated: Rc::clone(self), source, id }
    }

    /// Closes the oldest connection of an address that has `count_max` here.
    pub(crate) fn limit_source(&self, address: IpAddr, count_max: usize) {
        let source = source_of(address);
        let by_source = self.by_source.borrow();
        let oldest =
            by_source.get(&source).filter(|all| all.len() >= count_max).and_then(|all| all.keys().next().copied());
        drop(by_source);
        oldest.and_then(|id| self.remove(source, id)).inspect(Socket::shutdown);
    }

    fn remove(&self, source: IpAddr, id: u64) -> Option<Socket> {
        let mut by_source = self.by_source.borrow_mut();
        let of_source = by_source.get_mut(&source)?;
        let socket = of_source.remove(&id)?;
        if of_source.is_empty() {
            by_source.remove(&source);
        }
        self.count.set(self.count.get() - 1);
        Some(socket)
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        self.unauthenticated.remove(self.source, self.id);
    }
}
