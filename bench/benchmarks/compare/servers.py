"""The servers of the comparison. Each can create and delete a topic, and forget the records that it has in memory."""
import glob
import json
import os
import socket
from dataclasses import dataclass

from benchmarks.measuring import BROKER_CORE, Missing, Serve, drop_pages, run
from harness import brokers, cache, command, install, wire
from harness.results import until

# Debian 12 has 2.9, which cannot sync before it acknowledges.
NATS = "github.com/nats-io/nats-server/v2@v2.15.0"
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


def nats(_, directory):
    yield Mode("NATS", Nats(f"{directory}/default", "2m"), False, "JetStream's files every two minutes. This is the default.")
    yield Mode("NATS, synced", Nats(f"{directory}/synced", "always"), True, "Each record, before its acknowledgement: sync_interval=always.", False)


def redis(_, directory):
    yield Mode("Redis", Redis(f"{directory}/default", "no"), False, "Nothing: records are only in memory. This is the default, without its snapshots.")
    yield Mode("Redis, synced", Redis(f"{directory}/synced", "yes"), True,
               "The append-only file, before the acknowledgement: appendfsync=always. The file is never rewritten.", False)


PEERS = {"glommio": glommio, "kafka": kafka, "nats": nats, "redis": redis}


def generator(protocol):
    """Returns the path of the generator for a protocol. Compiles it once."""
    def compile_into(directory):
        command.prepared("prepare_host")
        if protocol == "kafka" and not os.path.exists("/usr/include/librdkafka/rdkafka.h"):
            command.prepared("install_programs", "no-program:librdkafka-dev")
        install.Installed().run([install.need("cc"), "-O2", "-Wall", "-pthread", "-o", f"{directory}/load", "load.c", f"{protocol}.c",
                                 "-lrdkafka" if protocol == "kafka" else "lines.c"], cwd=SOURCES)

    sources = [install.contents(path) for path in sorted(glob.glob(f"{SOURCES}/*"))]
    return os.path.join(cache.entry(f"load-{protocol}", sources, compile_into), "load")


def install_nats(directory):
    installed = install.Installed()
    installed.run([installed.go_compiler(), "install", NATS], env={**os.environ, "GOBIN": directory, "CGO_ENABLED": "0"})


class Server:
    """The behaviour that most servers share."""

    reads_from_disk = True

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


class KafkaWire(Server):
    protocol, synced = "kafka", ()

    def create(self, topic, partitions, is_durable):
        with wire.Client(self.bootstrap) as client:
            client.create_topics([topic], partitions, self.synced if is_durable else ())
            if until(False, lambda: any(client.fetch(topic, partition, 0)[0] for partition in range(partitions)), every_s=0.02):
                raise wire.Refused(f"topic {topic} has no leader")

    def delete(self, topic):
        with wire.Client(self.bootstrap) as client:
            client.delete_topics([topic])


class Ouzel(KafkaWire, Serve):
    def __init__(self, machine, directory, **settings):
        super().__init__(machine, directory, {**machine.journal, "memory.bytes.max": f"{MEMORY_MIB}MiB", **settings})

    def version(self):
        return run([self.binary, "--version"]).splitlines()[0]

    def unwritten_bytes(self):
        return self.metric("ouzel_dirty_bytes")

    def cache_counts(self):
        return self.metric("ouzel_cache_hits_total"), self.metric("ouzel_cache_misses_total")


class Kafka(KafkaWire, brokers.Kafka):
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


class TextServer(Server, brokers.Broker):
    """A server whose protocol is made of lines."""

    def is_ready(self):
        def responds():
            try:
                return bool(self.version())
            except (OSError, Missing):
                return False
        return until(True, responds, 1, 0.01)

    def ask(self, request, start):
        """Sends a request. Returns the first line of the response that has this start."""
        with socket.create_connection(("127.0.0.1", self.port), 60) as connection, connection.makefile() as lines:
            connection.sendall(f"{request}\r\n".encode())
            line = next((line.strip() for line in lines if line.startswith((start, "-"))), "-no response")
        if line.startswith("-") or '"error"' in line:
            raise Missing(f"{self.protocol}: {line}")
        return line


class Nats(TextServer):
    protocol = "nats"

    def __init__(self, directory, sync_interval):
        super().__init__(directory, cpus=BROKER_CORE)
        self.program = os.path.join(cache.entry("nats", [NATS], install_nats), "nats-server")
        with open(f"{directory}/nats.conf", "w") as file:
            json.dump({"listen": self.bootstrap, "jetstream": {"store_dir": self.data, "sync_interval": sync_interval}}, file, indent=1)

    def command(self):
        return [self.program, "--config", "nats.conf"]

    def version(self):
        return "NATS " + json.loads(self.ask("PING", "INFO").removeprefix("INFO"))["version"]

    def create(self, topic, *_):
        self.call(f"CREATE.{topic}", json.dumps({"name": topic, "storage": "file"}))

    def delete(self, topic):
        self.call(f"DELETE.{topic}", "")

    def call(self, api, body):
        self.ask(f"CONNECT {{}}\r\nSUB response 1\r\nPUB $JS.API.STREAM.{api} response {len(body)}\r\n{body}", "{")


class Redis(TextServer):
    protocol, reads_from_disk = "redis", False

    def __init__(self, directory, appends):
        super().__init__(directory, cpus=BROKER_CORE)
        command.prepared("install_programs", "redis-server:redis-server")
        self.program, self.appends = install.need("redis-server"), appends

    def command(self):
        # Snapshots and rewrites would run during the turns of other servers.
        return [self.program, "--bind", "127.0.0.1", "--port", self.port, "--save", "", "--appendonly", self.appends,
                "--appendfsync", "always", "--auto-aof-rewrite-percentage", 0]

    def version(self):
        return "Redis " + self.ask("INFO server", "redis_version:").partition(":")[2]

    def create(self, *_):
        """Does nothing: the first record creates a stream."""

    def delete(self, topic):
        self.ask(f"DEL {topic}", ":")

    def forget(self):
        """Does nothing: Redis has all records in memory."""
