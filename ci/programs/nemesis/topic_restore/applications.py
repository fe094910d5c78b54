"""The applications of one topic: a producer and a reader for each role, in each of two stock clients.

All clients keep their defaults, including automatic commits. Consumers only set auto.offset.reset=earliest, because a
lost position then shows as repeated records, and the lagging workers acknowledge explicitly.

A program has the arguments `BOOTSTRAP TOPIC PARTITIONS LEDGER LIBRARY ROLE...`, and a thread for each role. The group
of a reader is `TOPIC-LIBRARY-ROLE`. The program reads these commands from stdin, and ends when stdin does:

  lag              lagging consumers pause, and lagging workers keep releasing the next job of each partition
  catch-up         the lagging readers work normally again
  stop-producing   the producer waits for its outstanding records, and ends

Each line of a ledger is `TIME ROLE EVENT FACTS`, with the time in nanoseconds of the machine's monotonic clock:

  acked PARTITION OFFSET VALUE SENT   the broker has acknowledged a record that was sent at that time
  read PARTITION OFFSET VALUE         a reader has got a record
  accepted PARTITION OFFSET VALUE     a worker has run a job, and is about to acknowledge it
  confirmed PARTITION OFFSET VALUE    the broker has confirmed that acknowledgement
  stopped                             the producer has ended
  failed TEXT                         the client has raised an error that would end an ordinary application
"""

import contextlib
import os
import pathlib

from harness import install
from harness.hosts import transactors
from harness.program import Jvm, Program
from programs.nemesis.topic_restore.checker import Ack, History, Reader, Record, Sighting

JAVA, LIBRDKAFKA = LIBRARIES = "java", "librdkafka"
PRODUCER = "producer"
# The first three are members of groups: the classic protocol with an eager and a cooperative assignor, and KIP-848.
ROLES = (
    "classic",
    "cooperative",
    "consumer",
    "assigned",
    "queue",
    "lagging-classic",
    "lagging-cooperative",
    "lagging-consumer",
    "lagging-queue",
)
PARTITIONS = 3


class Applications(contextlib.ExitStack):
    """The programs of both clients, which run during a `with` block."""

    def __init__(self, installed, bootstrap, topic, directory):
        super().__init__()
        self.topic, self.programs, self.ledgers = topic, {}, {}
        self.history = History({(library, role): Reader(library, role) for library in LIBRARIES for role in ROLES})
        self.stopped_count = 0

        for library in LIBRARIES:
            ledger, log = (pathlib.Path(directory, f"{topic}-{library}.{kind}") for kind in ("ledger", "log"))
            ledger.touch()
            self.ledgers[library] = self.enter_context(ledger.open("rb"))
            words = [bootstrap, topic, str(PARTITIONS), str(ledger), library, PRODUCER, *ROLES]
            if library == JAVA:
                self.programs[library] = Jvm("JavaApplications", class_path(installed), log, words)
            else:
                module = "harness.hosts.confluent_applications"
                self.programs[library] = Program([installed.python(), "-m", module, *words], log)

    def start(self):
        for program in self.programs.values():
            self.callback(program.kill)
            program.start()

    def group_of(self, reader):
        return f"{self.topic}-{reader.library}-{reader.role}"

    def tell(self, command):
        for program in self.programs.values():
            print(command, file=program.process.stdin, flush=True)

    def update(self):
        """Adds the new lines of the ledgers to the history."""
        for library, ledger in self.ledgers.items():
            if not self.programs[library].runs():
                raise RuntimeError(f"the program of {library} has ended; its log: {self.programs[library].log}")
            lines, _, unfinished = ledger.read().rpartition(b"\n")
            ledger.seek(-len(unfinished), os.SEEK_CUR)
            for line in lines.decode().splitlines():
                self.add(library, *line.split())

    def add(self, library, time_ns, role, event, *facts):
        at = int(time_ns) / 1e9
        if event == "stopped":
            self.stopped_count += 1
        elif event == "failed":
            self.history.failures.append(f"{library} {role}: {' '.join(facts)}")
        elif event == "acked":
            self.history.acks.append(Ack(record_of(*facts[:3]), library, int(facts[3]) / 1e9, at))
        else:
            getattr(self.history.readers[library, role], event).append(Sighting(record_of(*facts), at))


def class_path(installed):
    source = os.path.join(install.HOSTS, "JavaApplications.java")
    return installed.compiled("java-applications", source, "java-transactor-jars", transactors.JARS)


def record_of(partition, offset, value):
    return Record(int(partition), int(offset), value)
