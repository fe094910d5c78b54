"""The samples of the CPU that TLS costs a broker. Broker and generator share all cores."""

import contextlib
import json
import re

from benchmarks.bars.fixtures import on
from benchmarks.measuring import Missing
from harness import brokers, command
from harness.security.ca import openssl
from harness.security.deployment import Deployment

# Records of 1 KiB in each turn.
RECORDS = 500_000


@contextlib.contextmanager
def plain_and_secure(machine):
    """Starts a broker without TLS and one with it, and fills their caches."""
    command.prepared("install_programs", "openssl:openssl")
    with machine.new_directory(4) as directory, Deployment(machine.binary, directory, None) as deployment:
        settings = {"journal.bytes.max": "256MiB", "memory.bytes.max": "1GiB"}
        sides = {
            "plain": deployment.started(brokers.Ouzel(machine.binary, deployment.path("plain"), 1, settings), True),
            "TLS": deployment.node(shards=1, settings=settings),
        }
        both_sides(machine, sides)
        yield sides


@on(plain_and_secure)
def both_sides(machine, sides):
    costs = {name: cpu_s_per_gb(machine, broker) for name, broker in sides.items()}
    return {**costs, "cipher": cipher_s_per_gb()}


def cpu_s_per_gb(machine, broker):
    """Produces large batches and fetches them. Returns the broker's CPU for each direction."""

    def run(kind, *words):
        before = broker.cpu_s()
        report = json.loads(broker.run("bench", kind, "--topic", "load", "--warmup", 0, "--json", *words))
        machine.settle(broker)
        return (broker.cpu_s() - before) / (report["records"] * 1024 / 1e9)

    records = ("--records", RECORDS // 5 if machine.is_quick else RECORDS)
    costs = {
        "produce": run("produce", "--partitions", 1, "--batch-bytes", "960KiB", *records),
        "fetch": run("consume", *records),
    }
    broker.run("topic", "delete", "load", "--yes")
    return costs


def cipher_s_per_gb():
    """Returns the CPU time that this machine needs for the broker's preferred cipher alone, on full TLS records.

    The figure comes from OpenSSL and not from ouzel, so that a slower cipher in ouzel cannot raise its own limit.
    """
    output = openssl("speed", "-mr", "-seconds", 1, "-bytes", 16384, "-evp", "aes-128-gcm").decode()
    # The result looks like `+F:25:AES-128-GCM:4030540800.00`, and ends with the bytes per second of CPU time.
    result = re.search(r"^\+F:.*:([\d.]+)$", output, re.MULTILINE)
    if not result:
        raise Missing(f"openssl speed printed no result: {output!r}")
    return 1e9 / float(result[1])


SAMPLES = {"tls": both_sides}
