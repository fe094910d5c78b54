"""The samples on a volume with the limits of a basic one in the cloud. Broker and generator share all cores."""

import contextlib
from functools import partial

from benchmarks.bars.fixtures import on
from benchmarks.measuring import Missing
from harness import brokers, volumes

# Time in which a broker finds the limit of the volume.
DETECTION_S = 4
MEASURED_S = 6


@contextlib.contextmanager
def basic_volume(machine):
    try:
        with (
            machine.new_directory(4) as directory,
            volumes.Volume(f"{directory}/volume", 3 << 30, volumes.BASIC_CLOUD) as volume,
        ):
            yield volume
    except volumes.Unavailable as error:
        raise Missing(str(error)) from error


@contextlib.contextmanager
def warm_broker(machine, volume, shards):
    """Starts a broker, and lets it make its journal files. Yields a function that produces to it."""

    def produce(*words):
        return machine.bench("produce", "--bootstrap", broker.native, "--no-idempotence", "--warmup", 0, *words)

    broker = brokers.Ouzel(
        machine.binary, f"{volume.mount}/broker", shards, {"journal.bytes.max": "256MiB", "memory.bytes.max": "1GiB"}
    )
    try:
        broker.start()
        produce("--topic", "load", "--partitions", 96, "--records", 4096 if machine.is_quick else 200_000)
        machine.settle(broker)
        yield partial(produce, "--topic", "load", "--in-flight", 512)
    finally:
        broker.kill()
        brokers.remove(broker.directory)


def single_records(shards, machine, volume):
    """Offers more requests than the volume takes writes."""
    with warm_broker(machine, volume, shards) as produce:
        load = partial(produce, "--record-bytes", 100, "--batch-bytes", 100, "--rate", 5000, "--seconds")
        load(DETECTION_S)
        before = volume.counters().writes
        report = load(MEASURED_S)
        return {**report, "writes_per_s": (volume.counters().writes - before) / MEASURED_S}


@on(basic_volume)
def even_partitions(machine, volume):
    """Sends 20 MB/s in turn to all partitions, which therefore become due for their write-backs together."""
    with warm_broker(machine, volume, 1) as produce:
        return produce("--record-bytes", 20_000, "--batch-bytes", 20_000, "--rate", 1000, "--seconds", MEASURED_S)


SAMPLES = {
    "volume-even": even_partitions,
    **{f"volume-{shards}": on(basic_volume)(partial(single_records, shards)) for shards in (1, 16)},
}
