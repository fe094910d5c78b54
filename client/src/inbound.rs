//! Splits the bytes of a connection into frames. Never reads a socket or looks into a body. Pure.

use bytes::{Bytes, BytesMut};
use ouzel_protocol::native::{FRAME_HEADER_BYTES, FrameError, FrameHeader};

/// Bytes to reserve while the size of the next frame is unknown.
const READ_BYTES: usize = 64 * 1024;

/// Returns the next complete frame of `buf`, or `None` if bytes are missing; `buf` then has capacity for them. The body
/// is a slice of `buf`, not a copy. After an error, the rest of the stream cannot be read either.
pub(crate) fn next_frame(buf: &mut BytesMut) -> Result<Option<(FrameHeader, Bytes)>, FrameError> {
    let header = match FrameHeader::parse(buf) {
        Ok(header) => header,
        Err(FrameError::Truncated { .. }) => {
            buf.reserve(READ_BYTES);
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let missing = header.frame_bytes().saturating_sub(buf.len());
    if missing > 0 {
        buf.reserve(missing);
        return Ok(None);
    }
    let mut frame = buf.split_to(header.frame_bytes()).freeze();
    Ok(Some((header, frame.split_off(FRAME_HEADER_BYTES))))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::CorrelationId;
    use ouzel_protocol::native::{Api, response_frame};

    use super::*;

    #[test]
    fn frames_are_found_in_pieces_of_any_size() {
        let mut stream = Vec::new();
        for number in 0..5_u8 {
            let body = vec![number; usize::from(number) * 1000];
            let correlation = CorrelationId(number.into());
            stream.extend(response_frame(Api::Fetch, correlation, |out| out.extend(&body)));
        }
        for step in [1, 7, 24, 25, 1000, stream.len()] {
            let mut buf = BytesMut::new();
            let mut found = Vec::new();
            for piece in stream.chunks(step) {
                buf.extend_from_slice(piece);
                while let Some((header, body)) = next_frame(&mut buf).unwrap() {
                    found.push((header.correlation.0, body.len()));
                }
            }
            assert_eq!(found, [(0, 0), (1, 1000), (2, 2000), (3, 3000), (4, 4000)], "{step}");
            assert!(buf.is_empty());
        }
    }

    #[test]
    fn bytes_that_are_not_a_frame_are_an_error() {
        let mut buf = BytesMut::from(&b"HTTP/1.1 400 Bad Request\r\n"[..]);
        assert!(next_frame(&mut buf).is_err());
    }
}
