//! What a comparison knows about the values that a schema accepts.

use std::rc::Rc;

use serde_json::Value;

use super::graph::{Properties, Rule, RuleId};
use super::types::Types;
use super::validator::Validator;

/// How many levels of properties and unions we search for a proof that two sets are disjoint.
const DISJOINT_DEPTH_MAX: usize = 4;

/// The values that satisfy a list of rules. Whatever is derived from a set may be too large but is never too small, so
/// a doubt makes two schemas incompatible.
#[derive(Clone)]
pub(super) struct ValueSet<'a> {
    validator: &'a Validator,
    pub(super) facts: Facts,
}

/// The conditions that every value of a set meets.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Facts {
    pub(super) types: Types,
    /// Flattened rules, in ascending order.
    pub(super) rules: Vec<RuleId>,
    /// The schemas that no value matches, because of a `not` or the other branches of a `oneOf`.
    pub(super) excluded: Rc<Vec<RuleId>>,
}

impl<'a> ValueSet<'a> {
    /// Returns the values that match all of the schemas.
    pub(super) fn new(validator: &'a Validator, schemas: impl IntoIterator<Item = RuleId>) -> Self {
        let facts = Facts { types: Types::ALL, rules: Vec::new(), excluded: Rc::default() };
        schemas.into_iter().fold(Self { validator, facts }, Self::and)
    }

    /// Keeps the values that also match a schema.
    pub(super) fn and(mut self, schema: RuleId) -> Self {
        let graph = self.validator.graph();
        for id in graph.flatten(schema) {
            let Err(position) = self.facts.rules.binary_search(&id) else { continue };
            self.facts.rules.insert(position, id);
            match &graph[id] {
                Rule::Type(types) => self = self.only(*types),
                Rule::Enum(values) => self = self.only(values.iter().map(Types::of).fold(Types::NONE, |a, b| a | b)),
                Rule::Not(schema) if graph.flatten(*schema).is_empty() => self = self.only(Types::NONE),
                Rule::Not(schema) => self.exclude([*schema]),
                Rule::Unevaluated { siblings, .. } => self = self.and(*siblings),
                _ => {}
            }
        }
        self
    }

    /// Keeps the values of these types.
    pub(super) fn only(mut self, types: Types) -> Self {
        self.facts.types = self.facts.types & types;
        self
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &'a Rule> {
        let graph = self.validator.graph();
        self.facts.rules.iter().map(move |id| &graph[*id])
    }

    /// Returns each `anyOf` and `oneOf` among the rules.
    pub(super) fn unions(&self) -> impl Iterator<Item = &'a Rule> {
        self.rules().filter(|rule| is_union(rule))
    }

    /// Splits this set into one case for each branch of a union. The cases forget the set's other unions, because
    /// combining them would take exponential time.
    pub(super) fn cases(&self, union: &'a Rule) -> impl Iterator<Item = Self> {
        let (Rule::AnyOf(branches) | Rule::OneOf(branches)) = union else { unreachable!("only unions have cases") };
        let mut common = self.clone();
        common.facts.rules.retain(|id| !is_union(&self.validator.graph()[*id]));
        branches.iter().map(move |branch| {
            let mut case = common.clone();
            if matches!(union, Rule::OneOf(_)) {
                case.exclude(branches.iter().copied().filter(|other| other != branch));
            }
            case.and(*branch)
        })
    }

    /// Returns the values of an `enum` or a `const`, some of which the other rules may reject.
    pub(super) fn listed(&self) -> Option<&'a [Value]> {
        self.rules().find_map(|rule| if let Rule::Enum(values) = rule { Some(values.as_slice()) } else { None })
    }

    /// Returns whether a value is certainly not in this set.
    pub(super) fn rejects(&self, value: &Value) -> bool {
        !self.facts.types.overlaps(Types::of(value))
            || self.facts.rules.iter().any(|rule| self.validator.accepts(*rule, value) == Some(false))
    }

    /// Returns whether every object has this property.
    pub(super) fn requires(&self, name: &str) -> bool {
        self.rules().any(|rule| matches!(rule, Rule::Required(names) if names.contains(name)))
    }

    pub(super) fn properties(&self) -> impl Iterator<Item = &'a Properties> {
        self.rules().filter_map(|rule| if let Rule::Properties(properties) = rule { Some(properties) } else { None })
    }

    /// Returns the values that a property can have.
    pub(super) fn property(&self, name: &str) -> Self {
        let mut schemas = Vec::new();
        for Properties { named, patterns, rest } in self.properties() {
            let mut is_additional = !named.contains_key(name);
            schemas.extend(named.get(name));
            for pattern in patterns.values() {
                let is_match = self.validator.accepts(pattern.names, &name.into());
                is_additional &= is_match == Some(false);
                schemas.extend((is_match == Some(true)).then_some(pattern.schema));
            }
            if is_additional {
                schemas.extend(rest);
            }
        }
        Self::new(self.validator, schemas)
    }

    /// Returns the values that an array can have at an index.
    pub(super) fn item(&self, index: usize) -> Self {
        let schemas = self.rules().filter_map(|rule| match rule {
            Rule::Items { prefix, rest } => prefix.get(index).copied().or(*rest),
            Rule::Bound(bound) if bound.keyword == "maxItems" && bound.limit.as_u64() <= Some(index as u64) => {
                Some(RuleId::NOTHING)
            }
            _ => None,
        });
        Self::new(self.validator, schemas)
    }

    /// Returns whether two sets certainly have no value in common, because of their types, their listed values, or a
    /// required property that tells them apart.
    pub(super) fn is_disjoint(&self, other: &Self) -> bool {
        self.is_disjoint_within(other, DISJOINT_DEPTH_MAX)
    }

    fn exclude(&mut self, schemas: impl IntoIterator<Item = RuleId>) {
        let excluded = Rc::make_mut(&mut self.facts.excluded);
        excluded.extend(schemas);
        excluded.sort_unstable();
        excluded.dedup();
    }

    fn is_disjoint_within(&self, other: &Self, depth: usize) -> bool {
        let types = self.facts.types & other.facts.types;
        if types == Types::NONE || depth == 0 {
            return types == Types::NONE;
        }
        [(self, other), (other, self)].into_iter().any(|(one, other)| {
            if let Some(values) = one.listed() {
                return values.iter().all(|value| !types.overlaps(Types::of(value)) || other.rejects(value));
            }
            one.rules().any(|rule| match rule {
                Rule::AnyOf(_) | Rule::OneOf(_) => {
                    one.cases(rule).all(|case| case.is_disjoint_within(other, depth - 1))
                }
                Rule::Required(names) if types == Types::OBJECT => {
                    names.iter().any(|name| one.property(name).is_disjoint_within(&other.property(name), depth - 1))
                }
                _ => false,
            })
        })
    }
}

fn is_union(rule: &Rule) -> bool {
    matches!(rule, Rule::AnyOf(_) | Rule::OneOf(_))
}
