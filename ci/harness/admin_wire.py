"""Kafka's requests that create, delete and move topics, without a client library."""
import struct

from harness import wire
from harness.wire import array, text

CREATE_TOPICS, DELETE_TOPICS, ALTER_PARTITION_REASSIGNMENTS = 19, 20, 45


class Client(wire.Client):
    """A connection. Admin requests are sent one at a time, as in Kafka's own admin client."""

    def create_topics(self, names, partitions=1, config=(), replicas=1):
        """Creates topics. `config` has pairs of name and value."""
        settings = array([text(key) + text(value) for key, value in config])
        rows = [text(name) + struct.pack(">ihi", partitions, replicas, 0) + settings for name in names]
        self.change(CREATE_TOPICS, 4, array(rows) + struct.pack(">ib", wire.WITHIN_MS, 0), "name error message")

    def delete_topics(self, names):
        self.change(DELETE_TOPICS, 3, array([text(name) for name in names]) + struct.pack(">i", wire.WITHIN_MS), "name error")

    def reassign(self, topic, targets):
        """Begins to move a topic. `targets` has the ids of the new nodes of each of up to 126 partitions."""
        # This request has only flexible versions: compact lengths, and a zero byte for each list of tagged fields.
        compact = lambda elements: bytes([len(elements) + 1]) + b"".join(elements)
        rows = [struct.pack(">i", index) + compact([struct.pack(">i", node) for node in nodes]) + b"\0"
                for index, nodes in enumerate(targets)]
        topics = compact([compact([bytes([byte]) for byte in topic.encode()]) + compact(rows) + b"\0"])
        reader = self.call(ALTER_PARTITION_REASSIGNMENTS, 0, b"\0" + struct.pack(">i", wire.WITHIN_MS) + topics + b"\0")

        def expect_no_error():
            error, length = reader.take("hB")
            if error:
                raise wire.Refused(f"error {error} for a reassignment of {topic}: {reader.bytes(200)}")
            reader.bytes(length - 1)
        reader.take("bi")
        expect_no_error()
        reader.bytes(reader.take("BB")[1] - 1)
        for _ in range(reader.take("B") - 1):
            reader.take("i"), expect_no_error(), reader.take("b")

    def change(self, api, version, body, fields):
        """Sends a request and checks every row of the response, which has these fields."""
        reader = self.call(api, version, body)
        reader.take("i")
        for _ in reader.elements():
            row = {field: reader.take("h") if field == "error" else reader.text() for field in fields.split()}
            if row["error"]:
                raise wire.Refused(f"error {row['error']} for topic {row['name']}: {row.get('message') or 'no message'}")
