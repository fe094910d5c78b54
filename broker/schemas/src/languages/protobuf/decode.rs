//! Protobuf payloads in Protobuf's JSON mapping, with the field names of the schema and with default values.

use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions};

use crate::Reason;
use crate::languages::json_text;

/// Returns the JSON for a payload that starts with the indexes of its message type.
pub(super) fn json(file: &FileDescriptor, mut payload: &[u8]) -> Result<String, Reason> {
    let descriptor =
        message_type(file, &mut payload).ok_or("the payload refers to a message type that is not in the schema")?;
    let message = DynamicMessage::decode(descriptor, payload)?;
    let options =
        SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false).stringify_64_bit_integers(false);
    json_text::text(|out| message.serialize_with_options(out, &options))
}

/// Reads the path to the type of the message: a count and that many indexes, as zigzag varints. An empty path means the
/// first message of the file.
fn message_type(file: &FileDescriptor, payload: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || u16::try_from(decode_varint(payload).ok().filter(|zigzag| zigzag % 2 == 0)? / 2).ok();
    let count = next()?;
    let first = file.messages().nth(if count == 0 { 0 } else { next()?.into() })?;
    (1..count).try_fold(first, |outer, _| outer.child_messages().nth(next()?.into()))
}
