//! Runs a shard's accept loops, one for each client listener. Every admitted connection gets a task of its own, which
//! does the TLS handshake if there is one, and then leaves it to `api/kafka.rs` or `api/native.rs` to read requests.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::{Listener, TaskHandle, pace};

use crate::api::kafka;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::native;
use crate::api::native::connection::NativeConnection;
use crate::connection::Connection;
use crate::connection::connections::{ConnectionGuard, Connections};
use crate::connection::frame_reader::FrameReader;
use crate::connection::opening::{self, Opening};
use crate::limits::ACCEPT_RETRY_MS;
use crate::net::addresses::ShardListener;
use crate::partitions::Scratch;
use crate::requests::wire_protocol::WireProtocol;
use crate::services::Services;
use crate::shard::state::ShardState;

/// The accept loops of a shard.
pub(crate) struct AcceptLoops {
    listeners: Vec<Rc<Listener>>,
    tasks: Vec<TaskHandle>,
}

/// Starts one accept loop for each listener.
pub(crate) fn start(
    state: &Rc<ShardState>,
    services: &Rc<Services>,
    connections: &Rc<Connections>,
    listeners: Vec<ShardListener>,
) -> AcceptLoops {
    let mut accepting = AcceptLoops { listeners: Vec::new(), tasks: Vec::new() };
    let scratch = Rc::default();
    for ShardListener { socket, listener: came_by, protocol } in listeners {
        let protocol = protocol.expect("the listener of peers was taken out");
        let listener = Rc::new(state.shard.adopt_listener(socket));
        accepting.tasks.push(state.shard.spawn(accept(
            Rc::clone(state),
            Rc::clone(services),
            Rc::clone(connections),
            Rc::clone(&scratch),
            Rc::clone(&listener),
            came_by,
            protocol,
        )));
        accepting.listeners.push(listener);
    }
    accepting
}

impl AcceptLoops {
    /// Stops accepting connections. Open connections stay open.
    pub(crate) fn stop(self) {
        self.tasks.iter().for_each(TaskHandle::cancel);
        self.listeners.iter().for_each(|listener| listener.close());
    }
}

async fn accept(
    state: Rc<ShardState>,
    services: Rc<Services>,
    connections: Rc<Connections>,
    scratch: Rc<Scratch>,
    listener: Rc<Listener>,
    came_by: usize,
    protocol: WireProtocol,
) {
    while !state.stopping.is_set() {
        pace().await;
        match listener.accept().await {
            Ok((socket, peer)) => match connections.open(peer.ip().to_canonical(), protocol) {
                Some(open) => {
                    let handshake_permit = open.handshake_permit(&socket);
                    let state = Rc::clone(&state);
                    let services = Rc::clone(&services);
                    let scratch = Rc::clone(&scratch);
                    let permits = Rc::clone(&connections.permits);
                    drop(state.shard.clone().spawn(async move {
                        let Some(Opening { transport, first, gate }) =
                            opening::open(&state, socket, handshake_permit, came_by, protocol).await
                        else {
                            return;
                        };
                        let connection = Connection::new(&state, permits, &transport, Rc::new(gate), came_by, protocol);
                        serve(open, connection, services, scratch, FrameReader::new(transport, first)).await;
                    }));
                }
                None => socket.shutdown(),
            },
            Err(error) => {
                if state.lines.not_accepted.admits(state.shard.now()) {
                    tracing::warn!(shard = state.index.0, %error, "could not accept a connection");
                }
                state.shard.sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

/// Serves a connection until it ends. A Kafka listener serves native clients too, so one published port is enough.
async fn serve(
    mut open: ConnectionGuard,
    mut connection: Rc<Connection>,
    services: Rc<Services>,
    scratch: Rc<Scratch>,
    mut frames: FrameReader,
) {
    if Mutation::ConnectionLeaksMemory.is_active() {
        std::hint::black_box(vec![1_u8; 64 * 1024].leak());
    }

    open.serves(&connection);
    if connection.protocol == WireProtocol::Kafka {
        match frames.begins_with_hello(&connection.state.shard, connection.watch()).await {
            Ok(true) => {
                connection = connection.to_native();
                open.serves(&connection);
            }
            Ok(false) => {}
            Err(error) => return connection.fail(&error),
        }
    }
    let sender = connection.start_sending();
    let read = match connection.protocol {
        WireProtocol::Native => {
            let native = NativeConnection::new(&connection, &services, &scratch);
            native::read_requests(&native, &mut frames).await
        }
        WireProtocol::Kafka => {
            let kafka = KafkaConnection::new(&connection, &services, &scratch);
            kafka::read_requests(&kafka, &mut frames).await
        }
    };
    // Its buffer may be wanted by others before the last response is sent.
    drop(frames);
    connection.finish(read, sender).await;
}
