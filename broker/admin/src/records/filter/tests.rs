use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::limits::FILTER_BYTES_MAX;
use crate::records::testing::{ascii_json, run};

const ORDER: &str = r#"{
    "id": 9007199254740993, "total": 120.50, "discount": "-12.50", "paid": true, "note": null, "ratio": NaN,
    "at": "2026-05-01T10:00:00Z", "tags": ["red", "rock and roll"], "gifts": [], "grid": [[1, 2], [3]],
    "customer": {"name": "Zo\u00eb O'Brien", "city": "New York", "zip": "01234", "state": "OR"},
    "items": [{"sku": "A1", "count": 1}, {"sku": "B2", "count": 5}, {"sku": "A1"}],
    "a/b ~.": 1, "gr\u00f6\u00dfe": 2, "android": {"id": 7}
}"#;

fn apply(filter: &str, value: impl AsRef<[u8]>) -> Outcome {
    let filter = Filter::parse(filter).unwrap_or_else(|why| panic!("{filter}: {why}"));
    run(filter.apply(value.as_ref(), &mut Pacer::new()))
}

fn matched(pointers: &[&str]) -> Outcome {
    Outcome::Match(pointers.iter().map(ToString::to_string).collect())
}

#[test]
fn a_match_lists_the_fields_that_satisfied_the_conditions() {
    for (filter, pointers) in [
        ("customer.city = New York", &["/customer/city"][..]),
        ("customer.city=='New York'AND total>100", &["/total", "/customer/city"]),
        ("customer.name = Zoë O'Brien and paid = true", &["/paid", "/customer/name"]),
        (r"customer.name = 'Zo\u00eb O\'Brien'", &["/customer/name"]),
        ("customer.name contains ZOË", &["/customer/name"]),
        ("customer.zip = 01234 and customer.state = OR", &["/customer/zip", "/customer/state"]),
        ("id = 9007199254740993", &["/id"]),
        ("id > 9007199254740992 and id < 9007199254740994", &["/id"]),
        ("id contains 0993", &["/id"]),
        ("total = 1.205e2 and total = '120.5' and total <= 120.5 and total >= 120.5", &["/total"]),
        ("discount < -9 and discount = -12.5", &["/discount"]),
        ("at >= 2026-05-01 and at < 2026-06", &["/at"]),
        ("note = null and paid != false", &["/paid", "/note"]),
        ("note != x", &["/note"]),
        ("note = None and $.paid = True", &["/paid", "/note"]),
        ("customer != null and gifts != null", &["/gifts", "/customer"]),
        (r#"tags = "rock and roll""#, &["/tags/1"]),
        ("tags != red", &["/tags/1"]),
        ("items.sku = A1", &["/items/0/sku", "/items/2/sku"]),
        ("items[2].sku = A1", &["/items/2/sku"]),
        ("items.sku = B2 and items.count = 1", &["/items/0/count", "/items/1/sku"]),
        ("grid > 1", &["/grid/0/1", "/grid/1/0"]),
        ("grid[0][1] = 2", &["/grid/0/1"]),
        (r#"["a/b ~."] = 1 and customer['zip'] = 1234"#, &["/customer/zip", "/a~1b ~0."]),
        ("größe = 2 and android.id = 7", &["/größe", "/android/id"]),
    ] {
        assert_eq!(apply(filter, ORDER), matched(pointers), "{filter}");
    }
    assert_eq!(apply("a = 1", "\u{feff} [{\"a\": 1}]"), matched(&["/0/a"]));
}

#[test]
fn other_values_and_missing_fields_do_not_match() {
    for filter in [
        "customer.city = new york",
        "customer.city = New",
        "customer.city = New York and total > 200",
        "customer.city > 100",
        "customer.zip = '1234'",
        "city = New York",
        "id = 9007199254740992",
        "id = 7",
        "total > 120.5",
        "total < x",
        "total.cents != 1",
        "ratio > 0",
        "missing != 1",
        "missing = null",
        "note != null",
        "note contains null",
        "paid = 'true'",
        "gifts != x",
        "items[1].sku = A1",
        "items[3].sku != A1",
        "customer[0] != 1",
    ] {
        assert_eq!(apply(filter, ORDER), Outcome::Mismatch, "{filter}");
    }
}

#[test]
fn a_value_has_to_be_json_up_to_its_end() {
    for value in ["", "a = 1", r#"{"a":1"#, r#"{"a":1]"#, r#"{"a":1,}"#, r#"{"a":1} 2"#, r#"{"a":1,"b":x}"#, "[{},]"] {
        assert_eq!(apply("a = 1", value), Outcome::NotJson, "{value}");
    }
}

#[test]
fn a_malformed_filter_says_what_was_expected() {
    for (filter, expected) in [
        ("total", "an operator (=, !=, >, >=, <, <= or contains), but the filter ends"),
        ("total is 5", "an operator (=, !=, >, >=, <, <= or contains), but found `is 5`"),
        ("total >", "a value"),
        ("total > and a = 1", "a value"),
        ("total => 5", "a value"),
        ("total > true", "a number or a string after >"),
        ("= 5", "the name of a field"),
        ("a..b = 5", "the name of a field"),
        ("a = 1 and", "the name of a field"),
        ("a[-1] = 1", "an index"),
        ("a[0 = 1", "a closing ]"),
        ("a = 'x", "a closing quote"),
        ("a = 'x' y", "\"and\" or the end"),
        ("a = 1 or b = 2", "\"and\", which is the only way"),
        ("a > 1, b = 2", "\"and\", which is the only way"),
        ("a = 1 && b contains 2", "\"and\", which is the only way"),
        ("a = \0", "control characters to be escaped"),
        (&["a = 1"; FILTER_CONDITION_COUNT_MAX + 1].join(" and "), "at most 16 conditions"),
        (&format!("a = {}", "x".repeat(FILTER_BYTES_MAX)), "at most 1024 bytes"),
    ] {
        let why = Filter::parse(filter).expect_err(filter);
        assert!(why.starts_with(&format!("expected {expected}")), "{filter}: {why}");
    }
    assert_eq!(apply("a = this or that", r#"{"a": "this or that"}"#), matched(&["/a"]));
    assert_eq!(apply(&["a = 1"; FILTER_CONDITION_COUNT_MAX].join(" and "), r#"{"a": 1}"#), matched(&["/a"]));
}

#[test]
fn a_long_array_leaves_a_pointer_for_the_other_conditions() {
    let value = json!({ "a": vec![1; 100], "b": 2 }).to_string();
    let Outcome::Match(pointers) = apply("a = 1 and b = 2", value) else { panic!("no match") };
    assert_eq!((pointers.len(), pointers.last()), (FILTER_MATCH_COUNT_MAX, Some(&"/b".to_owned())));
}

#[test]
fn depth_only_matters_along_a_path() {
    let value = format!(r#"{{"deep": {}1{}, "a": 1}}"#, "[".repeat(100_000), "]".repeat(100_000));
    assert_eq!(apply("a = 1", &value), matched(&["/a"]));
    assert_eq!(apply("a = 2", &value), Outcome::Mismatch);
    assert_eq!(apply("deep = 1", &value), Outcome::TooDeep);
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), (0..3).prop_map(Value::from), "[aë\"]?".prop_map(Value::from)];
    leaf.prop_recursive(4, 24, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec(("[aë/]", inner), 0..3).prop_map(Value::from_iter),
        ]
    })
}

/// Returns the pointers of the ones at a path, by walking a tree.
fn ones(value: &Value, path: &[String], pointer: &str) -> Vec<String> {
    match (value, path) {
        (Value::Array(all), _) => {
            all.iter().enumerate().flat_map(|(index, one)| ones(one, path, &format!("{pointer}/{index}"))).collect()
        }
        (_, [key, rest @ ..]) => match value.get(key) {
            Some(inner) => ones(inner, rest, &format!("{pointer}/{}", key.replace('/', "~1"))),
            None => Vec::new(),
        },
        (_, []) if value == 1 => vec![pointer.to_owned()],
        (_, []) => Vec::new(),
    }
}

proptest! {
    #[test]
    fn a_filter_agrees_with_a_walk_through_the_tree(inner in any_json(), path in prop::collection::vec("[aë/]", 0..3)) {
        let value = json!({ "a": inner });
        let path = [vec!["a".to_owned()], path].concat();
        let pointers = ones(&value, &path, "");
        let expected = if pointers.is_empty() { Outcome::Mismatch } else { Outcome::Match(pointers) };
        prop_assert_eq!(apply(&format!("{} = 1", path.join(".")), ascii_json(&value)), expected);
    }

    #[test]
    fn numbers_are_ordered_exactly(left: i64, step in -2..3_i128, other: f64) {
        let right = i128::from(left) + step;
        let operator = ["<", "=", ">"][usize::from(step <= 0) + usize::from(step < 0)];
        let value = format!(r#"{{"a": [{left}, "{left}.0", {left}0e-1]}}"#);
        prop_assert_eq!(apply(&format!("a {operator} {right}"), value), matched(&["/a/0", "/a/1", "/a/2"]));

        let value = format!(r#"{{"a": [{:e}, {other:e}, {:e}]}}"#, other.next_down(), other.next_up());
        prop_assert_eq!(apply(&format!("a > {other}"), value), matched(&["/a/2"]));
    }

    #[test]
    fn no_filter_or_value_causes_a_panic(
        filter in r#"([aë.01e\[\]"'\\=<!-]| |and|contains|\\ud83d){0,6}(=| contains )([aë.01e"'\\-]| and a>){0,6}"#,
        at in 0..ORDER.len(),
        byte in prop::sample::select(&br#"{}[]:,"\ 0e-."#[..]),
    ) {
        let mut value = ORDER.as_bytes().to_vec();
        value[at] = byte;
        if let Ok(filter) = Filter::parse(&filter) {
            run(filter.apply(&value, &mut Pacer::new()));
        }
        let is_accepted = apply("items.sku contains a and total > 1", &value) != Outcome::NotJson;
        let standard = String::from_utf8_lossy(&value).replace("NaN", "null");
        prop_assert!(is_accepted || serde_json::from_str::<Value>(&standard).is_err());
    }
}
