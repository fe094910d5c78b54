//! Protocol Buffers. Some serializers send `.proto` text and others a file descriptor, so both are resolved to a
//! descriptor first. The text that we print from it is the identity of the schema.

mod built_in;
mod compatibility;
mod decode;
mod encode;
mod options;
mod parse;
mod print;
#[cfg(test)]
mod tests;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::{Cardinality, FileDescriptor, MessageDescriptor};

use super::{Difference, Direction, Forms, Language};
use crate::{Reason, Sources};
use options::UndefinedOptions;

/// A Protobuf file with its imports.
pub(super) struct Schema {
    file: FileDescriptor,
    undefined_options: UndefinedOptions,
    sources: Sources,
}

impl Language for Schema {
    fn parse(sources: &Sources) -> Result<Self, Reason> {
        let (file, undefined_options) = parse::file(sources)?;
        Ok(Self { file, undefined_options, sources: sources.clone() })
    }

    fn forms(&self, normalize: bool) -> Result<Forms, Reason> {
        self.file.parent_pool().all_messages().try_for_each(|message| check_map_entry(&message))?;

        // Both forms follow from the identity, so a schema has only one spelling, however it has arrived.
        let text = print::text(&self.file, &self.undefined_options, normalize);
        let descriptor = Some(BASE64_STANDARD.encode(self.parse_printed(&text)?.encode_to_vec()));
        Ok(Forms { identity: text.clone(), text, descriptor, spelling: String::new() })
    }

    fn differences(&self, old: &Self, direction: Direction) -> Vec<Difference> {
        compatibility::differences(&old.file, &self.file, direction)
    }

    fn decode(&self, payload: &[u8]) -> Result<String, Reason> {
        decode::json(&self.file, payload)
    }

    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Reason> {
        encode::payload(&self.file, json, message)
    }
}

impl Schema {
    /// Returns the descriptor of the text that we have printed. We store that one instead of the client's, because a
    /// forged descriptor could print like somebody else's schema, and would then be served under their id.
    fn parse_printed(&self, text: &str) -> Result<FileDescriptor, Reason> {
        const FAILURE: &str = "the schema cannot be written as .proto text";
        let sources = Sources { text: text.to_owned(), ..self.sources.clone() };
        let (printed, _) = parse::file(&sources).map_err(|why| format!("{FAILURE}: {why}"))?;

        let before = messages(&self.file);
        let after = messages(&printed);
        if !before.iter().map(name_and_path).eq(after.iter().map(name_and_path)) {
            return Err(format!("{FAILURE} without changing the order of its messages").into());
        }
        Ok(printed)
    }
}

/// Returns the messages that a record can have as its type, which are all but the entries of maps.
fn messages(file: &FileDescriptor) -> Vec<MessageDescriptor> {
    let all = file.parent_pool().all_messages();
    all.filter(|message| message.parent_file() == *file && !message.is_map_entry()).collect()
}

fn name_and_path(message: &MessageDescriptor) -> (&str, &[i32]) {
    (message.full_name(), message.path())
}

/// Rejects a message that claims to be the entry of a map but has other contents, since decoders panic on it.
fn check_map_entry(message: &MessageDescriptor) -> Result<(), Reason> {
    let has_field = |number, name| {
        message.get_field(number).is_some_and(|it| it.name() == name && it.cardinality() == Cardinality::Optional)
    };
    let member_count = message.fields().len() + message.child_messages().len() + message.child_enums().len();
    if message.is_map_entry() && !(member_count == 2 && has_field(1, "key") && has_field(2, "value")) {
        return Err(format!("the map entry {} must have only a key and a value", message.full_name()).into());
    }
    Ok(())
}
