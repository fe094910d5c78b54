"""A store with the API of S3, and a proxy that gives it faults."""

import collections
import contextlib
import http.client
import http.server
import json
import os
import ssl
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path
from xml.etree import ElementTree

from harness import install
from harness.ports import free_ports
from harness.program import Program
from harness.results import until

SEAWEEDFS = ("seaweedfs", ("seaweedfs=4.18",))
BUCKET, PREFIX = "ouzel", "tests/"
KEY_ID, SECRET = "test-key", "test-secret"
READY_WITHIN_S = 120
# The status and the code of the faults that have a response.
REFUSALS = {"throttle": (503, "SlowDown"), "deny": (403, "AccessDenied")}


class SeaweedFs(Program):
    """A SeaweedFS with one bucket. It checks the signatures of ouzel. The keys of its methods are those below `url`."""

    url = f"s3://{BUCKET}/{PREFIX}"

    def __init__(self, directory):
        directory = Path(directory)
        directory.mkdir(parents=True, exist_ok=True)
        self.credentials = directory / "credentials"
        self.credentials.write_text(f"[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n")
        users = [
            {
                "name": "ouzel",
                "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
                "actions": ["Read", "Write", "List"],
            },
            {"name": "anonymous", "actions": ["Admin"]},
        ]
        (directory / "users.json").write_text(json.dumps({"identities": users}))

        ports = {
            f"{part}.port{kind}": free_ports() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
        }
        self.ports, self.endpoint = ports.values(), f"http://127.0.0.1:{ports['s3.port']}"
        flags = {
            **ports,
            "s3": "true",
            "s3.port.iceberg": 0,
            "s3.config": directory / "users.json",
            "dir": directory,
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "master.peers": "none",
            "master.telemetry": "false",
            "volume.max": 64,
            "volume.minFreeSpace": 0,
        }
        weed = os.path.join(install.Installed().conda(*SEAWEEDFS), "weed")
        super().__init__(
            [weed, "server", *(f"-{name}={value}" for name, value in flags.items())], directory / "weed.log"
        )

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        super().start()
        if not until(True, lambda: not self.runs() or self.takes_objects(), READY_WITHIN_S) or not self.runs():
            self.kill()
            raise RuntimeError(f"SeaweedFS does not start; its log: {self.log}")

    def kill(self):
        super().kill()
        # SeaweedFS also listens on files, whose place is fixed.
        for socket in [path for port in self.ports for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock")]:
            socket.unlink()

    def takes_objects(self):
        with contextlib.suppress(OSError):
            self.request("PUT", "")
        with contextlib.suppress(OSError):
            self.request("PUT", "/ready", bytes(4096))
            return True
        return False

    def settings(self, endpoint=None):
        """Returns the settings of a node, which may reach the store through a proxy."""
        return {
            "remote.storage.url": self.url,
            "remote.storage.endpoint": endpoint or self.endpoint,
            "remote.storage.credentials.file": self.credentials,
        }

    def flags(self):
        """Returns the flags of a command that has `--from`."""
        return ["--endpoint", self.endpoint, "--credentials-file", str(self.credentials)]

    def keys(self):
        keys, query = [], {"list-type": 2, "prefix": PREFIX}
        while True:
            page = ElementTree.fromstring(self.request("GET", "?" + urllib.parse.urlencode(query)))
            keys += [
                key.text.removeprefix(PREFIX)
                for key in page.findall("{*}Contents/{*}Key")
                if not key.text.endswith("/")
            ]
            if page.findtext("{*}IsTruncated") != "true":
                return keys
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")

    def get(self, key):
        return self.request("GET", f"/{PREFIX}{key}")

    def put(self, key, data):
        self.request("PUT", f"/{PREFIX}{key}", data)

    def delete(self, key):
        self.request("DELETE", f"/{PREFIX}{key}")

    def request(self, method, path, data=None):
        request = urllib.request.Request(
            f"{self.endpoint}/{BUCKET}{path}", data, {"Content-Type": "application/octet-stream"}, method=method
        )
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.read()


class FaultyProxy(http.server.ThreadingHTTPServer):
    """A proxy for a store. Each request waits for `delay` seconds. `fault` is None, "down", "hang", or one of
    `REFUSALS`. With a file that has a `certificate` and its key, the proxy speaks TLS.
    """

    request_queue_size = 256

    def __init__(self, store, certificate=None, host="127.0.0.1"):
        super().__init__((host, 0), Forwarder)
        self.store, self.delay, self.fault = urllib.parse.urlsplit(store).netloc, 0, None
        self.endpoint = f"{'https' if certificate else 'http'}://{host}:{self.server_port}"
        self.requests, self.lock = collections.Counter(), threading.Lock()
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.fault = "down"
        self.shutdown()
        self.server_close()


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def handle(self):
        self.store = http.client.HTTPConnection(self.server.store)
        with contextlib.closing(self.store), contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def forward(self):
        proxy, length = self.server, int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        with proxy.lock:
            proxy.requests[self.command] += 1
        time.sleep(proxy.delay)
        while (fault := proxy.fault) == "hang":
            time.sleep(0.05)

        if fault == "down" or len(body) < length:
            self.close_connection = True
        elif fault:
            status, code = REFUSALS[fault]
            self.respond(status, [], f"<Error><Code>{code}</Code></Error>".encode())
        else:
            # The signature covers the header Host, so that stays.
            self.store.request(self.command, self.path, body or None, dict(self.headers))
            response = self.store.getresponse()
            self.respond(response.status, response.getheaders(), response.read())

    do_GET = do_PUT = do_DELETE = forward

    def respond(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
