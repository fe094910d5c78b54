//! Decides whether one Avro schema (the reader) can read everything that another (the writer) can write. These are the
//! specification's rules for schema resolution, as Java and Python apply them, so logical types make no difference.

use std::collections::{HashMap, HashSet};

use apache_avro::schema::{EnumSchema, NamesRef, RecordSchema};

use super::{Schema, Type, either, short_name};
use crate::languages::{DIFFERENCE_COUNT_MAX, Difference, Direction};

/// The full names of a reader's and a writer's type.
type Pair<'a> = (&'a str, &'a str);

pub(super) fn differences(new: &Schema, old: &Schema, direction: Direction) -> Vec<Difference> {
    let (reader, writer) = match direction {
        Direction::Backward => (new, old),
        Direction::Forward => (old, new),
    };
    let reader_types = reader.resolved();
    let writer_types = writer.resolved();
    let mut check = Check {
        direction,
        reader_names: reader_types.get_names(),
        writer_names: writer_types.get_names(),
        results: HashMap::new(),
        assumed: Vec::new(),
    };
    check.types(Type::of(&reader.root, check.reader_names), Type::of(&writer.root, check.writer_names), "")
}

struct Check<'a> {
    direction: Direction,
    reader_names: &'a NamesRef<'a>,
    writer_names: &'a NamesRef<'a>,
    /// The differences of each pair of named types, under the first path that led to it. A pair has none while it is
    /// being compared, which ends the recursion of a type that contains itself.
    results: HashMap<Pair<'a>, Vec<Difference>>,
    /// The pairs that have no differences so far, in the order in which their comparison began.
    assumed: Vec<Pair<'a>>,
}

impl<'a> Check<'a> {
    /// Checks that some branch of the reader can read each branch of the writer.
    fn types(&mut self, reader: Type<'a>, writer: Type<'a>, path: &str) -> Vec<Difference> {
        let readers = reader.branches(self.reader_names);
        let mut found = Vec::new();
        for writer in writer.branches(self.writer_names) {
            let path = if path.is_empty() { writer.name().map_or("", short_name) } else { path };
            let mut closest = None;
            for reader in readers.iter().filter(|reader| matches(**reader, writer)) {
                let differences = self.memoized(*reader, writer, path);
                if differences.is_empty() {
                    closest = Some(differences);
                    break;
                }
                closest.get_or_insert(differences);
            }
            merge(&mut found, closest.unwrap_or_else(|| vec![self.mismatch(&readers, writer, path)]));
        }
        found
    }

    /// Compares two types that match. Named types can occur many times, so their result is kept.
    fn memoized(&mut self, reader: Type<'a>, writer: Type<'a>, path: &str) -> Vec<Difference> {
        let Some(pair) = reader.name().zip(writer.name()) else { return self.contents(reader, writer, path) };
        if let Some(found) = self.results.get(&pair) {
            return found.clone();
        }

        let earlier_count = self.assumed.len();
        self.assumed.push(pair);
        self.results.insert(pair, Vec::new());
        let found = self.contents(reader, writer, path);
        if !found.is_empty() {
            // The pairs within this one may have passed only because we assumed that this one would.
            for doubtful in self.assumed.drain(earlier_count..) {
                self.results.remove(&doubtful);
            }
            self.results.insert(pair, found.clone());
        }
        found
    }

    fn contents(&mut self, reader: Type<'a>, writer: Type<'a>, path: &str) -> Vec<Difference> {
        match (reader, writer) {
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                let path = if path.is_empty() { String::new() } else { format!("{path}[]") };
                self.types(Type::of(reader, self.reader_names), Type::of(writer, self.writer_names), &path)
            }
            (Type::Record(reader), Type::Record(writer)) => self.fields(reader, writer, path),
            (Type::Enum(reader), Type::Enum(writer)) => Vec::from_iter(self.symbols(reader, writer, path)),
            (Type::Fixed(reader), Type::Fixed(writer)) if reader.size != writer.size => {
                let (old, new) = match self.direction {
                    Direction::Backward => (writer.size, reader.size),
                    Direction::Forward => (reader.size, writer.size),
                };
                let problem = format!("the size is {old} in the old schema, but {new} in the new schema");
                vec![difference(path, problem, format!("keep the size at {old}"))]
            }
            _ => Vec::new(),
        }
    }

    fn fields(&mut self, reader: &'a RecordSchema, writer: &'a RecordSchema, path: &str) -> Vec<Difference> {
        let mut found = Vec::new();
        for field in &reader.fields {
            let path = format!("{path}.{}", field.name);
            match [&field.name].into_iter().chain(&field.aliases).find_map(|name| writer.lookup.get(name)) {
                Some(&index) => {
                    let written = Type::of(&writer.fields[index].schema, self.writer_names);
                    merge(&mut found, self.types(Type::of(&field.schema, self.reader_names), written, &path));
                }
                None if field.default.is_none() => merge(&mut found, vec![self.missing_field(&path)]),
                None => {}
            }
        }
        found
    }

    fn missing_field(&self, path: &str) -> Difference {
        match self.direction {
            Direction::Backward => difference(
                path,
                "the field is new and has no default, so the new schema cannot read old records",
                "give it a default",
            ),
            Direction::Forward => difference(
                path,
                "the field was removed, but the old schema has no default for it and so cannot read new records",
                "keep the field, or first register a version that gives it a default",
            ),
        }
    }

    fn symbols(&self, reader: &EnumSchema, writer: &EnumSchema, path: &str) -> Option<Difference> {
        let known: HashSet<_> = reader.symbols.iter().collect();
        let unknown = writer.symbols.iter().filter(|symbol| !known.contains(symbol));
        let unknown = Vec::from_iter(unknown.map(String::as_str)).join(", ");
        if unknown.is_empty() || reader.default.is_some() {
            return None;
        }
        Some(match self.direction {
            Direction::Backward => difference(
                path,
                format!("the new schema's enum has no default, so it cannot read the removed symbols ({unknown})"),
                "keep the symbols, or give the enum a default",
            ),
            Direction::Forward => difference(
                path,
                format!("the old schema's enum has no default, so it cannot read the new symbols ({unknown})"),
                "leave them out, or first register a version that gives the enum a default",
            ),
        })
    }

    /// Explains why none of the reader's branches matches a type of the writer.
    fn mismatch(&self, readers: &[Type<'_>], writer: Type<'_>, path: &str) -> Difference {
        let expected = either(readers);
        let is_renamed = writer.name().is_some() && readers.iter().any(|reader| reader.kind() == writer.kind());
        let remedy = match (self.direction, writer.name()) {
            (Direction::Backward, Some(name)) if is_renamed => {
                // Without the dot, the alias would get the namespace of its type.
                let dot = if name.contains('.') { "" } else { "." };
                format!(r#"keep {writer}, or add "{dot}{name}" to the aliases of the type that replaces it"#)
            }
            (Direction::Backward, _) => format!("keep {writer}, either on its own or in a union"),
            (Direction::Forward, _) if is_renamed => "use only the type names that the old schema has here".to_owned(),
            (Direction::Forward, _) => format!("keep the old type, and use a new field for {writer}"),
        };
        let (reading, writing) = match self.direction {
            Direction::Backward => ("new", "old"),
            Direction::Forward => ("old", "new"),
        };
        let problem = format!("the {writing} schema can write {writer}, but the {reading} schema expects {expected}");
        difference(path, problem, remedy)
    }
}

/// Returns whether the reader's type stands for the writer's, without looking at what they contain.
fn matches(reader: Type<'_>, writer: Type<'_>) -> bool {
    if let Some((reader_name, writer_name)) = reader.name().zip(writer.name()) {
        let has_alias = reader.aliases().iter().any(|alias| alias.name() == writer_name);
        return reader.kind() == writer.kind() && (short_name(reader_name) == short_name(writer_name) || has_alias);
    }
    match (reader.kind(), writer.kind()) {
        ("long", "int") | ("float", "int" | "long") | ("double", "int" | "long" | "float") => true,
        ("string", "bytes") | ("bytes", "string") => true,
        (reader, writer) => reader == writer,
    }
}

/// Adds the differences that are new, up to the limit.
fn merge(found: &mut Vec<Difference>, more: Vec<Difference>) {
    for difference in more {
        if found.len() < DIFFERENCE_COUNT_MAX && !found.contains(&difference) {
            found.push(difference);
        }
    }
}

fn difference(path: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Difference {
    let path = if path.is_empty() { "schema" } else { path };
    Difference { path: path.to_owned(), problem: problem.into(), remedy: remedy.into() }
}
