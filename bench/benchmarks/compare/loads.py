"""The loads of the comparison, and the servers that take turns under them. bench/bars judges the same samples."""
import contextlib
import itertools
import json
import math
import os
import sys
from dataclasses import dataclass, replace

from benchmarks.compare import servers
from benchmarks.measuring import GENERATOR_CORE, Missing, kernel_workers, run

# The generator's limits where only the other one counts.
ANY_BYTES, ANY_SECONDS = 1e15, 600
READ_PARTITIONS = 4
# The disk's own figure beside a load: its description, and the words of the job.
FIO_WRITE = ("1 MiB + fdatasync into written blocks", "--bs=1M", "--rw=write", "--fdatasync=1")
FIO_SYNC = ("4 KiB + fdatasync into written blocks", "--size=16M", "--bs=4k", "--rw=write", "--fdatasync=1")
FIO_READ = ("sequential reads of 1 MiB", "--bs=1M", "--rw=read")


@dataclass(frozen=True)
class Produce:
    title: str
    fio: tuple
    record_kib: int
    batch_records: int
    # Batches per second, or 0 for a closed loop.
    rate: int = 0


@dataclass(frozen=True)
class Read:
    title: str
    mib: int
    readers: int = 1
    is_cold: bool = False
    fio = FIO_READ


LOADS = {
    "large-batches": Produce("Large batches", FIO_WRITE, 1, 960),
    "small-batches": Produce("Batches of 16 KiB", FIO_WRITE, 1, 16),
    "single-records": Produce("Single records", FIO_SYNC, 1, 1, 2000),
    "catch-up": Read("Catch-up from disk", 2 * servers.MEMORY_MIB, is_cold=True),
    "second-reader-large": Read("Second reader, beyond ouzel's memory", 2 * servers.MEMORY_MIB),
    "second-reader": Read("Second reader", servers.MEMORY_MIB // 2),
    "ten-readers": Read("Ten readers", servers.MEMORY_MIB // 2, 10),
}
# Readers get these batches. With records of 1 KiB, librdkafka would need its whole core at about 2 GB/s.
STORED = replace(LOADS["large-batches"], record_kib=16, batch_records=60)


@contextlib.contextmanager
def started(machine, peers, seconds, all_modes=True):
    """Starts ouzel and the peers. They all run until the end of the block, but only one has a load at a time."""
    servers.generator()
    with machine.new_directory(15) as directory, contextlib.ExitStack() as stack:
        modes = []
        for make in [servers.ouzel, *(servers.PEERS[peer] for peer in peers)]:
            for mode in make(machine, os.path.join(directory, make.__name__)):
                if all_modes or mode.is_first:
                    stack.callback(mode.server.kill)
                    if not mode.server.runs():
                        mode.server.start()
                    modes.append(mode)
        yield Contest(machine, modes, seconds)


def disk_rate(machine, job, seconds):
    """Returns fio's MB/s with its buffer in a huge page. Small pages are contiguous only by chance, and that chance
    changes the rate of a virtio disk by a factor of up to four."""
    report = machine.fio(*job[1:], "--iomem_align=2m", seconds=seconds, GLIBC_TUNABLES="glibc.malloc.hugetlb=1")
    return (report["read"]["bw_bytes"] + report["write"]["bw_bytes"]) / 1e6


class Contest:
    def __init__(self, machine, modes, seconds):
        self.machine, self.modes, self.seconds = machine, modes, seconds
        self.turns, self.topics = itertools.count(), (f"load{number}" for number in itertools.count())
        # Preparations that were done.
        self.done = set()

    def describe(self, name):
        load = LOADS[name]
        if isinstance(load, Produce):
            pace = f"{load.rate:,} per second, timed from the intended send" if load.rate else f"{load.batch_records} in a batch, 8 batches outstanding"
            return f"One producer, one partition, records of {load.record_kib} KiB, {pace}."
        state = "All caches of this machine are cold" if load.is_cold else "Another reader has just read the same records"
        return (f"{self.bytes_of(load) >> 20:,} MiB in records of {STORED.record_kib} KiB. {state}. "
                f"ouzel has {servers.MEMORY_MIB} MiB of memory, the peers have all of the machine's.")

    def take(self, name):
        """Takes one round of a load. Returns the sample of each mode, and that of `fio`."""
        load = LOADS[name]
        if isinstance(load, Produce):
            modes, prepare, measure = self.modes, self.warm_up, self.produce
        else:
            modes = [mode for mode in self.modes if mode.is_first]
            prepare, measure = self.store, self.read
        for mode in modes:
            prepare(mode, load)
        found = {"fio": {"mb_per_s": disk_rate(self.machine, load.fio, self.seconds / 2)}}
        # Each round has the opposite order of the last one.
        for mode in modes[::-1 if next(self.turns) % 2 else 1]:
            found[mode.name] = measure(mode, load)
        return found

    def is_new(self, *preparation):
        is_new = preparation not in self.done
        self.done.add(preparation)
        return is_new

    def warm_up(self, mode, _):
        """Wraps ouzel's journal, and gives the JVM enough requests of each kind to compile their code."""
        server = mode.server
        if not self.is_new(server):
            return
        if isinstance(server, servers.Ouzel):
            server.warm_up(self.machine)
            server.delete("warm-up")
        if isinstance(server, servers.Kafka):
            print("warming up the JVM", file=sys.stderr)
            single = replace(LOADS["single-records"], rate=0)
            for load, is_durable, batches in ((single, True, 2000), (LOADS["large-batches"], False, 600), (single, False, 100_000), (LOADS["small-batches"], False, 40_000)):
                with self.topic(server, is_durable) as topic:
                    size = batches * load.batch_records * load.record_kib * (10 if self.machine.is_quick else 1024)
                    send(server, topic, load, size=size)
        self.machine.settle(server)

    @contextlib.contextmanager
    def topic(self, server, is_durable):
        topic = next(self.topics)
        server.create(topic, 1, is_durable)
        yield topic
        server.delete(topic)
        self.machine.settle(server)

    def produce(self, mode, load):
        with self.topic(mode.server, mode.is_durable) as topic:
            return self.metered(mode.server, lambda: send(mode.server, topic, load, seconds=self.seconds, warm_up_s=self.seconds / 4))

    def bytes_of(self, load):
        return load.mib << (17 if self.machine.is_quick else 20)

    def store(self, mode, load):
        server = mode.server
        if isinstance(server, servers.Kafka) and self.is_new(server, "fetches"):
            self.warm_up(mode, load)
            # The JVM compiles the code of a fetch after some thousand calls.
            warming = LOADS["ten-readers"]
            self.store(mode, warming)
            for _ in range(1 if self.machine.is_quick else 8):
                self.fetch(server, warming)
            self.machine.settle(server)
        if self.is_new(server, load.mib):
            server.create(f"stored{load.mib}", READ_PARTITIONS, mode.is_durable)
            send(server, f"stored{load.mib}", STORED, READ_PARTITIONS, size=self.bytes_of(load))
            self.machine.settle(server)

    def read(self, mode, load):
        server = mode.server
        # If the records fit into a cache, readers must not profit from earlier rounds.
        if load.is_cold or load.mib < servers.MEMORY_MIB:
            server.forget()
            self.machine.settle(server)
        # The first reader comes just before, because some hosts reclaim an idle page cache.
        if not load.is_cold:
            self.fetch(server, replace(load, readers=1))
        before = server.cache_counts()
        found = self.metered(server, lambda: self.fetch(server, load, ANY_SECONDS if load.readers == 1 else self.seconds))
        if load.is_cold and found["read_per_byte"] < 0.9:
            raise Missing(f"{mode.name} read only {found['read_per_byte']:.0%} of the cold records from the disk")
        hits, misses = (now - earlier for now, earlier in zip(server.cache_counts(), before))
        return {**found, "stored_mib": self.bytes_of(load) >> 20, "hit_share": hits / max(hits + misses, 1)}

    def fetch(self, server, load, seconds=ANY_SECONDS):
        return generate(server, "consume", f"stored{load.mib}", READ_PARTITIONS, seconds, self.bytes_of(load), load.readers)

    def metered(self, server, work):
        """Adds the server's costs to the report of a load. They include the work that it leaves for later."""
        def counters():
            return self.machine.device() or (*server.device_bytes(), math.nan)
        before, unwritten, cpu_s, workers_s = counters(), server.unwritten_bytes(), server.cpu_s(), kernel_workers()
        report = work()
        flushes, rss = counters()[2] - before[2], server.memory_bytes()
        self.machine.settle(server)
        read, written, _ = (now - earlier for now, earlier in zip(counters(), before))
        return {**report, "cpu_s_per_gb": (server.cpu_s() - cpu_s + workers_s()) / report["bytes"] * 1e9, "rss_mib": rss / 2**20,
                "read_per_byte": read / report["bytes"], "written_per_byte": (written + server.unwritten_bytes() - unwritten) / report["bytes"],
                **({} if math.isnan(flushes) else {"flushes_per_s": flushes / report["seconds"]})}


def send(server, topic, load, partitions=1, seconds=ANY_SECONDS, size=ANY_BYTES, warm_up_s=0):
    return generate(server, "produce", topic, partitions, seconds, size, load.record_kib << 10, load.batch_records, warm_up_s, load.rate)


def generate(server, kind, *words):
    return json.loads(run([servers.generator(), kind, server.port, *words], core=GENERATOR_CORE))
