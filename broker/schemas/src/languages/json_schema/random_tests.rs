//! Checks random schemas against `boon`, which here reads their original text instead of our rules.

use serde_json::{Value, json};

use super::super::{Direction, Language};
use super::tests::schema;

const NAMES: [&str; 3] = ["a", "b", "c"];
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

/// A generator in which one number can be changed, which yields a similar schema.
struct Random {
    state: u64,
    draw_count: usize,
    changed_draw: usize,
}

impl Random {
    fn new(seed: u64, changed_draw: usize) -> Self {
        Self { state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15), draw_count: 0, changed_draw }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.draw_count += 1;
        ((self.state >> 33) as usize + usize::from(self.draw_count == self.changed_draw)) % limit
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 5 } else { 9 }) {
            0 => [json!(null), json!(true), json!(false)][self.below(3)].clone(),
            1 | 2 => json!(self.below(5)),
            3 => json!(self.below(4) as f64 + 0.5),
            4 => json!(self.pick(&["", "a", "b", "ab"])),
            5 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4)).map(|_| (self.pick(&NAMES), self.value(depth - 1))).collect(),
        }
    }

    fn schema(&mut self, depth: usize) -> Value {
        (0..=self.below(3)).map(|_| self.keyword(depth)).collect()
    }

    /// Returns a schema for a part of a value, which is where recursion makes sense.
    fn inner(&mut self, depth: usize) -> Value {
        match self.below(6) {
            0 => json!(false),
            1 => json!({"$ref": "#"}),
            _ => self.schema(depth - 1),
        }
    }

    fn keyword(&mut self, depth: usize) -> (&'static str, Value) {
        match self.below(if depth == 0 { 9 } else { 20 }) {
            0 | 1 => ("type", json!(self.pick(&TYPES))),
            2 => ("type", json!([self.pick(&TYPES[..3]), self.pick(&TYPES[3..])])),
            3 => ("enum", (0..=self.below(3)).map(|_| self.value(1)).collect()),
            4 => (self.pick(&["minimum", "exclusiveMinimum", "exclusiveMaximum", "maximum"]), json!(self.below(4))),
            5 => {
                (self.pick(&["minLength", "maxLength", "minItems", "maxItems", "maxProperties"]), json!(self.below(3)))
            }
            6 => ("multipleOf", json!([0.5, 1.0, 2.0][self.below(3)])),
            7 => ("pattern", json!(self.pick(&["a", "^b"]))),
            8 => ("required", json!([self.pick(&NAMES)])),
            9 | 10 => ("properties", (0..=self.below(2)).map(|_| (self.pick(&NAMES), self.inner(depth))).collect()),
            11 => ("patternProperties", json!({self.pick(&["a", "a|b", "c"]): self.inner(depth)})),
            12 => ("additionalProperties", self.inner(depth)),
            13 => ("items", self.inner(depth)),
            14 => ("prefixItems", (0..=self.below(2)).map(|_| self.inner(depth)).collect()),
            15 => (self.pick(&["unevaluatedProperties", "contains", "propertyNames"]), self.inner(depth)),
            16 => ("dependentSchemas", json!({self.pick(&NAMES): self.schema(depth - 1)})),
            17 => (self.pick(&["not", "not", "if", "then"]), self.schema(depth - 1)),
            _ => {
                (self.pick(&["anyOf", "oneOf", "allOf"]), (0..=self.below(3)).map(|_| self.schema(depth - 1)).collect())
            }
        }
    }
}

fn accepted(document: &Value, values: &[Value]) -> Vec<bool> {
    let mut compiler = boon::Compiler::new();
    let mut schemas = boon::Schemas::new();
    compiler.add_resource("urn:test", document.clone()).unwrap();
    let index = compiler.compile("urn:test", &mut schemas).unwrap();
    values.iter().map(|value| schemas.validate(value, index).is_ok()).collect()
}

#[test]
fn a_compatible_reader_accepts_every_value_of_the_writer() {
    let mut random = Random::new(0, 0);
    let values = Vec::from_iter((0..200).map(|_| random.value(2)));
    let mut compatible_count = 0;
    for seed in 1..=500 {
        let mut original = Random::new(seed, 0);
        let mut old = original.schema(2);
        let mut new = Random::new(seed, 1 + random.below(original.draw_count)).schema(2);
        for document in [&mut old, &mut new] {
            document["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
        }
        let [old_accepts, new_accepts] = [&old, &new].map(|document| accepted(document, &values));
        let [old_schema, new_schema] = [&old, &new].map(schema);

        let is_backward = new_schema.differences(&old_schema, Direction::Backward).is_empty();
        let is_forward = new_schema.differences(&old_schema, Direction::Forward).is_empty();
        compatible_count += usize::from(is_backward != is_forward);
        for ((value, by_old), by_new) in values.iter().zip(old_accepts).zip(new_accepts) {
            let is_broken = if by_old { is_backward && !by_new } else { is_forward && by_new };
            assert!(!is_broken, "seed {seed}: {value} tells {old} from {new}");
            assert_eq!(new_schema.encode(&value.to_string(), None).is_ok(), by_new, "seed {seed}: {value} in {new}");
        }
    }
    assert!(compatible_count > 50, "only {compatible_count} pairs are compatible in one direction");
}
