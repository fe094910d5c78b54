//! Protobuf payloads in Protobuf's JSON mapping, with the field names of the schema and with default values.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor, SerializeOptions};

use super::json;
use super::lookup::Source;
use super::reason::Reason;

/// The name of the file that has the schema itself.
const ROOT: &str = "(schema)";

/// A Protobuf file with its imports.
#[derive(Debug)]
pub(super) struct Decoder(FileDescriptor);

impl Decoder {
    pub(super) fn new(root: &Source, imports: &[Source]) -> Result<Self, Reason> {
        // A copy of the pool with Google's well-known types.
        let mut pool = DescriptorPool::global();
        for (name, source) in imports.iter().map(|source| (&*source.name, source)).chain([(ROOT, root)]) {
            let mut file = match BASE64_STANDARD.decode(&source.schema) {
                Ok(bytes) => FileDescriptorProto { name: Some(name.to_owned()), ..Message::decode(&*bytes)? },
                Err(_) => protox_parse::parse(name, &source.schema)?,
            };
            // Registries have some files built in, such as `confluent/meta.proto`, and list no reference for them.
            for name in &file.dependency {
                if pool.get_file_by_name(name).is_none() {
                    pool.add_file_descriptor_proto(FileDescriptorProto {
                        name: Some(name.clone()),
                        ..Default::default()
                    })?;
                    replace_built_in_types(&mut file.message_type, &pool);
                }
            }
            pool.add_file_descriptor_proto(file)?;
        }
        Ok(Self(pool.get_file_by_name(ROOT).ok_or("the schema has no file")?))
    }

    pub(super) fn decode(&self, mut payload: &[u8]) -> Result<String, Reason> {
        let descriptor =
            self.message_type(&mut payload).ok_or("the payload refers to a message type that is not in the schema")?;
        let message = DynamicMessage::decode(descriptor, payload)?;
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .skip_default_fields(false)
            .stringify_64_bit_integers(false);
        json::text(|out| message.serialize_with_options(out, &options))
    }

    /// Reads the path to the type of the message: a count and that many indexes, as zigzag varints. An empty path means
    /// the first message of the file.
    fn message_type(&self, payload: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next = || u16::try_from(decode_varint(payload).ok().filter(|zigzag| zigzag % 2 == 0)? / 2).ok();
        let count = next()?;
        let first = self.0.messages().nth(if count == 0 { 0 } else { next()?.into() })?;
        (1..count).try_fold(first, |outer, _| outer.child_messages().nth(next()?.into()))
    }
}

/// Turns fields whose types only the registry knows into bytes, or into numbers if they are enums. The other fields of
/// their messages can then be shown. Removes the options that a `.proto` text takes from such files.
fn replace_built_in_types(messages: &mut [DescriptorProto], pool: &DescriptorPool) {
    let is_standard = |option: &UninterpretedOption| !option.name.iter().any(|part| part.is_extension);
    for message in messages {
        message.options.iter_mut().for_each(|options| options.uninterpreted_option.retain(is_standard));
        for field in &mut message.field {
            field.options.iter_mut().for_each(|options| options.uninterpreted_option.retain(is_standard));
            let name = field.type_name().trim_start_matches('.');
            let is_built_in = name.starts_with("confluent.type.") || name.starts_with("google.type.");
            if is_built_in && pool.get_message_by_name(name).is_none() {
                field.set_type(if field.r#type() == Type::Enum { Type::Int32 } else { Type::Bytes });
                field.type_name = None;
            }
        }
        replace_built_in_types(&mut message.nested_type, pool);
    }
}
