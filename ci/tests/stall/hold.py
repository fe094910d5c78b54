"""Opens connections that stall, and holds them. This is a process of its own, which sleeps while other clients are
measured. Reads one JSON object from stdin, prints a line when the connections are open, and ends with stdin.
"""

import json
import resource
import socket
import struct
import sys

from harness import wire

# The native protocol: docs/internals/formats has the layouts.
HELLO, PRODUCE, FETCH = 1, 3, 4
# Number of body bytes that each client sends before it stops, in turn: the first byte, a few packets, and more than a
# receive buffer of the broker.
SENT_BYTES = [1, 3_000, 100_000]
ANNOUNCED_BYTES = 30 << 20
# Number and size of the fetches that a client requests and never reads.
FETCH_COUNT, FETCH_BYTES = 8, 8 << 20


def native_frame(api, body, announced=None):
    """Returns a native frame. If `announced` is given, the header has that length for the body instead of the real one."""
    length = 20 + (len(body) if announced is None else announced)
    return struct.pack("<IHHHHIQ", length, api, 1, 0, 0, 0, 1) + body


def native_fetch(topic_id):
    row = int(topic_id, 16).to_bytes(16, "little") + struct.pack("<IQI", 0, 0, FETCH_BYTES)
    return native_frame(FETCH, struct.pack("<IIII", 0, 1, FETCH_BYTES, 1) + row)


def opening(asked, number):
    """Returns the bytes that the connection with this number sends before it stops."""
    is_native = asked["port"] == "native"
    hello = native_frame(HELLO, b"OUZL" + struct.pack("<HHQH", 1, 1, 0, 5) + b"stall") if is_native else b""
    if asked["kind"] == "fetch":
        return hello + FETCH_COUNT * (
            native_fetch(asked["topic_id"]) if is_native else wire.fetch_request(asked["topic"], FETCH_BYTES)
        )
    body = bytes(SENT_BYTES[number % len(SENT_BYTES)])
    return hello + (
        native_frame(PRODUCE, body, ANNOUNCED_BYTES) if is_native else ANNOUNCED_BYTES.to_bytes(4, "big") + body
    )


def connect(asked, number):
    connection = socket.socket()
    if asked["kind"] == "fetch":
        # With a small receive buffer the unread bytes stay with the broker, and not here.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    connection.settimeout(10)
    try:
        host, port = asked["at"].split(":")
        connection.connect((host, int(port)))
        connection.sendall(opening(asked, number))
    except OSError:
        pass  # the broker has closed it already
    return connection


if __name__ == "__main__":
    asked = json.loads(sys.stdin.readline())
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    connections = [connect(asked, number) for number in range(asked["count"])]
    print(len(connections))
    sys.stdin.read()
