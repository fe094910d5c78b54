"""The servers of the comparison. Each can create and delete a topic, and forget the records that it has in memory."""
import glob
import os
from dataclasses import dataclass

from benchmarks.measuring import BROKER_CORE, Missing, Serve, drop_pages, run
from harness import brokers, cache, command, install, wire
from harness.results import until

# ouzel's default.
MEMORY_MIB = 512
SOURCES = os.path.join(os.path.dirname(__file__), "generator")


@dataclass
class Mode:
    """A server at one level of durability. Only a server's first mode is measured with readers."""
    name: str
    server: brokers.Broker
    is_durable: bool
    syncs: str
    is_first: bool = True


def ouzel(machine, directory):
    # The requests that create topics follow the schemas in the jar of Kafka's clients.
    command.prepared("install_programs", "java:default-jdk-headless", "mvn:maven")
    yield Mode("ouzel", Ouzel(machine, directory), True, "Each record, before its acknowledgement. This is the default.")


def glommio(machine, directory):
    yield Mode("ouzel, glommio", Ouzel(machine, directory, executor="glommio"), True, "As ouzel. The shard runs on glommio: --executor glommio.")


def kafka(_, directory):
    # Deleted topics leave the disk before the next server's turn, and the idle controller syncs nothing.
    settings = {"log.segment.delete.delay.ms": 200, "log.initial.task.delay.ms": 200, "metadata.max.idle.interval.ms": 0}
    server = Kafka(install.Installed().jars(), directory, settings=settings, cpus=BROKER_CORE)
    yield Mode("Kafka", server, False, "Nothing before the acknowledgement. The kernel writes the page cache back later. This is the default.")
    yield Mode("Kafka, synced", server, True, "Each batch, before its acknowledgement: flush.messages=1.", False)


PEERS = {"glommio": glommio, "kafka": kafka}


def generator():
    """Returns the path of the load generator, which is compiled on first use."""
    def compile_into(directory):
        command.prepared("prepare_host")
        if not os.path.exists("/usr/include/librdkafka/rdkafka.h"):
            command.prepared("install_programs", "no-program:librdkafka-dev")
        install.Installed().run([install.need("cc"), "-O2", "-Wall", "-pthread", "-o", f"{directory}/load", "load.c", "kafka.c", "-lrdkafka"], cwd=SOURCES)

    sources = [install.contents(path) for path in sorted(glob.glob(f"{SOURCES}/*"))]
    return os.path.join(cache.entry("load-generator", sources, compile_into), "load")


class Server:
    """The behaviour that ouzel and Kafka share."""

    # The topic settings that make the server fsync before it acknowledges.
    synced = ()

    def forget(self):
        """Empties the server's own caches with a restart, and drops its files from the page cache."""
        self.stop()
        self.start()
        self.drop_pages()

    def drop_pages(self):
        run(["sync", "--file-system", self.data])
        drop_pages(self.data)

    def unwritten_bytes(self):
        """Returns the bytes that the idle server will write later."""
        return 0

    def cache_counts(self):
        """Returns the hits and the misses of the server's own cache, if it has one."""
        return 0, 0

    def create(self, topic, partitions, is_durable):
        with wire.Client(self.bootstrap) as client:
            client.create_topics([topic], partitions, self.synced if is_durable else ())
            if until(False, lambda: any(client.fetch(topic, partition, 0)[0] for partition in range(partitions)), every_s=0.02):
                raise wire.Refused(f"topic {topic} has no leader")

    def delete(self, topic):
        with wire.Client(self.bootstrap) as client:
            client.delete_topics([topic])


class Ouzel(Server, Serve):
    def __init__(self, machine, directory, **settings):
        super().__init__(machine, directory, {**machine.journal, "memory.bytes.max": f"{MEMORY_MIB}MiB", **settings})

    def version(self):
        return run([self.binary, "--version"]).splitlines()[0]

    def unwritten_bytes(self):
        return self.metric("ouzel_dirty_bytes")

    def cache_counts(self):
        return self.metric("ouzel_cache_hits_total"), self.metric("ouzel_cache_misses_total")


class Kafka(Server, brokers.Kafka):
    synced = [("flush.messages", "1")]

    def version(self):
        return f"Apache Kafka {install.KAFKA}, {run(['java', '--version']).splitlines()[0]}, heap of {self.heap}"

    def delete(self, topic):
        super().delete(topic)
        if until([], lambda: glob.glob(f"{self.data}/{topic}-*"), every_s=0.05):
            raise Missing(f"Kafka keeps the files of topic {topic}")

    def forget(self):
        """Keeps the JVM warm: Kafka has no cache of its own."""
        self.drop_pages()
