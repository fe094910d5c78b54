"""Attacks on the port between nodes: without the token, with another one, and from the middle of a link."""
import contextlib
import socket
import ssl
import threading
import types

from harness import nodes
from harness.connections import Kafka
from harness.results import until
from harness.security.authority import Authority, trusting_all
from harness.security.stage import Node, output_of
from suites.security.log import lines_with

OFFER_BYTES, PROOF_BYTES = 64, 32


def check(results, stage, member):
    """Lets nodes that do not belong try to join `member`, and then one that does."""
    other_token = stage.write("other-token", output_of(stage.ouzel("token", "create")))
    rows = [("no token", {}, "--token-file"), ("another token", {"token.file": other_token}, "same token file")]
    for title, settings, words in rows:
        start = len(member.logged())
        stranger = stage.own(nodes.Node(stage.binary, stage.path(title.replace(" ", "-")), [member], settings=settings))
        stranger.spawn()
        results.check(lines_with(member.log, ['"result":"failed"', words], start), f"a node with {title} is refused, with the words `{words}`")
        results.check(lines_with(stranger.log, ["WARN", "cluster token"]), "and its own log names the token as the cause")
        stranger.kill()
    identity = Authority(stage, "attacker").issue("middle")
    for title, respond in [("a relay that ends TLS", lambda offer: relayed(member, offer)), ("a mirror", lambda offer: offer[:PROOF_BYTES])]:
        with Impostor(identity, respond) as impostor:
            dialer = stage.own(Node(stage.binary, stage.path(title.replace(" ", "-")), [types.SimpleNamespace(id=member.id, peer=impostor.address)],
                                    stage=stage))
            dialer.spawn()
            until(True, lambda: len(impostor.seen) >= 2, 20, 0.05)
            dialer.kill()
            results.equal(f"{title} gets no frame from either node", impostor.seen[:2], [(b"", b"")] * 2)
    results.equal("none of them has become a member", [node["id"] for node in member.api("cluster/moves")["nodes"]], [member.id])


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
    """A listener that ends TLS, and responds to a dialer's proofs with `respond(offer)`. For each connection, `seen` has
    the bytes that `respond` has added to those of the dialer, and the dialer's further bytes.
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
