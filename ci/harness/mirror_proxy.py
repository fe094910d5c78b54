"""A proxy in front of a mirror's source, which edits responses to show the copier what no real cluster would."""

import collections
import contextlib
import socket
import socketserver
import struct
import threading
import time

from harness import schemas

# The lists in which a response names the addresses of nodes.
NODE_LISTS = {"Metadata": "Brokers", "DescribeCluster": "Brokers", "FindCoordinator": "Coordinators"}
PIECE_BYTES = 4096


class SourceProxy(socketserver.ThreadingTCPServer):
    """Forwards Kafka's protocol to a single node. `edits` is API -> a function that changes each partition of a
    response in place, and `hooks` is API -> a function that gets the whole response. `bytes_per_second` slows down the
    responses of each connection. All three can be changed at any time.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, broker, **edits):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.broker, self.edits, self.api_names = broker, edits, schemas.api_names()
        self.hooks, self.bytes_per_second = {}, None
        # The requests of each API that are waiting for their responses, and the most that ever were.
        self.in_flight, self.in_flight_peak, self.lock = collections.Counter(), collections.Counter(), threading.Lock()
        self.port = self.server_address[1]
        self.bootstrap = f"127.0.0.1:{self.port}"

    def start(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def kill(self):
        self.shutdown()
        self.server_close()

    @contextlib.contextmanager
    def counting(self, request):
        api = self.api_names[int.from_bytes(request[:2])]
        with self.lock:
            self.in_flight[api] += 1
            self.in_flight_peak |= self.in_flight
        try:
            yield
        finally:
            with self.lock:
                self.in_flight[api] -= 1

    def edited(self, request, response):
        key, version = struct.unpack_from(">hh", request)
        api = self.api_names[key]
        edit, hook = self.edits.get(api), self.hooks.get(api)
        if not edit and not hook and api not in NODE_LISTS:
            return response

        message = schemas.response(api, version, response)
        if edit:
            for partitions in schemas.values(message, "Partitions"):
                for partition in partitions:
                    edit(partition)
        if api in NODE_LISTS:
            # Otherwise the client would bypass the proxy. An old FindCoordinator has its only node at the top level.
            for node in message.get(NODE_LISTS[api], [message]):
                node["Port"] = self.port
        if hook:
            hook(message)

        layout = schemas.Layout(f"{api}Response", version)
        return response[: 4 + layout.is_flexible] + layout.structure(layout.schema["fields"], message)


class Forwarder(socketserver.StreamRequestHandler):
    def handle(self):
        host, _, port = self.server.broker.bootstrap.rpartition(":")
        with (
            contextlib.suppress(ConnectionError),
            socket.create_connection((host, int(port))) as node,
            node.makefile("rb") as responses,
        ):
            while True:
                request = read_message(self.rfile)
                with self.server.counting(request):
                    node.sendall(framed(request))
                    response = self.server.edited(request, read_message(responses))
                self.send(framed(response))

    def send(self, data):
        rate = self.server.bytes_per_second
        if not rate:
            self.wfile.write(data)
            return
        for start in range(0, len(data), PIECE_BYTES):
            piece = data[start : start + PIECE_BYTES]
            time.sleep(len(piece) / rate)
            self.wfile.write(piece)


def read_message(stream):
    length = int.from_bytes(stream.read(4))
    message = stream.read(length)
    if not message or len(message) < length:
        raise ConnectionError("the connection has ended")
    return message


def framed(message):
    return struct.pack(">i", len(message)) + message
