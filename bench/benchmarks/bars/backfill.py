"""The sample of a backfill, and its effect on a light load."""

import contextlib
import signal
import time
from functools import partial

from benchmarks.bars.fixtures import on
from benchmarks.bars.slices import Probe
from benchmarks.measuring import GENERATOR_CORE, Missing, Serve, drop_pages


@contextlib.contextmanager
def old_records(machine):
    with (
        machine.new_directory(5) as directory,
        Serve(machine, directory, {"memory.bytes.max": "64MiB"} if machine.is_quick else {}) as broker,
    ):
        broker.bench(
            "produce", "--topic", "old", "--partitions", 4, "--records", 200_000 if machine.is_quick else 3_000_000
        )
        broker.run("topic", "create", "tail", "--partitions", 4)
        machine.settle(broker)
        yield broker


@on(old_records)
def tail_under_backfill(machine, broker):
    """Measures a light end-to-end load beside a consumer that reads from disk at full speed. The consumer is stopped
    during the slices of the reference. The page cache is emptied before each slice of the subject."""
    count, read = 2 * machine.seconds, 0
    with Probe("tail", 5000 / 16, 16, "receipt", *[broker.bootstrap] * 4, core=GENERATOR_CORE) as probe:
        backfill = broker.bench_beside("consume", "--topic", "old", "--seconds", 600)
        try:
            with probe.sending(1):
                for _ in range(count):
                    drop_pages(broker.data)
                    backfill.send_signal(signal.SIGCONT)
                    time.sleep(0.05)
                    read += bytes_read(broker, partial(probe.measure, "subject", 1))
                    backfill.send_signal(signal.SIGSTOP)
                    # Fetches in flight and reads ahead end first. The scrubber reads less than this.
                    while bytes_read(broker, partial(time.sleep, 0.1)) > 1 << 20:
                        pass
                    probe.measure("reference", 1)
            if backfill.poll() is not None:
                raise Missing("the backfill ended before the load did")
        finally:
            backfill.kill()
            backfill.wait()
    return {**probe.slices, "note": f"{read / count / 1e6:.0f} MB/s read"}


def bytes_read(broker, wait):
    before = broker.device_bytes()[0]
    wait()
    return broker.device_bytes()[0] - before


SAMPLES = {"tail-under-backfill": tail_under_backfill}
