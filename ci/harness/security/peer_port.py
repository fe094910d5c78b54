"""A stranger at the peer ports, without TLS and without the token. docs/internals/formats/peer-protocol.md has the
bytes.
"""

import contextlib
import socket
import struct

from harness import wire

WITHIN_S = 30
HELLO, PING, REQUEST, RESPONSE = 1, 3, 6, 7
TO_SHARD, DIRECT = 1, 1
PROPOSE, ALTER_ACCESS, SET_CREDENTIALS, SHA_512 = 1, 29, 2, 2
# No node has this shard, so no true link is replaced.
SHARD, LEVEL = 77, 99


def is_open(node):
    """Returns whether the peer port responds, or None if nothing listens there."""
    try:
        return bool(hello_of(node))
    except ConnectionRefusedError:
        return None
    except ConnectionError:
        return False


def set_password(leader, other, user):
    """Poses as the node `other`, and proposes a credential to the leader of the metadata. Returns the response."""
    keys = b"".join(struct.pack("<I", len(part)) + part for part in (b"salt", bytes(64), bytes(64)))
    commands = (
        struct.pack("<IBBH", 1, ALTER_ACCESS, SET_CREDENTIALS, len(user))
        + user.encode()
        + struct.pack("<IBI", 1, SHA_512, 4096)
        + keys
    )
    request = struct.pack("<I", len(commands)) + commands
    with connected(other) as link:
        testimony = greet_as(link, leader)

    with connected(leader) as link:
        greet_as(link, other)
        send(link, testimony)
        send(link, bytes([PING]))
        send(
            link,
            struct.pack("<BQBBHBII", REQUEST, 1, PROPOSE, TO_SHARD, 0, DIRECT, len(request), wire.crc32c(request)),
            request,
        )
        # The link has only one lane, so the node soon ends it.
        with contextlib.suppress(ConnectionError):
            while (message := receive(link))[0] != RESPONSE:
                pass
            return message


def hello_of(node):
    with connected(node) as link:
        send(link, bytes([HELLO]) + bytes(17) + struct.pack("<HH", 0, LEVEL))
        return receive(link)


def greet_as(link, node):
    """Sends the hello of a node. Returns the testimony of the other end."""
    send(link, hello_of(node)[:-4] + struct.pack("<HH", SHARD, LEVEL))
    receive(link)
    return receive(link)


@contextlib.contextmanager
def connected(node):
    with socket.create_connection(node.peer.split(":"), WITHIN_S) as connection, connection.makefile("rwb") as link:
        yield link


def send(link, message, payload=b""):
    link.write(
        b"OP"
        + struct.pack("<HIII", 3, len(message) + len(payload), len(message), wire.crc32c(message))
        + message
        + payload
    )
    link.flush()


def receive(link):
    header = link.read(16)
    if len(header) < 16:
        raise ConnectionError("the node has closed the connection")
    return link.read(struct.unpack_from("<I", header, 4)[0])
