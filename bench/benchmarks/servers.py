"""A single node of ouzel and one of Apache Kafka, side by side on one core. Each can create and delete a topic, and
forget the records that it has in memory."""

import contextlib
import glob
import os

from benchmarks.measuring import BROKER_CORE, Missing, Serve, drop_pages, run
from harness import brokers, command, install, wire
from harness.results import until

# ouzel's default.
MEMORY_MIB = 512
# Deleted topics leave the disk before the next server's turn, and the idle controller syncs nothing.
KAFKA_SETTINGS = {
    "log.segment.delete.delay.ms": 200,
    "log.initial.task.delay.ms": 200,
    "metadata.max.idle.interval.ms": 0,
}


@contextlib.contextmanager
def started(machine, directory):
    """Runs ouzel and Kafka until the end of the block, and yields them by name. Both have their default durability, so
    ouzel fsyncs before it acknowledges and Kafka does not."""
    # Kafka needs these, and so do our requests that create topics, which follow the schemas in its clients' jar.
    command.prepared("install_programs", "java:default-jdk-headless", "mvn:maven")
    jars = install.Installed().jars()

    with Ouzel(machine, os.path.join(directory, "ouzel")) as ouzel:
        kafka = Kafka(jars, os.path.join(directory, "kafka"), settings=KAFKA_SETTINGS, cpus=BROKER_CORE)
        try:
            kafka.start()
            yield {"ouzel": ouzel, "Kafka": kafka}
        finally:
            kafka.kill()


class Server:
    """The behaviour that ouzel and Kafka share."""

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

    def create(self, topic, partitions):
        with wire.Client(self.bootstrap) as client:
            client.create_topics([topic], partitions)
            if until(
                False,
                lambda: any(client.fetch(topic, partition, 0)[0] for partition in range(partitions)),
                every_s=0.02,
            ):
                raise wire.Refused(f"topic {topic} has no leader")

    def delete(self, topic):
        with wire.Client(self.bootstrap) as client:
            client.delete_topics([topic])


class Ouzel(Server, Serve):
    def __init__(self, machine, directory):
        super().__init__(machine, directory, {**machine.journal, "memory.bytes.max": f"{MEMORY_MIB}MiB"})

    def unwritten_bytes(self):
        return self.metric("ouzel_dirty_bytes")

    def cache_counts(self):
        return self.metric("ouzel_cache_hits_total"), self.metric("ouzel_cache_misses_total")


class Kafka(Server, brokers.Kafka):
    def delete(self, topic):
        super().delete(topic)
        if until([], lambda: glob.glob(f"{self.data}/{topic}-*"), every_s=0.05):
            raise Missing(f"Kafka keeps the files of topic {topic}")

    def forget(self):
        """Keeps the JVM warm: Kafka has no cache of its own."""
        self.drop_pages()
