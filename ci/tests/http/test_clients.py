"""An unmodified client library of the REST Proxy API produces to a topic."""

import json

import pytest

from harness.kafka import Client
from harness.program import execute
from harness.results import WITHIN_S

pytestmark = pytest.mark.full

BRIDGE_CLIENT = ("bridge-client", ("kafka-bridge-client==0.7.1",))
PROGRAM = """
import sys

from kafka_bridge_client import KafkaBridgeProducer, Message
from kafka_bridge_client.exceptions import KafkaBridgeTopicNotFoundError

producer = KafkaBridgeProducer(sys.argv[1], timeout=60)
producer.sends("orders", [Message(key="alice", value={"item": "tea"}), Message(key=None, value="café")])
producer.send("orders", Message(key="bob", value=bytes([0, 255])), binary=True)
try:
    producer.send("missing", Message(key=None, value="lost"))
except KafkaBridgeTopicNotFoundError:
    print("topic not found")
"""


def test_kafka_bridge_client_produces_json_and_binary_records(testbed):
    node = testbed.ouzel(has_http=True)
    node.run("topic", "create", "orders")

    python = testbed.installed.python(*BRIDGE_CLIENT)
    printed = execute(python, "-c", PROGRAM, f"http://{node.http_listener}", stderr=None, timeout=WITHIN_S)
    assert printed == "topic not found\n"

    with_key, without_key, binary = Client(node.bootstrap).read("orders")
    assert with_key == (b'"alice"', b'{"item": "tea"}')
    assert (without_key[0], json.loads(without_key[1])) == (None, "café")
    assert binary == (b"bob", b"\x00\xff")
