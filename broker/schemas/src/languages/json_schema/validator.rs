//! Validates values with the `boon` crate. It gets our rules rather than the schema's text, so it cannot disagree with
//! the parser about drafts or references, and a pattern that it cannot compile only affects the rules that contain it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::error::Error;
use std::rc::Rc;

use boon::{Compiler, Draft, InstanceToken, SchemaIndex, Schemas, UrlLoader, ValidationError};
use serde_json::{Value, json};

use super::graph::{Graph, Rule, RuleId};
use super::problem::join_path;
use crate::Reason;

/// The start of a rule's URI, which ends with its id.
const RULE_URI: &str = "urn:rule:";

/// A graph whose rules are compiled when they are first needed.
pub(super) struct Validator {
    graph: Rc<Graph>,
    compiled: RefCell<Compiled>,
}

struct Compiled {
    compiler: Compiler,
    schemas: Schemas,
    indexes: HashMap<RuleId, Result<SchemaIndex, String>>,
}

/// The replacement for the library's file loader. It serves the rules of a graph and refuses everything else.
struct RuleLoader(Rc<Graph>);

impl Validator {
    pub(super) fn new(graph: Graph) -> Self {
        let graph = Rc::new(graph);
        let mut compiler = Compiler::new();
        compiler.set_default_draft(Draft::V2020_12);
        compiler.use_loader(Box::new(RuleLoader(Rc::clone(&graph))));
        Self { graph, compiled: RefCell::new(Compiled { compiler, schemas: Schemas::new(), indexes: HashMap::new() }) }
    }

    pub(super) fn graph(&self) -> &Graph {
        &self.graph
    }

    /// Checks a value, and names a field that is wrong.
    pub(super) fn validate(&self, rule: RuleId, value: &Value) -> Result<(), Reason> {
        let index = self.compile(rule).map_err(|why| format!("cannot validate values with this schema: {why}"))?;
        self.compiled.borrow().schemas.validate(value, index).map_err(|error| describe(&error).into())
    }

    /// Returns whether a rule accepts a value, or `None` if the rule cannot be compiled.
    pub(super) fn accepts(&self, rule: RuleId, value: &Value) -> Option<bool> {
        let index = self.compile(rule).ok()?;
        Some(self.compiled.borrow().schemas.validate(value, index).is_ok())
    }

    fn compile(&self, rule: RuleId) -> Result<SchemaIndex, String> {
        let Compiled { compiler, schemas, indexes } = &mut *self.compiled.borrow_mut();
        let index = indexes.entry(rule).or_insert_with(|| {
            compiler.compile(&format!("{RULE_URI}{}", rule.0), schemas).map_err(|error| match error {
                boon::CompileError::ValidationError { src, .. } => innermost(&src).kind.to_string(),
                other => format!("{other:#}"),
            })
        });
        index.clone()
    }
}

impl RuleLoader {
    fn to_json(&self, id: RuleId) -> Value {
        match &self.0[id] {
            Rule::Ref(target) => json!({"$ref": format!("{RULE_URI}{}", target.0)}),
            rule => rule.to_json(&mut |subschema| self.to_json(*subschema)),
        }
    }
}

impl UrlLoader for RuleLoader {
    fn load(&self, uri: &str) -> Result<Value, Box<dyn Error>> {
        let id = uri.strip_prefix(RULE_URI).ok_or("URLs are never loaded")?.parse()?;
        Ok(self.to_json(RuleId(id)))
    }
}

fn describe(error: &ValidationError<'_, '_>) -> String {
    let error = innermost(error);
    let path = error.instance_location.tokens.iter().fold(String::new(), |path, token| match token {
        InstanceToken::Prop(name) => join_path(&path, name),
        InstanceToken::Item(index) => format!("{path}[{index}]"),
    });
    if path.is_empty() { error.kind.to_string() } else { format!("{path}: {}", error.kind) }
}

/// Returns the cause that is deepest inside the value. Among alternatives, that one came closest to matching.
fn innermost<'e, 's, 'v>(error: &'e ValidationError<'s, 'v>) -> &'e ValidationError<'s, 'v> {
    let causes = error.causes.iter().rev().map(innermost);
    causes.max_by_key(|cause| cause.instance_location.tokens.len()).unwrap_or(error)
}
