"""The clients of a run with transactions. Each has a thread, which drives a transactor and writes the ledger."""

import contextlib
import itertools
import math
import os
import threading
import time

from harness.hosts.transactors import Transactor
from programs.nemesis import load
from programs.nemesis.transactions.checker import COMMITTED, Read, Transaction, Write

# Each key is unique, so compaction must keep all committed values.
PLAIN, COMPACTED = "transactions", "transactions-compacted"
TOPICS = {PLAIN: load.COMMON, COMPACTED: load.TOPICS[load.KEYS]}
PLACES = [(topic, index) for topic in TOPICS for index in range(load.PARTITIONS)]
# The first timeout outlasts each fault. The second is that of a transaction which its producer abandons.
TIMEOUT_S, SHORT_TIMEOUT_S = 60, 4
# The transactors give up a command after a minute, and a request after three seconds.
RESPONSE_S_MAX, REQUEST_TIMEOUT_S = 150, 3
# Time for which the kernel may still deliver a request of a closed connection.
DELAY_S_MAX = 120
WRITES = (2, 6)
ABORT_SHARE, FLUSH_SHARE = 0.25, 0.8
# Longest pause after a write and before the end of a transaction. The pauses limit the load, and make transactions
# interleave.
PAUSE_S_MAX = 0.25
LOOK_S = 0.5


class Client:
    """A thread that runs `work` during a `with` block. A transactor that ends or hangs is noted as a failure."""

    def __init__(self, client, command, run, chance):
        self.client, self.command, self.ledger, self.history, self.chance = (
            client,
            command,
            run.ledger,
            run.history,
            chance,
        )
        self.name, self.life_s = f"{self.role}-{client}", run.life_s
        self.log = os.path.join(run.directory, f"{self.name}.log")
        self.ending, self.thread = threading.Event(), threading.Thread(target=self.live, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, error, *_):
        self.ending.set()
        if not error:
            self.thread.join()

    def live(self):
        try:
            self.work()
        except Exception as error:
            self.history.note("failed", f"{self.name}: {error!r}", time.monotonic())

    def start(self):
        return Transactor(self.command, self.log)


class Consumer(Client):
    """A `read_committed` consumer of all places."""

    role = "consumer"

    def work(self):
        with self.start() as host:
            while not self.ending.is_set():
                if line := host.line(LOOK_S):
                    if not (words := line.split())[1].isdigit():
                        raise RuntimeError(line)
                    topic, index, offset, value = words
                    self.note(Read((topic, int(index)), int(offset), value, time.monotonic()))

    def note(self, read):
        self.ledger.reads[self.client].append(read)


class Loop(Client):
    """A consume-transform-produce loop. Until it is `calm`, its process is often killed, or paused and replaced."""

    role = "loop"

    def __init__(self, client, command, run, chance):
        self.group = self.target = f"copy-{client}"
        super().__init__(client, [*command, "copy", f"loop-{client}", self.group, PLAIN, self.target], run, chance)
        self.calm = threading.Event()

    def work(self):
        with contextlib.ExitStack() as zombies:
            zombie = None
            while not self.ending.wait(LOOK_S):
                with contextlib.suppress(BrokenPipeError), contextlib.ExitStack() as stack:
                    host = stack.enter_context(self.start())
                    while not self.ending.is_set() and not host.line(LOOK_S).startswith("committed"):
                        pass
                    if zombie:
                        zombie.resume()
                    end = time.monotonic() + self.chance.uniform(*self.life_s)
                    while not self.ending.is_set() and (self.calm.is_set() or time.monotonic() < end):
                        host.line(self.chance.uniform(0, LOOK_S))
                        # A zombie that stays in the group may keep partitions from its successor.
                        if zombie and time.monotonic() > end - self.life_s[0] / 2:
                            zombies.close()
                    zombies.close()
                    if zombie := self.chance.random() < 0.5 and host:
                        host.pause()
                        zombies.push(stack.pop_all())


class Producer(Client):
    """The processes of one transactional id, one after the other. Each ends in the middle of a transaction."""

    role = "producer"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.numbers, self.abandoned = itertools.count(1), itertools.count()
        self.last_commit = self.contested_until = -math.inf

    def work(self):
        endings = itertools.cycle(
            self.chance.sample([self.replace, self.kill_in_commit, self.abandon, self.kill_when_open], 4)
        )
        while not self.ending.is_set():
            with self.start() as host:
                self.init(host)
                end = time.monotonic() + self.chance.uniform(*self.life_s)
                while time.monotonic() < end and not self.ending.is_set():
                    if not self.transact(host):
                        self.init(host)
                # Only the timeout ends the last transaction.
                (self.abandon if self.ending.is_set() else next(endings))(host)

    def ask(self, host, *words):
        host.tell(*words)
        if not (response := host.line(RESPONSE_S_MAX)):
            raise TimeoutError(f"no response to {words[0]} within {RESPONSE_S_MAX} s")
        return response

    def init(self, host):
        """Gives the transactional id to a process. Repeats the command until it succeeds."""
        end = time.monotonic() + RESPONSE_S_MAX
        while True:
            began, response = time.monotonic(), self.ask(host, "init", self.name, 1000 * TIMEOUT_S)
            if response != "ok" or time.monotonic() - began > REQUEST_TIMEOUT_S:
                self.contested_until = time.monotonic() + DELAY_S_MAX
            if response == "ok":
                return
            if time.monotonic() > end:
                raise TimeoutError(f"init fails for {RESPONSE_S_MAX} s: {response}")
            time.sleep(LOOK_S)

    def transact(self, host):
        """Runs one transaction. Returns whether the producer can begin another one."""
        one = self.begin()
        if not self.fill(host, one) or self.chance.random() < ABORT_SHARE:
            return self.ask(host, "abort") == "ok"
        return self.commit(host, one)

    def begin(self, transactional_id=None, timeout_s=TIMEOUT_S):
        one = Transaction(
            f"{self.client}-{next(self.numbers)}",
            self.client,
            transactional_id or self.name,
            timeout_s,
            time.monotonic(),
        )
        self.ledger.transactions.append(one)
        return one

    def fill(self, host, one, flush_share=FLUSH_SHARE):
        """Begins a transaction in the process, and writes its values. Returns whether all commands have succeeded."""
        if self.ask(host, "begin") != "ok":
            return False
        for _ in range(self.chance.randint(*WRITES)):
            self.pause()
            if not self.write(host, one):
                return False
        if self.chance.random() >= flush_share:
            return True
        one.is_flushed = self.ask(host, "flush") == "ok"
        self.pause()
        return one.is_flushed

    def write(self, host, one, place=None):
        write = Write(place or self.chance.choice(PLACES), f"{one.name}.{len(one.writes)}", time.monotonic())
        one.writes.append(write)
        one.is_flushed = False
        return self.ask(host, "send", *write.place, write.value, write.value) == "ok"

    def pause(self):
        time.sleep(self.chance.uniform(0, PAUSE_S_MAX))

    def commit(self, host, one):
        """Commits. Returns whether the producer can begin another transaction."""
        one.commit_sent = time.monotonic()
        one.response, one.ended = self.ask(host, "commit"), time.monotonic()
        one.is_contested = one.response == "fenced" and one.began < self.contested_until
        if one.result == COMMITTED:
            self.last_commit = one.commit_sent
        return one.response.startswith(("ok", "aborted"))

    def kill_when_open(self, host):
        self.fill(host, self.begin())

    def kill_in_commit(self, host):
        if self.fill(host, one := self.begin()):
            one.commit_sent = time.monotonic()
            host.tell("commit")
            time.sleep(self.chance.choice((0, 0.001, 0.003, 0.01)))

    def abandon(self, host):
        """Leaves a transaction open, under a transactional id that no process takes again."""
        transactional_id = self.abandoned_id(next(self.abandoned))
        if self.ask(host, "init", transactional_id, 1000 * SHORT_TIMEOUT_S) == "ok":
            self.fill(host, self.begin(transactional_id, SHORT_TIMEOUT_S), flush_share=1)

    def abandoned_id(self, number):
        return f"abandoned-{self.client}-{number}"

    def replace(self, zombie):
        """Pauses a process in a transaction. It goes on to commit while its successor has a transaction open."""
        if not self.fill(zombie, old := self.begin()):
            return
        zombie.pause()
        with self.start() as successor:
            self.init(successor)
            old.is_replaced = True
            is_open = self.fill(successor, new := self.begin(), flush_share=1)
            zombie.resume()
            if self.chance.random() < 0.5:
                self.write(zombie, old)
            self.commit(zombie, old)
            if is_open:
                self.commit(successor, new)
