//! Parsed schemas, as rules that mean the same in every draft. Annotations are not part of them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Index;

use serde_json::{Map, Number, Value, json};

use super::types::Types;

/// The rules of one or more schemas. Every cycle goes through a [`Rule::Ref`].
#[derive(Clone)]
pub(super) struct Graph(Vec<Rule>);

/// The position of a rule in its graph.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RuleId(pub(super) usize);

/// One keyword, or a few that only have a meaning together. A schema is the `AllOf` of its keywords.
#[derive(Clone)]
pub(super) enum Rule {
    Ref(RuleId),
    AllOf(Vec<RuleId>),
    AnyOf(Vec<RuleId>),
    OneOf(Vec<RuleId>),
    Not(RuleId),
    Type(Types),
    Enum(Vec<Value>),
    Bound(Bound),
    MultipleOf(Number),
    Required(BTreeSet<String>),
    Properties(Properties),
    /// A schema for the whole object, which applies if the object has this property.
    Dependency(String, RuleId),
    Items {
        prefix: Vec<RuleId>,
        rest: Option<RuleId>,
    },
    /// `unevaluatedProperties` or `unevaluatedItems`, whose meaning depends on all the keywords next to it.
    Unevaluated {
        keyword: &'static str,
        schema: RuleId,
        siblings: RuleId,
    },
    /// Keywords that we only compare for equality, named after the first of them.
    Opaque {
        keyword: &'static str,
        types: Types,
        values: Map<String, Value>,
        schemas: Vec<(&'static str, RuleId)>,
    },
}

/// A limit on a number, or on the size of a string, an array or an object.
#[derive(Clone)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    pub(super) types: Types,
    pub(super) limit: Number,
}

/// The keywords `properties`, `patternProperties` and `additionalProperties`.
#[derive(Clone)]
pub(super) struct Properties {
    pub(super) named: BTreeMap<String, RuleId>,
    pub(super) patterns: BTreeMap<String, PatternProperty>,
    pub(super) rest: Option<RuleId>,
}

/// An entry of `patternProperties`.
#[derive(Clone)]
pub(super) struct PatternProperty {
    /// A rule that accepts the names that match the pattern.
    pub(super) names: RuleId,
    pub(super) schema: RuleId,
}

impl RuleId {
    /// The schema `true`.
    pub(super) const ANYTHING: Self = Self(0);
    /// The schema `false`.
    pub(super) const NOTHING: Self = Self(1);
}

impl Graph {
    pub(super) fn new() -> Self {
        Self(vec![Rule::AllOf(Vec::new()), Rule::Type(Types::NONE)])
    }

    pub(super) fn add(&mut self, rule: Rule) -> RuleId {
        self.0.push(rule);
        RuleId(self.0.len() - 1)
    }

    pub(super) fn replace(&mut self, id: RuleId, rule: Rule) {
        self.0[id.0] = rule;
    }

    /// Returns the rules that a value must satisfy to match a schema, looking through `$ref` and `allOf`.
    pub(super) fn flatten(&self, schema: RuleId) -> Vec<RuleId> {
        let mut rules = Vec::new();
        let mut seen = HashSet::new();
        let mut pending = vec![schema];
        while let Some(id) = pending.pop() {
            match &self[id] {
                Rule::Ref(target) if seen.insert(id) => pending.push(*target),
                Rule::AllOf(parts) if seen.insert(id) => pending.extend(parts.iter().rev()),
                Rule::Ref(_) | Rule::AllOf(_) => {}
                _ => rules.push(id),
            }
        }
        rules
    }
}

impl Index<RuleId> for Graph {
    type Output = Rule;

    fn index(&self, id: RuleId) -> &Rule {
        &self.0[id.0]
    }
}

impl Rule {
    /// Returns the types that this rule can reject. For example, `maxLength` accepts everything that is not a string.
    pub(super) fn applies_to(&self) -> Types {
        match self {
            Self::Bound(Bound { types, .. }) | Self::Opaque { types, .. } => *types,
            Self::Type(types) => Types::ALL - *types,
            Self::MultipleOf(_) => Types::NUMBER,
            Self::Required(_) | Self::Properties(_) | Self::Dependency(..) => Types::OBJECT,
            Self::Items { .. } => Types::ARRAY,
            _ => Types::ALL,
        }
    }

    /// Writes this rule in draft 2020-12, and calls `subschema` for each rule that it refers to.
    pub(super) fn to_json(&self, subschema: &mut dyn FnMut(&RuleId) -> Value) -> Value {
        match self {
            Self::AllOf(parts) if parts.is_empty() => json!(true),
            Self::AnyOf(branches) | Self::OneOf(branches) if branches.is_empty() => json!(false),
            Self::Type(Types::NONE) => json!(false),
            Self::Ref(target) => subschema(target),
            Self::AllOf(parts) => object([("allOf", parts.iter().map(subschema).collect())]),
            Self::AnyOf(branches) => object([("anyOf", branches.iter().map(subschema).collect())]),
            Self::OneOf(branches) => object([("oneOf", branches.iter().map(subschema).collect())]),
            Self::Not(schema) => object([("not", subschema(schema))]),
            Self::Type(types) => json!({"type": types.names()}),
            Self::Enum(values) => json!({"enum": values}),
            Self::Bound(bound) => json!({bound.keyword: bound.limit}),
            Self::MultipleOf(factor) => json!({"multipleOf": factor}),
            Self::Required(names) => json!({"required": names}),
            Self::Properties(Properties { named, patterns, rest }) => {
                let named = named.iter().map(|(name, schema)| (name, subschema(schema))).collect();
                let patterns = patterns.iter().map(|(pattern, entry)| (pattern, subschema(&entry.schema))).collect();
                let rest = rest.iter().map(|rest| ("additionalProperties", subschema(rest)));
                object(rest.chain([("properties", named), ("patternProperties", patterns)]))
            }
            Self::Dependency(name, schema) => json!({"dependentSchemas": {name: subschema(schema)}}),
            Self::Items { prefix, rest } => {
                let prefix =
                    (!prefix.is_empty()).then(|| ("prefixItems", prefix.iter().map(&mut *subschema).collect()));
                object(rest.iter().map(|rest| ("items", subschema(rest))).chain(prefix))
            }
            Self::Unevaluated { keyword, schema, siblings } => {
                json!({*keyword: subschema(schema), "allOf": [subschema(siblings)]})
            }
            Self::Opaque { values, schemas, .. } => {
                let values = values.iter().map(|(keyword, value)| (keyword.as_str(), value.clone()));
                object(values.chain(schemas.iter().map(|(keyword, schema)| (*keyword, subschema(schema)))))
            }
        }
    }
}

impl Bound {
    /// Returns whether every value of these types that is within this bound is also within the other one.
    pub(super) fn implies(&self, other: &Self, types: Types) -> bool {
        if self.types != other.types || self.sign() != other.sign() {
            return false;
        }
        match (self.limit.as_i128(), other.limit.as_i128()) {
            (Some(own), Some(others)) if types & Types::NUMBER == Types::INTEGER => {
                own * self.sign() + self.inclusion() <= others * self.sign() + other.inclusion()
            }
            (Some(own), Some(others)) => {
                (own * self.sign(), self.inclusion()) <= (others * self.sign(), other.inclusion())
            }
            _ => (self.signed_limit(), self.inclusion()) <= (other.signed_limit(), other.inclusion()),
        }
    }

    /// Returns the factor that turns this into an upper bound.
    fn sign(&self) -> i128 {
        if self.keyword.starts_with("max") || self.keyword == "exclusiveMaximum" { 1 } else { -1 }
    }

    fn signed_limit(&self) -> Option<f64> {
        self.limit.as_f64().map(|limit| limit * self.sign() as f64)
    }

    /// Returns 1 if the limit itself is allowed, and 0 otherwise.
    fn inclusion(&self) -> i128 {
        i128::from(!self.keyword.starts_with("exclusive"))
    }
}

/// Builds an object without copying its values, which `json!` would do.
fn object<'a>(keywords: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    keywords.into_iter().collect()
}
