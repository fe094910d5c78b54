"""Programs with stock share consumers. Their arguments are `BOOTSTRAP GROUP TOPIC LEDGER THREADS`.

Each thread is one worker. It holds its jobs for a moment, appends `WORKER OFFSET COUNT VALUE` to the ledger for each,
and acknowledges them. It releases the first delivery of a value that ends with `!`, and accepts all others.
"""

import collections
import pathlib
import signal
import sys

from harness import kafka
from harness.program import Jvm, Program
from harness.results import until

JAVA, CONFLUENT = "java", "confluent-kafka"
WITHIN_S = 300

Delivery = collections.namedtuple("Delivery", "worker offset count value")


class Workers:
    """The workers of one queue, with their common ledger."""

    def __init__(self, testbed, queue):
        self.testbed, self.queue, self.programs = testbed, queue, []
        self.bootstrap = ",".join(queue.client.addresses)
        self.ledger = pathlib.Path(testbed.mkdir("workers"), "ledger")
        self.ledger.touch()

    def start(self, library, count):
        """Starts a program, and waits until its workers are members. Returns it."""
        words = [self.bootstrap, self.queue.group, self.queue.topic, str(self.ledger), str(count)]
        earlier = self.member_ids()
        program = self.launch(library, "JavaWorker", "confluent_worker", words)
        self.wait_for(count, lambda: len(self.member_ids() - earlier))
        return program

    def start_serial(self, library, poll_count):
        """Starts a program with one worker that runs one job at a time, as serial_worker.py describes. Returns it."""
        words = [self.bootstrap, self.queue.group, self.queue.topic, str(self.ledger), str(poll_count)]
        return self.launch(library, "SerialWorker", "serial_worker", words)

    def launch(self, library, java_class, python_module, words):
        log = self.ledger.with_name(f"{library}-{len(self.programs)}.log")
        if library == JAVA:
            source = pathlib.Path(__file__).with_name(f"{java_class}.java")
            program = Jvm(java_class, self.testbed.installed.compiled(f"queues-{java_class}", str(source)), log, words)
        else:
            program = Program([sys.executable, "-m", "programs", f"tests.queues.{python_module}", *words], log)
        self.programs.append(self.testbed.start(program))
        return program

    def member_ids(self):
        return {member["MemberId"] for member in self.queue.describe()["Members"]}

    def produce(self, jobs, codec="none"):
        settings = {
            "batch.num.messages": 50,
            "enable.idempotence": True,
            "compression.type": codec,
            "queue.buffering.max.messages": 0,
        }
        assert kafka.Client(self.bootstrap).produce(self.queue.topic, jobs, **settings) == []

    def occupy(self, jobs):
        """Produces a backlog while the workers are stopped. Returns once they have begun it."""
        for program in self.programs:
            program.process.send_signal(signal.SIGSTOP)
        self.produce(jobs)

        size = self.ledger.stat().st_size
        for program in self.programs:
            program.process.send_signal(signal.SIGCONT)
        assert until(True, lambda: self.ledger.stat().st_size > size, WITHIN_S, 0.01)

    def wait_for(self, expected, look):
        def checked():
            assert not [program.log for program in self.programs if not program.runs()], (
                "a program of workers has ended"
            )
            return look()

        found = until(expected, checked, WITHIN_S)
        assert found == expected, f"the workers reach {found}, not {expected}"

    def deliveries(self):
        """Returns the whole lines of the ledger. A kill can cut a line, which then runs into the next one."""
        rows = (line.split()[-4:] for line in self.ledger.read_text().split("\n")[:-1])
        return [Delivery(worker, int(offset), int(count), value) for worker, offset, count, value in rows]
