"""A client of the schema registry's HTTP API, and the schemas that tests send it."""

import http.client
import json
import ssl

from harness.brokers import CHANGE_HEADERS
from harness.results import WITHIN_S, until

TOPIC = "__ouzel_schemas"
CONTENT_TYPE = "application/vnd.schemaregistry.v1+json"
# This is the only error code that does not begin with its HTTP status.
UNAVAILABLE, UNAVAILABLE_CODE = 503, 50003
PAGE_ROWS = 2000


class Registry:
    """One keep-alive connection, for one thread. `tls` is an SSL context, and `headers` go with every request."""

    def __init__(self, address, prefix="", headers=None, tls=None, within_s=WITHIN_S):
        self.address, self.prefix = address, prefix
        self.url = f"{'https' if tls else 'http'}://{address}{prefix}"
        self.headers = {"Content-Type": CONTENT_TYPE, **(headers or {})}
        self.connection = (
            http.client.HTTPSConnection(address, timeout=within_s, context=tls)
            if tls
            else http.client.HTTPConnection(address, timeout=within_s)
        )

    @classmethod
    def of(cls, node, **options):
        """Returns a client of a node's `http` listener, once the node has loaded its schemas."""
        return cls(node.http_listener, **options).when_ready()

    @classmethod
    def of_admin_port(cls, node, headers=None, **options):
        """Does the same for the admin port, which every node has."""
        return cls(node.admin, "/api/v1/registry", CHANGE_HEADERS | (headers or {}), **options).when_ready()

    def when_ready(self):
        if until(False, lambda: self.call("GET", "/subjects?limit=1")[0] == UNAVAILABLE, every_s=0.02):
            raise RuntimeError(f"the registry at {self.url} stays unavailable: {self.call('GET', '/subjects')[1]}")
        return self

    def call(self, method, path, body=None, headers=None):
        """Returns the status and the parsed JSON of the response, or its text if it is not JSON. A body of bytes is
        sent as it is. Raises OSError if there is no response.
        """
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = method, self.prefix + path, data, self.headers | (headers or {})
        is_reused = self.connection.sock is not None
        try:
            return self.exchange(request)
        except ConnectionError, ssl.SSLError:
            # The server closes idle connections, which we only notice now.
            if not is_reused:
                raise
            return self.exchange(request)

    def exchange(self, request):
        try:
            self.connection.request(*request)
            response = self.connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            if isinstance(error, OSError):
                raise
            raise OSError(error) from error

        try:
            return response.status, json.loads(text)
        except ValueError:
            return response.status, text

    def ok(self, method, path, body=None):
        """Returns the body of a response that must have status 200."""
        status, response = self.call(method, path, body)
        if status != 200:
            raise AssertionError(f"{method} {path} gets status {status}: {str(response)[:1000]}")
        return response

    def code(self, method, path, body=None):
        """Returns 200 for a success, and otherwise the error code, which must match the HTTP status."""
        status, response = self.call(method, path, body)
        if status == 200:
            return status
        code = response.get("error_code") if isinstance(response, dict) else None
        if not str(code).startswith(str(UNAVAILABLE_CODE if status == UNAVAILABLE else status)):
            raise AssertionError(f"{method} {path} gets status {status} without a matching code: {response}")
        return code

    def get(self, path):
        return self.ok("GET", path)

    def register(self, subject, schema, query=""):
        """Returns the schema's id."""
        return self.ok("POST", f"/subjects/{subject}/versions{query}", schema)["id"]

    def register_code(self, subject, schema, query=""):
        return self.code("POST", f"/subjects/{subject}/versions{query}", schema)

    def purge(self, path):
        """Deletes a subject or a version permanently, which takes a soft deletion first."""
        self.ok("DELETE", path)
        self.ok("DELETE", f"{path}?permanent=true")

    def versions(self):
        """Returns every version of every subject, including the soft-deleted ones."""
        rows = []
        while page := self.get(f"/schemas?deleted=true&offset={len(rows)}&limit={PAGE_ROWS}"):
            rows += page
        return rows


def avro(schema, **fields):
    """Returns the body of a request with this schema. `fields` are its other fields, such as `references`."""
    return {"schema": json.dumps(schema), **fields}


def json_schema(schema, **fields):
    return {"schemaType": "JSON", "schema": json.dumps(schema), **fields}


def protobuf(text, **fields):
    return {"schemaType": "PROTOBUF", "schema": text, **fields}


def record(*fields, name="Order"):
    return {"type": "record", "name": name, "fields": list(fields)}


def labelled(label, **fields):
    """Returns an Avro schema that is compatible with all other such schemas, but only equal to one with its label."""
    return avro(record({"name": "label", "type": "string", "default": label}), **fields)


def label_of(response):
    return json.loads(response["schema"])["fields"][0]["default"]


def reference(name, subject, version=1):
    return {"name": name, "subject": subject, "version": version}
