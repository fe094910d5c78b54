//! Tests of one connection against a scripted peer, over real sockets.

use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::{DescribeTopicRequest, error_frame, response_frame};

use super::*;
use crate::testing::{Peer, config};

const LONG: Duration = Duration::from_secs(30);

async fn describe(connection: &Connection, name: &str, after: Duration) -> Result<Bytes, ClientError> {
    let request = DescribeTopicRequest { name: name.to_owned() };
    connection.call_with(Api::DescribeTopic, after, |out| request.encode(out)).await
}

#[tokio::test]
async fn responses_in_reverse_order_reach_their_requests() {
    let peer = Peer::start(|mut stream| async move {
        let mut requests = Vec::new();
        for _ in 0..10 {
            requests.push(stream.request().await.unwrap());
        }
        for (header, body) in requests.into_iter().rev() {
            let request = DescribeTopicRequest::decode(&body).unwrap();
            stream.send(response_frame(header.api, header.correlation, |out| out.extend(request.name.bytes()))).await;
        }
        stream.until_closed().await;
    });
    let connection = Connection::connect(peer.address().await, &config()).await.unwrap();
    let calls: Vec<_> = (0..10)
        .map(|number| {
            let connection = connection.clone();
            tokio::spawn(async move {
                let name = format!("topic-{number}");
                assert_eq!(describe(&connection, &name, LONG).await.unwrap(), name);
            })
        })
        .collect();
    for call in calls {
        call.await.unwrap();
    }
    assert_eq!(connection.hello().broker, "test peer");
}

#[tokio::test]
async fn a_refusal_contains_the_brokers_code_and_message() {
    let peer = Peer::start(|mut stream| async move {
        let (header, _) = stream.request().await.unwrap();
        let code = ErrorCode::Overloaded;
        stream.send(error_frame(header.api, header.correlation, code, "come back later")).await;
        stream.until_closed().await;
    });
    let connection = Connection::connect(peer.address().await, &config()).await.unwrap();
    let error = describe(&connection, "t", LONG).await.unwrap_err();
    assert!(error.is_retriable());
    assert!(error.to_string().contains("come back later"), "{error}");
    assert!(!connection.is_ended());
}

#[tokio::test]
async fn pending_and_later_requests_fail_after_the_peer_has_closed() {
    let peer = Peer::start(|mut stream| async move {
        stream.request().await.unwrap();
    });
    let connection = Connection::connect(peer.address().await, &config()).await.unwrap();
    for _ in 0..2 {
        let error = describe(&connection, "t", LONG).await.unwrap_err();
        assert!(matches!(error, ClientError::ConnectionLost { .. }), "{error}");
    }
    assert!(connection.is_ended());
}

#[tokio::test]
async fn a_request_that_times_out_ends_the_connection() {
    let peer = Peer::start(|mut stream| async move { stream.until_closed().await });
    let connection = Connection::connect(peer.address().await, &config()).await.unwrap();
    let short = Duration::from_millis(20);
    let error = describe(&connection, "t", short).await.unwrap_err();
    assert!(matches!(error, ClientError::Timeout { what: "describe-topic", .. }), "{error}");
    assert!(connection.is_ended());
}

#[tokio::test]
async fn a_response_without_a_request_ends_the_connection() {
    let peer = Peer::start(|mut stream| async move {
        let (header, _) = stream.request().await.unwrap();
        stream.send(response_frame(header.api, CorrelationId(99), |_| {})).await;
        stream.until_closed().await;
    });
    let connection = Connection::connect(peer.address().await, &config()).await.unwrap();
    let error = describe(&connection, "t", LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::Protocol { .. }), "{error}");
}

#[tokio::test]
async fn the_error_says_that_the_peer_does_not_speak_the_protocol() {
    let peer = Peer::start_raw(|mut stream| async move {
        stream.send(b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()).await;
        stream.until_closed().await;
    });
    let error = Connection::connect(peer.address().await, &config()).await.unwrap_err();
    assert!(error.to_string().contains("is neither the native nor the Kafka port"), "{error}");
}
