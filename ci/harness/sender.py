"""A client of the HTTP listener's produce calls."""

import http.client
import json
from typing import NamedTuple

from harness.results import WITHIN_S

JSON, BINARY = "application/vnd.kafka.json.v2+json", "application/vnd.kafka.binary.v2+json"


class Response(NamedTuple):
    status: int
    body: object
    headers: object

    @property
    def places(self):
        """The partition and the offset of each record. The request must have succeeded."""
        assert self.status == 200, self.body
        return [(one["partition"], one["offset"]) for one in self.body["offsets"]]


class Sender:
    """One keep-alive connection, for one thread. It never repeats a request."""

    def __init__(self, node, headers=None, tls=None):
        self.headers = headers or {}
        self.connection = (
            http.client.HTTPSConnection(node.http_listener, timeout=WITHIN_S, context=tls)
            if tls
            else http.client.HTTPConnection(node.http_listener, timeout=WITHIN_S)
        )

    def call(self, method, path, body=None, headers=None):
        """Returns the response, or raises OSError if there is none."""
        try:
            self.connection.request(method, path, body, self.headers | (headers or {}))
            response = self.connection.getresponse()
            return Response(response.status, json.loads(response.read()), response.headers)
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise OSError(error) from error

    def record(self, topic, body, query="", headers=None):
        return self.call("POST", f"/topics/{topic}/record{query}", body, headers)

    def records(self, topic, *records, content_type=JSON):
        return self.call("POST", f"/topics/{topic}", json.dumps({"records": records}), {"Content-Type": content_type})
