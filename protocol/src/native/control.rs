//! Control: one of Kafka's requests in a native frame. Owns the way in which Kafka's bytes fill the frame: the header
//! and the message of the request or the response, without Kafka's length before them. Any core.

use crate::kafka::{DecodeError, EncodeError, Message, RequestHeader, decode_response_header};

/// Appends the body of a request. The frame has the correlation id, so the one in Kafka's header is 0.
///
/// # Errors
/// The version cannot carry a value of the request.
pub fn encode_control<'a, M: Message<'a>>(
    out: &mut Vec<u8>,
    version: i16,
    client_id: &str,
    request: &M,
) -> Result<(), EncodeError> {
    RequestHeader { api: M::API, version, correlation_id: 0, client_id: Some(client_id) }.encode(out)?;
    request.encode(version, out)
}

/// Reads the body of the response to a request of `version`.
///
/// # Errors
/// The broker sent a malformed body.
pub fn decode_control_response<'a, M: Message<'a>>(body: &'a [u8], version: i16) -> Result<M, DecodeError> {
    let (_, body) = decode_response_header(M::API, version, body)?;
    M::decode(body, version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, encode_response_header};

    #[test]
    fn a_request_and_its_response_have_no_length_of_their_own() {
        let mut body = Vec::new();
        let request = DeleteGroupsRequest { groups_names: ["g"].into() };
        encode_control(&mut body, 2, "me", &request).unwrap();
        let (header, message) = RequestHeader::decode(&body).unwrap();
        assert_eq!((header.api, header.version, header.client_id), (ApiKey::DeleteGroups, 2, Some("me")));
        assert_eq!(DeleteGroupsRequest::decode(message, 2), Ok(request));
        let mut body = Vec::new();
        let response = DeleteGroupsResponse { throttle_time_ms: 7, ..Default::default() };
        encode_response_header(ApiKey::DeleteGroups, 2, 0, &mut body);
        response.encode(2, &mut body).unwrap();
        assert_eq!(decode_control_response(&body, 2), Ok(response));
        assert!(decode_control_response::<DeleteGroupsResponse<'_>>(&body[..3], 2).is_err());
    }
}
