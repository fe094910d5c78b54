//! `ouzel schema`, and the encoding and decoding of records by `produce` and `consume`.

mod copy;
mod fixture;
mod records;

use serde_json::json;

use self::fixture::{ADDRESS, COUNT, COUNT_WITH_DEFAULT, FakeRegistry, Node, PARCEL, order};
use crate::common::{assert_refused, ouzel, stderr_of, stdout_of, words};
use crate::terminal::Terminal;

#[test]
fn a_printed_schema_can_be_registered_again_through_either_port() {
    let node = Node::start();
    node.register("orders-value", &order(""));
    node.register("orders-value", &order(COUNT_WITH_DEFAULT));

    for flags in [String::new(), format!("--registry {}", node.url)] {
        let printed = node.stdout(&format!("schema get orders-value --version 1 {flags}"));
        assert!(printed.starts_with("{\n  \"type\": \"record\",\n"), "{printed}");
        assert_eq!(node.stdout(&format!("schema get --id 1 {flags}")), printed);

        node.write("order.avsc", &printed);
        let registered = node.json(&format!("schema register orders-value order.avsc {flags}"));
        assert_eq!(registered, json!({ "subject": "orders-value", "version": 1, "id": 1 }));
        let again = node.stdout(&format!("schema register orders-value order.avsc {flags}"));
        assert!(again.starts_with("order.avsc was already registered as version 1"), "{again}");
        let latest = json!({ "subject": "orders-value", "version": 2, "id": 2, "type": "AVRO", "deleted": false });
        assert_eq!(node.json(&format!("schema list {flags}")), json!({ "subjects": [latest] }));
    }
}

#[test]
fn a_reference_is_pinned_to_a_version_and_a_subject_may_have_any_name() {
    let node = Node::start();
    node.write("address.proto", ADDRESS);
    node.write("parcel.proto", PARCEL);
    node.stdout("schema register shop/address.proto address.proto");
    node.stdout("schema register parcels-value parcel.proto --reference address.proto=shop/address.proto");

    let printed = node.run("schema get parcels-value");
    assert!(stdout_of(&printed).contains("message Parcel"));
    assert!(stderr_of(&printed).contains("address.proto=shop/address.proto:1"), "{}", stderr_of(&printed));
    assert_refused(&node.run("schema register p parcel.proto"), &["--reference NAME=SUBJECT"]);
    let missing = node.run("schema register p parcel.proto --reference address.proto=shop/address.proto:2");
    assert_refused(&missing, &["reference address.proto", "has no version 2"]);
    assert_refused(&node.run("schema delete shop/address.proto"), &["referenced"]);
}

#[test]
fn check_explains_each_difference_and_words_other_failures_differently() {
    let node = Node::start();
    node.register("orders-value", &order(""));
    node.write("good.avsc", &order(COUNT_WITH_DEFAULT));
    node.write("bad.avsc", &order(COUNT));
    node.write("broken.avsc", "{");
    node.write("avro.json", &order(""));

    assert_eq!(
        node.stdout("schema check orders-value good.avsc"),
        "good.avsc is compatible with subject orders-value\n"
    );
    let bad = node.run("schema check orders-value bad.avsc");
    assert_refused(&bad, &["bad.avsc is not compatible"]);
    assert_eq!(bad.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&bad.stdout).contains("Order.count"), "{bad:?}");
    assert_refused(&node.run("schema register orders-value bad.avsc"), &["cannot register", "Order.count"]);

    for (line, reason) in [
        ("orders-value broken.avsc".to_owned(), "Invalid schema"),
        ("orders-value avro.json".to_owned(), "--type avro"),
        ("order-value good.avsc --must-exist".to_owned(), "does not exist"),
        ("orders-value absent.avsc".to_owned(), "cannot read"),
        ("orders-value -".to_owned(), "--type"),
        ("orders-value good.avsc --version 7".to_owned(), "no version 7"),
        (format!("orders-value good.avsc --registry {}/wrong", node.url), "has no schema registry"),
    ] {
        assert_refused(&node.run(&format!("schema check {line}")), &["error: cannot check", reason]);
    }
}

#[test]
fn a_mistyped_subject_gets_a_suggestion() {
    let node = Node::start();
    node.stdout("topic create parcels");
    node.register("orders-value", &order(""));
    node.write("order.avsc", &order(""));

    for (typed, meant) in [("orders", "orders-value"), ("order-value", "orders-value"), ("parcels", "parcels-value")] {
        let suggestion = format!("did you mean {meant}");
        assert_refused(&node.run(&format!("schema get {typed}")), &["does not exist", &suggestion]);
        let checked = node.run(&format!("schema check {typed} order.avsc"));
        assert!(stdout_of(&checked).contains("is new") && stderr_of(&checked).contains(&suggestion), "{checked:?}");
    }
    assert_refused(&node.run("schema describe 1"), &["--id 1"]);
    assert_refused(&node.run("schema delete invoices-value"), &["`ouzel schema list`"]);
    assert_refused(&node.run("schema config . --mode readonly"), &["a subject cannot be"]);
}

#[test]
fn a_deletion_is_soft_unless_it_is_permanent_and_a_terminal_is_asked_first() {
    let node = Node::start();
    node.register("orders-value", &order(""));
    node.register("orders-value", &order(COUNT_WITH_DEFAULT));

    let mut terminal = Terminal::start(node.command("schema delete orders-value --permanent"));
    assert!(terminal.wait_for("[y/N] ").contains("using cluster"));
    terminal.press("\n");
    terminal.wait_for("nothing was changed");

    let deleted = node.stdout("schema delete orders-value --version latest");
    assert_eq!(deleted, "soft-deleted version 2 of subject orders-value\n");
    let versions = node.json("schema list orders-value")["versions"].take();
    assert_eq!((&versions[0]["deleted"], &versions[1]["deleted"]), (&json!(false), &json!(true)));
    node.stdout("schema get --id 2");
    assert_refused(&node.run("schema delete orders-value --version 2"), &["--permanent"]);

    assert_eq!(node.json("schema delete orders-value --permanent")["versions"], json!([1, 2]));
    assert_eq!(node.json("schema list --deleted"), json!({ "subjects": [] }));
    assert_refused(&node.run("schema get --id 2"), &["no schema with id 2"]);
}

#[test]
fn a_subject_follows_the_settings_of_the_registry_unless_it_has_its_own() {
    let node = Node::start();
    node.register("orders-value", &order(""));
    let inherited = node.json("schema config --compatibility full-transitive");
    assert_eq!(inherited["compatibility"], json!({ "value": "FULL_TRANSITIVE", "source": "registry" }));

    let own = node.json("schema config orders-value --compatibility none --normalize true --mode readonly");
    for (name, value) in [("compatibility", json!("NONE")), ("normalize", json!(true)), ("mode", json!("READONLY"))] {
        assert_eq!(own[name], json!({ "value": value, "source": "subject" }));
    }
    assert_eq!(node.json("schema config orders-value --reset"), inherited);
    assert_refused(&node.run("schema config --mode import"), &["add --force"]);
    assert_refused(&node.run("schema config --compatibility sideways"), &["backward_transitive"]);
}

#[test]
fn a_url_only_gets_its_own_password_and_no_error_shows_it() {
    let registry = FakeRegistry::start(vec![("/subjects", json!([]))]);
    let with_login = |login: &str| registry.url.replace("//", &format!("//{login}@"));
    // This is `me:hunter%32` in Base64.
    let header = "authorization: Basic bWU6aHVudGVyJTMy";
    let password = ("OUZEL_REGISTRY_PASSWORD", "hunter%32");

    for (url, variables, is_sent) in [
        (registry.url.clone(), vec![("OUZEL_USER", "me"), ("OUZEL_PASSWORD", "hunter%32")], false),
        (registry.url.clone(), vec![("OUZEL_REGISTRY_USER", "me"), password], true),
        (with_login("me"), vec![password], true),
        (with_login("me:hunter%2532"), Vec::new(), true),
    ] {
        stdout_of(&ouzel(&["schema", "list", "--registry", &url]).envs(variables).output().expect("the binary runs"));
        let requests = registry.take_requests();
        assert_eq!((requests.contains("authorization"), requests.contains(header)), (is_sent, is_sent), "{requests}");
    }

    for (line, reason) in [
        ("list --registry http://me:hunter2@127.0.0.1:1", "cannot reach"),
        ("list --registry http://me:hunter2/x@127.0.0.1:1", "percent-encode"),
        ("list --registry http://me:hunter2@127.0.0.1:1,http://127.0.0.1:2", "a list"),
        ("copy --from http://me@127.0.0.1:1 --to http://me@127.0.0.1:2", "both registries"),
    ] {
        let output = ouzel(&words(&format!("schema {line}"))).envs([password]).output().expect("the binary runs");
        assert_refused(&output, &[reason]);
        assert!(!stderr_of(&output).contains("hunter"), "{output:?}");
    }
}

#[test]
fn an_old_broker_is_told_apart_from_an_empty_registry() {
    let old = FakeRegistry::start(Vec::new());
    let admin = old.url.trim_start_matches("http://");
    let output = ouzel(&["schema", "list", "--admin", admin]).output().expect("the binary runs");
    assert_refused(&output, &["has no schema registry", "upgrade"]);
}
