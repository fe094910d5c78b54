//! Resolves `$ref` among a schema and its imports. A URI is only ever a name here, and nothing is loaded from it.

use std::collections::HashMap;
use std::ptr;
use std::rc::Rc;

use percent_encoding::percent_decode_str;
use serde_json::Value;

/// The keywords whose values are data, even if they look like schemas.
pub(super) const DATA_KEYWORDS: [&str; 4] = ["const", "default", "enum", "examples"];
/// The keywords whose values have names as their keys, even if those look like keywords.
pub(super) const MAP_KEYWORDS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];

/// Everything that a `$ref` can name. Values are identified by their addresses.
#[derive(Default)]
pub(super) struct Index<'a> {
    resources: HashMap<String, &'a Value>,
    anchors: HashMap<(*const Value, &'a str), &'a Value>,
    scopes: HashMap<*const Value, Rc<Scope<'a>>>,
}

/// What a subschema inherits from the schemas around it.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    pub(super) draft: Draft,
    base_uri: String,
    /// The innermost schema with an `$id`, which is what `#` means.
    resource: &'a Value,
    document: &'a Value,
}

/// A version of the specification.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl<'a> Index<'a> {
    /// Adds a document and returns its scope. If two documents claim a URI, the later one wins.
    pub(super) fn add(&mut self, name: &str, document: &'a Value) -> Rc<Scope<'a>> {
        let base_uri = join("", name);
        let scope = Rc::new(Scope { draft: Draft::of(document), base_uri, resource: document, document });
        self.visit(document, &scope);
        self.resources.insert(scope.base_uri.clone(), document);
        scope
    }

    /// Returns the scope of a subschema, or `None` for one that is part of some data.
    pub(super) fn scope(&self, schema: &Value) -> Option<&Rc<Scope<'a>>> {
        self.scopes.get(&ptr::from_ref(schema))
    }

    /// Returns the target of a reference. Where the specification finds none, this also tries the import with exactly
    /// that name, or the whole document, because many schemas have an `$id` that their authors never meant as a base.
    pub(super) fn resolve(&self, reference: &str, scope: &Scope<'a>) -> Option<&'a Value> {
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let resources = match uri {
            "" => [Some(scope.resource), Some(scope.document)],
            _ => [join(&scope.base_uri, uri), join("", uri)].map(|uri| self.resources.get(&uri).copied()),
        };
        resources
            .into_iter()
            .flatten()
            .find_map(|resource| resource.pointer(&fragment).or_else(|| self.anchor(resource, &fragment)))
    }

    fn anchor(&self, resource: &Value, name: &str) -> Option<&'a Value> {
        let anchors: &HashMap<(*const Value, &str), &'a Value> = &self.anchors;
        anchors.get(&(ptr::from_ref(resource), name)).copied()
    }

    /// Records the names in a schema. This includes unknown keywords, since a pointer can lead into them.
    fn visit(&mut self, schema: &'a Value, outer: &Rc<Scope<'a>>) {
        let Value::Object(keywords) = schema else {
            return schema.as_array().into_iter().flatten().for_each(|item| self.visit(item, outer));
        };

        let id = schema[if outer.draft == Draft::V4 { "id" } else { "$id" }].as_str().unwrap_or_default();
        let (uri, fragment) = id.split_once('#').unwrap_or((id, ""));
        let mut scope = Rc::clone(outer);
        if !uri.is_empty() {
            scope = Rc::new(Scope { base_uri: join(&outer.base_uri, uri), resource: schema, ..**outer });
            self.resources.insert(scope.base_uri.clone(), schema);
        }
        let anchors = [Some(fragment), schema["$anchor"].as_str(), schema["$dynamicAnchor"].as_str()];
        for anchor in anchors.into_iter().flatten().filter(|anchor| !anchor.is_empty()) {
            self.anchors.insert((ptr::from_ref(scope.resource), anchor), schema);
        }

        for (keyword, value) in keywords {
            if MAP_KEYWORDS.contains(&keyword.as_str()) {
                value.as_object().into_iter().flatten().for_each(|(_, entry)| self.visit(entry, &scope));
            } else if !DATA_KEYWORDS.contains(&keyword.as_str()) {
                self.visit(value, &scope);
            }
        }
        self.scopes.insert(ptr::from_ref(schema), scope);
    }
}

impl Draft {
    /// Returns whether this draft has a keyword. It ignores those of later drafts, like any other unknown keyword.
    pub(super) fn has(self, keyword: &str) -> bool {
        self >= match keyword {
            "const" | "contains" | "propertyNames" => Self::V6,
            "if" | "then" | "else" => Self::V7,
            "$recursiveRef" | "dependentRequired" | "dependentSchemas" => Self::V2019,
            "maxContains" | "minContains" | "unevaluatedItems" | "unevaluatedProperties" => Self::V2019,
            "$dynamicRef" | "prefixItems" => Self::V2020,
            _ => Self::V4,
        }
    }

    /// Returns the draft that a document declares, in any spelling of its URI, or else draft 7.
    fn of(document: &Value) -> Self {
        let uri = document["$schema"].as_str().unwrap_or_default();
        let names =
            [("draft-04", Self::V4), ("draft-06", Self::V6), ("2019-09", Self::V2019), ("2020-12", Self::V2020)];
        names.into_iter().find(|(name, _)| uri.contains(name)).map_or(Self::V7, |(_, draft)| draft)
    }
}

/// Resolves a relative URI without a fragment. The base may be empty, and neither has to be a valid URI.
fn join(base: &str, relative: &str) -> String {
    if relative.split('/').next().is_some_and(|first| first.contains(':')) {
        return relative.to_owned();
    }
    let host_start = base.find("://").map_or(0, |position| position + "://".len());
    let (origin, path) = base.split_at(base[host_start..].find('/').map_or(base.len(), |length| host_start + length));
    let directory = if relative.starts_with('/') { "" } else { path.rsplit_once('/').unwrap_or_default().0 };

    let mut segments = Vec::new();
    for segment in directory.split('/').filter(|segment| !segment.is_empty()).chain(relative.split('/')) {
        match segment {
            "" if segments.is_empty() => {}
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("{origin}/{}", segments.join("/"))
}
