"""An attacker in the middle of a link between nodes."""

import contextlib
import socket
import ssl
import threading

from harness.connections import Kafka
from harness.security.ca import trusting_all

OFFER_BYTES, PROOF_BYTES = 64, 32


def relayed(member, offer):
    """Passes the proofs of a dialer on. Returns the response of the member."""
    with Kafka(member.peer, trusting_all()) as connection:
        connection.socket.sendall(offer)
        return received(connection.socket)


def received(connection):
    with contextlib.suppress(OSError):
        return connection.recv(1 << 16)
    return b""


class Impostor:
    """A listener that ends TLS, and responds to a dialer's proofs with `respond(offer)`. For each connection, `seen`
    has the bytes that `respond` has added to those of the dialer, and the dialer's further bytes.
    """

    def __init__(self, identity, respond):
        self.respond, self.seen = respond, []
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(identity)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"

    def __enter__(self):
        threading.Thread(target=self.serve, daemon=True).start()
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def serve(self):
        while True:
            try:
                accepted, _ = self.listener.accept()
            except OSError:
                return
            accepted.settimeout(5)
            with contextlib.suppress(OSError), self.tls.wrap_socket(accepted, server_side=True) as dialer:
                offer = dialer.recv(OFFER_BYTES)
                response = self.respond(offer)
                dialer.sendall(response or bytes(PROOF_BYTES))
                self.seen.append((b"" if response in offer else response, received(dialer)))
