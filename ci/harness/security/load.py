"""An idempotent producer that sends numbers during a change of the cluster, and the check that none is lost."""

import threading

import confluent_kafka

from harness.results import until

TURN_S, WITHIN_S = 0.02, 60


class Load:
    """A thread that produces during a `with` block. Its records begin with its name, which is also its client id."""

    def __init__(self, name, topic, settings):
        self.name, self.topic, self.sent, self.acked, self.failures = name, topic, [], 0, []
        self.producer = confluent_kafka.Producer(
            {
                "client.id": name,
                **settings,
                "enable.idempotence": True,
                "log_level": 0,
                "reconnect.backoff.max.ms": 500,
                "sticky.partitioning.linger.ms": 0,
            }
        )
        self.ending, self.thread = threading.Event(), threading.Thread(target=self.produce, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, error, *_):
        self.ending.set()
        self.thread.join()
        self.producer.flush(0 if error else WITHIN_S)
        self.producer.close()

    def produce(self):
        while not self.ending.wait(TURN_S):
            self.sent.append(f"{self.name} {len(self.sent)}".encode())
            self.producer.produce(self.topic, self.sent[-1], on_delivery=self.delivered)
            self.producer.poll(0)

    def delivered(self, error, _):
        if error:
            self.failures.append(error.name())
        else:
            self.acked += 1

    def goes_on(self):
        """Returns whether more records are acknowledged than have been sent so far."""
        wanted = len(self.sent) + 10
        return until(True, lambda: self.acked >= wanted, WITHIN_S, TURN_S)

    def faults(self, reader):
        """Compares the topic with the records of an ended load. Returns a description of each fault."""
        found = []
        if self.acked != len(self.sent) or self.failures:
            found.append(f"{self.acked} of {len(self.sent)} records are acknowledged; errors: {self.failures[:3]}")

        stored = [value for _, value in reader.read(self.topic) if value.startswith(f"{self.name} ".encode())]
        if sorted(stored) != sorted(self.sent):
            found.append(f"the {len(stored)} stored records differ from the {len(self.sent)} sent ones")
        return found
