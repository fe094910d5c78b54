"""Probes for the wrong responses that harm a stock client only with bad luck. Each has a thread for each node."""

import collections
import contextlib
import struct
import threading
import time
from dataclasses import dataclass

from harness import schemas, wire
from harness.transactions import errors
from harness.transactions.client import by_topic, error_of
from programs.nemesis import load, probes
from programs.nemesis.history import Service
from programs.nemesis.overlaps.checker import Fetch, Produced, Refusal
from programs.nemesis.transactions import stable
from programs.nemesis.transactions.run import STATE_TOPIC

RETRIES, MARKERS = "retries", "markers"
TOPICS = {RETRIES: load.COMMON, MARKERS: load.COMMON}
TRANSACTIONAL_IDS = [f"t-{number}" for number in range(4)]
FETCH_WAIT_MS, FETCH_BYTES = 1000, 1 << 16
LEADER_EPOCH_AT = 12
# librdkafka reports DUPLICATE_SEQUENCE_NUMBER as a success.
DUPLICATE_SEQUENCE = 46
# The batches of a short-lived producer.
JOB_BATCHES = 5
TURN_S = 0.8


@dataclass
class Producer:
    """An idempotent producer of one partition."""

    id: int
    acked: int = 0


class Watchers(stable.Probes):
    def __init__(self, cluster, history, ledger, observations):
        super().__init__(cluster, history, ledger)
        self.observations, self.positions = observations, collections.Counter()
        # Place -> a producer that stays and a short-lived one. Transactional id -> its producer id and epoch.
        self.producers, self.identities = collections.defaultdict(list), {}
        # Two nodes may claim a partition, but a producer has one request at a time.
        self.locks = collections.defaultdict(threading.Lock)
        # The function of each thread, and its pause.
        self.turns = [(self.fetch, 0), (self.produce, TURN_S), (self.transact, TURN_S)]
        # Otherwise each thread would read the schemas, and that time would count as a stall of the cluster.
        schemas.schemas()

    def __enter__(self):
        replicas = self.cluster.replicas_of(STATE_TOPIC)
        for name in TRANSACTIONAL_IDS:
            self.history.services[f"transactional id {name}"] = Service(
                replicas[probes.partition_of(name)], time.monotonic()
            )
        return super().__enter__()

    def watch(self, node):
        threads = [threading.Thread(target=self.repeat, args=(node, *turn), daemon=True) for turn in self.turns]
        for thread in threads:
            thread.start()
        super().watch(node)
        for thread in threads:
            thread.join()

    def repeat(self, node, turn, pause_s):
        while not self.ending.wait(probes.TURN_S):
            with contextlib.suppress(OSError), wire.Client(node.bootstrap, probes.RESPONSE_S_MAX) as connection:
                turn(node, connection)
                while not self.ending.wait(pause_s):
                    turn(node, connection)

    def claims(self, node, place):
        return node.id in self.views and self.views[node.id][1].get(place) == node.id

    def fetch(self, node, connection):
        """Fetches the moving partitions of a node with their leader epochs. The fetch waits for its whole time."""
        epochs = {
            place: row["LeaderEpoch"]
            for place, row in connection.describe(self.observations.topics).items()
            if row["LeaderId"] == node.id
        }
        topics = [
            {
                "Topic": topic,
                "Partitions": [
                    {
                        "Partition": index,
                        "CurrentLeaderEpoch": epochs[topic, index],
                        "PartitionMaxBytes": FETCH_BYTES,
                        "FetchOffset": self.positions[topic, index],
                    }
                    for index in indexes
                ],
            }
            for topic, indexes in by_topic(epochs).items()
        ]
        response = connection.request(
            "Fetch", 11, ReplicaId=-1, MaxWaitMs=FETCH_WAIT_MS, MinBytes=FETCH_BYTES, Topics=topics
        )

        for topic in response["Responses"]:
            for row in topic["Partitions"]:
                if batches := list(wire.batches(row["Records"] or b"")):
                    place = topic["Topic"], row["PartitionIndex"]
                    _, self.positions[place], last = batches[-1]
                    [newest] = struct.unpack_from(">i", last, LEADER_EPOCH_AT)
                    self.observations.fetches.append(Fetch(place, node.id, epochs[place], newest, time.monotonic()))
        if not epochs or schemas.errors(response):
            self.ending.wait(probes.TURN_S)

    def produce(self, node, connection):
        """Lets each producer repeat its last batch, as after a lost response, and then send its next one."""
        for place in [(RETRIES, index) for index in range(load.PARTITIONS) if self.claims(node, (RETRIES, index))]:
            with self.locks[place]:
                producers = self.producers[place]
                producers[1:] = [job for job in producers[1:] if job.acked < JOB_BATCHES]
                producers += [
                    Producer(new["ProducerId"])
                    for new in connection.init_producers([None] * (2 - len(producers)))
                    if not new["ErrorCode"]
                ]
                for producer in producers:
                    if producer.acked:
                        self.send(connection, place, producer, producer.acked - 1)
                    producer.acked += self.send(connection, place, producer, producer.acked)

    def send(self, connection, place, producer, sequence):
        """Sends a batch. Returns whether it is acknowledged."""
        value = f"{producer.id}.{sequence}"
        batch = wire.batch(value.encode(), timestamp=int(time.time() * 1000), producer=(producer.id, 0, sequence))
        connection.socket.sendall(wire.produce_request(place[0], batch, place[1]))
        error, offset = connection.produced()
        error = errors.NONE if error == DUPLICATE_SEQUENCE else error
        self.observations.produced.append(Produced(place, value, error, offset, time.monotonic()))
        return not error

    def transact(self, node, connection):
        """Commits an empty transaction for each transactional id that a node coordinates."""
        for name in TRANSACTIONAL_IDS:
            place, service = (STATE_TOPIC, probes.partition_of(name)), f"transactional id {name}"
            if not self.claims(node, place):
                continue
            if error := self.commit(connection, name):
                self.observations.refusals.append(Refusal(name, error, time.monotonic()))
                self.history.services[service].refusals.append((time.monotonic(), error))
                # A timeout, or a delayed InitProducerId, has fenced the producer.
                if error not in errors.PASSING:
                    self.identities.pop(name, None)
            else:
                self.served(node, place, service)

    def commit(self, connection, name):
        """Returns the first error of a transaction, or 0."""
        if not (identity := self.identities.get(name)):
            [response] = connection.init_producers([name])
            if response["ErrorCode"]:
                return response["ErrorCode"]
            identity = self.identities[name] = {
                "TransactionalId": name,
                "ProducerId": response["ProducerId"],
                "ProducerEpoch": response["ProducerEpoch"],
            }

        added = {
            f"V3AndBelow{field}": value
            for field, value in {**identity, "Topics": [{"Name": MARKERS, "Partitions": [0]}]}.items()
        }
        return error_of(connection.request("AddPartitionsToTxn", 2, **added)) or error_of(
            connection.request("EndTxn", 2, **identity, Committed=True)
        )
