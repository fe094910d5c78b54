"""The load of a run. All of it comes from stock clients.

streams   librdkafka and Java each produce and consume numbers (cluster/ledger.py)
groups    a classic group and a KIP-848 group read the stream of librdkafka (groups/ledger.py)
bulk      records that fill segments and journals (ledger.py)
keys      a compacted topic, in which each key is written, replaced and deleted, and never written again (ledger.py)
"""

import functools
import logging
import os
import threading
import time

import confluent_kafka

from harness import group_ledger, hosts, ledger, logins
from harness.group_host import SESSION_MS, GroupHost
from harness.streams import Stream

# The JVM starts first, while nothing else needs the CPU.
JAVA, LIBRDKAFKA = CLIENTS = "kafka-clients", "confluent-kafka"
BULK, KEYS = "bulk", "keys"
# Each group has the name of its protocol.
GROUPS = ("classic", "consumer")
PARTITIONS = 3
TURN_MS = 250
# A short timeout makes the producers send batches again that may be stored already.
TIMEOUT_MS = 3000
# A node whose clock is behind must not refuse records.
COMMON = {"segment.bytes": "1048576", "message.timestamp.after.max.ms": str(1 << 62)}
TOPICS = {
    BULK: COMMON,
    LIBRDKAFKA: COMMON,
    JAVA: COMMON,
    KEYS: {
        **COMMON,
        "cleanup.policy": "compact",
        "segment.ms": "3000",
        "min.cleanable.dirty.ratio": "0.01",
        "delete.retention.ms": "3000",
    },
}
# Records of a turn, and the size of a value.
TURN_RECORDS, VALUE_BYTES = 6, 1000
# A burst exceeds the window of a replica set, so that an absent replica has to copy records.
BURST_RECORDS, BURST_VALUE_BYTES = 60, 30_000
LIVE_KEYS = 100
FLUSH_S_MAX = 60
# The binding can turn a fatal error of a producer into a SystemError.
FATAL = confluent_kafka.KafkaException, BufferError, SystemError


def stream(installed, client, name, bootstrap, directory, turn_ms=TURN_MS):
    """Returns a stream of a client on the topic `name`."""
    kind, words, environment = hosts.kinds(installed)[client]()
    return Stream(kind(name, words, directory, bootstrap, environment), PARTITIONS, directory, turn_ms)


class Groups:
    """Two groups of two members, in one process."""

    def __init__(self, installed, bootstrap, directory, has_defaults):
        _, words, environment = hosts.kinds(installed)[LIBRDKAFKA]()
        self.host, self.members = GroupHost([*words, bootstrap], environment, os.path.join(directory, "members")), {}
        for protocol in GROUPS:
            self.members[protocol] = [group_ledger.Member(f"{protocol}-{number}") for number in (1, 2)]
            for member in self.members[protocol]:
                self.host.tell(
                    member,
                    do="start",
                    name=member.name,
                    group=protocol,
                    protocol=protocol,
                    topics=[LIBRDKAFKA],
                    session_ms=SESSION_MS,
                    commit_ms=1000,
                    has_defaults=has_defaults,
                )

    def are_balanced(self):
        """Returns whether each member has partitions, and each partition an owner in each group."""
        shares = [[len(member.owned()) for member in found] for found in self.members.values()]
        return all(all(counts) and sum(counts) == PARTITIONS for counts in shares)

    def behind(self, ends):
        return [
            f"group {group}, {text}"
            for group, found in self.members.items()
            for text in group_ledger.missing(found, ends)
        ]

    def faults(self, ends):
        """Returns the broken rules. Two members may own a partition for a while if one of them is cut off."""
        return [
            f"group {group}: {text}"
            for group, found in self.members.items()
            for rule, text in group_ledger.checked(found, ends).items()
            if text and rule != "no two owners"
        ]


class Records:
    """The producer of the topics `bulk` and `keys`, in a thread of its own during a `with` block."""

    def __init__(self, bootstrap, directory, chance, has_defaults):
        self.chance, self.ending, self.wants_burst = chance, threading.Event(), threading.Event()
        self.ledgers = {topic: [ledger.Ledger(topic, index) for index in range(PARTITIONS)] for topic in (BULK, KEYS)}
        self.live_keys, self.refusals = [[] for _ in range(PARTITIONS)], []
        hasty = {} if has_defaults else {"socket.timeout.ms": TIMEOUT_MS, "reconnect.backoff.max.ms": 500}
        # The log tells why the producer has begun a new epoch, in which a node recognises no retry.
        log, file = logging.Logger("records"), logging.FileHandler(os.path.join(directory, "records.log"))
        file.setFormatter(logging.Formatter("%(asctime)s %(message)s"))
        log.addHandler(file)
        self.producer = confluent_kafka.Producer(
            {
                "bootstrap.servers": bootstrap,
                "enable.idempotence": True,
                "debug": "eos",
                "logger": log,
                **hasty,
                **logins.librdkafka(),
            }
        )
        self.thread = threading.Thread(target=self.produce, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, error, *_):
        self.ending.set()
        self.thread.join()
        try:
            if not error and (left := self.producer.flush(FLUSH_S_MAX)):
                self.refusals.append(f"{left} records are not acknowledged after {FLUSH_S_MAX} s")
        except FATAL as fatal:
            self.refusals.append(f"the producer of {BULK} and {KEYS} cannot flush: {fatal}")

    def produce(self):
        try:
            while not self.ending.wait(TURN_MS / 1000):
                self.send(TURN_RECORDS, VALUE_BYTES)
                if self.wants_burst.is_set():
                    self.wants_burst.clear()
                    self.send(BURST_RECORDS, BURST_VALUE_BYTES)
                self.producer.poll(0)
        except FATAL as error:
            self.refusals.append(f"the producer of {BULK} and {KEYS} has ended: {error}")

    def send(self, count, size):
        """Sends records to one partition of each topic."""
        for topic, ledgers in self.ledgers.items():
            log = self.chance.choice(ledgers)
            for _ in range(count):
                key, is_deleted = self.draw_key(log) if topic == KEYS else (b"%d" % len(log.records), False)
                record = ledger.Record(
                    key,
                    self.chance.randrange(len(ledger.POOL) - size),
                    None if is_deleted else size,
                    int(time.time() * 1000),
                    None,
                )
                self.producer.produce(
                    topic,
                    record.value,
                    key,
                    log.index,
                    timestamp=record.timestamp,
                    on_delivery=functools.partial(self.delivered, log, len(log.records)),
                )
                log.records.append(record)

    def draw_key(self, log):
        """Returns a key, and whether the record deletes it."""
        live = self.live_keys[log.index]
        if len(live) < LIVE_KEYS:
            live.append(b"key %d" % len(log.records))
            return live[-1], False
        index = self.chance.randrange(len(live))
        return (live.pop(index), True) if self.chance.random() < 0.5 else (live[index], False)

    def delivered(self, log, expected, error, message):
        if error:
            self.refusals.append(f"record {expected} of {log.name} was refused: {error.name()}")
        else:
            log.acknowledge(expected, -1001 if message.offset() is None else message.offset())
