//! Targets of the native protocol: the frame header and every body. Each body needs one line, because all share the
//! oracles. A body with error codes or sentences for people uses `settles`; every other body uses `exact`.

use bytes::Bytes;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::*;

use crate::oracle::{Heap, bounded, exact, settles};

/// Checks the frame header. It has 24 bytes and needs no memory. Only an unknown error code is lost.
pub(super) fn frame(bytes: &[u8]) -> bool {
    let Ok(header) = bounded(Heap::NONE, bytes.len(), || FrameHeader::parse(bytes)) else { return false };
    let mut read = bytes.first_chunk::<FRAME_HEADER_BYTES>().copied().expect("it was parsed");
    if header.error == ErrorCode::Unknown {
        read[10..12].fill(0xff);
    }
    assert_eq!(header.to_bytes(), read, "{header:?}");
    assert!(
        header.frame_bytes() <= FRAME_BYTES_MAX && header.frame_bytes() == FRAME_HEADER_BYTES + header.body_bytes()
    );
    true
}

macro_rules! bodies {
    ($($name:ident: $oracle:ident($message:ident);)*) => {
        $(
            pub(super) fn $name(bytes: &[u8]) -> bool {
                $oracle(Heap::MESSAGE, bytes, $message::decode, $message::encode)
            }
        )*
    };
}

bodies! {
    hello_request: exact(HelloRequest);
    hello_response: exact(HelloResponse);
    metadata_request: exact(MetadataRequest);
    metadata_response: settles(MetadataResponse);
    produce_response: settles(ProduceResponse);
    fetch_request: exact(FetchRequest);
    describe_topic_request: exact(DescribeTopicRequest);
    describe_topic_response: settles(DescribeTopicResponse);
    health_request: exact(HealthRequest);
    health_response: settles(Health);
    purge_request: exact(PurgeRequest);
    purge_response: exact(PurgeResponse);
    import_response: exact(ImportResponse);
    begin_restore_request: exact(BeginRestoreRequest);
    begin_restore_response: exact(BeginRestoreResponse);
    restore_group_request: exact(RestoreGroupRequest);
    restore_group_response: exact(RestoreGroupResponse);
    finish_restore_request: exact(FinishRestoreRequest);
    describe_mirrors_response: settles(DescribeMirrorsResponse);
    alter_mirrors_request: settles(AlterMirrorsRequest);
    mirror_group_request: exact(MirrorGroupRequest);
    mirror_group_response: exact(MirrorGroupResponse);
    import_many_response: settles(ImportManyResponse);
    error_response: settles(ErrorResponse);
}

pub(super) fn produce_request(bytes: &[u8]) -> bool {
    exact(Heap::MESSAGE, bytes, |bytes| ProduceRequest::decode(Bytes::copy_from_slice(bytes)), ProduceRequest::encode)
}

pub(super) fn import_many_request(bytes: &[u8]) -> bool {
    let decode = |bytes: &[u8]| ImportManyRequest::decode(&Bytes::copy_from_slice(bytes));
    exact(Heap::MESSAGE, bytes, decode, ImportManyRequest::encode)
}

pub(super) fn import_request(bytes: &[u8]) -> bool {
    exact(Heap::MESSAGE, bytes, |bytes| ImportRequest::decode(&Bytes::copy_from_slice(bytes)), ImportRequest::encode)
}

pub(super) fn fetch_response(bytes: &[u8]) -> bool {
    settles(Heap::MESSAGE, bytes, |bytes| FetchResponse::decode(Bytes::copy_from_slice(bytes)), FetchResponse::encode)
}
