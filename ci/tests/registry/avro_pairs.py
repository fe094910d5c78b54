"""Generates random Avro schemas, each with variants that differ from it by a few changes. The changes cover all rules
of schema resolution, and about half of the variants are compatible in each direction.

A type is a dict as in a schema, with two exceptions: a union is `{"type": "union", "branches": [...]}`, and every use
of a named type is the same dict. `render` then defines each named type where it first occurs.
"""

import copy
import itertools
import json
import random

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
PROMOTIONS = [["int", "long", "float", "double"], ["bytes", "string"]]
LOGICAL_TYPES = {
    "int": [{"logicalType": "date"}, {"logicalType": "time-millis"}],
    "long": [{"logicalType": "timestamp-millis"}, {"logicalType": "timestamp-micros"}],
    "string": [{"logicalType": "uuid"}],
    "bytes": [{"logicalType": "decimal", "precision": 9, "scale": scale} for scale in (0, 2)],
    "fixed": [{"logicalType": "decimal", "precision": 2, "scale": scale} for scale in (0, 2)],
}
DEFAULTS = {"null": None, "boolean": False, "bytes": "", "string": "", "array": [], "map": {}}
NAMED = ("record", "enum", "fixed")
NAMESPACES = ["shop", "shop.v2", "billing"]


class InvalidSchema(Exception):
    """A random choice has broken a rule of the language, so the generator tries again."""


def families(seed, count, variant_count):
    """Yields `count` schemas as text, each with a list of distinct variants."""
    generator = Generator(seed)
    for _ in range(count):
        base, text = generator.schema()
        variants = []
        while len(variants) < variant_count:
            variant = generator.variant(base)
            if variant not in (None, text, *variants):
                variants.append(variant)
        yield text, variants


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.numbers = itertools.count()
        # Python cannot refer to a type without a namespace from inside one, so all types have one, or none has.
        self.namespaces = NAMESPACES
        # The named types that a new type may use.
        self.named = []

    def schema(self):
        """Returns a new type and its text."""
        while True:
            self.namespaces = self.random.choice([NAMESPACES, NAMESPACES, [""]])
            self.named = []
            root = self.record(3) if self.random.random() < 0.8 else self.any_type(3)
            try:
                return root, json.dumps(render(root, {}))
            except InvalidSchema:
                continue

    def variant(self, base):
        """Returns the text of a changed copy of a type, or None if that is invalid."""
        root = copy.deepcopy(base)
        for _ in range(self.random.choice([1, 1, 1, 1, 1, 2, 3])):
            types = list(walk(root, set()))
            self.named = [node for node in types if node["type"] in NAMED]
            # Choosing the kind first keeps the many primitive types from getting most of the changes.
            kinds = [node["type"] if node["type"] not in PRIMITIVES else "primitive" for node in types]
            kind = self.random.choice(sorted(set(kinds)))
            self.change(self.random.choice([node for node, its in zip(types, kinds) if its == kind]))
        try:
            return json.dumps(render(root, {}))
        except InvalidSchema:
            return None

    def any_type(self, depth):
        kinds = ["primitive"] * 4 + ["enum", "fixed"] + ["used"] * 2 * bool(self.named)
        if depth > 0:
            kinds += ["record", "record", "array", "map", "union", "union", "union"]
        match self.random.choice(kinds):
            case "primitive":
                return {"type": self.random.choice(PRIMITIVES)}
            case "used":
                return self.random.choice(self.named)
            case "enum":
                default = {"has_default": self.random.random() < 0.3}
                return self.define("enum", symbols=self.random.sample("ABCDE", self.random.randint(1, 4)), **default)
            case "fixed":
                return self.define("fixed", size=self.random.randint(1, 3))
            case "record":
                return self.record(depth)
            case "array":
                return {"type": "array", "items": self.any_type(depth - 1)}
            case "map":
                return {"type": "map", "values": self.any_type(depth - 1)}
            case "union":
                branches = [self.any_type(depth - 1) for _ in range(self.random.randint(1, 3))]
                return {"type": "union", "branches": [{"type": "null"}] * self.random.randint(0, 1) + branches}

    def record(self, depth):
        record = self.define("record", fields=[])
        record["fields"] = [self.field(depth - 1) for _ in range(self.random.randint(1, 4))]
        return record

    def field(self, depth):
        return {"name": self.name("f"), "type": self.any_type(depth), "has_default": self.random.random() < 0.4}

    def define(self, kind, **properties):
        # Types in different namespaces may share a name, which gives a union several branches that match.
        name = self.random.choice(self.named)["name"] if self.named and self.random.random() < 0.15 else self.name("T")
        self.named.append({"type": kind, "name": name, "namespace": self.random.choice(self.namespaces), **properties})
        return self.named[-1]

    def name(self, prefix):
        return f"{prefix}{next(self.numbers)}"

    def change(self, node):
        changes = {
            "record": [self.rename, self.change_fields, self.change_fields, self.change_fields, self.change_slot],
            "enum": [self.rename, self.change_symbols, self.change_symbols],
            "fixed": [self.rename, self.resize, self.annotate],
            "union": [self.change_branches, self.change_branches, self.change_slot],
            "array": [self.change_slot],
            "map": [self.change_slot],
        }
        self.random.choice(changes.get(node["type"], [self.promote, self.promote, self.annotate, self.replace]))(node)

    def promote(self, node):
        """Widens or narrows a primitive type."""
        related = next((kinds for kinds in PROMOTIONS if node["type"] in kinds), PRIMITIVES)
        self.replace(node, related)

    def replace(self, node, kinds=PRIMITIVES):
        node.clear()
        node["type"] = self.random.choice(kinds)

    def annotate(self, node):
        node.update(self.random.choice(LOGICAL_TYPES.get(node["type"], [{"doc": self.name("text")}])))

    def resize(self, node):
        node["size"] = self.random.randint(1, 3)

    def rename(self, node):
        """Changes a type's name or namespace, with or without an alias. The alias may have the wrong namespace."""
        # Python takes an alias literally while Java adds the type's namespace, so they only agree on full names.
        right, wrong = full_name(node), full_name({**node, "namespace": "other"})
        node["aliases"] = self.random.choice([[], [wrong], [right], [wrong, right]])
        node["namespace"] = self.random.choice(self.namespaces)
        if self.random.random() < 0.6:
            node["name"] = self.name("T")

    def change_symbols(self, node):
        symbols = node["symbols"]
        match self.random.choice(["add", "remove", "shuffle", "default"]):
            case "add":
                symbols.append(self.name("S"))
            case "remove" if len(symbols) > 1:
                symbols.remove(self.random.choice(symbols))
            case "shuffle":
                self.random.shuffle(symbols)
        node["has_default"] ^= self.random.random() < 0.4

    def change_fields(self, node):
        fields = node["fields"]
        action = self.random.choice(["add", "add", "remove", "remove", "shuffle", "rename", "rename", "default"])
        if action == "add" or not fields:
            fields.insert(self.random.randint(0, len(fields)), self.field(1))
            return

        field = self.random.choice(fields)
        match action:
            case "remove":
                fields[:] = [other for other in fields if other is not field]
            case "shuffle":
                self.random.shuffle(fields)
            case "rename":
                field["aliases"] = self.random.choice([[], [field["name"]], ["unused", field["name"]]])
                field["name"] = self.name("f")
            case "default":
                field["has_default"] = not field["has_default"]

    def change_branches(self, node):
        branches = node["branches"]
        match self.random.choice(["add", "remove", "shuffle"]):
            case "add":
                branches.insert(self.random.randint(0, len(branches)), self.any_type(1))
            case "remove" if len(branches) > 1:
                branches.pop(self.random.randrange(len(branches)))
            case _:
                self.random.shuffle(branches)

    def change_slot(self, node):
        """Replaces one of the types that a type contains, or moves it into or out of a union, an array or a map."""
        if not slots(node):
            return
        holder, key = self.random.choice(slots(node))
        inner = holder[key]
        match self.random.choice(["union", "union", "union", "array", "map", "replace"]):
            case "union" if inner["type"] == "union":
                holder[key] = self.random.choice(inner["branches"])
            case "union":
                others = self.random.choice([[], [{"type": "null"}], [self.any_type(0)]])
                holder[key] = {"type": "union", "branches": [*others, inner]}
            case "array":
                holder[key] = {"type": "array", "items": inner.get("values", inner)}
            case "map":
                holder[key] = {"type": "map", "values": inner.get("items", inner)}
            case "replace":
                holder[key] = self.any_type(1)


def slots(node):
    """Returns the places that hold the types within a type, each as a container and a key."""
    if node["type"] == "record":
        return [(field, "type") for field in node["fields"]]
    if node["type"] == "union":
        return [(node["branches"], index) for index in range(len(node["branches"]))]
    return [(node, key) for key in ("items", "values") if key in node]


def walk(node, seen):
    if id(node) not in seen:
        seen.add(id(node))
        yield node
        for holder, key in slots(node):
            yield from walk(holder[key], seen)


def full_name(node):
    return f"{node['namespace']}.{node['name']}".lstrip(".")


def render(node, defined, namespace=""):
    """Returns the JSON of a type. `defined` has the named types that have been written so far."""
    kind = node["type"]
    if kind == "union":
        keys = [full_name(branch) if branch["type"] in NAMED else branch["type"] for branch in node["branches"]]
        if "union" in keys or len(set(keys)) < len(keys):
            raise InvalidSchema
        return [render(branch, defined, namespace) for branch in node["branches"]]
    if kind not in NAMED:
        inner = {key: render(holder[key], defined, namespace) for holder, key in slots(node)}
        return {**node, **inner} if len(node) > 1 else kind

    if full_name(node) in defined:
        if defined[full_name(node)] is not node:
            raise InvalidSchema
        return node["name"] if node["namespace"] == namespace else full_name(node)
    defined[full_name(node)] = node

    result = dict(node)
    if node["namespace"] == namespace:
        del result["namespace"]
    if result.pop("has_default", False):
        result["default"] = node["symbols"][0]
    if kind == "record":
        result["fields"] = [render_field(field, defined, node["namespace"]) for field in node["fields"]]
    return result


def render_field(field, defined, namespace):
    result = {**field, "type": render(field["type"], defined, namespace)}
    if result.pop("has_default"):
        result["default"] = default(field["type"], set())
    return result


def default(node, enclosing):
    """Returns a value of a type. A record that always contains itself has none."""
    match node["type"]:
        case "record" if id(node) in enclosing:
            raise InvalidSchema
        case "record":
            return {field["name"]: default(field["type"], enclosing | {id(node)}) for field in node["fields"]}
        case "union":
            return default(node["branches"][0], enclosing)
        case "enum":
            return node["symbols"][0]
        case "fixed":
            return "\0" * node["size"]
        case kind:
            return DEFAULTS.get(kind, 0)
