//! Checks that a reader's schema accepts every value that a writer's schema does.
//!
//! Each rule of the reader has to follow from the writer's rules. We only answer "compatible" if we can prove that, so
//! some harmless changes are rejected, such as a pattern that has been rewritten.

use std::collections::{BTreeSet, HashSet};
use std::mem::discriminant;

use serde_json::{Number, Value};

use super::super::DIFFERENCE_COUNT_MAX;
use super::graph::{Bound, Graph, Properties, Rule, RuleId};
use super::memo::Memo;
use super::problem::{Finding, Problem};
use super::types::Types;
use super::validator::Validator;
use super::value_set::{Facts, ValueSet};

/// Returns the reasons why the reader may reject a value that the writer accepts.
pub(super) fn compare(validator: &Validator, reader: RuleId, writer: RuleId) -> Vec<Finding> {
    let mut comparison =
        Comparison { validator, graph: validator.graph(), findings: Memo::new(), changes: Memo::new() };
    if comparison.is_same(reader, writer) {
        return Vec::new();
    }
    comparison.schema(reader, &ValueSet::new(validator, [writer]))
}

/// The state of one comparison. Its methods take a part of the reader, and the values that the writer allows there.
struct Comparison<'a> {
    validator: &'a Validator,
    graph: &'a Graph,
    findings: Memo<(RuleId, Facts), Vec<Finding>>,
    changes: Memo<(RuleId, RuleId), ()>,
}

impl<'a> Comparison<'a> {
    fn schema(&mut self, reader: RuleId, writer: &ValueSet<'a>) -> Vec<Finding> {
        distinct(self.graph.flatten(reader).into_iter().flat_map(|rule| self.rule(rule, writer)))
    }

    fn rule(&mut self, reader: RuleId, writer: &ValueSet<'a>) -> Vec<Finding> {
        if !self.graph[reader].applies_to().overlaps(writer.facts.types)
            || writer.facts.rules.iter().any(|rule| self.is_same_rule(reader, *rule))
        {
            return Vec::new();
        }
        let key = (reader, writer.facts.clone());
        let run = |this: &mut Self| Some(this.changed_rule(reader, writer)).filter(|findings| !findings.is_empty());
        Memo::check(self, |this| &mut this.findings, key, run).unwrap_or_default()
    }

    /// Tries to prove a rule value by value, branch by branch, and finally from the writer's keywords.
    fn changed_rule(&mut self, reader: RuleId, writer: &ValueSet<'a>) -> Vec<Finding> {
        if let Some(rejected) = self.rejected_values(reader, writer) {
            return Vec::from_iter((!rejected.is_empty()).then(|| Problem::Values(rejected).into()));
        }

        let mut attempts = Vec::new();
        for union in writer.unions() {
            let findings = distinct(writer.cases(union).flat_map(|case| self.rule(reader, &case)));
            if findings.is_empty() {
                return findings;
            }
            attempts.push(findings);
        }
        let findings = self.keywords(reader, writer);
        if findings.is_empty() { findings } else { attempts.into_iter().min_by_key(Vec::len).unwrap_or(findings) }
    }

    /// Returns some values of the writer's `enum` that the reader rejects, or `None` if they cannot be tried.
    fn rejected_values(&self, reader: RuleId, writer: &ValueSet<'a>) -> Option<Vec<Value>> {
        let values = writer.listed()?;
        let known: HashSet<_> = match &self.graph[reader] {
            Rule::Enum(values) => values.iter().collect(),
            _ => HashSet::new(),
        };

        let mut rejected = Vec::new();
        for value in values.iter().filter(|value| !known.contains(value)) {
            if rejected.len() < DIFFERENCE_COUNT_MAX
                && !self.validator.accepts(reader, value)?
                && !writer.rejects(value)
            {
                rejected.push(value.clone());
            }
        }
        Some(rejected)
    }

    fn keywords(&mut self, reader: RuleId, writer: &ValueSet<'a>) -> Vec<Finding> {
        let types = writer.facts.types;
        let problem = match &self.graph[reader] {
            Rule::Ref(_) | Rule::AllOf(_) => unreachable!("the reader has been flattened"),
            Rule::AnyOf(branches) => return self.union(branches, false, writer),
            Rule::OneOf(branches) => return self.union(branches, true, writer),
            Rule::Properties(properties) => return self.properties(properties, writer),
            Rule::Items { prefix, rest } => return self.items(prefix, *rest, writer),
            Rule::Required(names) => {
                let optional = names.iter().filter(|name| !writer.requires(name));
                return distinct(optional.map(|name| Finding::from(Problem::Required).inside(name)));
            }
            Rule::Type(allowed) => Some(Problem::Type { allowed: *allowed, written: types }),
            Rule::Enum(values) => (!lists_all(values, types)).then_some(Problem::OnlyReaderListsValues),
            Rule::Bound(bound) => bound_problem(bound, writer),
            Rule::MultipleOf(factor) => (!is_multiple(writer, factor)).then(|| Problem::MultipleOf(factor.clone())),
            Rule::Not(schema) => (!self.excludes(writer, *schema)).then_some(Problem::Keyword("not")),
            Rule::Dependency(name, schema) => return self.dependency(name, *schema, writer),
            Rule::Unevaluated { keyword, .. } => Some(Problem::Unevaluated(keyword)),
            Rule::Opaque { keyword, .. } => Some(Problem::Keyword(keyword)),
        };
        Vec::from_iter(problem.map(Finding::from))
    }

    /// Looks for a branch for each of the writer's types. For `oneOf`, no other branch may match as well.
    fn union(&mut self, branches: &[RuleId], is_exclusive: bool, writer: &ValueSet<'a>) -> Vec<Finding> {
        let branches = Vec::from_iter(branches.iter().map(|branch| (*branch, self.values(*branch))));
        let allowed = branches.iter().fold(Types::NONE, |types, (_, values)| types | values.facts.types);
        let mut findings = Vec::new();
        if writer.facts.types - allowed != Types::NONE {
            findings.push(Problem::Type { allowed, written: writer.facts.types }.into());
        }

        for member in (writer.facts.types & allowed).members() {
            let case = writer.clone().only(member);
            let mut candidates =
                Vec::from_iter(branches.iter().filter(|(_, values)| values.facts.types.overlaps(member)));
            if candidates.len() > 1 {
                candidates.retain(|(_, values)| !case.is_disjoint(values));
            }
            let candidates = Vec::from_iter(candidates.into_iter().map(|(branch, _)| *branch));
            findings.extend(self.best_branch(candidates, is_exclusive, &case));
        }
        distinct(findings)
    }

    /// Returns the findings of the branch that comes closest to accepting the writer.
    fn best_branch(&mut self, mut branches: Vec<RuleId>, is_exclusive: bool, writer: &ValueSet<'a>) -> Vec<Finding> {
        let Some(position) = branches.iter().position(|branch| self.passes(*branch, writer)) else {
            let closest = branches.iter().map(|branch| self.schema(*branch, writer)).min_by_key(Vec::len);
            return closest.unwrap_or_else(|| vec![Problem::NoAlternative.into()]);
        };
        branches.remove(position);
        let is_ambiguous = is_exclusive && !branches.iter().all(|other| self.excludes(writer, *other));
        Vec::from_iter(is_ambiguous.then(|| Problem::SeveralAlternatives.into()))
    }

    fn properties(&mut self, reader: &Properties, writer: &ValueSet<'a>) -> Vec<Finding> {
        let written: BTreeSet<_> = writer.properties().flat_map(|properties| properties.named.keys()).collect();
        let mut findings = Vec::new();
        for (name, schema) in &reader.named {
            let values = writer.property(name);
            let mut found = self.schema(*schema, &values);
            if !found.is_empty() && !written.contains(name) && values.facts.rules.is_empty() {
                found = vec![Problem::OnlyReaderHasProperty.into()];
            }
            findings.extend(inside(name, found));
        }

        for (pattern, entry) in &reader.patterns {
            let path = format!("/{pattern}/");
            if let Some(same) = writer.properties().find_map(|properties| properties.patterns.get(pattern)) {
                findings.extend(inside(&path, self.schema(entry.schema, &self.values(same.schema))));
                continue;
            }
            for name in &written {
                if self.validator.accepts(entry.names, &name.as_str().into()) != Some(false) {
                    findings.extend(inside(name, self.schema(entry.schema, &writer.property(name))));
                }
            }
            findings.extend(inside(&path, self.unnamed_properties(entry.schema, writer, |_| false)));
        }

        let Some(rest) = reader.rest else { return distinct(findings) };
        let is_closed = self.values(rest).facts.types == Types::NONE;
        for name in written {
            if self.declares(reader, name) {
                continue;
            }
            let mut found = self.schema(rest, &writer.property(name));
            if !found.is_empty() && is_closed {
                found = vec![Problem::OnlyWriterHasProperty.into()];
            }
            findings.extend(inside(name, found));
        }
        let found = self.unnamed_properties(rest, writer, |pattern| reader.patterns.contains_key(pattern));
        if !found.is_empty() && is_closed {
            findings.push(Problem::OnlyReaderIsClosed.into());
        } else {
            findings.extend(inside("*", found));
        }
        distinct(findings)
    }

    /// Checks the properties that the writer allows without naming them, except for those of some patterns.
    fn unnamed_properties(
        &mut self,
        reader: RuleId,
        writer: &ValueSet<'a>,
        is_exempt: impl Fn(&str) -> bool,
    ) -> Vec<Finding> {
        let mut schemas = vec![RuleId::ANYTHING];
        if let Some(Properties { patterns, rest, .. }) = writer.properties().find(|written| written.rest.is_some()) {
            let patterns = patterns.iter().filter(|(pattern, _)| !is_exempt(pattern));
            schemas = patterns.map(|(_, entry)| entry.schema).chain(*rest).collect();
        }
        distinct(schemas.into_iter().flat_map(|schema| self.schema(reader, &self.values(schema))))
    }

    /// Returns whether a name certainly does not fall under `additionalProperties`.
    fn declares(&self, Properties { named, patterns, .. }: &Properties, name: &str) -> bool {
        named.contains_key(name)
            || patterns.values().any(|pattern| self.validator.accepts(pattern.names, &name.into()) == Some(true))
    }

    fn items(&mut self, prefix: &[RuleId], rest: Option<RuleId>, writer: &ValueSet<'a>) -> Vec<Finding> {
        let lengths = writer.rules().map(|rule| if let Rule::Items { prefix, .. } = rule { prefix.len() } else { 0 });
        let rest_index = lengths.fold(prefix.len(), usize::max);
        distinct((0..=rest_index).flat_map(|index| {
            let path = if index < rest_index { format!("[{index}]") } else { "[]".to_owned() };
            let reader = prefix.get(index).copied().or(rest).unwrap_or(RuleId::ANYTHING);
            inside(&path, self.schema(reader, &writer.item(index)))
        }))
    }

    fn dependency(&mut self, name: &str, reader: RuleId, writer: &ValueSet<'a>) -> Vec<Finding> {
        let promised = writer.rules().filter_map(|rule| match rule {
            Rule::Dependency(trigger, schema) if trigger == name => Some(*schema),
            _ => None,
        });
        let objects = promised.fold(writer.clone().only(Types::OBJECT), ValueSet::and);
        let is_met = writer.property(name).facts.types == Types::NONE || self.passes(reader, &objects);
        Vec::from_iter((!is_met).then(|| Finding::from(Problem::Dependency).inside(name)))
    }

    /// Returns whether none of the writer's values matches a schema.
    fn excludes(&mut self, writer: &ValueSet<'a>, schema: RuleId) -> bool {
        let values = self.values(schema).only(writer.facts.types);
        writer.is_disjoint(&values)
            || writer.facts.excluded.iter().any(|excluded| self.is_same(schema, *excluded))
            || writer.facts.excluded.iter().any(|excluded| self.passes(*excluded, &values))
    }

    /// Does the same as [`schema`](Self::schema), but stops at the first rule that fails.
    fn passes(&mut self, reader: RuleId, writer: &ValueSet<'a>) -> bool {
        self.graph.flatten(reader).into_iter().all(|rule| self.rule(rule, writer).is_empty())
    }

    /// Returns whether two schemas have the same rules, which makes them compatible whatever those rules are.
    fn is_same(&mut self, one: RuleId, other: RuleId) -> bool {
        let run = |this: &mut Self| {
            let [ones, others] = [one, other].map(|schema| this.graph.flatten(schema));
            let is_same = ones.len() == others.len()
                && ones.into_iter().zip(others).all(|(one, other)| this.has_same_parts(one, other));
            (!is_same).then_some(())
        };
        Memo::check(self, |this| &mut this.changes, (one, other), run).is_none()
    }

    fn is_same_rule(&mut self, one: RuleId, other: RuleId) -> bool {
        discriminant(&self.graph[one]) == discriminant(&self.graph[other]) && self.is_same(one, other)
    }

    fn has_same_parts(&mut self, one: RuleId, other: RuleId) -> bool {
        let [(one, ones), (other, others)] = [one, other].map(|rule| {
            let mut subschemas = Vec::new();
            let outline = self.graph[rule].to_json(&mut |subschema| {
                subschemas.push(*subschema);
                Value::Null
            });
            (outline, subschemas)
        });
        one == other && ones.into_iter().zip(others).all(|(one, other)| self.is_same(one, other))
    }

    fn values(&self, schema: RuleId) -> ValueSet<'a> {
        ValueSet::new(self.validator, [schema])
    }
}

fn bound_problem(reader: &Bound, writer: &ValueSet<'_>) -> Option<Problem> {
    let mut written = None;
    for rule in writer.rules() {
        match rule {
            Rule::Bound(bound) if bound.implies(reader, writer.facts.types) => return None,
            Rule::Bound(bound) if bound.keyword == reader.keyword => written = Some(bound.limit.clone()),
            _ => {}
        }
    }
    Some(Problem::Bound { keyword: reader.keyword, allowed: reader.limit.clone(), written })
}

/// Returns whether all of the writer's numbers are multiples of a factor.
fn is_multiple(writer: &ValueSet<'_>, factor: &Number) -> bool {
    let one = (writer.facts.types & Types::NUMBER == Types::INTEGER).then(|| Number::from(1));
    let steps = writer.rules().filter_map(|rule| if let Rule::MultipleOf(step) = rule { Some(step) } else { None });
    steps.cloned().chain(one).any(|step| match (step.as_u64(), factor.as_u64()) {
        (Some(step), Some(factor)) => step.is_multiple_of(factor),
        // Decimal fractions are not exact in binary, so 0.3 / 0.1 is slightly less than 3.
        _ => step.as_f64().zip(factor.as_f64()).is_some_and(|(step, factor)| {
            let ratio = step / factor;
            (ratio - ratio.round()).abs() < ratio * 4.0 * f64::EPSILON
        }),
    })
}

/// Returns whether a list has every value of these types, which is only possible for null and the booleans.
fn lists_all(values: &[Value], types: Types) -> bool {
    types.members().all(|member| match member {
        Types::NULL => values.contains(&Value::Null),
        Types::BOOLEAN => values.contains(&true.into()) && values.contains(&false.into()),
        _ => false,
    })
}

fn inside(path: &str, findings: Vec<Finding>) -> Vec<Finding> {
    findings.into_iter().map(|finding| finding.inside(path)).collect()
}

/// Returns the first few findings without repetitions. A shared definition can be reached by exponentially many paths.
fn distinct(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut distinct = Vec::new();
    for finding in findings {
        if !distinct.contains(&finding) {
            distinct.push(finding);
        }
        if distinct.len() == DIFFERENCE_COUNT_MAX {
            break;
        }
    }
    distinct
}
