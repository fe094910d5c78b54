//! Resolves a schema and its imports, each of which is either `.proto` text or a file descriptor in Base64.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::built_in;
use super::options::UndefinedOptions;
use crate::{Import, Reason, Sources};

/// The name of the file that has the schema itself. Confluent's registry serves descriptors under the same name.
const ROOT: &str = "default";
const NO_EDITIONS: &str = "Protobuf editions are not supported; use the syntax proto2 or proto3";

/// Returns the schema's file, without source locations, and the options that had to be left out of it.
pub(super) fn file(sources: &Sources) -> Result<(FileDescriptor, UndefinedOptions), Reason> {
    if sources.text.trim().is_empty() {
        return Err("the schema is empty".into());
    }

    // The pool starts without Google's files, because a schema or a reference may be one of them.
    let mut loader = Loader { pool: DescriptorPool::new(), imports: &sources.imports, started: vec![ROOT.to_owned()] };
    let undefined_options = loader.add(ROOT, &sources.text)?;
    Ok((loader.pool.get_file_by_name(ROOT).expect("the file has just been added"), undefined_options))
}

/// Decodes a descriptor, or returns `None` for `.proto` text, whose spaces and semicolons are not valid in Base64.
pub(super) fn descriptor_bytes(source: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(source.trim()).ok()
}

struct Loader<'a> {
    pool: DescriptorPool,
    imports: &'a [Import],
    /// The files that are in the pool, or that are waiting for their imports.
    started: Vec<String>,
}

impl Loader<'_> {
    /// Adds a file to the pool, after the files that it imports.
    fn add(&mut self, name: &str, source: &str) -> Result<UndefinedOptions, Reason> {
        match descriptor_bytes(source) {
            Some(bytes) => self.add_descriptor(name, bytes).map(|()| UndefinedOptions::default()),
            None => self.add_text(name, source),
        }
    }

    fn add_descriptor(&mut self, name: &str, mut bytes: Vec<u8>) -> Result<(), Reason> {
        let Ok(FileDescriptorProto { syntax, dependency, .. }) = FileDescriptorProto::decode(&*bytes) else {
            return Err(located(name, None, "the schema is neither .proto text nor a file descriptor in Base64"));
        };
        if syntax.as_deref() == Some("editions") {
            return Err(located(name, None, NO_EDITIONS));
        }
        dependency.iter().try_for_each(|import| self.add_import(import))?;

        // Encoding the file again would drop its custom options, so we append the name, which overrides the first one.
        FileDescriptorProto { name: Some(name.to_owned()), ..Default::default() }.encode(&mut bytes)?;
        self.pool.decode_file_descriptor_proto(&*bytes).map_err(|error| located(name, None, error))
    }

    fn add_text(&mut self, name: &str, text: &str) -> Result<UndefinedOptions, Reason> {
        let mut file = protox_parse::parse(name, text).map_err(|error| {
            match error.span().and_then(|span| text.split_at_checked(span.start)) {
                Some((_, rest)) if rest.starts_with("edition") => located(name, None, NO_EDITIONS),
                Some((before, _)) => located(name, Some(before.matches('\n').count()), error),
                None => located(name, None, error),
            }
        })?;
        // The locations are most of the file's memory, and the pool would keep several copies of them.
        let locations = file.source_code_info.take().unwrap_or_default().location;
        file.dependency.iter().try_for_each(|import| self.add_import(import))?;

        let undefined_options = UndefinedOptions::take(&mut file, &self.pool);
        self.pool.add_file_descriptor_proto(file).map_err(|error| {
            let location = locations.iter().find(|location| Some(&*location.path) == error.path());
            located(name, location.and_then(|location| usize::try_from(*location.span.first()?).ok()), error)
        })?;
        Ok(undefined_options)
    }

    fn add_import(&mut self, name: &str) -> Result<(), Reason> {
        if self.pool.get_file_by_name(name).is_some() {
            return Ok(());
        }
        if self.started.iter().any(|started| started == name) {
            return Err(format!("{name} imports itself, directly or through other files").into());
        }
        self.started.push(name.to_owned());

        if let Some(import) = self.imports.iter().find(|import| import.name == name) {
            self.add(name, &import.text)?;
        } else if let Some(source) = built_in::source(name) {
            self.add(name, &source)?;
        } else {
            return Err(format!("the import {name} is missing; register it, and add a reference with that name").into());
        }
        Ok(())
    }
}

/// Adds the name of an imported file and the line to an error. `line` counts from 0.
fn located(name: &str, line: Option<usize>, error: impl std::fmt::Display) -> Reason {
    let file = if name == ROOT { String::new() } else { format!("{name}: ") };
    let line = line.map(|line| format!("line {}: ", line + 1)).unwrap_or_default();
    format!("{file}{line}{error}").into()
}
