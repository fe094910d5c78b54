"""Stock clients that behave as applications do: they read slowly, and abort a transaction when they are in trouble."""

import time

from programs.nemesis import load
from programs.nemesis.transactions import clients

# The topic that refuses each batch.
REFUSING = "refusing"
TOPICS = {REFUSING: {**load.COMMON, "max.message.bytes": "1"}}
PLACES = [place for place in clients.PLACES if place[0] == clients.PLAIN]
REFUSED_SHARE = 0.1
# Time for which a producer waits for its acknowledgements in a fault. Its requests time out before: if
# one fails during the abort, librdkafka waits for the timeout of the transaction, and then begins a new epoch.
PATIENCE_S = clients.REQUEST_TIMEOUT_S + 2


class SlowConsumer(clients.Consumer):
    role = "slow-consumer"

    def __init__(self, client, command, run):
        super().__init__(client, command, run, None)
        self.reads = run.observations.reads[client]

    def note(self, read):
        self.reads.append(read)


class AbortingProducer(clients.Producer):
    """A producer that also aborts after a refused record, and while a fault holds up its batches. It goes on at once in
    the same partitions, so a client that keeps its epoch may use a sequence again.
    """

    def __init__(self, client, command, run, chance):
        super().__init__(client, command, run, chance)
        self.fault_is_near = run.fault_is_near

    def transact(self, host):
        if self.fault_is_near.is_set():
            return self.abort_after(self.meet_fault, host)
        if self.chance.random() < REFUSED_SHARE:
            return self.abort_after(self.meet_refusal, host)
        return super().transact(host)

    def abort_after(self, trouble, host):
        """Aborts a transaction, and commits the next one. Returns whether the producer can begin another one."""
        aborted = self.begin()
        if self.ask(host, "begin") == "ok" and self.write_all(host, aborted):
            trouble(host, aborted)
        if self.ask(host, "abort") != "ok":
            return False

        following = self.begin()
        if self.ask(host, "begin") == "ok" and self.write_all(host, following):
            return self.commit(host, following)
        return self.ask(host, "abort") == "ok"

    def meet_fault(self, host, one):
        while self.fault_is_near.is_set():
            self.pause()
            self.write_all(host, one)
        time.sleep(PATIENCE_S)

    def meet_refusal(self, host, one):
        self.write(host, one, (REFUSING, 0))
        self.ask(host, "flush")

    def write_all(self, host, one):
        return all(self.write(host, one, place) for place in PLACES)
