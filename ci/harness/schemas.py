"""Any version of any of Kafka's messages, as a dictionary. The layouts are the schemas in the jar of Kafka's clients."""

import functools
import glob
import json
import os
import re
import struct
import zipfile

from harness import install

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = bytes(16)


@functools.cache
def schemas():
    """Returns the schema of each request and response, by its name."""
    [path] = glob.glob(os.path.join(install.Installed().jars(), f"kafka-clients-{install.KAFKA}.jar"))
    with zipfile.ZipFile(path) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if name.endswith(("Request.json", "Response.json"))]
    return {schema["name"]: schema for schema in (json.loads(re.sub(r"(?m)^\s*//.*$", "", text)) for text in texts)}


def api_names():
    """Returns key -> name of each API."""
    return {
        schema["apiKey"]: name.removesuffix("Request") for name, schema in schemas().items() if name.endswith("Request")
    }


@functools.cache
def has(versions, version):
    """Returns whether a range such as `3+`, `0-7` or `none` has a version."""
    low, _, high = versions.replace("+", "-32767").partition("-")
    return low != "none" and int(low) <= version <= int(high or low)


def request(api, version, fields, client_id="suites"):
    """Returns the header and the body of a request. A missing field has its default, and an unknown one is ignored."""
    layout = Layout(f"{api}Request", version)
    header = (
        struct.pack(">hhi", layout.schema["apiKey"], version, 1)
        + text(client_id)
        + (b"\0" if layout.is_flexible else b"")
    )
    return header + layout.structure(layout.schema["fields"], fields)


def response(api, version, data):
    """Reads a response that begins with its header. Skips tagged fields."""
    layout, reader = Layout(f"{api}Response", version), Reader(data)
    reader.bytes(4 + (layout.is_flexible and api != "ApiVersions"))
    return layout.read_structure(layout.schema["fields"], reader)


def values(message, pattern):
    """Returns the values of all fields whose names match, at any depth."""
    if isinstance(message, list):
        return [value for element in message for value in values(element, pattern)]
    if isinstance(message, dict):
        return [
            found
            for name, value in message.items()
            for found in ([value] if re.fullmatch(pattern, name) else values(value, pattern))
        ]
    return []


def errors(message):
    """Returns the error codes of a response that are not 0."""
    return sorted(set(values(message, ".*ErrorCode")) - {0})


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def unsigned(value):
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + unsigned(value >> 7)


def read_unsigned(reader):
    byte = reader.take("B")
    return byte if byte < 0x80 else byte & 0x7F | read_unsigned(reader) << 7


class Reader:
    """Reads the fields of a response, in their order."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from(">" + form, self.data, self.at)
        self.at += struct.calcsize(">" + form)
        return values[0] if len(values) == 1 else values

    def bytes(self, count):
        self.at += max(count, 0)
        return self.data[self.at - max(count, 0) : self.at]

    def text(self):
        return self.bytes(self.take("h")).decode()

    def varint(self):
        value = shift = 0
        while (byte := self.take("B")) & 0x80:
            value, shift = value | (byte & 0x7F) << shift, shift + 7
        value |= byte << shift
        return value >> 1 ^ -(value & 1)

    def sized(self):
        """Reads a key or a value of a record."""
        count = self.varint()
        return None if count < 0 else self.bytes(count)

    def elements(self):
        """Returns the indices of the elements of an array."""
        return range(self.take("i"))

    def only_partition(self):
        """Reads up to the only partition of the only topic."""
        self.take("i"), self.text(), self.take("i")
        return self


class Layout:
    """One version of one message."""

    def __init__(self, name, version):
        self.schema, self.version = schemas()[name], version
        self.is_flexible = has(self.schema["flexibleVersions"], version)

    def present(self, fields):
        return [field for field in fields if has(field["versions"], self.version)]

    def parts(self, field, kind):
        return field.get("fields") or next(one["fields"] for one in self.schema["commonStructs"] if one["name"] == kind)

    def is_nullable(self, field):
        return has(field.get("nullableVersions", "none"), self.version)

    def structure(self, fields, given):
        plain, tagged = [], []
        for field in self.present(fields):
            if "tag" not in field:
                plain.append(self.value(field, field["type"], given.get(field["name"], default(field))))
            elif field["name"] in given:
                value = self.value(field, field["type"], given[field["name"]])
                tagged.append(unsigned(field["tag"]) + unsigned(len(value)) + value)
        return b"".join(plain) + (unsigned(len(tagged)) + b"".join(tagged)) * self.is_flexible

    def value(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return value
        if kind.startswith("[]"):
            return self.length(value, "i") + b"".join(
                self.value({**field, "nullableVersions": "none"}, kind[2:], one) for one in value or []
            )
        if kind in ("string", "bytes", "records"):
            value = value.encode() if isinstance(value, str) else value
            return self.length(value, "h" if kind == "string" else "i") + (value or b"")
        return (
            b"\xff"
            if value is None
            else (b"\1" if self.is_nullable(field) else b"") + self.structure(self.parts(field, kind), value)
        )

    def length(self, value, form):
        count = -1 if value is None else len(value)
        return unsigned(count + 1) if self.is_flexible else struct.pack(">" + form, count)

    def read_structure(self, fields, reader):
        found = {
            field["name"]: self.read(field, field["type"], reader)
            for field in self.present(fields)
            if "tag" not in field
        }
        for _ in range(read_unsigned(reader) if self.is_flexible else 0):
            read_unsigned(reader), reader.bytes(read_unsigned(reader))
        return found

    def read(self, field, kind, reader):
        if kind in NUMBERS:
            return reader.take(NUMBERS[kind])
        if kind == "uuid":
            return reader.bytes(16)
        if kind.startswith("[]") or kind in ("string", "bytes", "records"):
            count = read_unsigned(reader) - 1 if self.is_flexible else reader.take("h" if kind == "string" else "i")
            if count < 0:
                return None
            if kind.startswith("[]"):
                return [self.read({**field, "nullableVersions": "none"}, kind[2:], reader) for _ in range(count)]
            return reader.bytes(count).decode() if kind == "string" else reader.bytes(count)
        return (
            None
            if self.is_nullable(field) and reader.take("b") < 0
            else self.read_structure(self.parts(field, kind), reader)
        )


def default(field):
    kind, given = field["type"], str(field.get("default", "")).lower()
    if given == "null":
        return None
    if kind in NUMBERS:
        return given == "true" if kind == "bool" else int(given or "0", 0)
    return (
        NO_ID
        if kind == "uuid"
        else ""
        if kind in ("string", "bytes", "records")
        else []
        if kind.startswith("[]")
        else {}
    )
