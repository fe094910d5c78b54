"""The paths and error codes of the API, compatibility levels, modes, deletion and imports."""

import json
import urllib.parse

import pytest

from harness.registry import avro, json_schema, label_of, labelled, protobuf, record, reference

pytestmark = pytest.mark.xdist_group("registry-api")

ID, EMAIL = {"name": "id", "type": "int"}, {"name": "email", "type": "string"}
OPTIONAL_EMAIL = EMAIL | {"default": ""}
BACKWARD, FORWARD = {"BACKWARD", "BACKWARD_TRANSITIVE"}, {"FORWARD", "FORWARD_TRANSITIVE"}
LEVELS = {"NONE", *BACKWARD, *FORWARD, "FULL", "FULL_TRANSITIVE"}
# The fields of the earlier versions, those of the new one, and the levels that accept it.
EVOLUTIONS = {
    "optional-field-added": ([[ID]], [ID, OPTIONAL_EMAIL], LEVELS),
    "required-field-added": ([[ID]], [ID, EMAIL], {"NONE", *FORWARD}),
    "required-field-removed": ([[ID, EMAIL]], [ID], {"NONE", *BACKWARD}),
    "type-changed": ([[ID]], [ID | {"type": "string"}], {"NONE"}),
    "added-in-two-steps": (
        [[ID], [ID, OPTIONAL_EMAIL]],
        [ID, EMAIL],
        LEVELS - {"BACKWARD_TRANSITIVE", "FULL_TRANSITIVE"},
    ),
    "removed-in-two-steps": (
        [[ID, EMAIL], [ID, OPTIONAL_EMAIL]],
        [ID],
        LEVELS - {"FORWARD_TRANSITIVE", "FULL_TRANSITIVE"},
    ),
}
# The distance between imported ids and local ones.
IMPORT_GAP = 100_000


def test_every_path_finds_a_registered_schema(registry, subject):
    schemas = [labelled(f"{subject} {number}") for number in range(2)]
    first, second = (registry.register(subject, schema) for schema in schemas)
    path = f"/subjects/{subject}"

    assert first != second
    assert subject in registry.get("/subjects")
    assert registry.get(f"{path}/versions") == [1, 2]
    version = registry.get(f"{path}/versions/1")
    assert version == {"subject": subject, "version": 1, "id": first, "schema": version["schema"]}
    assert json.loads(version["schema"]) == json.loads(schemas[0]["schema"])
    assert registry.ok("POST", path, schemas[0]) == version
    assert [registry.get(f"{path}/versions/{name}")["id"] for name in ("2", "latest", "-1")] == [second] * 3

    assert registry.get(f"/schemas/ids/{first}")["schema"] == version["schema"]
    for bare in f"/schemas/ids/{first}/schema", f"{path}/versions/1/schema":
        assert registry.get(bare) == json.loads(version["schema"])
    assert registry.get(f"/schemas/ids/{first}/subjects") == [subject]
    assert registry.get(f"/schemas/ids/{second}/versions") == [{"subject": subject, "version": 2}]
    assert sorted(registry.get("/schemas/types")) == ["AVRO", "JSON", "PROTOBUF"]
    assert registry.get("/") == {}


def test_an_equal_schema_keeps_its_id_in_every_subject_and_adds_no_version(registry, subject):
    schema = labelled(subject)
    indented = {"schema": json.dumps(json.loads(schema["schema"]), indent=2)}
    schema_id = registry.register(subject, schema)
    registry.register(subject, labelled(f"{subject} later"))

    assert [registry.register(name, indented) for name in (subject, f"{subject}-other")] == [schema_id] * 2
    assert registry.get(f"/subjects/{subject}/versions") == [1, 2]
    assert sorted(registry.get(f"/schemas/ids/{schema_id}/subjects")) == [subject, f"{subject}-other"]


def test_lists_are_filtered_and_paged(registry, subject):
    names = [f"{subject}-{letter}" for letter in "abc"]
    for name in names:
        registry.register(name, labelled("first"))
        registry.register(name, labelled("second"))
    registry.ok("DELETE", f"/subjects/{names[2]}")

    def subjects(query=""):
        return registry.get(f"/subjects?subjectPrefix={subject}&{query}")

    def versions(query=""):
        return [(row["subject"], row["version"]) for row in registry.get(f"/schemas?subjectPrefix={subject}&{query}")]

    assert subjects() == names[:2]
    assert subjects("deleted=true") == names
    assert subjects("deletedOnly=true") == names[2:]
    assert subjects("deleted=true&offset=1&limit=1") == [names[1]]
    assert versions() == [(name, version) for name in names[:2] for version in (1, 2)]
    assert versions("latestOnly=true") == [(name, 2) for name in names[:2]]
    assert versions("deleted=true&offset=3&limit=2") == [(names[1], 2), (names[2], 1)]


def test_a_subject_may_have_slashes_spaces_and_other_alphabets(registry, subject):
    name = f"{subject}/größe 100%.proto"
    escaped = urllib.parse.quote(name, safe="")
    registry.register(escaped, labelled("any"))
    assert registry.get(f"/subjects/{escaped}/versions/1")["subject"] == name


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("GET", "/subjects/absent/versions", None, 40401),
        ("GET", "/subjects/absent/versions/1", None, 40401),
        ("POST", "/subjects/absent", labelled("any"), 40401),
        ("DELETE", "/subjects/absent", None, 40401),
        ("GET", "/subjects/{}/versions/2", None, 40402),
        ("DELETE", "/subjects/{}/versions/2", None, 40402),
        ("POST", "/compatibility/subjects/{}/versions/2", labelled("any"), 40402),
        ("GET", "/schemas/ids/999999", None, 40403),
        ("POST", "/subjects/{}", labelled("never registered"), 40403),
        ("DELETE", "/subjects/{}?permanent=true", None, 40405),
        ("DELETE", "/subjects/{}/versions/1?permanent=true", None, 40407),
        ("GET", "/config/{}", None, 40408),
        ("GET", "/mode/{}", None, 40409),
        ("POST", "/subjects/{}/versions", {"schema": "{"}, 42201),
        ("POST", "/subjects/{}/versions", avro({"type": "nothing"}), 42201),
        ("POST", "/subjects/{}/versions", protobuf("message {"), 42201),
        ("POST", "/subjects/{}/versions", json_schema({"type": 7}), 42201),
        ("POST", "/subjects/{}/versions", labelled("any", references=[reference("a", "absent")]), 42201),
        ("POST", "/subjects/{}/versions", labelled("any", ruleSet={"domainRules": [{"type": "ENCRYPT"}]}), 42201),
        ("POST", "/subjects/{}/versions", labelled("any", metadata={"tags": {"label": ["PII"]}}), 42201),
        ("GET", "/subjects/{}/versions/0", None, 42202),
        ("GET", "/subjects/{}/versions/newest", None, 42202),
        ("PUT", "/config/{}", {"compatibility": "SIDEWAYS"}, 42203),
        ("PUT", "/mode/{}", {"mode": "SIDEWAYS"}, 42204),
        ("POST", "/subjects/{}/versions", labelled("not imported", id=777_777, version=2), 42205),
    ],
)
def test_a_wrong_request_gets_its_error_code_and_changes_nothing(registry, subject, method, path, body, code):
    registry.register(subject, labelled("any"))
    assert registry.code(method, path.format(subject), body) == code
    assert registry.get(f"/subjects/{subject}/versions") == [1]


def test_the_features_that_clients_probe_for_are_absent_or_empty(registry, subject):
    assert registry.call("GET", "/associations/resources/-/orders")[0] == 404
    registry.register(subject, labelled("any", references=None, metadata=None, ruleSet={"domainRules": []}))


@pytest.mark.parametrize("change", EVOLUTIONS)
def test_each_level_accepts_exactly_the_changes_that_it_promises(registry, subject, change):
    history, fields, accepting = EVOLUTIONS[change]
    schema, checks, codes = avro(record(*fields)), {}, {}
    for level in LEVELS:
        name = f"{subject}-{level}"
        registry.ok("PUT", f"/config/{name}", {"compatibility": "NONE"})
        for earlier in history:
            registry.register(name, avro(record(*earlier)))
        registry.ok("PUT", f"/config/{name}", {"compatibility": level})

        checks[level] = registry.ok("POST", f"/compatibility/subjects/{name}/versions", schema)["is_compatible"]
        codes[level] = registry.call("POST", f"/subjects/{name}/versions", schema)[0]

    assert checks == {level: level in accepting for level in LEVELS}
    assert codes == {level: 200 if level in accepting else 409 for level in LEVELS}


def test_a_check_can_name_one_version_and_accepts_an_unknown_subject(registry, subject):
    def check(path):
        return registry.ok("POST", f"/compatibility/subjects/{subject}/{path}", avro(record(ID, EMAIL)))

    assert check("versions") == {"is_compatible": True}
    registry.register(subject, avro(record(ID)))
    registry.register(subject, avro(record(ID, OPTIONAL_EMAIL)))

    assert [check(f"versions/{name}")["is_compatible"] for name in (1, 2, "latest")] == [False, True, True]
    [message] = check("versions/1?verbose=true")["messages"]
    assert message.startswith("version 1: Order.email: ") and "default" in message.rpartition(";")[2]
    assert registry.get(f"/subjects/{subject}/versions") == [1, 2]


def test_a_subject_inherits_the_global_level_unless_it_has_its_own(own_registry):
    registry, breaking = own_registry, avro(record(ID, EMAIL))
    assert registry.get("/config")["compatibilityLevel"] == "BACKWARD"
    assert registry.ok("PUT", "/config", {"compatibility": "NONE"}) == {"compatibility": "NONE"}
    registry.ok("PUT", "/config/strict", {"compatibility": "FULL"})
    for name in "strict", "lax":
        registry.register(name, avro(record(ID)))

    assert registry.get("/config/lax?defaultToGlobal=true")["compatibilityLevel"] == "NONE"
    assert registry.get("/config/strict")["compatibilityLevel"] == "FULL"
    assert [registry.call("POST", f"/subjects/{name}/versions", breaking)[0] for name in ("strict", "lax")] == [
        409,
        200,
    ]

    registry.ok("DELETE", "/config/strict")
    registry.register("strict", breaking)
    registry.ok("DELETE", "/config")
    assert registry.get("/config")["compatibilityLevel"] == "BACKWARD"


@pytest.mark.parametrize("path", ["/mode", "/mode/orders"])
def test_read_only_mode_stops_changes_but_not_lookups(own_registry, path):
    registry = own_registry
    schema_id = registry.register("orders", labelled("old"))
    assert registry.get("/mode") == {"mode": "READWRITE"}
    assert registry.ok("PUT", path, {"mode": "READONLY"}) == {"mode": "READONLY"}

    assert registry.get("/mode/orders?defaultToGlobal=true") == {"mode": "READONLY"}
    assert registry.register_code("orders", labelled("new")) == 42205
    assert registry.code("DELETE", "/subjects/orders") == 42205
    assert registry.code("DELETE", "/subjects/orders/versions/1") == 42205
    assert registry.ok("POST", "/subjects/orders", labelled("old"))["id"] == schema_id
    assert registry.register_code("other", labelled("new")) == (42205 if path == "/mode" else 200)

    registry.ok("DELETE", path)
    registry.register("orders", labelled("new"))


def test_a_soft_deleted_version_is_hidden_but_its_id_still_decodes_records(registry, subject):
    path = f"/subjects/{subject}/versions"
    registry.register(subject, labelled(f"{subject} kept"))
    schema_id = registry.register(subject, labelled(subject))
    assert registry.ok("DELETE", f"{path}/2") == 2

    assert [registry.get(path + query) for query in ("", "?deleted=true", "?deletedOnly=true")] == [[1], [1, 2], [2]]
    assert registry.get(f"{path}/latest")["version"] == 1
    assert registry.code("GET", f"{path}/2") == 40402
    assert registry.code("DELETE", f"{path}/2") == 40406
    assert registry.get(f"{path}/2?deleted=true")["deleted"] is True
    assert label_of(registry.get(f"/schemas/ids/{schema_id}")) == subject

    assert registry.register(subject, labelled(subject)) == schema_id
    assert registry.get(path) == [1, 3]


def test_a_deleted_subject_accepts_a_schema_that_was_incompatible(registry, subject):
    registry.register(subject, avro(record(ID)))
    assert registry.ok("DELETE", f"/subjects/{subject}") == [1]
    assert registry.code("DELETE", f"/subjects/{subject}") == 40404
    assert registry.code("GET", f"/subjects/{subject}/versions") == 40401

    registry.register(subject, avro(record(ID, EMAIL)))
    assert registry.get(f"/subjects/{subject}/versions") == [2]


def test_an_id_goes_with_its_last_version_and_is_never_issued_again(registry, subject):
    schema_id = registry.register(subject, labelled(subject))
    registry.register(f"{subject}-other", labelled(subject))

    registry.purge(f"/subjects/{subject}")
    assert subject not in registry.get("/subjects?deleted=true")
    assert label_of(registry.get(f"/schemas/ids/{schema_id}")) == subject

    registry.purge(f"/subjects/{subject}-other/versions/1")
    assert registry.code("GET", f"/schemas/ids/{schema_id}") == 40403
    assert registry.register(subject, labelled(f"{subject} new")) > schema_id


def test_an_import_keeps_ids_and_versions_and_skips_the_check(own_registry):
    registry = own_registry
    registry.ok("PUT", "/mode", {"mode": "IMPORT"})
    for _ in range(2):
        assert registry.register("orders", avro(record(ID), id=70, version=3)) == 70
        assert registry.register("orders", avro(record(ID, EMAIL), id=12, version=5)) == 12
        assert registry.get("/subjects/orders/versions") == [3, 5]

    registry.ok("DELETE", "/subjects/orders/versions/3")
    assert registry.register("orders", avro(record(ID), id=70, version=3)) == 70
    assert registry.get("/subjects/orders/versions") == [5], "a repeated import does not undo a deletion"

    registry.ok("PUT", "/mode", {"mode": "READWRITE"})
    assert registry.register("orders", avro(record(ID, OPTIONAL_EMAIL))) >= 70 + IMPORT_GAP
    assert registry.get("/subjects/orders/versions") == [5, 6]


def test_an_import_cannot_change_what_an_id_means_or_once_meant(own_registry):
    registry = own_registry
    live, purged = registry.register("orders", labelled("live")), registry.register("gone", labelled("purged"))
    registry.purge("/subjects/gone")
    assert registry.code("PUT", "/mode", {"mode": "IMPORT"}) == 42205
    registry.ok("PUT", "/mode?force=true", {"mode": "IMPORT"})

    for query in "", "?force=true":
        assert registry.register_code("new", labelled("other", id=live, version=1), query) == 42205
        assert registry.register_code("new", labelled("other", id=purged, version=1), query) == 42205
        assert registry.register_code("orders", labelled("other", id=500, version=1), query) == 42205
    assert registry.get("/subjects?deleted=true") == ["orders"]

    assert registry.register("back", labelled("purged", id=purged, version=1)) == purged
    assert [label_of(registry.get(f"/schemas/ids/{one}")) for one in (live, purged)] == ["live", "purged"]


def test_one_subject_can_import_while_the_others_register(own_registry):
    registry = own_registry
    registry.register("local", labelled("local"))
    registry.ok("PUT", "/mode/imported", {"mode": "IMPORT"})

    assert registry.register("imported", labelled("imported", id=40, version=1)) == 40
    assert registry.register_code("local", labelled("other", id=41, version=2)) == 42205
    assert registry.register("local", labelled("other")) >= 40 + IMPORT_GAP
