"""The samples of stock consumers that are behind, slow or far away. Each has a result for ouzel and one for Kafka."""

import contextlib
import itertools
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks import servers
from benchmarks.bars.consumers import programs
from benchmarks.bars.consumers.programs import CLIENTS, FRANZ_GO, KAFKA_GO, LIBRDKAFKA
from benchmarks.bars.fixtures import on
from benchmarks.bars.slices import Probe
from benchmarks.measuring import GENERATOR_CORE
from harness import wire
from harness.results import until

# The topic `backlog` has batches of 100 KB, and is nearly three times as large as ouzel's memory.
BACKLOG_PARTITIONS, BACKLOG_RECORD_BYTES, BACKLOG_RECORDS = range(24), 10_000, 144_000
# The topic `archive` has batches of just under 1 MB, and a partition for each slow reader.
ARCHIVE_PARTITIONS, ARCHIVE_RECORD_BYTES = range(32), 1000
BUSY_BYTES_PER_S = 6_000_000
SLOW_BYTES_PER_S = 150_000
ROUND_TRIP_MS = 20
DEFAULT_BATCH_BYTES_MAX = 1_048_588
# The fast consumers next to the slow readers. These two start quickly and need no warm-up.
FAST_CLIENTS = (LIBRDKAFKA, FRANZ_GO)


@contextlib.contextmanager
def backlogs(machine):
    """Starts ouzel and Kafka, and stores the same records in both. That also wraps ouzel's journal three times."""
    programs.commands()
    with machine.new_directory(6) as directory, servers.started(machine, directory) as sides:
        for server in sides.values():
            server.create("live", 1)
            store(server, "archive", ARCHIVE_PARTITIONS, ARCHIVE_RECORD_BYTES, batch_records=980, batches=10)
            batches = BACKLOG_RECORDS // 10 // len(BACKLOG_PARTITIONS)
            store(server, "backlog", BACKLOG_PARTITIONS, BACKLOG_RECORD_BYTES, batch_records=10, batches=batches)
        warm_up_jvm(machine, sides["Kafka"])
        machine.settle(*sides.values())
        yield sides


def store(server, topic, partitions, record_bytes, batch_records, batches):
    server.create(topic, len(partitions))
    batch = wire.batch(*(os.urandom(record_bytes) for _ in range(batch_records)), timestamp=int(1000 * time.time()))
    with wire.Client(server.bootstrap) as client:
        for _ in range(batches):
            if errors := [error for _, error, _ in client.produce_to_each(topic, partitions, batch) if error]:
                raise wire.Refused(f"topic {topic} rejected a batch with error {errors[0]}")


def warm_up_jvm(machine, kafka):
    """Sends Kafka every kind of request that the samples send, because its JIT compilers share its core."""
    with Probe("live", 3000, 1, "receipt", kafka.bootstrap, core=GENERATOR_CORE) as probe:
        with probe.sending(0), slow_readers(kafka):
            for client in 2 * CLIENTS:
                catch_up(client, kafka.bootstrap, 0.4 * machine.seconds)


@on(backlogs)
def fairness(machine, sides):
    """Returns the records that each client got from each partition. Both servers run at the same time, because the
    load is light and nothing is timed."""
    for server in sides.values():
        reset(server)
    with ThreadPoolExecutor() as pool:
        return dict(zip(sides, pool.map(lambda server: busy_consumers(machine, server), sides.values())))


def busy_consumers(machine, server):
    rate = BUSY_BYTES_PER_S // BACKLOG_RECORD_BYTES
    with contextlib.ExitStack() as stack:
        running = [stack.enter_context(backlog_consumer(client, server.bootstrap, rate)) for client in CLIENTS]
        # librdkafka fetches its first 64 MiB before its queue is full, so those say nothing about a busy consumer.
        time.sleep(4 * machine.seconds)
        before = [program.records(BACKLOG_PARTITIONS) for program in running]
        time.sleep(4 * machine.seconds)
        return {
            program.name: [now - then for now, then in zip(program.records(BACKLOG_PARTITIONS), earlier)]
            for program, earlier in zip(running, before)
        }


def in_turns(measure, *arguments):
    """Returns a sample that measures one server after the other, in the opposite order of the last round."""
    rounds = itertools.count()

    @on(backlogs)
    def sample(machine, sides):
        order = list(sides)[:: -1 if next(rounds) % 2 else 1]
        return {name: measure(machine, sides[name], *arguments) for name in order}

    return sample


def slow_neighbours(machine, server, batch_bytes_max):
    """Measures fast consumers and a live one next to the slow readers (the subject), and without them both before and
    after (the reference)."""
    reset(server, batch_bytes_max)
    fill_page_cache(server)
    rates = {side: {client: [] for client in FAST_CLIENTS} for side in ("subject", "reference")}
    with Probe("live", 500, 1, "receipt", server.bootstrap, core=GENERATOR_CORE) as probe:

        def measure(side):
            # The probe runs on its own, because ouzel throttles reads from disk while a producer is active.
            with probe.sending(0.3):
                probe.measure(side, 0.7 * machine.seconds)
            for client in FAST_CLIENTS:
                rates[side][client].append(catch_up(client, server.bootstrap, 0.4 * machine.seconds))

        measure("reference")
        with slow_readers(server) as slow:
            measure("subject")
            measure("subject")
        measure("reference")
    mb_per_s = {side: {client: statistics.mean(found) for client, found in rates[side].items()} for side in rates}
    return {**probe.slices, **slow, "mb_per_s": mb_per_s}


@contextlib.contextmanager
def slow_readers(server):
    """Runs eight slow readers of each client. kafka-go reads its socket only as fast as the records are handled, while
    the others need a slow link. Yields a dictionary that gets the results at the end of the block."""
    results = {}
    with programs.proxy(server, bytes_per_s=SLOW_BYTES_PER_S) as link, contextlib.ExitStack() as stack:
        running = []
        for number, client in enumerate(CLIENTS):
            address, rate = link.bootstrap, 0
            if client == KAFKA_GO:
                address, rate = server.bootstrap, SLOW_BYTES_PER_S // ARCHIVE_RECORD_BYTES
            assignments = [[partition] for partition in ARCHIVE_PARTITIONS[number :: len(CLIENTS)]]
            running.append(stack.enter_context(programs.consumers(client, address, "archive", assignments, rate)))

        def bytes_per_reader():
            records = sum(sum(program.records(ARCHIVE_PARTITIONS)) for program in running)
            return records * ARCHIVE_RECORD_BYTES / len(ARCHIVE_PARTITIONS)

        # By then, all readers have started, and the first have completed a batch.
        time.sleep(8)
        before, started = bytes_per_reader(), time.monotonic()
        yield results
        results["slow_bytes_per_s"] = (bytes_per_reader() - before) / (time.monotonic() - started)
        results["closed"] = sum(program.counts()["closed"] for program in (link, *running))


def distance(machine, server):
    """Returns the MB/s at which each client catches up through a proxy that adds a round trip."""
    reset(server)
    fill_page_cache(server)
    rates = {}
    for client in CLIENTS:
        with programs.proxy(server, ROUND_TRIP_MS) as link:
            rates[client] = catch_up(client, link.bootstrap, 0.8 * machine.seconds)
    return rates


def reset(server, batch_bytes_max=DEFAULT_BATCH_BYTES_MAX):
    """Sets the batch limit of all topics, and leaves their records on disk only."""
    # The resource type 2 is a topic, and the operation 0 sets a value.
    configs = [{"Name": "max.message.bytes", "ConfigOperation": 0, "Value": str(batch_bytes_max)}]
    topics = [{"ResourceType": 2, "ResourceName": name, "Configs": configs} for name in ("live", "archive", "backlog")]
    with wire.Client(server.bootstrap) as client:
        client.change("IncrementalAlterConfigs", 0, Resources=topics)
    server.forget()


def fill_page_cache(server):
    """Reads the backlog into the page cache, so that a throughput does not depend on the noise of the disk."""
    catch_up(FRANZ_GO, server.bootstrap, 60)


def catch_up(client, bootstrap, seconds):
    """Returns the MB/s at which a client reads the backlog, from its first record until the end or the time limit."""
    with backlog_consumer(client, bootstrap) as program:

        def wait_for(records, within_s):
            until(True, lambda: sum(program.records(BACKLOG_PARTITIONS)) >= records, within_s, every_s=0.02)

        wait_for(1, 5)
        first, started = sum(program.records(BACKLOG_PARTITIONS)), time.monotonic()
        wait_for(BACKLOG_RECORDS, seconds)
        records = sum(program.records(BACKLOG_PARTITIONS)) - first
        return records * BACKLOG_RECORD_BYTES / 1e6 / (time.monotonic() - started)


def backlog_consumer(client, bootstrap, rate=0):
    return programs.consumers(client, bootstrap, "backlog", [BACKLOG_PARTITIONS], rate)


SAMPLES = {
    "fairness": fairness,
    "slow-neighbours": in_turns(slow_neighbours, DEFAULT_BATCH_BYTES_MAX),
    "slow-neighbours-10m": in_turns(slow_neighbours, 10 << 20),
    "distance": in_turns(distance),
}
