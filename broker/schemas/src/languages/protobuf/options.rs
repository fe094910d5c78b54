//! The options of files, messages, fields and so on, and how their values are written in `.proto` text.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value};

/// The custom options that a text uses without importing their definitions, by the full name of what they apply to.
/// Other registries accept them, so we do too. A descriptor cannot hold them, but they are part of the identity.
#[derive(Default)]
pub(super) struct UndefinedOptions(HashMap<String, Vec<Assignment>>);

/// An option as it is written in `.proto` text.
#[derive(Clone)]
struct Assignment {
    name: String,
    value: String,
}

/// A walk through a parsed text, which gives each custom option its full name or else removes it.
struct Resolver {
    /// The full names of the extensions that the file can see.
    extensions: HashSet<String>,
    undefined: UndefinedOptions,
}

/// Resolves the options of a declaration. This is a macro because each kind of declaration has its own options type.
macro_rules! resolve {
    ($resolver:expr, $scope:expr, $declaration:expr) => {
        let name = join($scope, $declaration.name());
        if let Some(options) = &mut $declaration.options {
            $resolver.resolve(&name, &mut options.uninterpreted_option);
        }
    };
}

impl UndefinedOptions {
    /// Removes the undefined options from a parsed text. `pool` must already have the file's imports.
    pub(super) fn take(file: &mut FileDescriptorProto, pool: &DescriptorPool) -> Self {
        let package = file.package().to_owned();
        let mut resolver = Resolver { extensions: imported_extensions(file, pool), undefined: Self::default() };
        resolver.declare(&package, &file.extension, &file.message_type);

        if let Some(options) = &mut file.options {
            resolver.resolve(&package, &mut options.uninterpreted_option);
        }
        resolver.visit(&package, &mut file.message_type, &mut file.enum_type, &mut file.extension);
        for service in &mut file.service {
            resolve!(resolver, &package, service);
            let scope = join(&package, service.name());
            for method in &mut service.method {
                resolve!(resolver, &scope, method);
            }
        }
        resolver.undefined
    }

    /// Returns all options of a declaration as `NAME = VALUE`, sorted by name. A file's full name is its package.
    pub(super) fn merged_with(&self, full_name: &str, defined: &DynamicMessage) -> Vec<String> {
        let mut all = self.0.get(full_name).cloned().unwrap_or_default();
        for (field, value) in defined.fields() {
            all.extend(assignments(field.name(), value, &field.kind()));
        }
        for (extension, value) in defined.extensions() {
            all.extend(assignments(&format!("(.{})", extension.full_name()), value, &extension.kind()));
        }

        // The sort is stable, so the values of a repeated option keep their order.
        all.sort_by(|left, right| left.name.cmp(&right.name));
        all.iter().map(|Assignment { name, value }| format!("{name} = {value}")).collect()
    }
}

impl Resolver {
    /// Notes the extensions that the file itself declares.
    fn declare(&mut self, scope: &str, extensions: &[FieldDescriptorProto], messages: &[DescriptorProto]) {
        self.extensions.extend(extensions.iter().map(|extension| join(scope, extension.name())));
        for message in messages {
            self.declare(&join(scope, message.name()), &message.extension, &message.nested_type);
        }
    }

    fn visit(
        &mut self,
        scope: &str,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
        extensions: &mut [FieldDescriptorProto],
    ) {
        for message in messages {
            resolve!(self, scope, message);
            let scope = join(scope, message.name());
            for field in &mut message.field {
                resolve!(self, &scope, field);
            }
            for oneof in &mut message.oneof_decl {
                resolve!(self, &scope, oneof);
            }
            // The library cannot show us the options of extension ranges, which only matter to compilers anyway.
            message.extension_range.iter_mut().for_each(|range| range.options = None);
            self.visit(&scope, &mut message.nested_type, &mut message.enum_type, &mut message.extension);
        }
        for enumeration in enums {
            resolve!(self, scope, enumeration);
            for value in &mut enumeration.value {
                resolve!(self, scope, value);
            }
        }
        for extension in extensions {
            resolve!(self, scope, extension);
        }
    }

    fn resolve(&mut self, owner: &str, options: &mut Vec<UninterpretedOption>) {
        options.retain_mut(|option| {
            let Some(first) = option.name.first_mut().filter(|part| part.is_extension) else { return true };
            if let Some(full_name) = self.find_extension(owner, &first.name_part) {
                first.name_part = format!(".{full_name}");
                return true;
            }
            self.undefined.0.entry(owner.to_owned()).or_default().push(as_written(option));
            false
        });
    }

    /// Looks for a name in a scope and then in each scope around it.
    fn find_extension(&self, scope: &str, name: &str) -> Option<&String> {
        if let Some(full_name) = name.strip_prefix('.') {
            return self.extensions.get(full_name);
        }
        let outer_scopes = scope.rmatch_indices('.').map(|(end, _)| &scope[..end]);
        [scope].into_iter().chain(outer_scopes).chain([""]).find_map(|scope| self.extensions.get(&join(scope, name)))
    }
}

/// Returns a value in the text format. Unlike the library's output, it is the same every time and in every version.
pub(super) fn literal(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(number) => number.to_string(),
        Value::I64(number) => number.to_string(),
        Value::U32(number) => number.to_string(),
        Value::U64(number) => number.to_string(),
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|enumeration| enumeration.get_value(*number)) {
            Some(value) => value.name().to_owned(),
            None => number.to_string(),
        },
        Value::Message(message) => message_literal(message),
        Value::List(list) => format!("[{}]", Vec::from_iter(list.iter().map(|item| literal(item, kind))).join(", ")),
        Value::Map(map) => {
            let value_kind = kind.as_message().expect("a map has entries").map_entry_value_field().kind();
            let mut entries = Vec::from_iter(map.iter().map(|(key, value)| {
                format!("{{ key: {}, value: {} }}", literal(&key.clone().into(), kind), literal(value, &value_kind))
            }));
            entries.sort();
            format!("[{}]", entries.join(", "))
        }
    }
}

/// Returns a string literal, with octal escapes for control characters and for bytes that are not UTF-8.
pub(super) fn quoted(bytes: impl AsRef<[u8]>) -> String {
    let mut text = String::from('"');
    for chunk in bytes.as_ref().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                _ if character.is_ascii_control() => text += &format!("\\{:03o}", u32::from(character)),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}

fn message_literal(message: &DynamicMessage) -> String {
    let mut members = Vec::new();
    for (field, value) in message.fields() {
        let kind = field.kind();
        let name = match &kind {
            Kind::Message(group) if field.is_group() => group.name(),
            _ => field.name(),
        };
        members.push(format!("{name}: {}", literal(value, &kind)));
    }
    for (extension, value) in message.extensions() {
        members.push(format!("[{}]: {}", extension.full_name(), literal(value, &extension.kind())));
    }
    if members.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", members.join(", ")) }
}

/// Returns one assignment for each value of an option, because only the fields inside an option can be given as lists.
fn assignments(name: &str, value: &Value, kind: &Kind) -> Vec<Assignment> {
    let values = value.as_list().unwrap_or(std::slice::from_ref(value));
    values.iter().map(|value| Assignment { name: name.to_owned(), value: literal(value, kind) }).collect()
}

fn as_written(option: &UninterpretedOption) -> Assignment {
    let parts = option.name.iter().map(|part| match part.is_extension {
        true => format!("({})", part.name_part),
        false => part.name_part.clone(),
    });
    let value = (option.identifier_value.clone())
        .or(option.positive_int_value.map(|number| number.to_string()))
        .or(option.negative_int_value.map(|number| number.to_string()))
        .or(option.double_value.map(|number| format!("{number:?}")))
        .or(option.string_value.as_ref().map(quoted))
        .unwrap_or_else(|| format!("{{ {} }}", option.aggregate_value()));
    Assignment { name: Vec::from_iter(parts).join("."), value }
}

/// Returns the full names of the extensions in a file's imports, and in the public imports of those.
fn imported_extensions(file: &FileDescriptorProto, pool: &DescriptorPool) -> HashSet<String> {
    let mut visible = HashSet::new();
    let mut pending = Vec::from_iter(file.dependency.iter().filter_map(|name| pool.get_file_by_name(name)));
    while let Some(import) = pending.pop() {
        if visible.insert(import.index()) {
            pending.extend(import.public_dependencies());
        }
    }
    let extensions = pool.all_extensions().filter(|extension| visible.contains(&extension.parent_file().index()));
    extensions.map(|extension| extension.full_name().to_owned()).collect()
}

fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
