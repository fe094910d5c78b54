"""Faust and Quix Streams count words in a state store, which they restore from its changelog."""

import collections
import os
import shutil

import pytest

from harness import install
from harness.program import Program
from harness.results import until

from . import packages

pytestmark = pytest.mark.full

INPUT, OUTPUT, GROUP = "words", "counts", "counting"
PARTITIONS = 3
WORDS = [f"word-{number}" for number in range(50)]
RECORDS = 1_000


class Application:
    """An application of ci/tests/ecosystem/applications, and the words that were produced for it."""

    def __init__(self, kafka, interpreter, script, directory, arguments=()):
        self.kafka, self.produced, self.state = kafka, collections.Counter(), os.path.join(directory, "state")
        self.program = Program(
            [
                interpreter,
                packages.path("applications", script),
                kafka.bootstrap,
                GROUP,
                self.state,
                INPUT,
                OUTPUT,
                *arguments,
            ],
            os.path.join(directory, "application.log"),
        )

    def produce(self):
        """Produces every word several times. Returns the errors."""
        words = [WORDS[number % len(WORDS)] for number in range(RECORDS)]
        self.produced.update(words)
        return self.kafka.produce(INPUT, [{"key": word, "value": word} for word in words])

    def produce_and_start(self):
        """Produces while the application is down, then starts it. Returns the errors."""
        errors = self.produce()
        self.program.start()
        return errors

    def counts(self):
        """Returns the last count of each word in the output topic."""
        return collections.Counter({word.decode(): int(count) for word, count in self.kafka.read(OUTPUT)})

    def counted(self):
        """Returns whether the last count of each word becomes right."""
        return until(self.produced, self.counts) == self.produced

    def counted_at_least_once(self):
        """Returns whether no word is missing from the last counts. Words may be counted again."""
        return until(True, lambda: self.produced <= self.counts())

    def lag(self):
        return self.kafka.lag(GROUP, [INPUT])


class Faust(Application):
    def times_ready(self):
        return install.contents(self.program.log).count("Worker ready")

    def produce_and_start(self):
        """Starts the application, then produces. Returns the errors.

        Faust 0.15.3 can lose records that wait while it restores a table, with Apache Kafka as well.
        """
        ready = self.times_ready() + 1
        self.program.start()
        until(ready, self.times_ready)
        return self.produce()


def test_faust_restores_its_counts(testbed, kafka):
    # Faust needs to know the number of partitions before it creates the changelog.
    application = Faust(
        kafka, testbed.installed.python(*packages.FAUST), "faust_counts.py", testbed.directory, [str(PARTITIONS)]
    )
    check_counts(testbed, application, f"{GROUP}-table-changelog")


def test_quix_restores_its_counts(testbed, kafka):
    application = Application(kafka, testbed.installed.python(*packages.QUIX), "quix_counts.py", testbed.directory)
    check_counts(testbed, application, f"changelog__{GROUP}--{INPUT}--default")


def check_counts(testbed, application, changelog):
    kafka, program = application.kafka, application.program
    for topic in (INPUT, OUTPUT):
        kafka.create(topic, PARTITIONS)
    assert application.produce() == []
    testbed.start(program)

    assert application.counted(), "the counts are right"
    assert kafka.config(changelog, "cleanup.policy") == "compact", "the changelog has the cleanup policy compact"
    assert until(0, application.lag) == 0, "the application commits all its offsets"

    program.kill()
    shutil.rmtree(application.state)
    assert application.produce_and_start() == []
    assert application.counted(), "after kill -9 and without local state, the counts go on and are right"

    # The broker is killed at once, while the application counts these words.
    assert application.produce() == []
    kafka.broker.restart()
    assert application.produce() == []
    # Both frameworks guarantee at-least-once.
    assert application.counted_at_least_once(), "no word is missing from the counts"
    assert until(0, application.lag) == 0, "the application commits all its offsets"
