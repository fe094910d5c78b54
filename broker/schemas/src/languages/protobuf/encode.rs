//! Turns Protobuf's JSON mapping into the payloads that `decode.rs` reads.

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};

use crate::Reason;

/// Returns the indexes of the message type, followed by the message. Without a name, the type is the file's first.
pub(super) fn payload(file: &FileDescriptor, json: &str, name: Option<&str>) -> Result<Vec<u8>, Reason> {
    let descriptor = match name {
        Some(name) => message_type(file, name)?,
        None => file.messages().next().ok_or("the schema has no message")?,
    };
    let mut payload = indexes(&descriptor);

    let mut deserializer = serde_json::Deserializer::from_str(json);
    let message = DynamicMessage::deserialize(descriptor, &mut deserializer)?;
    deserializer.end()?;
    message.encode(&mut payload)?;
    check_required_fields(&Value::Message(message))?;
    Ok(payload)
}

/// Finds a message by its full name, or else by the end of that name.
fn message_type(file: &FileDescriptor, name: &str) -> Result<MessageDescriptor, Reason> {
    let messages = super::messages(file);
    if let Some(exact) = messages.iter().find(|message| message.full_name() == name.trim_start_matches('.')) {
        return Ok(exact.clone());
    }

    let suffix = format!(".{name}");
    let names = |messages: &[MessageDescriptor]| Vec::from_iter(messages.iter().map(|it| it.full_name())).join(", ");
    let matches = Vec::from_iter(messages.iter().filter(|message| message.full_name().ends_with(&suffix)).cloned());
    match &matches[..] {
        [message] => Ok(message.clone()),
        [] => Err(format!("the schema has no message {name}; its messages are: {}", names(&messages)).into()),
        _ => Err(format!("several messages are named {name}; use one of: {}", names(&matches)).into()),
    }
}

/// Encodes the position of a message type. Serializers write the usual one, the first, as an empty list.
fn indexes(message: &MessageDescriptor) -> Vec<u8> {
    // A path alternates between a field number of the descriptor and an index into that field.
    let indexes = Vec::from_iter(message.path().iter().skip(1).step_by(2).map(|index| index.unsigned_abs().into()));
    if indexes == [0] {
        return vec![0];
    }

    let mut bytes = Vec::new();
    for number in [indexes.len() as u64].into_iter().chain(indexes) {
        encode_varint(number * 2, &mut bytes);
    }
    bytes
}

/// Rejects a message without one of its required fields, which our library would write but consumers cannot read.
fn check_required_fields(value: &Value) -> Result<(), Reason> {
    match value {
        Value::Message(message) => {
            if let Some(field) = message.descriptor().fields().find(|it| it.is_required() && !message.has_field(it)) {
                return Err(format!("the required field {} is missing", field.full_name()).into());
            }
            message.fields().try_for_each(|(_, value)| check_required_fields(value))
        }
        Value::List(list) => list.iter().try_for_each(check_required_fields),
        Value::Map(map) => map.values().try_for_each(check_required_fields),
        _ => Ok(()),
    }
}
