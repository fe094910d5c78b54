"""A connection that sends any of Kafka's requests, and logs in if the cluster is secure."""
import struct

from harness import schemas, wire


class Connection(wire.Client):
    def request(self, api, version, **fields):
        return self.pipeline(api, version, [fields])[0]

    def pipeline(self, api, version, requests):
        """Sends several requests at once. Returns their responses."""
        messages = [schemas.request(api, version, fields) for fields in requests]
        self.socket.sendall(b"".join(struct.pack(">i", len(message)) + message for message in messages))
        return [schemas.response(api, version, self.receive().data) for _ in messages]

    def describe(self, topics):
        """Returns (topic, partition) -> its row of Metadata."""
        response = self.request("Metadata", 7, Topics=[{"Name": topic} for topic in topics], AllowAutoTopicCreation=False)
        return {(topic["Name"], row["PartitionIndex"]): row for topic in response["Topics"] for row in topic["Partitions"]}

    def init_producers(self, transactional_ids):
        """Returns the response to InitProducerId for each id. None stands for an idempotent producer."""
        return self.pipeline("InitProducerId", 1, [{"TransactionalId": name, "TransactionTimeoutMs": wire.WITHIN_MS} for name in transactional_ids])
