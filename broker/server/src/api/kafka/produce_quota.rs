//! Charges a produce request to its quota before any memory is reserved for its body. In Kafka's protocol, the API key
//! and the client id are part of that body, so this module peeks at its first bytes.

use ouzel_protocol::access::QuotaKey;
use ouzel_protocol::kafka::ApiKey;

use crate::connection::Connection;
use crate::connection::frame_reader::FrameReader;
use crate::connection::watch::ReceiveState;
use crate::limits::CLIENT_NAME_BYTES_MAX;
use crate::net::connection_error::ConnectionError;

/// Position of the client id's length, after the API key, the version and the correlation id.
const CLIENT_ID_AT: usize = 8;
const HEAD_BYTES_MAX: usize = CLIENT_ID_AT + size_of::<i16>() + CLIENT_NAME_BYTES_MAX;

/// Waits until the next frame is paid, if it is a produce request with a quota. The length of the frame is read.
pub(super) async fn pay(
    connection: &Connection,
    frames: &mut FrameReader,
    frame_bytes: usize,
) -> Result<(), ConnectionError> {
    connection.begin_body(frames.position(), frame_bytes);
    let gate = &connection.gate;
    let has_quotas = gate.authorizer().access.quotas().len() > 0;
    // A look at the large frames of a client without a quota would copy their first bytes.
    let is_exempt = || frames.is_steady() && gate.sharer(QuotaKey::ProducerByteRate).is_none();
    if !has_quotas || gate.awaits_authentication() || is_exempt() {
        return Ok(());
    }

    let head_bytes = frame_bytes.min(HEAD_BYTES_MAX);
    if frames.here() < head_bytes {
        connection.watch().frame(connection.state.shard.now(), frames.position(), frame_bytes);
        frames.receive_ahead(head_bytes).await?;
        connection.watch().receiving(ReceiveState::Nothing);
    }
    let Some(client_id) = frames.whole(head_bytes).and_then(client_id_of_produce) else { return Ok(()) };
    gate.set_client_id(client_id);
    if connection.try_pay_for_produce(frame_bytes) {
        return Ok(());
    }

    if gate.is_expired() {
        return Err(ConnectionError::SessionExpired);
    }
    Box::pin(connection.pay_for_produce(frame_bytes)).await?;
    gate.excuse_expiry();
    Ok(())
}

/// Returns as much of the client id as `head` has; `None` if the request has another API.
fn client_id_of_produce(head: &[u8]) -> Option<&str> {
    ApiKey::from_wire(i16::from_be_bytes(*head.first_chunk()?)).filter(|api| *api == ApiKey::Produce)?;
    let (length, rest) = head.get(CLIENT_ID_AT..)?.split_first_chunk()?;
    let length = usize::try_from(i16::from_be_bytes(*length)).unwrap_or(0);
    Some(rest.get(..length).unwrap_or(rest).utf8_chunks().next().map_or("", |chunk| chunk.valid()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_is_found_if_it_is_whole_null_or_cut_within_a_character() {
        let cases: [(&[u8], _); 5] = [
            (b"\0\0\0\x09\0\0\0\x01\0\x03apple", Some("app")),
            (b"\0\0\0\x09\0\0\0\x01\xff\xffapple", Some("")),
            (b"\0\0\0\x09\0\0\0\x01\x02\0app\xc3", Some("app")),
            (b"\0\x01\0\x09\0\0\0\x01\0\x03apple", None),
            (b"\0\0\0\x09\0\0\0\x01\0", None),
        ];
        for (head, expected) in cases {
            assert_eq!(client_id_of_produce(head), expected);
        }
    }
}
