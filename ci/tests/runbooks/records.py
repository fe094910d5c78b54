"""A topic with known records."""

from harness import kafka
from harness.results import some

PARTITIONS = 20


class Topic:
    """Remembers the records that it has written. Without a `factor`, the topic follows the size of the cluster."""

    def __init__(self, cluster, name, *factor):
        self.cluster, self.name, self.written = cluster, name, {index: [] for index in range(PARTITIONS)}
        cluster.run("topic", "create", name, "--partitions", PARTITIONS, *(f"--replication-factor={n}" for n in factor))
        self.write()

    def client(self):
        client = kafka.Client(self.cluster.bootstrap)
        client.settings["log_level"] = 0
        return client

    def write(self, count=25, size=0, is_idempotent=True):
        """Appends records to each partition."""
        sent = [
            {"value": (b"%d" % (len(old) + number)).ljust(size), "partition": index}
            for index, old in self.written.items()
            for number in range(count)
        ]
        outcomes = self.client().send(self.name, sent, **{"enable.idempotence": is_idempotent})
        if errors := [one for one in outcomes if isinstance(one, str)] or ["timeout"] * (len(sent) - len(outcomes)):
            raise RuntimeError(f"{self.name} refuses records: {some(errors)}")
        for record in sent:
            self.written[record["partition"]].append((None, record["value"]))

    def records_on(self, survivors):
        """Returns the records that are left if only these nodes survive."""
        return {
            index: self.written[index].copy() if any(node.id in ids for node in survivors) else []
            for index, ids in enumerate(self.cluster.replicas_of(self.name))
        }

    def expect_whole(self):
        """Checks the records, and again after a further write."""
        for when in "", " after a write":
            if when:
                self.write()
            found = self.client().read_partitions(self.name)
            faults = [
                f"partition {index} has {len(found.get(index, []))} of {len(records)}"
                for index, records in self.written.items()
                if found.get(index, []) != records
            ]
            assert not faults, f"{self.name}{when}: {some(faults)}"
