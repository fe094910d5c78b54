"""Kafka Streams: counts in state stores, which are restored from their changelogs."""

import collections
import os
import shutil
import time

import pytest

from harness.program import Jvm
from harness.results import until

from . import packages

pytestmark = pytest.mark.full

INPUT = "visits"
APPLICATION = "counts"
BY_VALUE, BY_MINUTE = (f"{APPLICATION}-{store}-changelog" for store in ("by-value", "by-minute"))
REPARTITION = f"{APPLICATION}-by-value-repartition"
PARTITIONS = 2
# Large keys fill segments with few records.
PAGES = [f"page-{number}-".ljust(200, "x") for number in range(20)]
USERS = [f"user-{number}" for number in range(7)]
# The changelog of `by-value` then has more than three segments of 1 MiB in each partition.
RECORDS = 40_000
# Older than the windows' retention in the changelog, which is 25 hours.
EXPIRED_MS = 3 * 24 * 3_600_000


class Counts:
    """Counts of the records that were produced."""

    def __init__(self, kafka):
        self.kafka, self.by_value, self.by_minute = kafka, collections.Counter(), collections.Counter()
        # One hour ago, so that each record belongs to a past minute.
        self.first_ms = (int(time.time()) // 60 - 60) * 60_000

    def produce(self, count):
        """Produces records of all pages and users. Returns the errors."""
        records = []
        for index in range(count):
            page, user, minute_ms = (
                PAGES[index % len(PAGES)],
                USERS[index % len(USERS)],
                self.first_ms + index % 5 * 60_000,
            )
            records.append((page, user, minute_ms + index % 60_000))
            self.by_minute[user, minute_ms] += 1
        return self.send(records)

    def produce_expired(self):
        """Sends a record for each user with a minute that is no longer kept. Returns the errors."""
        return self.send([(PAGES[0], user, self.first_ms - EXPIRED_MS) for user in USERS])

    def send(self, records):
        self.by_value.update(page for page, _, _ in records)
        return self.kafka.produce(
            INPUT, [{"value": page, "key": user, "timestamp": time_ms} for page, user, time_ms in records]
        )

    def expected(self):
        return dict(self.by_value), dict(self.by_minute)


def reached(counts, least):
    """Returns whether no count of a store is too low."""
    return all(store.get(key, 0) >= count for store, wanted in zip(counts, least) for key, count in wanted.items())


class Application:
    def __init__(self, kafka, classes, directory):
        self.kafka, self.state = kafka, os.path.join(directory, "streams-state")
        self.program = Jvm(
            "StreamsCounts",
            classes,
            os.path.join(directory, "streams.log"),
            [kafka.bootstrap, APPLICATION, self.state, INPUT],
            responds=True,
        )

    def stores(self):
        """Returns the contents of both stores, and the number of restored records of each."""
        by_value, by_minute, restored = {}, {}, {}
        for line in self.program.ask():
            match line.split():
                case ["restored", store, count]:
                    restored[store] = int(count)
                case ["count", "by-value", page, count]:
                    by_value[page] = int(count)
                case ["count", "by-minute", user, start_ms, count]:
                    by_minute[user, int(start_ms)] = int(count)
        return by_value, by_minute, restored

    def contents(self):
        return self.stores()[:2]

    def lag(self):
        return self.kafka.lag(APPLICATION, [INPUT, REPARTITION])


def test_streams_restores_its_counts_from_compacted_changelogs(testbed, kafka):
    classes = testbed.installed.compiled("ecosystem/streams", packages.path("StreamsCounts.java"), *packages.KAFKA)
    kafka.create(INPUT, PARTITIONS)
    counts, application = Counts(kafka), Application(kafka, classes, testbed.directory)
    testbed.start(application.program)

    assert counts.produce_expired() == []
    expired = (len(USERS), len(USERS))
    deleted = until(expired, lambda: kafka.range(BY_MINUTE) if BY_MINUTE in kafka.topics() else None)
    assert deleted == expired, "the windows' changelog deletes expired records"

    assert counts.produce(RECORDS) == []
    assert until(counts.expected(), application.contents) == counts.expected(), "both stores have the right counts"
    assert until(0, application.lag) == 0, "the application commits all its offsets"
    assert [kafka.config(topic, "cleanup.policy") for topic in (BY_VALUE, BY_MINUTE)] == [
        "compact",
        "compact,delete",
    ], "the changelogs have their cleanup policies"
    purged = until(True, lambda: len(set(kafka.range(REPARTITION))) == 1)
    assert purged, "processed records are deleted from the repartition topic"
    compacted = until(True, lambda: len(kafka.read(BY_VALUE)) < RECORDS / 2, 30)
    assert compacted, "the changelog is compacted"

    # The broker is killed before the application has committed all offsets of these records.
    assert counts.produce(RECORDS // 2) == []
    kafka.broker.restart()
    # The guarantee is at_least_once.
    all_counted = until(True, lambda: reached(application.contents(), counts.expected()))
    assert all_counted, "after kill -9 of the broker, no record is missing from the counts"
    assert until(0, application.lag) == 0, "the application commits all its offsets"

    contents = application.contents()
    application.program.kill()
    shutil.rmtree(application.state)
    application.program.start()
    assert until(contents, application.contents) == contents, (
        "after kill -9 and without local state, both stores are the same"
    )
    restored = application.stores()[2]
    assert [restored.get(store, 0) > 0 for store in ("by-value", "by-minute")] == [True] * 2, (
        "both stores are restored from the changelogs"
    )

    more = Counts(kafka)
    assert more.produce(1000) == []
    expected = tuple(
        dict(collections.Counter(before) + collections.Counter(added))
        for before, added in zip(contents, more.expected())
    )
    assert until(expected, application.contents) == expected, "new records are added to the restored counts"
