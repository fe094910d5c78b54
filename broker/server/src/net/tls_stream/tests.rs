//! Tests of the TLS stream.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::future::join;
use ouzel_runtime::{RunConfig, run};
use ouzel_security::Token;
use ouzel_security::rustls::ServerConnection;
use ouzel_security::server::ca;
use ouzel_security::server::link::LinkTls;

use super::*;

/// Runs a test with the two ends of a connection.
fn connected(test: impl AsyncFnOnce(TlsStream, TlsStream)) {
    let certificate = ca::issue(&Token::generate().ca(), &[], SystemTime::now()).unwrap();
    let link = LinkTls::new(Arc::new(certificate));
    let ended = run(RunConfig::default(), |shard| async move {
        let listener = shard.adopt_listener(TcpListener::bind("127.0.0.1:0").unwrap());
        let dialed = shard.connect(listener.local_addr()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();

        let client = TlsStream::handshake(dialed, link.dial(), Vec::new(), None);
        let session = ServerConnection::new(link.listener).unwrap();
        let server = TlsStream::handshake(accepted, session.into(), Vec::new(), None);
        let (client, server) = Box::pin(join(client, server)).await;
        Box::pin(test(client.unwrap(), server.unwrap())).await;
    });
    ended.unwrap();
}

#[test]
fn the_beginning_of_the_next_record_does_not_count_as_overhead() {
    connected(async |sender, receiver| {
        // The first record makes the buffer of rustls grow. One read then ends the second and has most of the third.
        let sizes = [RECORD_BYTES, 3000, RECORD_BYTES];
        let mut ciphertext = Vec::new();
        for bytes in sizes {
            sender.session.borrow_mut().writer().write_all(&vec![0; bytes]).unwrap();
        }
        take_ciphertext(&mut sender.session.borrow_mut(), &mut ciphertext);

        let bytes = sizes.iter().sum();
        let receiving = receiver.recv_at_least(BytesMut::new(), bytes, bytes);
        let (sent, received) = join(sender.socket.send(ciphertext.into()), receiving).await;
        sent.and(received).unwrap();

        let overhead = receiver.socket.peer_progress().unwrap().received - bytes as u64;
        assert!(receiver.received_overhead() <= overhead, "{} of {overhead}", receiver.received_overhead());
    });
}

#[test]
fn parts_of_any_size_arrive_in_full_records() {
    connected(async |sender, receiver| {
        let arrived = || receiver.socket.peer_progress().unwrap().received as usize;
        for bytes in [0, 1, RECORD_BYTES, RECORD_BYTES + 1, SEND_BYTES_MAX, SEND_BYTES_MAX + 1, 1_000_000] {
            let plain: Vec<u8> = (0..251).cycle().take(bytes).collect();
            for part_bytes in [61, RECORD_BYTES, 200_000] {
                let before = arrived();
                let message = plain.chunks(part_bytes).map(Bytes::copy_from_slice).collect();
                assert!(pass(&sender, &receiver, &message).await == plain, "{bytes} in parts of {part_bytes}");
                assert_eq!(arrived() - before, TlsStream::wire_bytes(bytes));
            }
        }
    });
}

#[test]
fn messages_pass_in_both_directions_after_a_key_update() {
    connected(async |client, server| {
        let plain = Bytes::from(vec![7; 2 * SEND_BYTES_MAX]);
        client.session.borrow_mut().refresh_traffic_keys().unwrap();
        for (sender, receiver) in [(&client, &server), (&server, &client)] {
            assert!(pass(sender, receiver, &plain.clone().into()).await == plain);
        }
    });
}

async fn pass(sender: &TlsStream, receiver: &TlsStream, message: &Outgoing) -> BytesMut {
    let receiving = receiver.recv_at_least(BytesMut::new(), message.len(), message.len());
    let (sent, received) = join(sender.send(message), receiving).await;
    sent.and(received).unwrap()
}
