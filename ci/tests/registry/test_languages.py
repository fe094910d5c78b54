"""References, normalization and the messages of the compatibility check, in each of the three languages."""

import base64

import pytest

from harness.registry import avro, json_schema, protobuf, record, reference

pytestmark = pytest.mark.xdist_group("registry-languages")


class Avro:
    import_name = "Customer"

    @staticmethod
    def customer(email_is_text=True):
        return avro(record({"name": "email", "type": "string" if email_is_text else "boolean"}, name="Customer"))

    order = avro(record({"name": "customer", "type": "Customer"}))
    spellings = [
        avro({"type": "record", "name": "shop.Item", "fields": [{"name": "id", "type": "int"}]}),
        avro(
            {"fields": [{"type": {"type": "int"}, "name": "id"}], "name": "Item", "namespace": "shop", "type": "record"}
        ),
    ]


class Json:
    import_name = "customer.json"

    @staticmethod
    def customer(email_is_text=True):
        return json_schema(
            {"type": "object", "properties": {"email": {"type": "string" if email_is_text else "boolean"}}}
        )

    order = json_schema({"type": "object", "properties": {"customer": {"$ref": "customer.json"}}})
    spellings = [
        json_schema({"type": "object", "required": ["id", "name"]}),
        json_schema({"required": ["name", "id"], "type": "object"}),
    ]


class Protobuf:
    import_name = "customer.proto"

    @staticmethod
    def customer(email_is_text=True):
        return protobuf(
            f'syntax = "proto3"; message Customer {{ {"string" if email_is_text else "double"} email = 1; }}'
        )

    order = protobuf('syntax = "proto3"; import "customer.proto"; message Order { Customer customer = 1; }')
    spellings = [
        protobuf('syntax = "proto3"; message Item { int32 id = 1; string name = 2; }'),
        protobuf('syntax = "proto3"; message Item { string name = 2; int32 id = 1; }'),
    ]


@pytest.fixture(params=[Avro, Json, Protobuf], ids=lambda language: language.__name__.lower())
def language(request):
    return request.param


def order_of(language, customers, version=1):
    """Returns an order that refers to a version of the subject `customers`."""
    return language.order | {"references": [reference(language.import_name, customers, version)]}


def test_a_rejection_names_the_field_and_a_remedy(registry, subject, language):
    registry.register(subject, language.customer())
    changed = language.customer(email_is_text=False)

    check = registry.ok("POST", f"/compatibility/subjects/{subject}/versions?verbose=true", changed)
    status, error = registry.call("POST", f"/subjects/{subject}/versions", changed)
    assert (check["is_compatible"], status) == (False, 409)
    problem, _, remedy = check["messages"][0].rpartition("; ")
    assert "email" in problem and remedy
    assert check["messages"][0] in error["message"]


def test_a_subject_cannot_change_its_language(registry, subject):
    registry.register(subject, Avro.customer())
    assert registry.call("POST", f"/subjects/{subject}/versions", Json.customer())[0] == 409


def test_a_referenced_version_cannot_be_deleted_before_the_schemas_that_use_it(registry, subject, language):
    customers = f"{subject}-customers"
    registry.register(customers, language.customer())
    assert registry.register_code(subject, language.order) == 42201
    order = order_of(language, customers)
    order_id = registry.register(subject, order)

    found = registry.get(f"/schemas/ids/{order_id}")
    assert (found.get("schemaType"), found["references"]) == (order.get("schemaType"), order["references"])
    assert registry.ok("POST", f"/subjects/{subject}", order)["id"] == order_id
    assert registry.get(f"/subjects/{customers}/versions/1/referencedby") == [order_id]
    assert registry.code("DELETE", f"/subjects/{customers}/versions/1") == 42206
    assert registry.code("DELETE", f"/subjects/{customers}") == 42206

    registry.purge(f"/subjects/{subject}")
    registry.purge(f"/subjects/{customers}")


def test_the_same_text_with_other_references_is_another_schema_and_is_checked(registry, subject, language):
    customers = f"{subject}-customers"
    registry.ok("PUT", f"/config/{customers}", {"compatibility": "NONE"})
    registry.register(customers, language.customer())
    registry.register(customers, language.customer(email_is_text=False))
    first = registry.register(subject, order_of(language, customers))

    status, error = registry.call("POST", f"/subjects/{subject}/versions", order_of(language, customers, 2))
    assert status == 409 and "email" in error["message"]
    second = registry.register(f"{subject}-other", order_of(language, customers, -1))
    assert second != first
    assert registry.get(f"/schemas/ids/{second}")["references"][0]["version"] == 2


def test_normalized_spellings_share_an_id(registry, subject, language):
    ids = {registry.register(subject, schema, "?normalize=true") for schema in language.spellings}
    ids |= {registry.ok("POST", f"/subjects/{subject}?normalize=true", schema)["id"] for schema in language.spellings}

    registry.ok("PUT", f"/config/{subject}-always", {"normalize": True})
    ids |= {registry.register(f"{subject}-always", schema) for schema in language.spellings}
    assert len(ids) == 1
    assert registry.get(f"/subjects/{subject}/versions") == [1]


def test_without_normalization_only_the_avro_spellings_share_an_id(registry, subject, language):
    assert len({registry.register(subject, schema) for schema in language.spellings}) == (1 if language is Avro else 2)


@pytest.mark.parametrize("first", ["text", "descriptor"])
def test_protobuf_text_and_its_descriptor_share_an_id_and_both_are_served(registry, subject, first):
    text = f'syntax = "proto3";\npackage from_{first};\n\n// A comment.\nmessage Item {{\n  string name = 1;\n}}\n'
    # The numbers are those of descriptor.proto. The field has the number 1, is optional and is a string.
    name = delimited(1, b"name") + bytes([3 << 3, 1, 4 << 3, 1, 5 << 3, 9])
    item = delimited(1, b"Item") + delimited(2, name)
    file = delimited(1, b"item.proto") + delimited(2, f"from_{first}".encode()) + delimited(4, item)
    forms = [text, base64.b64encode(file + delimited(12, b"proto3")).decode()]

    [schema_id] = {registry.register(subject, protobuf(form)) for form in (forms if first == "text" else forms[::-1])}
    served = [registry.get(f"/schemas/ids/{schema_id}{query}")["schema"] for query in ("", "?format=serialized")]
    assert "string name = 1;" in served[0]
    assert delimited(1, b"Item") in base64.b64decode(served[1], validate=True)
    assert [registry.register(subject, protobuf(form)) for form in served] == [schema_id] * 2
    assert registry.get(f"/subjects/{subject}/versions") == [1]


def test_protobuf_needs_no_references_for_the_files_that_serializers_bring_along(registry, subject):
    files = ["google/protobuf/timestamp.proto", "google/type/date.proto", "confluent/type/decimal.proto"]
    imports = "".join(f'import "{file}"; ' for file in files)
    fields = "google.protobuf.Timestamp sent = 1; google.type.Date due = 2; confluent.type.Decimal price = 3;"
    registry.register(subject, protobuf(f'syntax = "proto3"; {imports} message Invoice {{ {fields} }}'))


def delimited(number, content):
    """Encodes a Protobuf field with fewer than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content
