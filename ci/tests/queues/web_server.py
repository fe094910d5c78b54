"""A web server that receives jobs, and that a test can stop, start and make misbehave."""

import collections
import contextlib
import http.server
import socket
import ssl
import threading

Request = collections.namedtuple("Request", "path headers body")
# In place of a status: close the connection without a response, or send a 200 whose body never ends.
DROP, ENDLESS = "drop", "endless"


class WebServer:
    """Responds with the status that `respond` returns for a job's value. It keeps its port while it is stopped."""

    def __init__(self, identity=None):
        self.respond = lambda _: 200
        self.requests = []
        self.identity = identity
        self.listener = None
        self.connections = set()

        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.origin = f"{'https' if identity else 'http'}://127.0.0.1:{self.reservation.getsockname()[1]}"
        self.url = f"{self.origin}/jobs"

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()
        self.reservation.close()

    def start(self):
        self.listener = Listener(self.reservation.getsockname(), Handler)
        self.listener.owner = self
        if self.identity:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.identity)
            self.listener.socket = context.wrap_socket(self.listener.socket, server_side=True)
        threading.Thread(target=self.listener.serve_forever, args=[0.02], daemon=True).start()

    def stop(self):
        """Stops like a process that is killed, even in the middle of a request."""
        if self.listener:
            self.listener.shutdown()
            self.listener.server_close()
            self.listener = None
        self.drop_connections()

    def drop_connections(self):
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def values(self):
        return [request.body.decode() for request in self.requests]


class Listener(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self):
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        super().server_bind()

    def process_request(self, connection, address):
        self.owner.connections.add(connection)
        super().process_request(connection, address)

    def close_request(self, connection):
        self.owner.connections.discard(connection)
        super().close_request(connection)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError):
            super().handle()

    def do_POST(self):
        length = int(self.headers["Content-Length"])
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionError("the request was cut short")
        self.server.owner.requests.append(Request(self.path, self.headers, body))
        status = self.server.owner.respond(body.decode())
        if status == DROP:
            raise ConnectionError("the test drops the connection")

        self.send_response(200 if status == ENDLESS else status)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", str(1 << 60 if status == ENDLESS else 2))
        self.end_headers()
        self.wfile.write(b"ok")
        while status == ENDLESS:
            self.wfile.write(bytes(65536))

    def log_message(self, *_):
        pass
