//! `ouzel schema copy` between two brokers, and from a registry that cannot be trusted.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::fixture::{COUNT, COUNT_WITH_DEFAULT, FakeRegistry, Node, order};
use crate::common::{RunningCommand, assert_refused, stderr_of, stdout_of};

/// An Avro record that needs [`order`].
const BASKET: &str = r#"{"type":"record","name":"Basket","fields":[{"name":"first","type":"Order"}]}"#;

/// Starts a node with two versions of `orders-value`, and with a subject that sorts before it but refers to it.
fn source() -> Node {
    let node = Node::start();
    node.register("orders-value", &order(""));
    node.register("orders-value", &order(COUNT_WITH_DEFAULT));
    node.write("basket.avsc", BASKET);
    node.stdout("schema register baskets-value basket.avsc --reference Order=orders-value:2");
    node
}

/// Returns the versions and the settings of both subjects.
fn contents(node: &Node) -> Vec<Value> {
    let lines = ["list orders-value", "list baskets-value", "config orders-value", "config baskets-value"];
    lines.iter().map(|line| node.json(&format!("schema {line}"))).collect()
}

#[test]
fn a_copy_keeps_ids_references_deletions_and_settings_and_can_be_repeated() {
    let source = source();
    source.stdout("schema delete orders-value --version 1");
    source.stdout("schema config --compatibility forward");
    source.stdout("schema config orders-value --compatibility none");
    let target = Node::start();
    let copy = format!("schema copy --from {}", source.url);

    assert_eq!(target.json(&format!("{copy} --dry-run"))["copied"], 3);
    assert_eq!(target.json("schema list --deleted"), json!({ "subjects": [] }));
    assert_eq!(target.json(&copy)["copied"], 3);
    assert_eq!(contents(&target), contents(&source));
    assert_eq!(target.json("schema get baskets-value"), source.json("schema get baskets-value"));
    let again = target.json(&copy);
    assert_eq!(["copied", "deleted", "settings", "present"].map(|name| again[name].clone()), [0, 0, 0, 3]);

    // The referenced version can only be deleted after the one that refers to it.
    source.stdout("schema delete baskets-value");
    source.stdout("schema delete orders-value");
    source.stdout("schema config orders-value --reset");
    assert_eq!(source.json(&format!("schema copy --to {}", target.url))["deleted"], 2);
    assert_eq!(contents(&target), contents(&source));
}

#[test]
fn a_conflict_is_reported_and_nothing_that_depends_on_it_is_copied() {
    let source = source();
    source.register("prices-value", "\"long\"");
    source.stdout("schema delete orders-value --version 1");
    source.stdout("schema config --compatibility none");
    let target = Node::start();
    target.register("orders-value", &order(COUNT));
    target.register("names-value", "\"string\"");

    let output = target.run(&format!("schema copy --from {}", source.url));
    assert_refused(&output, &["3 problems"]);
    assert_eq!(output.status.code(), Some(1));
    let report = String::from_utf8_lossy(&output.stdout);
    for problem in [
        "subject orders-value version 1: id 1 means a different schema",
        "subject orders-value version 2: id 2 means a different schema",
        "subject baskets-value version 1: it refers to version 2 of subject orders-value",
    ] {
        assert!(report.contains(problem), "{report}");
    }

    assert_eq!(target.json("schema get prices-value")["id"], 4);
    assert_eq!(target.json("schema get orders-value")["deleted"], false);
    let level = |subject: &str| target.json(&format!("schema config {subject}"))["compatibility"]["value"].take();
    assert_eq!(["prices-value", "names-value", "orders-value"].map(level), ["NONE", "BACKWARD", "BACKWARD"]);
}

#[test]
fn a_version_that_both_sides_have_issued_is_resolved_by_registering_its_id() {
    let source = source();
    let target = Node::start();
    let copy = format!("schema copy --from {}", source.url);
    target.stdout(&copy);
    source.register("prices-value", "\"long\"");
    target.register("prices-value", "\"string\"");

    let output = target.run(&copy);
    assert_refused(&output, &["1 problem"]);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("`ouzel schema register prices-value FILE --id 4`"), "{report}");

    target.write("price.avsc", &source.stdout("schema get --id 4"));
    assert_refused(&target.run("schema register prices-value price.avsc --id 1"), &["a different schema"]);
    let registered = target.json("schema register prices-value price.avsc --id 4");
    assert_eq!(registered, json!({ "subject": "prices-value", "version": 2, "id": 4 }));
    let mode = target.json("schema config prices-value")["mode"].take();
    assert_eq!(mode, json!({ "value": "READWRITE", "source": "registry" }));
    target.stdout(&copy);
}

#[test]
fn a_hostile_source_loses_no_rules_and_leaves_the_modes_of_the_target_as_they_were() {
    let source = FakeRegistry::start(vec![
        ("/subjects", json!([".", "broken", "secret"])),
        ("/config", json!({ "compatibilityLevel": "BACKWARD" })),
        ("/subjects/broken/versions", json!([1, 2])),
        ("/subjects/broken/versions/1", json!({ "id": 0, "schema": "\"int\"" })),
        ("/subjects/broken/versions/2", json!({ "id": 5, "schema": "{\u{1b}[2J" })),
        ("/subjects/secret/versions", json!([1])),
        ("/subjects/secret/versions/1", json!({ "id": 6, "schema": "\"int\"", "ruleSet": { "domainRules": [1] } })),
    ]);
    let target = Node::start();
    target.stdout("schema config broken --mode readonly");
    let copy = format!("schema copy --from {}", source.url);

    let output = target.run(&copy);
    assert_refused(&output, &["4 problems"]);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("--drop-rules") && !report.contains('\u{1b}'), "{report}");
    assert_eq!(target.json("schema list --deleted"), json!({ "subjects": [] }));

    assert_refused(&target.run(&format!("{copy} --drop-rules")), &["3 problems"]);
    assert_eq!(target.json("schema get secret")["id"], 6);
    assert_eq!(target.json("schema config broken")["mode"], json!({ "value": "READONLY", "source": "subject" }));
    assert_eq!(target.json("schema config secret")["mode"], json!({ "value": "READWRITE", "source": "registry" }));
}

#[test]
fn a_copy_after_one_that_was_killed_finishes_and_names_the_subject_in_import_mode() {
    let source = source();
    let target = Node::start();
    target.stdout("schema config orders-value --mode import");

    let output = target.run(&format!("schema copy --from {}", source.url));
    assert!(stdout_of(&output).starts_with("copied 3 versions"), "{output:?}");
    assert!(stderr_of(&output).contains("`ouzel schema config orders-value --reset-mode`"), "{output:?}");
    target.stdout("schema config orders-value --reset-mode");
    assert_eq!(contents(&target), contents(&source));
}

#[test]
fn following_copies_new_schemas_until_a_signal() {
    let source = source();
    let target = Node::start();
    let mut copy = RunningCommand::start(&["schema", "copy", "--from", &source.url, "--to", &target.url, "--follow"]);
    assert!(copy.line().starts_with("copied 3 versions"));
    source.register("prices-value", "\"long\"");
    assert!(copy.line().starts_with("copied 1 version "));

    let pid = i32::try_from(copy.pid()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::INT).expect("it runs");
    assert!(copy.rest().1.success());
    target.register("prices-value", "\"double\"");
}
