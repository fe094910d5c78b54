//! Prints a file descriptor as `.proto` text, with full type names and with sorted imports and options.
//!
//! The registry stores a hash of this text. If you change the output, even by a space, then a client that registers one
//! of its existing schemas again gets a new id.

use std::collections::{HashSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
    ServiceDescriptor, Syntax, Value,
};

use super::options::{UndefinedOptions, literal, quoted};

/// The highest field number, which ranges write as `max`.
const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// Returns the text of a file. Normalizing also sorts fields, enum values, and reserved numbers and names.
pub(super) fn text(file: &FileDescriptor, undefined_options: &UndefinedOptions, normalize: bool) -> String {
    let mut printer = Printer { text: String::new(), depth: 0, syntax: file.syntax(), undefined_options, normalize };
    printer.file(file);
    printer.text
}

struct Printer<'a> {
    text: String,
    depth: usize,
    syntax: Syntax,
    undefined_options: &'a UndefinedOptions,
    normalize: bool,
}

/// A field or an extension.
struct Field<'a> {
    proto: &'a FieldDescriptorProto,
    full_name: &'a str,
    kind: Kind,
    default: Value,
    options: DynamicMessage,
    /// Whether the field is written as `map<K, V>`.
    is_map: bool,
    is_in_oneof: bool,
}

/// The messages of a file or a message that have not been printed yet.
///
/// Records name their type by its index, so each message has to keep its position. A map or a group declares a message
/// implicitly, which takes up a position too, so the messages before it have to be printed before that field.
struct PendingMessages {
    messages: VecDeque<MessageDescriptor>,
    /// The full names of the implicit messages.
    implicit: HashSet<String>,
}

impl Printer<'_> {
    fn file(&mut self, file: &FileDescriptor) {
        self.line(if self.syntax == Syntax::Proto3 { r#"syntax = "proto3";"# } else { r#"syntax = "proto2";"# });
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()));
        }

        self.end_paragraph();
        let proto = file.file_descriptor_proto();
        let mut imports = Vec::from_iter(proto.dependency.iter().zip(0..));
        imports.sort();
        for (name, index) in imports {
            let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
            let weak = if proto.weak_dependency.contains(&index) { "weak " } else { "" };
            self.line(&format!("import {public}{weak}{};", quoted(name)));
        }

        self.end_paragraph();
        self.option_statements(file.package_name(), &file.options());

        self.end_paragraph();
        let extensions = Vec::from_iter(file.extensions());
        let pending = PendingMessages::new(file.messages(), &[], &extensions);
        self.declarations(&extensions, pending, file.enums());
        file.services().for_each(|service| self.service(&service));
    }

    /// Prints what both files and messages can contain.
    fn declarations(
        &mut self,
        extensions: &[ExtensionDescriptor],
        mut pending: PendingMessages,
        enums: impl Iterator<Item = EnumDescriptor>,
    ) {
        for extension in extensions {
            let field = Field::from(extension);
            self.messages_before(&field, &mut pending);
            self.open(&format!("extend .{}", extension.containing_message().full_name()));
            self.field(&field);
            self.close();
        }
        self.explicit_messages(&mut pending);
        enums.for_each(|enumeration| self.enumeration(&enumeration));
    }

    /// Prints the messages that come before the one that a field declares, if it declares one.
    fn messages_before(&mut self, field: &Field, pending: &mut PendingMessages) {
        if field.implicit_message().is_some() {
            self.explicit_messages(pending);
        }
    }

    /// Prints the pending messages up to the next implicit one, and skips that.
    fn explicit_messages(&mut self, pending: &mut PendingMessages) {
        while let Some(message) = pending.messages.pop_front() {
            if pending.implicit.contains(message.full_name()) {
                return;
            }
            self.message(&format!("message {}", message.name()), &message);
        }
    }

    /// Prints a message or a group.
    fn message(&mut self, head: &str, message: &MessageDescriptor) {
        let proto = message.descriptor_proto();
        self.open(head);
        self.option_statements(message.full_name(), &message.options());
        let reserved = proto.reserved_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        self.ranges("reserved", reserved.collect(), FIELD_NUMBER_MAX);
        self.reserved_names(&proto.reserved_name);
        let extensible = proto.extension_range.iter().map(|range| (range.start(), range.end().saturating_sub(1)));
        self.ranges("extensions", extensible.collect(), FIELD_NUMBER_MAX);

        let mut fields = Vec::from_iter(message.fields());
        // Sorting groups would change the indexes of their messages.
        if self.normalize && !fields.iter().any(FieldDescriptor::is_group) {
            fields.sort_by_key(FieldDescriptor::number);
        } else {
            fields.sort_by(|left, right| left.path().cmp(right.path()));
        }
        let extensions = Vec::from_iter(message.child_extensions());
        let mut pending = PendingMessages::new(message.child_messages(), &fields, &extensions);
        self.fields(&fields, &mut pending);
        self.declarations(&extensions, pending, message.child_enums());
        self.close();
    }

    /// Prints the fields of a message. Each oneof takes the place of its first field.
    fn fields(&mut self, fields: &[FieldDescriptor], pending: &mut PendingMessages) {
        let mut printed_oneofs = HashSet::new();
        for descriptor in fields {
            let Some(oneof) = descriptor.containing_oneof().filter(|oneof| !oneof.is_synthetic()) else {
                let field = Field::from(descriptor);
                self.messages_before(&field, pending);
                self.field(&field);
                continue;
            };
            if printed_oneofs.insert(oneof.name().to_owned()) {
                let members = fields.iter().filter(|field| field.containing_oneof().as_ref() == Some(&oneof));
                let members = Vec::from_iter(members.map(Field::from));
                members.iter().for_each(|member| self.messages_before(member, pending));
                self.open(&format!("oneof {}", oneof.name()));
                self.option_statements(oneof.full_name(), &oneof.options());
                members.iter().for_each(|member| self.field(member));
                self.close();
            }
        }
    }

    fn field(&mut self, field: &Field) {
        let proto = field.proto;
        let label = match proto.label() {
            _ if field.is_map || field.is_in_oneof => "",
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.syntax == Syntax::Proto2 || proto.proto3_optional() => "optional ",
            Label::Optional => "",
        };

        let mut options = Vec::new();
        if proto.default_value.is_some() {
            options.push(format!("default = {}", literal(&field.default, &field.kind)));
        }
        if proto.extendee.is_none() && proto.json_name() != camel_case(proto.name(), false) {
            options.push(format!("json_name = {}", quoted(proto.json_name())));
        }
        options.extend(self.undefined_options.merged_with(field.full_name, &field.options));
        let tail = format!("= {}{}", proto.number(), bracketed(&options));

        match field.implicit_message() {
            Some(entry) if field.is_map => {
                let key = type_name(&entry.map_entry_key_field().kind());
                let value = type_name(&entry.map_entry_value_field().kind());
                self.line(&format!("map<{key}, {value}> {} {tail};", proto.name()));
            }
            Some(group) => self.message(&format!("{label}group {} {tail}", group.name()), group),
            None => self.line(&format!("{label}{} {} {tail};", type_name(&field.kind), proto.name())),
        }
    }

    fn enumeration(&mut self, enumeration: &EnumDescriptor) {
        let proto = enumeration.enum_descriptor_proto();
        self.open(&format!("enum {}", enumeration.name()));
        self.option_statements(enumeration.full_name(), &enumeration.options());
        let reserved = proto.reserved_range.iter().map(|range| (range.start(), range.end()));
        self.ranges("reserved", reserved.collect(), i32::MAX);
        self.reserved_names(&proto.reserved_name);

        let mut values = Vec::from_iter(proto.value.iter().filter_map(|it| enumeration.get_value_by_name(it.name())));
        // The first value is the default, and the first of several aliases is the one that JSON uses.
        if self.normalize {
            values[1..].sort_by_key(|value| value.number());
        }
        for value in values {
            let options = self.undefined_options.merged_with(value.full_name(), &value.options());
            self.line(&format!("{} = {}{};", value.name(), value.number(), bracketed(&options)));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptor) {
        self.open(&format!("service {}", service.name()));
        self.option_statements(service.full_name(), &service.options());
        for method in service.methods() {
            let input = argument(&method.input(), method.is_client_streaming());
            let output = argument(&method.output(), method.is_server_streaming());
            self.open(&format!("rpc {}({input}) returns ({output})", method.name()));
            self.option_statements(method.full_name(), &method.options());
            self.close();
        }
        self.close();
    }

    /// Prints a statement with inclusive ranges, unless there are none.
    fn ranges(&mut self, keyword: &str, mut ranges: Vec<(i32, i32)>, max: i32) {
        if self.normalize {
            ranges.sort_unstable();
        }
        let ranges = ranges.iter().map(|&(first, last)| match last {
            _ if last == first => first.to_string(),
            _ if last >= max => format!("{first} to max"),
            _ => format!("{first} to {last}"),
        });
        self.list(keyword, &Vec::from_iter(ranges));
    }

    fn reserved_names(&mut self, names: &[String]) {
        let mut names = Vec::from_iter(names.iter().map(quoted));
        if self.normalize {
            names.sort();
        }
        self.list("reserved", &names);
    }

    fn list(&mut self, keyword: &str, items: &[String]) {
        if !items.is_empty() {
            self.line(&format!("{keyword} {};", items.join(", ")));
        }
    }

    fn option_statements(&mut self, full_name: &str, options: &DynamicMessage) {
        for option in self.undefined_options.merged_with(full_name, options) {
            self.line(&format!("option {option};"));
        }
    }

    fn open(&mut self, head: &str) {
        self.line(&format!("{head} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, line: &str) {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
    }

    fn end_paragraph(&mut self) {
        if !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }
}

impl Field<'_> {
    /// Returns the message that a map or a group declares.
    fn implicit_message(&self) -> Option<&MessageDescriptor> {
        if self.is_map || self.proto.r#type() == Type::Group { self.kind.as_message() } else { None }
    }
}

impl<'a> From<&'a FieldDescriptor> for Field<'a> {
    fn from(field: &'a FieldDescriptor) -> Self {
        // Java's serializer spells entries out, and only those with the usual name can be shortened again.
        let entry_name = format!(".{}.{}Entry", field.parent_message().full_name(), camel_case(field.name(), true));
        Self {
            proto: field.field_descriptor_proto(),
            full_name: field.full_name(),
            kind: field.kind(),
            default: field.default_value(),
            options: field.options(),
            is_map: field.is_map() && field.field_descriptor_proto().type_name() == entry_name,
            is_in_oneof: field.containing_oneof().is_some_and(|oneof| !oneof.is_synthetic()),
        }
    }
}

impl<'a> From<&'a ExtensionDescriptor> for Field<'a> {
    fn from(extension: &'a ExtensionDescriptor) -> Self {
        Self {
            proto: extension.field_descriptor_proto(),
            full_name: extension.full_name(),
            kind: extension.kind(),
            default: extension.default_value(),
            options: extension.options(),
            is_map: false,
            is_in_oneof: false,
        }
    }
}

impl PendingMessages {
    fn new(
        messages: impl Iterator<Item = MessageDescriptor>,
        fields: &[FieldDescriptor],
        extensions: &[ExtensionDescriptor],
    ) -> Self {
        let fields = fields.iter().map(Field::from).chain(extensions.iter().map(Field::from));
        let implicit = fields.filter_map(|field| Some(field.implicit_message()?.full_name().to_owned())).collect();
        Self { messages: messages.collect(), implicit }
    }
}

/// Returns a scalar type such as `int32`, or a full name with the leading dot that prevents a lookup in inner scopes.
pub(super) fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => format!(".{}", message.full_name()),
        Kind::Enum(enumeration) => format!(".{}", enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    }
}

fn argument(message: &MessageDescriptor, is_stream: bool) -> String {
    format!("{}.{}", if is_stream { "stream " } else { "" }, message.full_name())
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

/// Removes the underscores from a name and capitalizes what follows them, as compilers do for JSON names and entries.
fn camel_case(name: &str, mut is_upper: bool) -> String {
    let mut result = String::new();
    for character in name.chars() {
        if character != '_' {
            result.push(if is_upper { character.to_ascii_uppercase() } else { character });
        }
        is_upper = character == '_';
    }
    result
}
