"""The librdkafka workloads that ouzel and Kafka take turns under. The client is the C program in generator/."""

import contextlib
import glob
import itertools
import json
import os
import sys
from dataclasses import dataclass, replace

from benchmarks import servers
from benchmarks.measuring import FIO_SYNC, GENERATOR_CORE, Missing, kernel_workers, run
from harness import cache, command, install

SOURCES = os.path.join(os.path.dirname(__file__), "generator")
# The generator's limits where only the other one counts.
ANY_BYTES, ANY_SECONDS = 1e15, 600
READ_PARTITIONS = 4
# The fio jobs that show what the disk itself can do next to a load.
FIO_WRITE = ("--bs=1M", "--rw=write", "--fdatasync=1")
FIO_READ = ("--bs=1M", "--rw=read")


@dataclass(frozen=True)
class Produce:
    fio: tuple
    record_kib: int
    batch_records: int
    # Batches per second, or 0 for a closed loop.
    rate: int = 0


@dataclass(frozen=True)
class Read:
    mib: int
    readers: int = 1
    is_cold: bool = False
    fio = FIO_READ


LOADS = {
    "large-batches": Produce(FIO_WRITE, 1, 960),
    "small-batches": Produce(FIO_WRITE, 1, 16),
    "single-records": Produce(FIO_SYNC, 1, 1, 2000),
    "catch-up": Read(2 * servers.MEMORY_MIB, is_cold=True),
    "second-reader-large": Read(2 * servers.MEMORY_MIB),
    "ten-readers": Read(servers.MEMORY_MIB // 2, 10),
}
# Readers get these batches. With records of 1 KiB, librdkafka would need its whole core at about 2 GB/s.
STORED = replace(LOADS["large-batches"], record_kib=16, batch_records=60)


@contextlib.contextmanager
def beside_kafka(machine):
    """Starts ouzel and Kafka. Both run until the end of the block, but only one has a load at a time."""
    generator()
    with machine.new_directory(15) as directory, servers.started(machine, directory) as sides:
        yield Contest(machine, sides, 0.6 * machine.seconds)


def disk_rate(machine, job, seconds):
    """Returns fio's MB/s with its buffer in a huge page. Small pages are contiguous only by chance, and that chance
    changes the rate of a virtio disk by a factor of up to four."""
    report = machine.fio(*job, "--iomem_align=2m", seconds=seconds, GLIBC_TUNABLES="glibc.malloc.hugetlb=1")
    return (report["read"]["bw_bytes"] + report["write"]["bw_bytes"]) / 1e6


class Contest:
    def __init__(self, machine, sides, seconds):
        self.machine, self.sides, self.seconds = machine, sides, seconds
        self.turns, self.topics = itertools.count(), (f"load{number}" for number in itertools.count())
        # Preparations that were done.
        self.done = set()

    def take(self, name):
        """Takes one round of a load. Returns the sample of each server, and that of `fio`."""
        load = LOADS[name]
        for server in self.sides.values():
            if isinstance(load, Produce):
                self.warm_up(server)
            else:
                self.store(server, load)

        found = {"fio": {"mb_per_s": disk_rate(self.machine, load.fio, self.seconds / 2)}}
        measure = self.produce if isinstance(load, Produce) else self.read
        # Each round has the opposite order of the last one.
        for side in list(self.sides)[:: -1 if next(self.turns) % 2 else 1]:
            found[side] = measure(self.sides[side], load)
        return found

    def is_new(self, *preparation):
        is_new = preparation not in self.done
        self.done.add(preparation)
        return is_new

    def warm_up(self, server):
        """Wraps ouzel's journal, and gives the JVM enough requests of each kind to compile their code."""
        if not self.is_new(server):
            return
        if isinstance(server, servers.Ouzel):
            server.warm_up(self.machine)
            server.delete("warm-up")
        if isinstance(server, servers.Kafka):
            print("warming up the JVM", file=sys.stderr)
            single = replace(LOADS["single-records"], rate=0)
            for load, batches in ((LOADS["large-batches"], 600), (single, 100_000), (LOADS["small-batches"], 40_000)):
                with self.topic(server) as topic:
                    size = batches * load.batch_records * load.record_kib * (10 if self.machine.is_quick else 1024)
                    send(server, topic, load, size=size)
        self.machine.settle(server)

    @contextlib.contextmanager
    def topic(self, server):
        topic = next(self.topics)
        server.create(topic, 1)
        yield topic
        server.delete(topic)
        self.machine.settle(server)

    def produce(self, server, load):
        with self.topic(server) as topic:
            return self.metered(
                server, lambda: send(server, topic, load, seconds=self.seconds, warm_up_s=self.seconds / 4)
            )

    def bytes_of(self, load):
        return load.mib << (17 if self.machine.is_quick else 20)

    def store(self, server, load):
        if isinstance(server, servers.Kafka) and self.is_new(server, "fetches"):
            self.warm_up(server)
            # The JVM compiles the code of a fetch after some thousand calls.
            warming = LOADS["ten-readers"]
            self.store(server, warming)
            for _ in range(1 if self.machine.is_quick else 8):
                self.fetch(server, warming)
            self.machine.settle(server)
        if self.is_new(server, load.mib):
            server.create(f"stored{load.mib}", READ_PARTITIONS)
            send(server, f"stored{load.mib}", STORED, READ_PARTITIONS, size=self.bytes_of(load))
            self.machine.settle(server)

    def read(self, server, load):
        # If the records fit into a cache, readers must not profit from earlier rounds.
        if load.is_cold or load.mib < servers.MEMORY_MIB:
            server.forget()
            self.machine.settle(server)
        # The first reader comes just before, because some hosts reclaim an idle page cache.
        if not load.is_cold:
            self.fetch(server, replace(load, readers=1))
        before = server.cache_counts()
        found = self.metered(
            server, lambda: self.fetch(server, load, ANY_SECONDS if load.readers == 1 else self.seconds)
        )
        if load.is_cold and found["read_per_byte"] < 0.9:
            raise Missing(f"{server.name} read only {found['read_per_byte']:.0%} of the cold records from the disk")
        hits, misses = (now - earlier for now, earlier in zip(server.cache_counts(), before))
        return {**found, "stored_mib": self.bytes_of(load) >> 20, "hit_share": hits / max(hits + misses, 1)}

    def fetch(self, server, load, seconds=ANY_SECONDS):
        return generate(
            server, "consume", f"stored{load.mib}", READ_PARTITIONS, seconds, self.bytes_of(load), load.readers
        )

    def metered(self, server, work):
        """Adds the server's costs to the report of a load. They include the work that it leaves for later."""

        def device_bytes():
            return self.machine.device_bytes() or server.device_bytes()

        before, unwritten = device_bytes(), server.unwritten_bytes()
        cpu_s, workers_s = server.cpu_s(), kernel_workers()
        report = work()
        rss = server.memory_bytes()
        self.machine.settle(server)

        read, written = (now - earlier for now, earlier in zip(device_bytes(), before))
        return {
            **report,
            "cpu_s_per_gb": (server.cpu_s() - cpu_s + workers_s()) / report["bytes"] * 1e9,
            "rss_mib": rss / 2**20,
            "read_per_byte": read / report["bytes"],
            "written_per_byte": (written + server.unwritten_bytes() - unwritten) / report["bytes"],
        }


def send(server, topic, load, partitions=1, seconds=ANY_SECONDS, size=ANY_BYTES, warm_up_s=0):
    return generate(
        server,
        "produce",
        topic,
        partitions,
        seconds,
        size,
        load.record_kib << 10,
        load.batch_records,
        warm_up_s,
        load.rate,
    )


def generate(server, kind, *words):
    return json.loads(run([generator(), kind, server.port, *words], core=GENERATOR_CORE))


def generator():
    """Returns the path of the C program, which is compiled on first use."""

    def compile_into(directory):
        command.prepared("prepare_host")
        if not os.path.exists("/usr/include/librdkafka/rdkafka.h"):
            command.prepared("install_programs", "no-program:librdkafka-dev")
        flags = ["-std=gnu23", "-O2", "-Wall", "-pthread", "-o", f"{directory}/load"]
        install.Installed().run([install.need("cc"), *flags, "load.c", "kafka.c", "-lrdkafka"], cwd=SOURCES)

    sources = [install.contents(path) for path in sorted(glob.glob(f"{SOURCES}/*"))]
    return os.path.join(cache.entry("load-generator", sources, compile_into), "load")
