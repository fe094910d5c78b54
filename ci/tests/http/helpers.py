"""Unfinished requests to the produce calls, and a reader for what the calls have stored."""

import http.client
import json
import socket

from harness.results import WITHIN_S
from harness.sender import Response


def unfinished_request(node, topic, body_bytes, sent=b""):
    """Returns a socket that has announced a body, and has only sent a part of it."""
    host, port = node.http_listener.split(":")
    connection = socket.create_connection((host, int(port)), WITHIN_S)
    head = f"POST /topics/{topic}/record HTTP/1.1\r\nHost: {host}\r\nContent-Length: {body_bytes}\r\n\r\n"
    connection.sendall(head.encode() + sent)
    return connection


def response_on(connection):
    response = http.client.HTTPResponse(connection)
    response.begin()
    return Response(response.status, json.loads(response.read()), response.headers)


def stored(broker, topic):
    """Returns all records of a topic, in the JSON form of `ouzel consume`."""
    return [json.loads(line) for line in broker.run("consume", topic, "-e", "--format", "json").splitlines()]
