"""Stand-ins for Azure Blob Storage and Google Cloud Storage, and proxies that check what ouzel sends to a store.

Azurite is Microsoft's own emulator. There is nothing comparable for the XML API of Google Cloud Storage, so
`GoogleFront` translates that API to S3. It shows that ouzel sends the requests that we expect, but not that Google
accepts them.
"""

import base64
import collections
import contextlib
import hashlib
import hmac
import json
import os
import ssl
import urllib.parse
import urllib.request
from pathlib import Path
from xml.etree import ElementTree

from harness import buckets, install, wire
from harness.buckets import BUCKET, PREFIX
from harness.ports import free_ports
from harness.program import Program
from harness.results import until
from harness.security.ca import openssl

AZURITE = ("azurite", ("azurite@3.38.0",))
ACCOUNT, ACCOUNT_KEY = "testaccount", base64.b64encode(b"test-account-key").decode()
KMS_HEADER = "x-amz-server-side-encryption"

Request = collections.namedtuple("Request", "method target headers")


class Azurite(Program):
    """An Azurite with one container, which checks ouzel's signatures. Its methods take keys relative to `url`."""

    url = f"az://{BUCKET}/{PREFIX}"

    def __init__(self, directory):
        port, self.credentials = free_ports(), Path(directory, "credentials")
        self.endpoint = f"http://127.0.0.1:{port}/{ACCOUNT}"
        self.credentials.write_text(f"AZURE_STORAGE_ACCOUNT_NAME={ACCOUNT}\nAZURE_STORAGE_ACCOUNT_KEY={ACCOUNT_KEY}\n")

        program = os.path.join(install.Installed().node(*AZURITE), ".bin", "azurite-blob")
        flags = [
            "--blobHost",
            "127.0.0.1",
            "--blobPort",
            str(port),
            "--inMemoryPersistence",
            "--disableTelemetry",
            "--skipApiVersionCheck",
        ]
        super().__init__(
            ["env", "-C", directory, f"AZURITE_ACCOUNTS={ACCOUNT}:{ACCOUNT_KEY}", program, *flags],
            Path(directory, "azurite.log"),
        )

    def start(self):
        super().start()
        if (
            not until(True, lambda: not self.runs() or self.creates_container(), buckets.READY_WITHIN_S)
            or not self.runs()
        ):
            raise RuntimeError(f"Azurite does not start; its log: {self.log}")

    def creates_container(self):
        with contextlib.suppress(OSError):
            self.request("PUT", "", {"restype": "container"})
            return True
        return False

    def settings(self):
        return {
            "remote.storage.url": self.url,
            "remote.storage.endpoint": self.endpoint,
            "remote.storage.credentials.file": self.credentials,
        }

    def flags(self):
        return ["--endpoint", self.endpoint, "--credentials-file", str(self.credentials)]

    def keys(self):
        page = ElementTree.fromstring(
            self.request("GET", "", {"restype": "container", "comp": "list", "prefix": PREFIX})
        )
        assert not page.findtext("NextMarker"), "the listing has several pages"
        return [name.text.removeprefix(PREFIX) for name in page.findall("Blobs/Blob/Name")]

    def put(self, key, data):
        self.request("PUT", f"/{PREFIX}{key}", data=data, headers={"x-ms-blob-type": "BlockBlob"})

    def delete(self, key):
        self.request("DELETE", f"/{PREFIX}{key}")

    def set_tier(self, key, tier):
        self.request("PUT", f"/{PREFIX}{key}", {"comp": "tier"}, headers={"x-ms-access-tier": tier})

    def request(self, method, path, query=None, data=None, headers=None):
        url = f"{self.endpoint}/{BUCKET}{path}?{urllib.parse.urlencode(query or {})}&{shared_access_signature()}"
        request = urllib.request.Request(
            url, data, {"Content-Type": "application/octet-stream", **(headers or {})}, method=method
        )
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.read()


def shared_access_signature():
    """Returns a query string that grants full access to the blobs of Azurite's account."""
    # The signature covers these fields in this order, including the empty ones.
    fields = {
        "sp": "rwdlac",
        "ss": "b",
        "srt": "sco",
        "st": "",
        "se": "2100-01-01T00:00:00Z",
        "sip": "",
        "spr": "",
        "sv": "2019-12-12",
    }
    signed = "".join(f"{value}\n" for value in (ACCOUNT, *fields.values()))
    fields["sig"] = base64.b64encode(hmac.digest(base64.b64decode(ACCOUNT_KEY), signed.encode(), "sha256"))
    return urllib.parse.urlencode({name: value for name, value in fields.items() if value})


class Refusal(Exception):
    """The HTTP status and the error code with which a front rejects a request."""


class Front(buckets.FaultyProxy):
    """A server in front of a SeaweedFS. It records each request in `seen`, and passes it on as `translate` decides."""

    def __init__(self, s3):
        super().__init__(s3.endpoint)
        self.RequestHandlerClass, self.seen = FrontHandler, []

    def translate(self, request, body):
        """Returns the target and the headers of the request to SeaweedFS, or raises a `Refusal`."""
        return request.target, request.headers

    def uploads(self):
        """Returns the headers of all requests that uploaded an object, which excludes server-side copies."""
        puts = [request.headers for request in self.seen if request.method == "PUT"]
        return [headers for headers in puts if not any(name.endswith("-copy-source") for name in headers)]


class FrontHandler(buckets.Forwarder):
    def forward(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            raise ConnectionResetError

        request = Request(self.command, self.path, {name.lower(): value for name, value in self.headers.items()})
        self.server.seen.append(request)
        try:
            target, headers = self.server.translate(request, body)
        except Refusal as refusal:
            status, code = refusal.args
            self.respond(status, [], f"<Error><Code>{code}</Code></Error>".encode())
            return

        self.store.request(self.command, target, body or None, headers)
        response = self.store.getresponse()
        self.respond(response.status, response.getheaders(), response.read())

    do_GET = do_PUT = do_DELETE = forward

    def do_CONNECT(self):
        """Accepts a tunnel and terminates its TLS, so that the requests inside it are handled like any others."""
        self.server.seen.append(Request(self.command, self.path, {}))
        self.send_response_only(200)
        self.end_headers()

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.server.certificate)
        with context.wrap_socket(self.connection, server_side=True) as tunnel:
            FrontHandler(tunnel, self.client_address, self.server)
        self.close_connection = True


class ForwardProxy(Front):
    """An HTTP proxy that sends all requests to SeaweedFS, whichever host they name. `certificate` is a file with the
    certificate and the key that it presents inside a tunnel.
    """

    def __init__(self, s3, certificate):
        super().__init__(s3)
        self.certificate = certificate

    def translate(self, request, body):
        return urllib.parse.urlsplit(request.target)._replace(scheme="", netloc="").geturl(), request.headers


class AmazonFront(Front):
    """The two features of S3 that are missing from our SeaweedFS: it verifies the checksums of uploads, and it accepts
    the headers of SSE-KMS, although it encrypts nothing.
    """

    def translate(self, request, body):
        checksum = request.headers.get("x-amz-checksum-sha256")
        if checksum and base64.b64decode(checksum) != hashlib.sha256(body).digest():
            raise Refusal(400, "BadDigest")

        # Removing signed headers invalidates the signature, so the request continues anonymously.
        return request.target, {
            name: value for name, value in request.headers.items() if not name.startswith((KMS_HEADER, "authorization"))
        }


class GoogleFront(Front):
    """The part of Google's XML API that ouzel uses. It verifies checksums, and it only accepts tokens that were signed
    with the service account key in `credentials`.
    """

    url = f"gs://{BUCKET}/{PREFIX}"

    def __init__(self, s3, directory):
        super().__init__(s3)
        self.keys, self.put, self.delete = s3.keys, s3.put, s3.delete
        self.key, self.credentials, self.valid_tokens = Path(directory, "key"), Path(directory, "account.json"), set()
        self.key.write_bytes(openssl("genpkey", "-algorithm", "RSA"))
        self.credentials.write_text(
            json.dumps(
                {
                    "type": "service_account",
                    "client_email": "ouzel@project.example",
                    "private_key_id": "1",
                    "private_key": self.key.read_text(),
                }
            )
        )

    settings, flags = Azurite.settings, Azurite.flags

    def translate(self, request, body):
        if not self.is_valid(request.headers.get("authorization", "").removeprefix("Bearer ")):
            raise Refusal(401, "AuthenticationRequired")
        checksum = request.headers.get("x-goog-hash")
        if checksum and checksum != "crc32c=" + base64.b64encode(wire.crc32c(body).to_bytes(4)).decode():
            raise Refusal(400, "BadDigest")

        headers = {
            name: value
            for name, value in request.headers.items()
            if name in ("range", "content-type", "content-length")
        }
        if request.headers.get("x-goog-if-generation-match") == "0":
            headers["if-none-match"] = "*"
        if source := request.headers.get("x-goog-copy-source"):
            headers["x-amz-copy-source"] = source

        path, separator, query = request.target.partition("?")
        return urllib.parse.quote(urllib.parse.unquote(path)) + separator + query, headers

    def is_valid(self, token):
        # RS256 is deterministic, so signing the token again must give the same signature.
        signed, _, signature = token.rpartition(".")
        if token not in self.valid_tokens:
            expected = openssl("dgst", "-sha256", "-sign", self.key, given=signed.encode())
            if signature == base64.urlsafe_b64encode(expected).decode().rstrip("="):
                self.valid_tokens.add(token)
        return token in self.valid_tokens
