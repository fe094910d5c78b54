"""The samples of the CPU that TLS costs a broker. Broker and generator share all cores."""
import contextlib
import json

from benchmarks.bars.fixtures import on
from harness import brokers
from harness.security.deployment import Deployment

# Records of 1 KiB in each turn.
RECORDS = 500_000


@contextlib.contextmanager
def plain_and_secure(machine):
    """Starts a broker without TLS and one with it, and fills their caches."""
    with machine.new_directory(4) as directory, Deployment(machine.binary, directory, None) as deployment:
        settings = {"journal.bytes.max": "256MiB", "memory.bytes.max": "1GiB"}
        sides = {"plain": deployment.started(brokers.Ouzel(machine.binary, deployment.path("plain"), 1, settings), True),
                 "TLS": deployment.node(shards=1, settings=settings)}
        both_sides(machine, sides)
        yield sides


@on(plain_and_secure)
def both_sides(machine, sides):
    return {name: cpu_s_per_gb(machine, broker) for name, broker in sides.items()}


def cpu_s_per_gb(machine, broker):
    """Produces large batches and fetches them. Returns the broker's CPU for each direction."""
    def run(command, *words):
        before = broker.cpu_s()
        report = json.loads(broker.run("bench", command, "--topic", "load", "--warmup", 0, "--json", *words))
        machine.settle(broker)
        return (broker.cpu_s() - before) / (report["records"] * 1024 / 1e9)

    records = ("--records", RECORDS // 5 if machine.is_quick else RECORDS)
    costs = {"produce": run("produce", "--partitions", 1, "--batch-bytes", "960KiB", *records), "fetch": run("consume", *records)}
    broker.run("topic", "delete", "load", "--yes")
    return costs


SAMPLES = {"tls": both_sides}
