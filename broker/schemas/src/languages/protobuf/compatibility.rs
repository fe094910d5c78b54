//! Compares two versions of a schema, matching messages by their full names and fields by their numbers. The rules are
//! those of Confluent's registry, which reject a few changes that would be harmless on the wire.

use std::collections::{HashSet, VecDeque};

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::print::type_name;
use crate::{Difference, Direction};

/// Returns the changes that break compatibility in one direction, including those in imported messages.
pub(super) fn differences(old: &FileDescriptor, new: &FileDescriptor, direction: Direction) -> Vec<Difference> {
    let mut comparison = Comparison { direction, pending: VecDeque::new(), seen: HashSet::new(), found: Vec::new() };
    comparison.files(old, new);
    while let Some((old, new)) = comparison.pending.pop_front() {
        comparison.messages(&old, &new);
    }
    comparison.found
}

struct Comparison {
    direction: Direction,
    /// The old and the new version of each message that still has to be compared.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    /// The full names of the messages that have been added to `pending`.
    seen: HashSet<String>,
    found: Vec<Difference>,
}

/// A set of scalar types that can read each other's values.
#[derive(PartialEq)]
enum Family {
    Varint,
    Zigzag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Bytes,
}

impl Comparison {
    fn files(&mut self, old: &FileDescriptor, new: &FileDescriptor) {
        // Every message has another full name then, so listing them all would not help.
        if old.package_name() != new.package_name() {
            let problem =
                changed("package", &format!("'{}'", old.package_name()), &format!("'{}'", new.package_name()));
            return self.report("package", &problem, "keep the package, or use another subject");
        }

        let (writer, reader) = self.writer_and_reader(old, new);
        for written in super::messages(writer) {
            let name = written.full_name();
            let read = reader.parent_pool().get_message_by_name(name).filter(|read| read.parent_file() == *reader);
            match (read, self.direction) {
                (Some(read), Direction::Backward) => self.compare_later(written, read),
                (Some(read), Direction::Forward) => self.compare_later(read, written),
                (None, Direction::Backward) => self.report(
                    name,
                    "the new schema does not have this message, so it cannot read old records of that type",
                    "keep the message",
                ),
                (None, Direction::Forward) => self.report(
                    name,
                    "the old schema does not have this message, so it cannot read new records of that type",
                    "declare it in an imported schema, or use a BACKWARD level",
                ),
            }
        }
    }

    fn compare_later(&mut self, old: MessageDescriptor, new: MessageDescriptor) {
        if self.seen.insert(new.full_name().to_owned()) {
            self.pending.push_back((old, new));
        }
    }

    fn messages(&mut self, old: &MessageDescriptor, new: &MessageDescriptor) {
        for field in new.fields() {
            match old.get_field(field.number()) {
                Some(old_field) => self.fields(&old_field, &field),
                None if field.is_required() => {
                    self.report(field.full_name(), "the new schema adds a required field", "make it optional");
                }
                None => {}
            }
        }
        for field in old.fields().filter(|field| field.is_required() && new.get_field(field.number()).is_none()) {
            self.report(field.full_name(), "the new schema removes a required field", "keep the field");
        }

        let (writer, reader) = self.writer_and_reader(old, new);
        for oneof in reader.oneofs().filter(|oneof| !oneof.is_synthetic()) {
            self.check_exclusive(writer, &oneof);
            if let Some(written) = writer.oneofs().find(|written| written.name() == oneof.name()) {
                self.check_alternatives(&written, &oneof);
            }
        }
    }

    fn fields(&mut self, old: &FieldDescriptor, new: &FieldDescriptor) {
        let path = new.full_name();
        if !self.types_match(old, new) {
            let problem = changed("type", &type_label(old), &type_label(new));
            return self.report(path, &problem, "keep the type, and add a field with a new number for the other one");
        }

        // Repeated numbers are usually packed into one value, which a singular field cannot read.
        if old.is_list() != new.is_list() && family(&new.kind()).is_some_and(|family| family != Family::Bytes) {
            let (before, after) = if old.is_list() { ("repeated", "singular") } else { ("singular", "repeated") };
            let remedy = format!("keep it {before}, and add a {after} field with a new number");
            self.report(path, &changed("field", before, after), &remedy);
        }

        match (old.is_required(), new.is_required(), self.direction) {
            (false, true, Direction::Backward) => {
                self.report(
                    path,
                    "the new schema requires this field, but old records may omit it",
                    "keep it optional",
                );
            }
            (true, false, Direction::Forward) => {
                self.report(
                    path,
                    "the old schema requires this field, but new records may omit it",
                    "keep it required",
                );
            }
            _ => {}
        }
    }

    /// Returns whether two fields have the same encoding. If they are messages, their fields are compared later.
    fn types_match(&mut self, old: &FieldDescriptor, new: &FieldDescriptor) -> bool {
        let (Kind::Message(old_type), Kind::Message(new_type)) = (old.kind(), new.kind()) else {
            return family(&old.kind()) == family(&new.kind());
        };
        if old.is_map() && new.is_map() {
            return old_type.fields().zip(new_type.fields()).all(|(old, new)| self.types_match(&old, &new));
        }
        if type_label(old) != type_label(new) {
            return false;
        }
        self.compare_later(old_type, new_type);
        true
    }

    /// Reports a oneof of the reader if the writer can set several of its fields, since only one of them would be read.
    fn check_exclusive(&mut self, writer: &MessageDescriptor, oneof: &OneofDescriptor) {
        let mut written = oneof.fields().filter_map(|field| writer.get_field(field.number()));
        let Some(first) = written.next() else { return };
        let first_oneof = first.containing_oneof();
        let Some(second) = written.find(|field| first_oneof.is_none() || field.containing_oneof() != first_oneof)
        else {
            return;
        };

        let both = format!("both {} and {}", first.name(), second.name());
        let (problem, remedy) = match self.direction {
            Direction::Backward => (
                format!("old records may have {both}, but the new schema puts them in a oneof and would lose one"),
                "leave the fields where they were, and give the oneof fields with new numbers",
            ),
            Direction::Forward => (
                format!("new records may have {both}, but the old schema has them in a oneof and would lose one"),
                "keep both fields in the oneof",
            ),
        };
        self.report(oneof.full_name(), &problem, remedy);
    }

    /// Reports the fields that only the writer has in a oneof, because the reader would take the oneof to be unset.
    fn check_alternatives(&mut self, written: &OneofDescriptor, read: &OneofDescriptor) {
        let name = read.name();
        let numbers: HashSet<u32> = read.fields().map(|field| field.number()).collect();
        for field in written.fields().filter(|field| !numbers.contains(&field.number())) {
            let (problem, remedy) = match self.direction {
                Direction::Backward => (
                    format!("the new schema removes this field from the oneof {name}, which old records may use"),
                    "keep it in the oneof, and mark it as deprecated",
                ),
                Direction::Forward => (
                    format!("the old schema does not have this field in the oneof {name}, so it would see no value"),
                    "declare it outside the oneof, or use a BACKWARD level",
                ),
            };
            self.report(field.full_name(), &problem, remedy);
        }
    }

    fn writer_and_reader<T>(&self, old: T, new: T) -> (T, T) {
        match self.direction {
            Direction::Backward => (old, new),
            Direction::Forward => (new, old),
        }
    }

    fn report(&mut self, path: &str, problem: &str, remedy: &str) {
        self.found.push(Difference { path: path.to_owned(), problem: problem.to_owned(), remedy: remedy.to_owned() });
    }
}

/// Returns the family of a scalar type or an enum, or `None` for a message.
fn family(kind: &Kind) -> Option<Family> {
    Some(match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Family::Varint,
        Kind::Sint32 | Kind::Sint64 => Family::Zigzag,
        Kind::Fixed32 | Kind::Sfixed32 => Family::Fixed32,
        Kind::Fixed64 | Kind::Sfixed64 => Family::Fixed64,
        Kind::Float => Family::Float,
        Kind::Double => Family::Double,
        Kind::String | Kind::Bytes => Family::Bytes,
        Kind::Message(_) => return None,
    })
}

fn type_label(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            format!("map<{}>", Vec::from_iter(entry.fields().map(|field| type_label(&field))).join(", "))
        }
        Kind::Message(group) if field.is_group() => format!("group {}", group.full_name()),
        kind => type_name(&kind).trim_start_matches('.').to_owned(),
    }
}

fn changed(what: &str, old: &str, new: &str) -> String {
    format!("the {what} is {old} in the old schema but {new} in the new schema")
}
