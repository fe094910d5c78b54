"""Connections of both protocols that send single requests, with TLS and each step of a login."""

import base64
import contextlib
import hashlib
import hmac
import os
import socket
import struct
import time

from harness import schemas, wire
from harness.security.deployment import ADMIN, password_of

WITHIN_S = 30
HELLO, METADATA, PRODUCE, FETCH, DESCRIBE_TOPIC, CONTROL, HEALTH = 1, 2, 3, 4, 9, 21, 22
HELLO_BODY = b"OUZL" + struct.pack("<HHQH", 1, 1, 0, 6) + b"suites"
AUTHENTICATION_FAILED = 58
# The numbers of Kafka's protocol.
RESOURCES = {"Topic": 2, "Group": 3, "Cluster": 4, "TransactionalId": 5}
OPERATIONS = {
    "All": 2,
    "Read": 3,
    "Write": 4,
    "Create": 5,
    "Delete": 6,
    "Alter": 7,
    "Describe": 8,
    "ClusterAction": 9,
    "DescribeConfigs": 10,
    "AlterConfigs": 11,
    "IdempotentWrite": 12,
}
LITERAL, PREFIXED, DENY, ALLOW = 3, 4, 2, 3


class Refused(Exception):
    """A failed login: the error code and the text of the broker."""


class Kafka(wire.Client):
    """A connection of Kafka's protocol, with TLS if it has the settings `tls`. It comes from the address `source`."""

    client_id = "suites"
    # Whether the last byte of each request follows after a pause. The broker reads such a request on another path.
    is_slow = False

    def __init__(self, address, tls=None, source="127.0.0.1", within_s=WITHIN_S):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), within_s, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)

    def frame(self, message):
        return struct.pack(">i", len(message)) + message

    def next_message(self):
        return self.exactly(struct.unpack(">i", self.exactly(4))[0])

    def post(self, api, version, **fields):
        """Sends a request, and does not wait for its response."""
        frame = self.frame(schemas.request(api, version, fields, self.client_id))
        if self.is_slow:
            self.socket.sendall(frame[:-1])
            time.sleep(0.03)
        self.socket.sendall(frame[-1:] if self.is_slow else frame)

    def request(self, api, version, **fields):
        """Sends a request. Returns its response."""
        self.post(api, version, **fields)
        return schemas.response(api, version, self.next_message())

    def expect(self, api, version, **fields):
        """Sends a request that must succeed. Returns its response."""
        response = self.request(api, version, **fields)
        if schemas.errors(response):
            raise RuntimeError(f"{api} fails: {str(response)[:500]}")
        return response

    def versions(self):
        """Returns name -> versions of each API that the broker offers."""
        names = schemas.api_names()
        return {
            names[api["ApiKey"]]: range(api["MinVersion"], api["MaxVersion"] + 1)
            for api in self.request("ApiVersions", 0)["ApiKeys"]
        }

    def is_closed(self, within_s=5):
        """Returns whether the broker closes the connection in time, and sends nothing before."""
        self.socket.settimeout(within_s)
        try:
            return not self.socket.recv(1)
        except TimeoutError:
            return False
        except OSError:
            return True

    def is_served(self):
        """Returns whether the broker responds to a request that needs a login."""
        with contextlib.suppress(OSError):
            return bool(self.request("DescribeCluster", 0))
        return False

    def handshake(self, mechanism, version=1):
        if error := self.request("SaslHandshake", version, Mechanism=mechanism)["ErrorCode"]:
            raise Refused(error, "")
        self.is_bare = version == 0

    def step(self, message):
        """Sends one message of a mechanism. Returns that of the broker."""
        if self.is_bare:
            self.socket.sendall(self.frame(message.encode()))
            return self.next_message().decode()
        response = self.request("SaslAuthenticate", 2, AuthBytes=message)
        if response["ErrorCode"]:
            raise Refused(response["ErrorCode"], response["ErrorMessage"])
        self.lifetime_ms = response["SessionLifetimeMs"]
        return response["AuthBytes"].decode()

    def plain(self, user, password, acts_as="", version=1):
        self.handshake("PLAIN", version)
        self.step(f"{acts_as}\0{user}\0{password}")
        return self

    def scram(self, user, password, acts_as="", version=1, nonce=None, last=None):
        """Logs in with SCRAM-SHA-256. `last` replaces the message with the proof, which stays in `self.proof`."""
        self.handshake("SCRAM-SHA-256", version)
        header, first = f"n,{('a=' if acts_as else '')}{acts_as},", f"n={user},r={nonce or os.urandom(12).hex()}"
        challenge = self.step(header + first)
        self.challenge = fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        key, final = (
            hmac.digest(salted, b"Client Key", "sha256"),
            f"c={base64.b64encode(header.encode()).decode()},r={fields['r']}",
        )
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        self.proof = f"{final},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature))).decode()}"
        self.step(last or self.proof)
        return self

    def bearer(self, token, acts_as=""):
        self.handshake("OAUTHBEARER")
        if self.step(f"n,{('a=' if acts_as else '')}{acts_as},\1auth=Bearer {token}\1\1"):
            self.step("\1")
        return self

    def set_passwords(self, passwords):
        """Creates users, or changes their passwords for SCRAM-SHA-256."""
        salt = os.urandom(16)
        self.expect(
            "AlterUserScramCredentials",
            0,
            Upsertions=[
                {
                    "Name": user,
                    "Mechanism": 1,
                    "Iterations": 4096,
                    "Salt": salt,
                    "SaltedPassword": hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 4096),
                }
                for user, password in passwords.items()
            ],
        )

    def add_users(self, *users):
        self.set_passwords({user: password_of(user) for user in users})

    def grant(self, *acls):
        self.expect("CreateAcls", 3, Creations=list(acls))

    def revoke(self, user):
        """Deletes all ACLs of a user."""
        self.expect(
            "DeleteAcls",
            3,
            Filters=[
                {
                    "ResourceTypeFilter": 1,
                    "ResourceNameFilter": None,
                    "PatternTypeFilter": 1,
                    "PrincipalFilter": f"User:{user}",
                    "HostFilter": None,
                    "Operation": 1,
                    "PermissionType": 1,
                }
            ],
        )

    def create_topic(self, name, partitions=1):
        """Returns the id of the new topic."""
        topics = [{"Name": name, "NumPartitions": partitions, "ReplicationFactor": -1}]
        return self.expect("CreateTopics", 7, Topics=topics)["Topics"][0]["TopicId"]

    def append(self, topic, batch):
        """Produces a batch to partition 0. Returns the response."""
        return self.request("Produce", 9, **produce_fields(topic, batch))

    def read(self, topic, offset=0, **fields):
        """Fetches from partition 0. Returns the response."""
        return self.request("Fetch", 12, **fetch_fields(topic, offset, **fields))


class Native(Kafka):
    """A connection of the native protocol. Kafka's requests travel in Control frames."""

    def hello(self):
        """Returns the error of the Hello."""
        return self.native(HELLO, HELLO_BODY)[0]

    def frame(self, message):
        return native_frame(CONTROL, message)

    def next_frame(self):
        """Returns the error and the body of the next frame."""
        length, error = struct.unpack("<I6xH12x", self.exactly(24))
        return error, self.exactly(length - 20)

    def next_message(self):
        error, body = self.next_frame()
        if error:
            raise Refused(error, body[2:].decode())
        return body

    def native(self, api, body):
        self.socket.sendall(native_frame(api, body))
        return self.next_frame()

    def produce_natively(self, topic_id, partition, batch):
        """Returns the error of a batch."""
        place = native_id(topic_id) + struct.pack("<I", partition)
        body = struct.pack("<bI?I", -1, 30_000, False, 1) + place + struct.pack("<I", len(batch)) + batch
        error, response = self.native(PRODUCE, body)
        return error or struct.unpack_from("<H", response, response.index(place) + len(place))[0]


def native_frame(api, body, length=None):
    return struct.pack("<IHHHHIQ", length or 20 + len(body), api, 1, 0, 0, 0, 1) + body


def native_id(topic_id):
    """Returns the id of a topic in the byte order of the native protocol."""
    return topic_id[::-1]


def native_text(text):
    return struct.pack("<H", len(text)) + text.encode()


def connect(node, kind=Kafka, **rest):
    """Returns a connection with TLS that is ready for a login."""
    connection = kind(
        node.native if kind is Native else node.bootstrap, rest.pop("tls", None) or node.deployment.tls(), **rest
    )
    if kind is Native and (error := connection.hello()):
        raise Refused(error, "")
    return connection


def log_in(node, user=ADMIN, kind=Kafka, **rest):
    return connect(node, kind, **rest).scram(
        user, node.deployment.admin_password if user == ADMIN else password_of(user)
    )


def refusal(login):
    """Returns the error code with which `login()` fails, `closed` if the connection ends, or None."""
    try:
        login()
    except Refused as refused:
        return refused.args[0]
    except TimeoutError:
        raise
    except OSError:
        return "closed"
    return None


def acl(user, operation, kind, name="kafka-cluster", pattern=LITERAL, permission=ALLOW, host="*"):
    return {
        "ResourceType": RESOURCES[kind],
        "ResourceName": name,
        "ResourcePatternType": pattern,
        "Principal": f"User:{user}",
        "Host": host,
        "Operation": OPERATIONS[operation],
        "PermissionType": permission,
    }


def produce_fields(topic, batch, acks=-1, topic_id=schemas.NO_ID):
    return {
        "Acks": acks,
        "TimeoutMs": 30_000,
        "TopicData": [{"Name": topic, "TopicId": topic_id, "PartitionData": [{"Records": batch}]}],
    }


def fetch_fields(topic, offset=0, topic_id=schemas.NO_ID, bytes_max=1 << 20, **fields):
    return {
        "MinBytes": 1,
        "Topics": [
            {
                "Topic": topic,
                "TopicId": topic_id,
                "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": bytes_max}],
            }
        ],
        **fields,
    }
